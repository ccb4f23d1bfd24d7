//! Root key rotation (decision 0022). One log entry writes four rows:
//!
//! ```text
//! seal record    the new root key, wrapped for every seal
//! keyring        encrypted with the new root key, with a data key that the old one never protected
//! message count  of that data key; the counts of earlier data keys are never read again
//! handover       the new root key encrypted with the old one, kept for two minutes
//! ```
//!
//! It may also store the rekey's response, which a sealed node must be able to read.
//!
//! A *recipient* is one copy of the root key in the seal record, wrapped with one seal's key.

use std::sync::Arc;

use bytes::Bytes;
use zeroize::Zeroize;

use crate::barrier::Barrier;
use crate::error::BarrierError;
use crate::key_usage::ATTEMPTS_MAX;
use crate::ledger::{Batch, Condition, Key, LedgerError, LedgerView, Row, Write};
use crate::root::Root;
use crate::seal_record::{self, Recipient, RootKey, SealRecord, seal_record};
use crate::system_rows;

/// How many former root keys the keyring keeps, to read backups and older snapshots of the rows.
const FORMER_KEYS_MAX: usize = 16;

/// A root key to install.
pub struct NewRoot {
    /// The new root key.
    pub key: RootKey,
    /// The recipients of the new seal record. **Each must wrap `key`.**
    pub recipients: Vec<Recipient>,
    /// The revision of the seal record to replace.
    pub revision: u64,
}

/// The result of a root key rotation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Rekeyed {
    /// The new root key is installed.
    InForce,
    /// Another change replaced the seal record first. Nothing changed.
    Overtaken,
    /// The new recipients omit the seal of this kind, which would be locked out. Nothing changed.
    Lacks(String),
}

impl Barrier {
    /// Installs a new root key atomically. The old recipients unseal the cluster before the log
    /// entry and the new ones after it, never both or neither.
    ///
    /// The call is idempotent: it succeeds if the key is already installed.
    ///
    /// # Errors
    /// `WrongKey` if this node cannot decrypt the keyring, `NotInitialized` if there is none,
    /// `Damaged` if a record is malformed, `Ledger` if a read or the commit fails. After
    /// `OutcomeUnknown`, either key may be the current one.
    pub async fn replace_root_key(&self, new: &NewRoot) -> Result<Rekeyed, BarrierError> {
        self.replace_with_response(new, None).await
    }

    async fn replace_with_response(
        &self,
        new: &NewRoot,
        response: Option<Bytes>,
    ) -> Result<Rekeyed, BarrierError> {
        for _ in 0..ATTEMPTS_MAX {
            match self.replace_once(new, response.clone()).await {
                Ok(Some(outcome)) => return Ok(outcome),
                Ok(None) => {}
                // A new leader may have committed the entry. Find out behind a read barrier,
                // because the new unseal shares must not be lost if they are the only ones that
                // unseal.
                Err(BarrierError::Ledger(LedgerError::OutcomeUnknown)) => {
                    let confirmed = self.ledger.read_barrier().await;
                    confirmed.map_err(|_| LedgerError::OutcomeUnknown)?;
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

    /// Makes one attempt. Returns `None` after a conflict.
    async fn replace_once(
        &self,
        new: &NewRoot,
        response: Option<Bytes>,
    ) -> Result<Option<Rekeyed>, BarrierError> {
        let view = self.ledger.view();
        let seal = record(&*view)?;
        if let Some(outcome) = new.outcome(&seal) {
            return Ok(Some(outcome));
        }
        // The last log entry's timestamp does not advance in an idle cluster, so get the leader's
        // time.
        let now_ms = self.ledger.read_barrier().await?.leader_ms;
        let mut keyring = self.decrypt_keyring(&*view)?;
        let row = seal_record::encode(&seal.cluster_id, &seal.cluster_name, new.recipients.clone());
        let mut batch = Batch {
            conditions: vec![Condition::Key { key: system_rows::seal(), revision: new.revision }],
            writes: vec![
                Write { key: system_rows::seal(), value: Some(row) },
                self.handover_write(&*view, (&keyring.root, &new.key), now_ms)?,
            ],
            ..Batch::default()
        };
        if response.is_some() || rekey_response(&*view)?.is_some() {
            batch.writes.push(Write { key: rekey_response_key(), value: response });
        }
        let former = &mut keyring.record.former_root_keys;
        former.insert(0, keyring.root.key.danger_expose().to_vec());
        former.split_off(former.len().min(FORMER_KEYS_MAX)).zeroize();
        keyring.root =
            Arc::new(Root::new(new.key.danger_copy(), &keyring.record, &self.cluster_id)?);
        Ok(self.add_term(view, keyring, batch).await?.map(|_| Rekeyed::InForce))
    }
}

/// [`Barrier::replace_root_key`], which stores `response` in the same log entry. **The barrier does
/// not encrypt it.** An earlier rekey's response is deleted.
pub async fn replace_root_key(
    barrier: &Barrier,
    new: &NewRoot,
    response: Option<Bytes>,
) -> Result<Rekeyed, BarrierError> {
    barrier.replace_with_response(new, response).await
}

/// The path of the last rekey's response. The row belongs to the seal record.
pub fn rekey_response_key() -> Key {
    system_rows::rekey_response()
}

/// Reads the last rekey's response, which needs no key.
pub fn rekey_response(view: &dyn LedgerView) -> Result<Option<Row>, BarrierError> {
    Ok(view.get(&rekey_response_key())?)
}

/// Deletes the response that was written at `revision`, unless a later rekey has replaced it.
pub async fn delete_rekey_response(barrier: &Barrier, revision: u64) -> Result<(), BarrierError> {
    let batch = Batch {
        conditions: vec![Condition::Key { key: rekey_response_key(), revision }],
        writes: vec![Write { key: rekey_response_key(), value: None }],
        ..Batch::default()
    };
    barrier.ledger.commit(batch).await?;
    Ok(())
}

impl NewRoot {
    /// The outcome if `record` already decides it, or `None` if the rotation can proceed.
    fn outcome(&self, record: &SealRecord) -> Option<Rekeyed> {
        // One match is enough: a retry may have wrapped the same key afresh for some recipients.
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
