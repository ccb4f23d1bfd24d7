//! Spelling names anew: another secret comes to seal names, and every row moves to its new name.
//!
//! ```text
//! secrets {1} ──begin──▶ {1, 2}: new names under 2; a row is looked for under both, 2 first
//!                           └─ rows move, some with each entry ─┘ ──end──▶ {2}
//! ```
//!
//! Each step is one entry, so that a crash anywhere leaves every row under a name that is known. Who
//! writes a row takes its old spelling away in the same entry, and what was planned before the new
//! secret came is planned again; so a row never has both.
//!
//! A turn is the cluster's, a namespace's or a mount's (see `name_secrets`), and one goes on at a time.

use bytes::Bytes;

use crate::aead::RecordKind;
use crate::barrier::Barrier;
use crate::count::ATTEMPTS_MAX;
use crate::error::BarrierError;
use crate::keyring;
use crate::ledger::{Batch, Child, Committed, Condition, LedgerError};
use crate::name_secrets::{self, NameScope};
use crate::namespace;
use crate::path::Path;
use crate::places;
use crate::records::keyring::NameKeyRow;
use crate::root::OpenKeyring;
use crate::transaction::{CLEAR_SEGMENTS, Transaction};

/// Values that one entry moves, in bytes, but for the last.
const PIECE_BYTES: usize = 128 << 10;

/// Secrets of namespaces and mounts. Each takes a locked page, and an id is always free.
const NARROW_SECRETS_MAX: usize = 250;

/// What became of the wish for another secret.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Beginning {
    /// It seals from now on.
    Begun,
    /// Some names are being spelled anew already.
    AnotherGoesOn,
    /// Too many have a secret of their own. A turn of the cluster leaves none.
    TooManySecrets,
}

/// A turn that goes on in some view.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Respelling {
    /// Whose it is.
    pub scope: NameScope,
    /// The cluster's time when it began.
    pub since_ms: u64,
    keyring_revision: u64,
}

/// The keys that the names of one mount are under.
pub(crate) struct KeyIds {
    pub(crate) newest: u8,
    /// As long as they are being spelled anew.
    pub(crate) old: Option<u8>,
}

impl Barrier {
    /// Has another secret seal the names in a scope from now on.
    ///
    /// # Errors
    /// `Ledger`, `WrongKey`, `Damaged`.
    pub async fn begin_respelling(&self, scope: NameScope) -> Result<Beginning, BarrierError> {
        let prefix = scope.encode();
        let changed = self.change_name_keys(|keys, _, now_ms| {
            if name_secrets::is_one_coming(keys) {
                return Err(Beginning::AnotherGoesOn);
            }
            let staying = keys.iter().filter(|key| !key.scope.starts_with(&prefix)).count();
            let id = name_secrets::free_id(keys, &prefix).filter(|_| staying <= NARROW_SECRETS_MAX);
            let id = id.ok_or(Beginning::TooManySecrets)?;
            keys.push(keyring::make_name_key(&self.ports, scope, id, now_ms));
            Ok(())
        });
        Ok(changed.await?.err().unwrap_or(Beginning::Begun))
    }

    /// Forgets the old secrets within the scope of a turn. **No row there may be left under an old one**
    /// in the view that `seen` is of: nobody could find that again.
    ///
    /// False where the keyring was written since: a restore may have brought such rows back, or another
    /// turn begun.
    ///
    /// # Errors
    /// `Ledger`, `WrongKey`, `Damaged`.
    pub async fn danger_end_respelling(&self, seen: Respelling) -> Result<bool, BarrierError> {
        let changed = self.change_name_keys(|keys, revision, _| {
            let Some(mut new) = keys.pop_if(|_| revision == seen.keyring_revision) else {
                return Err(());
            };
            keys.retain(|key| !key.scope.starts_with(&new.scope));
            new.settled = true;
            keys.push(new);
            Ok(())
        });
        Ok(changed.await?.is_ok())
    }

    /// Writes the keyring with other secrets of names, unless `change` refuses. That is also given the
    /// keyring's revision and the cluster's time.
    async fn change_name_keys<Refusal>(
        &self,
        change: impl Fn(&mut Vec<NameKeyRow>, u64, u64) -> Result<(), Refusal>,
    ) -> Result<Result<(), Refusal>, BarrierError> {
        for _ in 0..ATTEMPTS_MAX {
            let view = self.ledger.view();
            let OpenKeyring { mut record, revision, root } = self.open_keyring(&*view)?;
            if let Err(refusal) = change(&mut record.name_keys, revision, view.stamped_ms()) {
                return Ok(Err(refusal));
            }
            record.format = keyring::format_for(&record.name_keys);
            drop(view);
            let sealed = keyring::encode(&record);
            let batch = Batch {
                conditions: vec![Condition::Key { key: places::keyring(), revision }],
                writes: vec![self.own_write(
                    &root,
                    places::keyring(),
                    RecordKind::Keyring,
                    &sealed,
                )],
                ..Batch::default()
            };
            if matches!(self.ledger.commit(batch).await?, Committed::Applied { .. }) {
                self.follow(&*self.ledger.view())?;
                return Ok(Ok(()));
            }
        }
        Err(LedgerError::Busy.into())
    }
}

impl Transaction {
    /// The turn that goes on in this view, if any.
    ///
    /// # Errors
    /// `Ledger`, `WrongKey`, `Damaged`.
    pub fn respelling(&self) -> Result<Option<Respelling>, BarrierError> {
        let keyring = self.keyring()?;
        let turn = keyring.name_secrets.last_turn;
        let (scope, since_ms, keyring_revision) = (turn.scope, turn.since_ms, keyring.revision);
        Ok(turn.goes_on.then_some(Respelling { scope, since_ms, keyring_revision }))
    }

    /// Moves with the commit up to `limit` rows in and below a directory to their new names. How many;
    /// none where none is left.
    ///
    /// # Errors
    /// `BadName`, `Damaged`, `Ledger`.
    pub fn respell(&mut self, directory: &Path, limit: usize) -> Result<usize, BarrierError> {
        let Some(key_id) = self.key_ids(directory)?.old else { return Ok(0) };
        let mut found = Vec::new();
        self.find_old(directory, &self.spelled(directory, key_id)?, key_id, limit, &mut found)?;
        let (mut moved, mut bytes) = (0, 0);
        for path in found {
            if bytes >= PIECE_BYTES {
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

    /// Of the mount that a path is in.
    pub(crate) fn key_ids(&self, path: &Path) -> Result<KeyIds, BarrierError> {
        let namespace = namespace::id_of(self.home_of(path).map(AsRef::as_ref));
        let (newest, old) = self.keyring()?.name_secrets.of(namespace, path.mount);
        Ok(KeyIds { newest: newest.id, old: old.map(|old| old.id) })
    }

    /// Rows whose names are under an old key. Names sort by the ids of their keys, so in a directory
    /// that has both, these stand together.
    fn find_old(
        &self,
        directory: &Path,
        segments: &[Bytes],
        key_id: u8,
        limit: usize,
        found: &mut Vec<Path>,
    ) -> Result<(), BarrierError> {
        let mut opener = self.name_opener(directory)?;
        let before = Child { name: vec![key_id].into(), directory: false };
        for child in self.sealed_children(directory, segments, Some(&before), limit)? {
            if found.len() >= limit || child.name.first() != Some(&key_id) {
                return Ok(());
            }
            let path = directory.child(opener.open(&segments[CLEAR_SEGMENTS..], &child.name)?);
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
