//! Rekeying: another root key takes the place of the old one, by one entry (decision 0022).
//!
//! ```text
//! seal record   every recipient wraps the new root key
//! keyring       sealed under it, with a new data key that the old one never sealed
//! count         of that data key, sealed under it; those of earlier terms are never read again
//! hand-over     the new root key under the old one, for a short while
//! ```

use std::sync::Arc;

use zeroize::Zeroize;

use crate::barrier::Barrier;
use crate::count::ATTEMPTS_MAX;
use crate::error::BarrierError;
use crate::ledger::{Batch, Condition, LedgerError, LedgerView, Write};
use crate::places;
use crate::root::Root;
use crate::seal_record::{self, Recipient, RootKey, SealRecord, seal_record};

/// Former root keys that the keyring keeps, for older views and backups.
const FORMER_KEYS_MAX: usize = 16;

/// A root key that is to take force.
pub struct NewRoot {
    /// The key.
    pub key: RootKey,
    /// **Each wraps this key.**
    pub recipients: Vec<Recipient>,
    /// Of the seal record that is to be replaced.
    pub revision: u64,
}

/// What became of a [`NewRoot`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Rekeyed {
    /// It is the cluster's.
    InForce,
    /// The seal record is another one by now. Nothing changed.
    Overtaken,
    /// The recipient of this kind would have been locked out. Nothing changed.
    Lacks(String),
}

impl Barrier {
    /// Puts a root key in force by one entry: before it the old recipients open the cluster, after it
    /// the new ones, at no time both or none.
    ///
    /// May be called again where an outcome was unknown: a record that has the key is success.
    ///
    /// # Errors
    /// `Ledger`, where `OutcomeUnknown` means that either key may be the one in force;
    /// `NotInitialized`, `WrongKey`, `Damaged`.
    pub async fn replace_root_key(&self, new: &NewRoot) -> Result<Rekeyed, BarrierError> {
        for _ in 0..ATTEMPTS_MAX {
            match self.replace_once(new).await {
                Ok(Some(outcome)) => return Ok(outcome),
                Ok(None) => {}
                // Another leader may have taken over with the entry or without it, which a read barrier
                // tells; and new shares must not be lost while they are the ones that open.
                Err(BarrierError::Ledger(LedgerError::OutcomeUnknown)) => {
                    let asked = self.ledger.read_barrier().await;
                    asked.map_err(|_| LedgerError::OutcomeUnknown)?;
                    let seal = record(&*self.ledger.view()).ok();
                    let outcome = seal.and_then(|seal| new.outcome(&seal));
                    let known = outcome.filter(|outcome| *outcome == Rekeyed::InForce);
                    return known.ok_or(LedgerError::OutcomeUnknown.into());
                }
                Err(error) => return Err(error),
            }
        }
        Err(LedgerError::Busy.into())
    }

    /// None where the race was lost.
    async fn replace_once(&self, new: &NewRoot) -> Result<Option<Rekeyed>, BarrierError> {
        let view = self.ledger.view();
        let seal = record(&*view)?;
        if let Some(outcome) = new.outcome(&seal) {
            return Ok(Some(outcome));
        }
        // The view's own time stands still in a cluster that writes nothing.
        let now_ms = self.ledger.read_barrier().await?.leader_ms;
        let mut keyring = self.open_keyring(&*view)?;
        let row = seal_record::encode(&seal.cluster_id, &seal.cluster_name, new.recipients.clone());
        let batch = Batch {
            conditions: vec![Condition::Key { key: places::seal(), revision: new.revision }],
            writes: vec![
                Write { key: places::seal(), value: Some(row) },
                self.hand_over_write(&*view, (&keyring.root, &new.key), now_ms)?,
            ],
            ..Batch::default()
        };
        let former = &mut keyring.record.former_root_keys;
        former.insert(0, keyring.root.key.danger_expose().to_vec());
        former.split_off(former.len().min(FORMER_KEYS_MAX)).zeroize();
        keyring.root =
            Arc::new(Root::new(new.key.danger_copy(), &keyring.record, &self.cluster_id)?);
        Ok(self.add_term(view, keyring, batch).await?.map(|_| Rekeyed::InForce))
    }
}

impl NewRoot {
    /// What is decided already where this is the seal record.
    fn outcome(&self, record: &SealRecord) -> Option<Rekeyed> {
        // Who asks again may have wrapped it anew for some.
        if self.recipients.iter().any(|new| record.recipients.contains(new)) {
            return Some(Rekeyed::InForce);
        }
        if record.revision != self.revision {
            return Some(Rekeyed::Overtaken);
        }
        let is_lost = |old: &&Recipient| self.recipients.iter().all(|new| new.kind != old.kind);
        record.recipients.iter().find(is_lost).map(|lost| Rekeyed::Lacks(lost.kind.clone()))
    }
}

fn record(view: &dyn LedgerView) -> Result<SealRecord, BarrierError> {
    seal_record(view)?.ok_or(BarrierError::NotInitialized)
}

#[cfg(test)]
mod tests;
