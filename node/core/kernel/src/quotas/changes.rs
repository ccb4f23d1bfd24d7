//! Tells an operator's change of a quota from the deletion, move or restore of its mount.

use std::collections::BTreeMap;

use conclave_barrier::Transaction;
use prost::Message;
use ring::digest::{SHA256, digest};

use crate::trash::GUARDS_LEVEL;
use crate::{Error, Kernel, rows};

/// Four times the quotas that can exist. The oldest change is forgotten first.
const CHANGES_MAX: usize = 8000;

/// When an operator last wrote or deleted each quota. Tags are never reused.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct QuotaChanges {
    /// The revision that the request saw, by the hash of the quota's API path.
    #[prost(btree_map = "fixed64, uint64", tag = "1")]
    revisions: BTreeMap<u64, u64>,
}

impl QuotaChanges {
    /// The API path of rate quotas, without a name.
    pub const RATE: &str = "sys/quotas/rate-limit/";
    /// The API path of lease count quotas, without a name.
    pub const LEASE_COUNT: &str = "sys/quotas/lease-count/";

    /// Reads the changes.
    pub fn load(tx: &mut Transaction) -> Result<Self, Error> {
        Ok(rows::read(tx, &rows::quota_changes())?.unwrap_or_default())
    }

    /// Records a write or deletion of the quota with this API path.
    pub fn note(kernel: &Kernel, tx: &mut Transaction, path: &str) -> Result<(), Error> {
        if kernel.operator.feature_level() < GUARDS_LEVEL {
            return Ok(());
        }
        let Self { mut revisions } = Self::load(tx)?;
        revisions.insert(key(path), tx.view().revision());
        if revisions.len() > CHANGES_MAX {
            let oldest = revisions.values().min().copied();
            revisions.retain(|_, revision| Some(*revision) != oldest);
        }
        rows::write(tx, &rows::quota_changes(), &Self { revisions })
    }

    /// Whether a change of the quota was committed after `revision`.
    pub fn has_changed(&self, route: &str, name: &str, revision: u64) -> bool {
        self.revisions.get(&key(&[route, name].concat())).is_some_and(|seen| *seen >= revision)
    }
}

fn key(path: &str) -> u64 {
    digest(&SHA256, path.as_bytes()).as_ref().first_chunk().copied().map_or(0, u64::from_le_bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn golden_layout() {
        let changes = QuotaChanges { revisions: [(key("a"), 2)].into() };
        assert_eq!(hex::encode(changes.encode_to_vec()), "0a0b09ca978112ca1bbdca1002");
    }
}
