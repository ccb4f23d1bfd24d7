//! The *path secrets*, from which the keys that encrypt paths are derived, and which of them a
//! mount uses.
//!
//! The cluster has one path secret. A namespace or mount that was rotated separately has its own,
//! and the narrowest scope wins. During a rotation there is one incoming secret, which will replace
//! all secrets within its scope. A mount therefore uses at most two secrets at a time, and their
//! one-byte IDs only have to differ from each other.

use std::collections::BTreeMap;

use conclave_memory::SecretKey;

use crate::error::BarrierError;
use crate::keyring::{secret, wrong_keyring};
use crate::path::{MountId, NamespaceId};
use crate::records::keyring::PathKeyRow;

/// The paths that a path secret, or its rotation, applies to.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum NameScope {
    /// All paths.
    Cluster,
    /// The paths of one namespace, without its child namespaces.
    Namespace(NamespaceId),
    /// The paths of one mount.
    Mount(NamespaceId, MountId),
}

impl NameScope {
    /// The concatenated IDs. One scope contains another if its encoding is a prefix of the other's.
    pub(crate) fn encode(self) -> Vec<u8> {
        match self {
            Self::Cluster => Vec::new(),
            Self::Namespace(namespace) => namespace.0.to_vec(),
            Self::Mount(namespace, mount) => [namespace.0, mount.0].concat(),
        }
    }

    fn decode(bytes: &[u8]) -> Result<Self, BarrierError> {
        match bytes.as_chunks() {
            ([], []) => Ok(Self::Cluster),
            ([namespace], []) => Ok(Self::Namespace(NamespaceId(*namespace))),
            ([namespace, mount], []) => Ok(Self::Mount(NamespaceId(*namespace), MountId(*mount))),
            _ => Err(wrong_keyring()),
        }
    }
}

/// The path secrets in one version of the keyring, the row that stores all keys.
pub(crate) struct PathSecrets {
    cluster: PathSecret,
    scoped: BTreeMap<NameScope, PathSecret>,
    /// The new secret, while a rotation is in progress.
    incoming: Option<PathSecret>,
    /// Keyrings with an equal `last_rotation` encrypt every path identically.
    pub(crate) last_rotation: Rotation,
}

pub(crate) struct PathSecret {
    pub(crate) id: u8,
    pub(crate) secret: SecretKey<32>,
}

/// The start and status of a path-key rotation.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct Rotation {
    id: u32,
    pub(crate) scope: NameScope,
    pub(crate) since_ms: u64,
    pub(crate) in_progress: bool,
}

impl PathSecrets {
    pub(crate) fn new(rows: &[PathKeyRow]) -> Result<Self, BarrierError> {
        let (last, before) = rows.split_last().ok_or_else(wrong_keyring)?;
        let (scope, in_progress) = (NameScope::decode(&last.scope)?, is_rotating(rows));
        let mut settled = BTreeMap::new();
        for row in if in_progress { before } else { rows } {
            settled.insert(NameScope::decode(&row.scope)?, PathSecret::new(row)?);
        }
        Ok(Self {
            cluster: settled.remove(&NameScope::Cluster).ok_or_else(wrong_keyring)?,
            scoped: settled,
            incoming: in_progress.then(|| PathSecret::new(last)).transpose()?,
            last_rotation: Rotation {
                id: last.id,
                scope,
                since_ms: last.installed_ms,
                in_progress,
            },
        })
    }

    /// The secret that encrypts a mount's new paths and, during a rotation, the one that it
    /// replaces.
    pub(crate) fn of(
        &self,
        namespace: NamespaceId,
        mount: MountId,
    ) -> (&PathSecret, Option<&PathSecret>) {
        if self.scoped.is_empty() && self.incoming.is_none() {
            return (&self.cluster, None);
        }
        let scopes = [NameScope::Mount(namespace, mount), NameScope::Namespace(namespace)];
        let own = scopes.iter().find_map(|scope| self.scoped.get(scope));
        let (settled, rotation) = (own.unwrap_or(&self.cluster), self.last_rotation.scope);
        match self
            .incoming
            .as_ref()
            .filter(|_| rotation == NameScope::Cluster || scopes.contains(&rotation))
        {
            Some(incoming) => (incoming, Some(settled)),
            None => (settled, None),
        }
    }

    /// The mount's current or outgoing secret, whichever has this ID.
    pub(crate) fn by_id(
        &self,
        id: u8,
        namespace: NamespaceId,
        mount: MountId,
    ) -> Option<&SecretKey<32>> {
        let (newest, old) = self.of(namespace, mount);
        [Some(newest), old].into_iter().flatten().find(|one| one.id == id).map(|one| &one.secret)
    }
}

impl PathSecret {
    fn new(row: &PathKeyRow) -> Result<Self, BarrierError> {
        let id = u8::try_from(row.id).ok().filter(|id| *id != 0).ok_or_else(wrong_keyring)?;
        Ok(Self { id, secret: secret(&row.secret)? })
    }
}

/// Whether rows are still moving to the last of these secrets.
pub(crate) fn is_rotating(rows: &[PathKeyRow]) -> bool {
    matches!(rows, [_, .., last] if !last.settled)
}

/// An ID that no secret overlapping `scope` uses: the next higher one, or after 255 the lowest free
/// one.
pub(crate) fn free_id(rows: &[PathKeyRow], scope: &[u8]) -> Option<u32> {
    let overlaps =
        |row: &&PathKeyRow| row.scope.starts_with(scope) || scope.starts_with(&row.scope);
    let taken: Vec<_> = rows.iter().filter(overlaps).map(|row| row.id).collect();
    let highest = *taken.iter().max()?;
    (highest..=u8::MAX.into()).chain(1..highest).find(|id| !taken.contains(id))
}
