//! Limits the number of messages that each data key encrypts, and rotates data keys.
//!
//! GCM with random nonces allows 2³² messages per key (SP 800-38D §8.3). Logging every message
//! would be too slow, so a node reserves a block of messages with one log entry, which raises the
//! key's stored count (its *count row*). The unused part of a block is lost in a crash. The count
//! is therefore an upper bound on the key's use, whichever nodes led or crashed.
//!
//! A key is rotated before its next block would exceed the limit. It is also rotated in a new
//! epoch, because a restore may have brought back an older count.
//!
//! A *term* is the number of a data key, and is unrelated to Raft's term. The *epoch* rises with
//! each restore and quorum recovery. The *keyring* is the row that holds all data keys, and a
//! *view* is a snapshot of the stored rows.

use std::sync::{Arc, MutexGuard, PoisonError};

use prost::Message;

use crate::aead::{FORMAT, RecordKind};
use crate::barrier::Barrier;
use crate::error::{BarrierError, damaged};
use crate::keyring::{self, Keyring};
use crate::ledger::{Batch, BoxFuture, Committed, Condition, Key, LedgerError, LedgerView, Write};
use crate::records::count::CountRow;
use crate::root::{DecryptedKeyring, Root};
use crate::system_rows;

/// Half of the limit in SP 800-38D, so that a rotation is never urgent.
const MESSAGES_PER_KEY_MAX: u64 = 1 << 31;
/// One log entry reserves about a million messages, and a crash wastes at most one block.
const BLOCK_MESSAGES: u64 = 1 << 20;
/// How many times a reservation or a keyring update is attempted if its commit conflicts.
pub(crate) const ATTEMPTS_MAX: usize = 8;

/// How many messages a data key may encrypt, and how many a node reserves at a time.
#[derive(Debug, Clone, Copy)]
pub struct MessageLimits {
    /// A key is rotated before it would encrypt more than this.
    pub messages_per_key_max: u64,
    /// How many messages one log entry reserves. A larger transaction reserves as many as it needs.
    /// Must not exceed `messages_per_key_max`.
    pub block_messages: u64,
}

impl Default for MessageLimits {
    fn default() -> Self {
        Self { messages_per_key_max: MESSAGES_PER_KEY_MAX, block_messages: BLOCK_MESSAGES }
    }
}

/// The status of the active data key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct KeyStatus {
    /// The key's term.
    pub term: u32,
    /// When the key was generated, in Unix milliseconds on the leader's clock.
    pub installed_ms: u64,
    /// An upper bound on the messages that it has encrypted: all reservations, minus this node's
    /// unused part.
    pub messages: u64,
}

/// The reserved messages that this node has not used yet, all for one data key.
#[derive(Default)]
pub(crate) struct Reservation {
    key: KeyId,
    messages: u64,
}

/// Identifies and orders data keys: the epoch in which the key was generated, then its term. The
/// term alone is ambiguous, because it can recur with another key after a restore.
type KeyId = (u64, u32);

impl Reservation {
    fn take(&mut self, key: KeyId, messages: u64) -> bool {
        let enough = self.remaining(key) >= messages;
        if enough {
            self.messages -= messages;
        }
        enough
    }

    /// Adds reserved messages. Only the newest key encrypts, so a block for a newer key replaces
    /// the reservation. A block for an older key lost a race with a rotation, and is discarded.
    fn add(&mut self, key: KeyId, messages: u64) {
        if key < self.key {
            return;
        }
        self.messages = self.remaining(key) + messages;
        self.key = key;
    }

    fn remaining(&self, key: KeyId) -> u64 {
        if self.key == key { self.messages } else { 0 }
    }
}

impl Barrier {
    /// Generates a new active data key in one log entry, and returns its term.
    ///
    /// # Errors
    /// `Ledger` if a read or the commit fails, with `Busy` if every attempt conflicts. `WrongKey`
    /// if this node cannot decrypt the keyring, `Damaged` if it is malformed.
    pub async fn rotate(&self) -> Result<u32, BarrierError> {
        for _ in 0..ATTEMPTS_MAX {
            let view = self.ledger.view();
            if let Some(term) = self.rotate_once(view).await? {
                return Ok(term);
            }
        }
        Err(LedgerError::Busy.into())
    }

