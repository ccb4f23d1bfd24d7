//! Seal key rotation, which keeps the root key, and inspection of a backup's seal.
//!
//! The *seal record* stores one copy of the root key per seal: a *recipient*, wrapped with that
//! seal's key. The root key encrypts the *keyring*, which holds all other keys.

use bytes::Bytes;

use crate::barrier::Barrier;
use crate::error::BarrierError;
use crate::keyring::{self, KeyringKey};
use crate::ledger::{Batch, Committed, Condition, Key, Row, Write};
use crate::seal_record::{self, NewRecipient, RootKey, SealRecord, make_recipient, seal_record};
use crate::system_rows;

/// How a backup is sealed.
pub struct BackupSeal {
    /// The seal record that a restore would install.
    pub record: SealRecord,
    /// Whether the backup's root key is this cluster's current one or a former one. If so, unsealed
    /// nodes stay unsealed after the restore, until they restart.
    pub root_key_known: bool,
}

impl BackupSeal {
    /// The paths of the seal record and the keyring, whose values [`Barrier::backup_seal`] takes.
    pub fn rows() -> [Key; 2] {
        [system_rows::seal(), system_rows::keyring()]
    }
}

impl Barrier {
    /// Wraps the root key for `new`, replacing the recipients of the same kind. Returns false, and
    /// changes nothing, if the seal record no longer has this `revision`.
    ///
    /// # Errors
    /// As [`Self::current_seal`], or `Ledger` if the commit fails.
    pub async fn rewrap_root_key(
        &self,
        new: &NewRecipient,
        revision: u64,
    ) -> Result<bool, BarrierError> {
        let (mut seal, root_key) = self.current_seal()?;
        if seal.revision != revision {
            return Ok(false);
        }
        seal.recipients.retain(|old| old.kind != new.kind);
        let wrapped = make_recipient(&root_key, &seal.cluster_id, new, &*self.ports.rng);
        seal.recipients.insert(0, wrapped);
        self.replace_seal(seal).await
    }

    /// The seal record and the root key that it wraps, read at the same revision.
    ///
    /// # Errors
    /// `NotInitialized` if there is no seal record, `WrongKey` if this node cannot decrypt the
    /// keyring, `Damaged` if either is malformed, `Ledger` if a read fails.
    pub fn current_seal(&self) -> Result<(SealRecord, RootKey), BarrierError> {
        let view = self.ledger.view();
        let seal = seal_record(&*view)?.ok_or(BarrierError::NotInitialized)?;
        Ok((seal, self.decrypt_keyring(&*view)?.root.key.danger_copy()))
    }

    /// Stores `seal` in one log entry. Returns false, and changes nothing, if the stored record no
    /// longer has `seal.revision`. **The recipients must wrap the root key of that revision.**
    ///
    /// # Errors
    /// `Ledger` if the commit fails.
    pub async fn replace_seal(&self, seal: SealRecord) -> Result<bool, BarrierError> {
        assert!(!seal.recipients.is_empty(), "a root key needs at least one recipient");
        let revision = seal.revision;
        let row = seal_record::encode(&seal.cluster_id, &seal.cluster_name, seal.recipients);
        let batch = Batch {
            conditions: vec![Condition::Key { key: system_rows::seal(), revision }],
            writes: vec![Write { key: system_rows::seal(), value: Some(row) }],
            ..Batch::default()
        };
        Ok(matches!(self.ledger.commit(batch).await?, Committed::Applied { .. }))
    }

    /// Reads a backup's seal from the values of [`BackupSeal::rows`].
    ///
    /// # Errors
    /// `Damaged` if the first value is not a seal record.
    pub fn backup_seal(&self, [seal, keyring]: [Bytes; 2]) -> Result<BackupSeal, BarrierError> {
        let (id, root) = (&self.cluster_id, self.current_keys().1);
        let row = Row { value: keyring, revision: 0 };
        let opens = |key| keyring::decode(&KeyringKey::derive(key, id), id, &row).is_ok();
        let root_key_known = std::iter::once(&root.key).chain(&root.former).any(opens);
        Ok(BackupSeal { record: seal_record::decode(&seal, 0)?, root_key_known })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::seal_record::unwrap_root_key;
    use crate::testing::{MemoryLedger, block_on, initialised, ports, static_recipient};

    #[test]
    fn only_the_new_seal_key_unwraps_the_unchanged_root_key() {
        let ledger = MemoryLedger::new();
        let barrier = initialised(&ledger);
        let record = || seal_record(&*ledger.port().view()).unwrap().unwrap();
        let (old, new) = (static_recipient(200), static_recipient(201));
        assert!(block_on(barrier.rewrap_root_key(&old, record().revision)).unwrap());
        let before = record();
        assert!(block_on(barrier.rewrap_root_key(&new, before.revision)).unwrap());
        assert!(!block_on(barrier.rewrap_root_key(&old, before.revision)).unwrap());
        assert_eq!(record().recipients.len(), before.recipients.len());
        assert!(unwrap_root_key(&record(), 0, &old.key).is_err());
        let root_key = unwrap_root_key(&record(), 0, &new.key).unwrap();
        assert_eq!(root_key.danger_expose(), barrier.root_key().danger_expose());
    }

    #[test]
    fn a_backup_under_another_root_key_is_recognized() {
        let (ledger, other) = (MemoryLedger::new(), MemoryLedger::new());
        let barrier = initialised(&ledger);
        let recipients = vec![static_recipient(1)];
        let id = barrier.cluster_id();
        block_on(Barrier::initialise(other.port(), ports(77), id, "other", recipients)).unwrap();
        for (backup, known) in [(&ledger, true), (&other, false)] {
            let seal = barrier.backup_seal(BackupSeal::rows().map(|key| backup.value(&key)));
            assert_eq!(seal.unwrap().root_key_known, known);
        }
    }
}
