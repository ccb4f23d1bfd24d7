//! Chooses the queued bulk revocation that advances next.
//!
//! Namespaces alternate, and so do the revocations of one namespace. A tenant that revokes a million
//! leases therefore delays another tenant's token revocation by one log entry at a time.

use std::collections::BTreeMap;

use conclave_barrier::{NamespaceId, Transaction};

use super::token_index;
use crate::expiration::{LeaseId, RevocationRecord};
use crate::{Error, errors, rows};

/// The most newly queued revocations whose namespace is looked up in one step.
const LOOKUPS_MAX: usize = 256;

/// How many levels of a token tree are searched for a lease that identifies its namespace.
const DEPTH_MAX: usize = 8;

/// Round-robin state: the step at which each namespace and each revocation last ran.
#[derive(Default)]
pub(super) struct BulkOrder {
    step: u64,
    namespaces: BTreeMap<NamespaceId, u64>,
    queued: BTreeMap<String, (NamespaceId, u64)>,
}

impl BulkOrder {
    /// Picks the namespace that has waited longest, and returns the row name of its revocation that
    /// has waited longest.
    pub(super) fn next(&mut self, tx: &mut Transaction) -> Result<Option<String>, Error> {
        let page = tx.list(&rows::lease_endings(), None, usize::MAX);
        let names = page.map_err(errors::from_barrier)?.names;
        if names.is_empty() {
            *self = Self::default();
            return Ok(None);
        }
        self.queued.retain(|name, _| names.binary_search(name).is_ok());
        let new = names.into_iter().filter(|name| !self.queued.contains_key(name));
        for name in new.take(LOOKUPS_MAX).collect::<Vec<_>>() {
            // An unreadable row is reported later, when its revocation runs.
            let namespace = namespace_of(tx, &name).ok().flatten().unwrap_or(NamespaceId::ROOT);
            self.queued.insert(name, (namespace, 0));
        }
        let oldest = self
            .queued
            .iter_mut()
            .min_by_key(|(_, (namespace, step))| (self.namespaces.get(namespace).copied(), *step));
        let Some((name, (namespace, step))) = oldest else { return Ok(None) };
        self.step += 1;
        *step = self.step;
        self.namespaces.insert(*namespace, self.step);
        Ok(Some(name.clone()))
    }
}

fn namespace_of(tx: &mut Transaction, name: &str) -> Result<Option<NamespaceId>, Error> {
    let record: RevocationRecord = rows::read(tx, &rows::lease_ending(name))?.unwrap_or_default();
    let Ok(mut token) = <[u8; 32]>::try_from(record.token.as_slice()) else {
        return Ok(LeaseId::namespace_of_prefix(&record.path));
    };
    // The token's record is already deleted, so take the namespace from one of its leases.
    for _ in 0..DEPTH_MAX {
        let held = token_index::held(tx, &token, 2)?;
        match (held.leases.first(), held.tokens.first()) {
            (None, Some(child)) => token = *child,
            (lease, _) => return Ok(lease.map(LeaseId::namespace)),
        }
    }
    Ok(None)
}