    /// The leader's periodic key maintenance. It reserves messages before a write has to wait for
    /// them, rotates a data key that is near its limit or from an earlier epoch, and deletes the
    /// expired record that passed a rotated root key to other nodes.
    ///
    /// # Errors
    /// As [`Self::rotate`].
    pub async fn maintain(&self) -> Result<(), BarrierError> {
        self.refresh_keys(&*self.ledger.view())?;
        self.expire_handover().await?;
        let keyring = self.keyring();
        let reserved = self.reservation().remaining(key_id(&keyring));
        if !keyring.is_outdated() && reserved >= self.limits.block_messages / 2 {
            return Ok(());
        }
        drop(keyring);
        self.reserve_once(1).await
    }

    /// The status of the data key that is active in `view`.
    ///
    /// # Errors
    /// `WrongKey` if this node cannot decrypt the keyring, `NotInitialized` if there is none,
    /// `Damaged` if it or the count is malformed, `Ledger` if a read fails.
    pub fn key_status(&self, view: &dyn LedgerView) -> Result<KeyStatus, BarrierError> {
        let DecryptedKeyring { record, root, .. } = self.decrypt_keyring(view)?;
        let newest = record.data_keys.iter().max_by_key(|key| key.term);
        let newest = newest.ok_or_else(|| damaged("the keyring has no data key"))?;
        let (reserved, _) = self.read_count(view, &root, newest.term)?;
        let left = self.reservation().remaining((newest.epoch, newest.term));
        let messages = reserved.saturating_sub(left);
        Ok(KeyStatus { term: newest.term, installed_ms: newest.installed_ms, messages })
    }

    /// Deducts `messages` from this node's reservation, and returns the keyring whose active key
    /// they belong to. If too few are left, it first reserves more in a separate log entry.
    pub(crate) async fn take_messages(&self, messages: u64) -> Result<Arc<Keyring>, BarrierError> {
        for _ in 0..=ATTEMPTS_MAX {
            let keyring = self.keyring();
            if !keyring.is_outdated() && self.reservation().take(key_id(&keyring), messages) {
                return Ok(keyring);
            }
            self.reserve_once(messages).await.map_err(nothing_proposed)?;
        }
        Err(LedgerError::Busy.into())
    }

