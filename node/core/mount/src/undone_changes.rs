//! Reports the changes that a restore rolls back in the cluster but not in external systems, such
//! as rotated passwords.

use std::collections::BTreeMap;

use serde::Serialize;

use crate::{EngineError, Storage};

/// A report of the changes made since a backup. See
/// [`Engine::undone_changes`](crate::Engine::undone_changes).
#[derive(Default, Serialize)]
pub struct UndoneChanges {
    #[serde(skip)]
    backup_ms: u64,
    #[serde(skip)]
    backup_wall_ms: u64,
    #[serde(skip)]
    prefix: String,
    #[serde(flatten)]
    changes: BTreeMap<Change, Names>,
}

/// A kind of change. Each variant describes the consequence of undoing it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Change {
    /// The certificate becomes valid again.
    RevokedCertificates,
    /// The key or key version is lost, so what it has encrypted or signed may be unusable.
    KeyVersions,
    /// The stored password or key no longer matches the external system's.
    RotatedPasswords,
    /// The credential loses its lease and is never revoked.
    IssuedCredentials,
}

#[derive(Default, Serialize)]
struct Names {
    count: u64,
    names: Vec<String>,
}

impl UndoneChanges {
    /// An empty report for a backup with this cluster time and wall time.
    pub fn since(backup_ms: u64, backup_wall_ms: u64) -> Self {
        Self { backup_ms, backup_wall_ms, ..Self::default() }
    }

    /// The backup's cluster time, for timestamps from [`Request::now_ms`](crate::Request::now_ms).
    pub fn backup_ms(&self) -> u64 {
        self.backup_ms
    }

    /// The backup's wall time, for timestamps from
    /// [`Context::wall_time_ms`](crate::Context::wall_time_ms).
    pub fn backup_wall_ms(&self) -> u64 {
        self.backup_wall_ms
    }

    /// Sets the path of the namespace and mount for the changes that follow. The core calls this.
    pub fn enter(&mut self, prefix: String) {
        self.prefix = prefix;
    }

    /// Counts a change. `name` is relative to the mount, and **contains no secret**.
    pub fn add(&mut self, change: Change, name: &str) {
        let found = self.changes.entry(change).or_default();
        found.count += 1;
        if found.names.len() < NAMES_MAX {
            found.names.push(format!("{}{name}", self.prefix));
        }
    }

    /// The number of changes of all kinds.
    pub fn count(&self) -> u64 {
        self.changes.values().map(|found| found.count).sum()
    }

    /// Counts a password or key that was last replaced at this wall time, if that is after the backup.
    pub fn add_rotation(&mut self, name: &str, rotated_ms: u64) {
        if rotated_ms > self.backup_wall_ms {
            self.add(Change::RotatedPasswords, name);
        }
    }

    /// Calls `visit` with the name and record of each row in `directory`.
    ///
    /// # Errors
    /// A row cannot be read or decoded.
    pub fn each_row<M: prost::Message + Default>(
        storage: &mut dyn Storage,
        directory: &str,
        mut visit: impl FnMut(&str, M),
    ) -> Result<(), EngineError> {
        let names = storage.list(directory, None, usize::MAX)?.names;
        for name in names.iter().filter(|name| !name.ends_with('/')) {
            if let Some(record) = storage.load(&format!("{directory}/{name}"))? {
                visit(name, record);
            }
        }
        Ok(())
    }
}

/// The most names listed for each kind of change. The rest are only counted.
const NAMES_MAX: usize = 1000;
