//! A cache of the revisions of *core rows*, the server's own. A row's *revision* is the index of
//! the log entry that wrote it. See decision 0019.
//!
//! Every request checks the same few rows under [`MountId::CORE`](crate::MountId::CORE): the mount
//! table, its token and its policies. Their revisions stay valid until any core row is written,
//! which raises the *core revision*.

use std::collections::BTreeMap;
use std::sync::{PoisonError, RwLock};

use crate::ledger::Key;
use crate::path::Path;

/// The cache is cleared when it reaches this size.
const ROWS_MAX: usize = 4096;

/// Maps the paths of core rows in the root namespace to their encrypted paths and revisions.
#[derive(Default)]
pub(crate) struct CoreCache(RwLock<Entries>);

#[derive(Default)]
struct Entries {
    /// The core revision for which the entries are valid.
    core_revision: u64,
    /// The revision of an absent row is 0.
    rows: BTreeMap<Path, (Key, u64)>,
}

impl CoreCache {
    /// The cached key and revision of a row, if the cache is valid for this core revision.
    pub(crate) fn get(&self, core_revision: u64, path: &Path) -> Option<(Key, u64)> {
        let entries = self.0.read().unwrap_or_else(PoisonError::into_inner);
        if entries.core_revision == core_revision { entries.rows.get(path).cloned() } else { None }
    }

    /// Caches a lookup made at this core revision, unless the cache already has a newer one.
    pub(crate) fn insert(&self, core_revision: u64, path: &Path, key: Key, revision: u64) {
        let mut entries = self.0.write().unwrap_or_else(PoisonError::into_inner);
        if entries.core_revision > core_revision {
            return;
        }
        if entries.core_revision < core_revision || entries.rows.len() >= ROWS_MAX {
            *entries = Entries { core_revision, rows: BTreeMap::new() };
        }
        entries.rows.insert(path.clone(), (key, revision));
    }
}