    /// Makes one attempt to reserve at least `messages`, rotating the key if necessary. A conflict
    /// is not an error: the caller checks its reservation again.
    ///
    /// Boxed, so that each crate that commits does not compile this future again.
    fn reserve_once(&self, messages: u64) -> BoxFuture<'_, Result<(), BarrierError>> {
        Box::pin(async move {
            let view = self.ledger.view();
            self.refresh_keys(&*view)?;
            let (keyring, root) = self.current_keys();
            if keyring.is_outdated() {
                return self.rotate_once(view).await.map(drop);
            }
            let block = self.limits.block_messages.max(messages);
            let (reserved, revision) = self.read_count(&*view, &root, keyring.term)?;
            if reserved.saturating_add(block) > self.limits.messages_per_key_max {
                return self.rotate_once(view).await.map(drop);
            }
            drop(view);
            let key = system_rows::count(keyring.term);
            let batch = Batch {
                conditions: vec![
                    Condition::Key { key: key.clone(), revision },
                    // Reserve nothing for a key that was rotated meanwhile.
                    Condition::Key { key: system_rows::keyring(), revision: keyring.revision },
                ],
                writes: vec![self.count_write(&root, keyring.term, reserved + block)],
                ..Batch::default()
            };
            if applied(self.ledger.commit(batch).await?)? {
                self.reservation().add(key_id(&keyring), block);
            }
            Ok(())
        })
    }

    /// Makes one attempt to add a data key and reserve its first block for this node. Returns the
    /// new term, or `None` after a conflict.
    async fn rotate_once(&self, view: Arc<dyn LedgerView>) -> Result<Option<u32>, BarrierError> {
        let keyring = self.decrypt_keyring(&*view)?;
        self.add_term(view, keyring, Batch::default()).await
    }

    /// Like [`Self::rotate_once`], for a keyring already decrypted from `view`. The conditions and
    /// writes in `batch` are committed in the same log entry.
    pub(crate) async fn add_term(
        &self,
        view: Arc<dyn LedgerView>,
        DecryptedKeyring { mut record, revision, root }: DecryptedKeyring,
        mut batch: Batch,
    ) -> Result<Option<u32>, BarrierError> {
        let newest = record.data_keys.iter().map(|key| key.term).max().unwrap_or(0);
        let term = newest.checked_add(1).ok_or_else(|| damaged("the key terms are exhausted"))?;
        let epoch = view.epoch();
        record.data_keys.push(keyring::make_data_key(&self.ports, term, view.stamped_ms(), epoch));
        drop(view);
        batch.conditions.extend([
            Condition::Key { key: system_rows::keyring(), revision },
            Condition::Key { key: system_rows::count(term), revision: 0 },
        ]);
        batch.writes.extend([
            self.system_write(
                &root,
                system_rows::keyring(),
                RecordKind::Keyring,
                &keyring::encode(&record),
            ),
            self.count_write(&root, term, self.limits.block_messages),
        ]);
        drop(record);
        if !applied(self.ledger.commit(batch).await?)? {
            return Ok(None);
        }
        self.reservation().add((epoch, term), self.limits.block_messages);
        // The entry is committed, so report success even if the refresh fails: a root key rotation
        // returns its new unseal shares only on success. The next write refreshes the keys again
        // and gets the error.
        drop(self.refresh_keys(&*self.ledger.view()));
        Ok(Some(term))
    }

    /// The number of messages reserved for `term`, and the revision of its count row.
    fn read_count(
        &self,
        view: &dyn LedgerView,
        root: &Root,
        term: u32,
    ) -> Result<(u64, u64), BarrierError> {
        let key = system_rows::count(term);
        let Some(row) = view.get(&key)? else {
            return Ok((0, 0));
        };
        let wrong = || damaged("a message count; rotate the data key after restoring a backup");
        let decrypted =
            root.keyring_key.decrypt(&self.cluster_id, &key, RecordKind::Count, &row.value);
        let record = CountRow::decode(decrypted.map_err(|_| wrong())?.as_slice());
        let record = record.map_err(|_| wrong())?;
        if record.format != FORMAT.into() {
            return Err(damaged("a message count has an unknown format; run a newer version"));
        }
        Ok((record.reserved, row.revision))
    }

    pub(crate) fn count_write(&self, root: &Root, term: u32, reserved: u64) -> Write {
        let record = CountRow { format: FORMAT.into(), reserved };
        self.system_write(
            root,
            system_rows::count(term),
            RecordKind::Count,
            &record.encode_to_vec(),
        )
    }

    pub(crate) fn system_write(
        &self,
        root: &Root,
        key: Key,
        kind: RecordKind,
        plaintext: &[u8],
    ) -> Write {
        let nonce = self.make_nonce();
        let value = root.keyring_key.encrypt(&self.cluster_id, &key, kind, nonce, plaintext);
        Write { key, value: Some(value) }
    }

    fn reservation(&self) -> MutexGuard<'_, Reservation> {
        self.reservation.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The ID of the keyring's active data key.
fn key_id(keyring: &Keyring) -> KeyId {
    (keyring.key_epoch, keyring.term)
}

/// Whether the log entry was applied; false after a conflict.
fn applied(committed: Committed) -> Result<bool, BarrierError> {
    match committed {
        Committed::Applied { .. } => Ok(true),
        Committed::ConditionFailed => Ok(false),
        // These outcomes require an idempotent request or a session change, and the entry has
        // neither.
        Committed::Replayed { .. }
        | Committed::RequestConflict
        | Committed::SessionUnknown
        | Committed::SessionLimit => {
            Err(damaged("the ledger returned the result of another request"))
        }
    }
}

/// Reports a reservation with an unknown outcome as `Unavailable`. At worst a block is wasted. The
/// waiting transaction was never proposed, so its client can safely retry.
fn nothing_proposed(error: BarrierError) -> BarrierError {
    match error {
        BarrierError::Ledger(LedgerError::OutcomeUnknown) => LedgerError::Unavailable.into(),
        other => other,
    }
}

#[cfg(test)]
mod tests;
