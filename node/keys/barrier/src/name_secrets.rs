//! The secrets that names derive their keys from, and which of them spells a mount's names.
//!
//! The cluster has one; a namespace or a mount that took a turn of its own has one too, and the
//! narrowest counts. At most one more is coming, which takes the place of all within its scope. So a
//! mount has one secret, or two while its rows move, and an id only has to tell these two apart.

use std::collections::BTreeMap;

use conclave_memory::SecretKey;

use crate::error::BarrierError;
use crate::keyring::{secret, wrong_keyring};
use crate::path::{MountId, NamespaceId};
use crate::records::keyring::NameKeyRow;

/// Whose names a secret is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum NameScope {
    /// Everybody's.
    Cluster,
    /// Those of one namespace, without the namespaces below it.
    Namespace(NamespaceId),
    /// Those of one mount.
    Mount(NamespaceId, MountId),
}

impl NameScope {
    /// The ids that the places of its rows begin with: a scope is a prefix of all within it.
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

/// The secrets of one revision of the keyring.
pub(crate) struct NameSecrets {
    cluster: NameSecret,
    narrower: BTreeMap<NameScope, NameSecret>,
    /// That of the last turn, while that goes on.
    coming: Option<NameSecret>,
    /// Keyrings that agree in this spell all names alike.
    pub(crate) last_turn: Turn,
}

pub(crate) struct NameSecret {
    pub(crate) id: u8,
    pub(crate) secret: SecretKey<32>,
}

/// The coming of a secret.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct Turn {
    id: u32,
    pub(crate) scope: NameScope,
    pub(crate) since_ms: u64,
    pub(crate) goes_on: bool,
}

impl NameSecrets {
    pub(crate) fn new(rows: &[NameKeyRow]) -> Result<Self, BarrierError> {
        let (last, before) = rows.split_last().ok_or_else(wrong_keyring)?;
        let (scope, goes_on) = (NameScope::decode(&last.scope)?, is_one_coming(rows));
        let mut settled = BTreeMap::new();
        for row in if goes_on { before } else { rows } {
            settled.insert(NameScope::decode(&row.scope)?, NameSecret::new(row)?);
        }
        Ok(Self {
            cluster: settled.remove(&NameScope::Cluster).ok_or_else(wrong_keyring)?,
            narrower: settled,
            coming: goes_on.then(|| NameSecret::new(last)).transpose()?,
            last_turn: Turn { id: last.id, scope, since_ms: last.installed_ms, goes_on },
        })
    }

    /// The secret that spells a mount's names, and the one before it while they are spelled anew.
    pub(crate) fn of(
        &self,
        namespace: NamespaceId,
        mount: MountId,
    ) -> (&NameSecret, Option<&NameSecret>) {
        if self.narrower.is_empty() && self.coming.is_none() {
            return (&self.cluster, None);
        }
        let scopes = [NameScope::Mount(namespace, mount), NameScope::Namespace(namespace)];
        let own = scopes.iter().find_map(|scope| self.narrower.get(scope));
        let (settled, turn) = (own.unwrap_or(&self.cluster), self.last_turn.scope);
        match self.coming.as_ref().filter(|_| turn == NameScope::Cluster || scopes.contains(&turn))
        {
            Some(coming) => (coming, Some(settled)),
            None => (settled, None),
        }
    }

    /// The one of these two that has this id.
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

impl NameSecret {
    fn new(row: &NameKeyRow) -> Result<Self, BarrierError> {
        let id = u8::try_from(row.id).ok().filter(|id| *id != 0).ok_or_else(wrong_keyring)?;
        Ok(Self { id, secret: secret(&row.secret)? })
    }
}

/// Whether rows are moving to the last of these secrets.
pub(crate) fn is_one_coming(rows: &[NameKeyRow]) -> bool {
    matches!(rows, [_, .., last] if !last.settled)
}

/// An id that no name in a scope has: the next, and after 255 the lowest that is free.
pub(crate) fn free_id(rows: &[NameKeyRow], scope: &[u8]) -> Option<u32> {
    let overlaps =
        |row: &&NameKeyRow| row.scope.starts_with(scope) || scope.starts_with(&row.scope);
    let taken: Vec<_> = rows.iter().filter(overlaps).map(|row| row.id).collect();
    let highest = *taken.iter().max()?;
    (highest..=u8::MAX.into()).chain(1..highest).find(|id| !taken.contains(id))
}
