//! Path-key rotation: a new secret encrypts paths, and every row moves to its new encrypted path.
//!
//! ```text
//! secrets {1} ──begin──▶ {1, 2} ──move rows in batches──▶ {1, 2} ──end──▶ {2}
//!                        writes use secret 2; reads try 2, then 1
//! ```
//!
//! Each step is one log entry, so every row stays readable after a crash. A row never exists at
//! both paths: a write deletes the old path in the same entry, and a transaction that started
//! before the rotation must retry.
//!
//! A rotation covers the cluster, one namespace or one mount. Only one runs at a time. The
//! *keyring* is the row that holds the secrets, and a *view* is a snapshot of the stored rows.

use bytes::Bytes;

use crate::aead::RecordKind;
use crate::barrier::Barrier;
use crate::error::BarrierError;
use crate::key_usage::ATTEMPTS_MAX;
use crate::keyring;
use crate::ledger::{Batch, Child, Committed, Condition, LedgerError};
use crate::namespace;
use crate::path::Path;
use crate::path_secrets::{self, NameScope};
use crate::records::keyring::PathKeyRow;
use crate::root::DecryptedKeyring;
use crate::system_rows;
use crate::transaction::{PLAINTEXT_SEGMENTS, Transaction};

/// One log entry moves rows until their values reach this size.
const BATCH_BYTES: usize = 128 << 10;

/// The most secrets of individual namespaces and mounts. Each takes a locked page, and the limit
/// keeps one of the 255 IDs free.
const SCOPED_SECRETS_MAX: usize = 250;

/// The result of a request to start a path-key rotation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RotationStart {
    /// The rotation has started, and writes use the new secret.
    Begun,
    /// Another rotation is still in progress, so this one did not start.
    AnotherGoesOn,
    /// Too many namespaces and mounts have their own secret. A cluster-wide rotation removes them
    /// all.
    TooManySecrets,
}

/// A path-key rotation in progress, as one view shows it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PathKeyRotation {
    /// The paths that it re-encrypts.
    pub scope: NameScope,
    /// When it started, in Unix milliseconds on the leader's clock.
    pub since_ms: u64,
    keyring_revision: u64,
}

/// The IDs of the secrets that encrypt one mount's paths.
pub(crate) struct KeyIds {
    pub(crate) newest: u8,
    /// The outgoing secret, during a path-key rotation.
    pub(crate) old: Option<u8>,
}

impl Barrier {
    /// Generates a new path secret for `scope`. The caller then moves the existing rows with
    /// [`Transaction::reencrypt_paths`], and finishes with [`Self::danger_end_path_key_rotation`].
    ///
    /// # Errors
    /// `Ledger` if a read or the commit fails, `WrongKey` if this node cannot decrypt the keyring,
    /// `Damaged` if it is malformed.
    pub async fn begin_path_key_rotation(
        &self,
        scope: NameScope,
    ) -> Result<RotationStart, BarrierError> {
        let prefix = scope.encode();
        let changed = self.update_path_secrets(|keys, _, now_ms| {
            if path_secrets::is_rotating(keys) {
                return Err(RotationStart::AnotherGoesOn);
            }
            let remaining = keys.iter().filter(|key| !key.scope.starts_with(&prefix)).count();
            let id =
                path_secrets::free_id(keys, &prefix).filter(|_| remaining <= SCOPED_SECRETS_MAX);
            let id = id.ok_or(RotationStart::TooManySecrets)?;
            keys.push(keyring::make_path_secret(&self.ports, scope, id, now_ms));
            Ok(())
        });
        Ok(changed.await?.err().unwrap_or(RotationStart::Begun))
    }

    /// Ends a rotation by deleting the old secrets in its scope. **No row may use an old secret in
    /// the view that `rotation` came from**, because that row would be lost.
    ///
    /// Returns false, and changes nothing, if the keyring was written after that view: a restore
    /// may have brought back such rows, or another rotation may have started.
    ///
    /// # Errors
    /// As [`Self::begin_path_key_rotation`].
    pub async fn danger_end_path_key_rotation(
        &self,
        rotation: PathKeyRotation,
    ) -> Result<bool, BarrierError> {
        let changed = self.update_path_secrets(|keys, revision, _| {
            let Some(mut new) = keys.pop_if(|_| revision == rotation.keyring_revision) else {
                return Err(());
            };
            keys.retain(|key| !key.scope.starts_with(&new.scope));
            new.settled = true;
            keys.push(new);
            Ok(())
        });
        Ok(changed.await?.is_ok())
    }

    /// Applies `change` to the keyring's path secrets and commits the result, unless `change`
    /// fails. `change` also receives the keyring's revision and the view's timestamp.
    async fn update_path_secrets<Refusal>(
        &self,
        change: impl Fn(&mut Vec<PathKeyRow>, u64, u64) -> Result<(), Refusal>,
    ) -> Result<Result<(), Refusal>, BarrierError> {
        for _ in 0..ATTEMPTS_MAX {
            let view = self.ledger.view();
            let DecryptedKeyring { mut record, revision, root } = self.decrypt_keyring(&*view)?;
            if let Err(refusal) = change(&mut record.path_keys, revision, view.stamped_ms()) {
                return Ok(Err(refusal));
            }
            record.format = keyring::format_for(&record.path_keys);
            drop(view);
            let plaintext = keyring::encode(&record);
            let batch = Batch {
                conditions: vec![Condition::Key { key: system_rows::keyring(), revision }],
                writes: vec![self.system_write(
                    &root,
                    system_rows::keyring(),
                    RecordKind::Keyring,
                    &plaintext,
                )],
                ..Batch::default()
            };
            if matches!(self.ledger.commit(batch).await?, Committed::Applied { .. }) {
                self.refresh_keys(&*self.ledger.view())?;
                return Ok(Ok(()));
            }
        }
        Err(LedgerError::Busy.into())
    }
}

impl Transaction {
    /// The path-key rotation that is in progress in this transaction's view, if any.
    ///
    /// # Errors
    /// `WrongKey` if this node cannot decrypt the keyring, `Damaged` if it is malformed, `Ledger`
    /// if a read fails.
    pub fn path_key_rotation(&self) -> Result<Option<PathKeyRotation>, BarrierError> {
        let keyring = self.keyring()?;
        let rotation = keyring.path_secrets.last_rotation;
        let (scope, since_ms, keyring_revision) =
            (rotation.scope, rotation.since_ms, keyring.revision);
        Ok(rotation.in_progress.then_some(PathKeyRotation { scope, since_ms, keyring_revision }))
    }

    /// Moves up to `limit` rows in and below `directory` from the old path secret to the new one,
    /// at commit. Returns their number, which is 0 once none remain.
    ///
    /// # Errors
    /// `BadName` if the path is invalid, `Damaged` if a name or row cannot be decrypted, `Ledger`
    /// if a read fails.
    pub fn reencrypt_paths(
        &mut self,
        directory: &Path,
        limit: usize,
    ) -> Result<usize, BarrierError> {
        let Some(key_id) = self.key_ids(directory)?.old else { return Ok(0) };
        let mut found = Vec::new();
        self.find_old(
            directory,
            &self.encrypt_path(directory, key_id)?,
            key_id,
            limit,
            &mut found,
        )?;
        let (mut moved, mut bytes) = (0, 0);
        for path in found {
            if bytes >= BATCH_BYTES {
                break;
            }
            if let Some(row) = self.get(&path)? {
                bytes += row.value.len();
                self.put(&path, row.value)?;
            }
            moved += 1;
        }
        Ok(moved)
    }

    /// The IDs of the path secrets of the mount that contains `path`.
    pub(crate) fn key_ids(&self, path: &Path) -> Result<KeyIds, BarrierError> {
        let namespace = namespace::id_of(self.keys_for(path).map(AsRef::as_ref));
        let (newest, old) = self.keyring()?.path_secrets.of(namespace, path.mount);
        Ok(KeyIds { newest: newest.id, old: old.map(|old| old.id) })
    }

    /// Collects up to `limit` rows whose paths use the old secret `key_id`. An encrypted name
    /// starts with its key ID, so these rows are contiguous in each directory.
    fn find_old(
        &self,
        directory: &Path,
        segments: &[Bytes],
        key_id: u8,
        limit: usize,
        found: &mut Vec<Path>,
    ) -> Result<(), BarrierError> {
        let mut decryptor = self.name_decryptor(directory)?;
        let before = Child { name: vec![key_id].into(), directory: false };
        for child in self.encrypted_children(directory, segments, Some(&before), limit)? {
            if found.len() >= limit || child.name.first() != Some(&key_id) {
                return Ok(());
            }
            let path =
                directory.child(decryptor.decrypt(&segments[PLAINTEXT_SEGMENTS..], &child.name)?);
            match child.directory {
                true => {
                    let below = [segments, &[child.name]].concat();
                    self.find_old(&path, &below, key_id, limit, found)?;
                }
                false => found.push(path),
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
