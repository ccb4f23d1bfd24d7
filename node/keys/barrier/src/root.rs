//! The current root key, and how a node finds the root key of a *view*, a snapshot of the stored
//! rows. A newer key comes from the *handover record*, which holds it encrypted with its
//! predecessor. An older one comes from the former keys in the keyring.

use std::sync::Arc;

use crate::barrier::Barrier;
use crate::error::{BarrierError, damaged};
use crate::handover;
use crate::keyring::{self, KeyringKey};
use crate::ledger::{Ledger, LedgerView};
use crate::records::keyring::KeyringRow;
use crate::seal_record::{RootKey, root_key};
use crate::system_rows;

/// A root key, the key derived from it to encrypt the keyring, and its predecessors.
pub(crate) struct Root {
    pub(crate) key: RootKey,
    pub(crate) keyring_key: KeyringKey,
    /// The previous root keys, newest first.
    pub(crate) former: Vec<RootKey>,
}

impl Root {
    /// Takes the former root keys from `keyring`, which must have been encrypted with `key`.
    pub(crate) fn new(
        key: RootKey,
        keyring: &KeyringRow,
        cluster_id: &[u8; 16],
    ) -> Result<Self, BarrierError> {
        let former: Option<_> = keyring.former_root_keys.iter().map(|key| root_key(key)).collect();
        let former = former.ok_or_else(|| damaged("a former root key of a wrong length"))?;
        Ok(Self { keyring_key: KeyringKey::derive(&key, cluster_id), key, former })
    }
}

/// The decrypted keyring row of one view.
pub(crate) struct DecryptedKeyring {
    pub(crate) record: KeyringRow,
    /// The revision of the keyring row.
    pub(crate) revision: u64,
    /// The root key that encrypts the keyring and the count of messages that the active data key
    /// has encrypted.
    pub(crate) root: Arc<Root>,
}

impl Barrier {
    /// Unseals another history of this cluster with the current root key or a former one.
    ///
    /// # Errors
    /// As [`Self::reopen`]. `WrongKey` means that the other history has rotated its root key.
    pub fn open_fork(&self, ledger: &Arc<dyn Ledger>) -> Result<Self, BarrierError> {
        let root = self.current_keys().1;
        let keys = std::iter::once(&root.key).chain(&root.former);
        keys.map(|key| Self::reopen(ledger.clone(), self.ports.clone(), key.danger_copy()))
            .find(|opened| !matches!(opened, Err(BarrierError::WrongKey)))
            .unwrap_or(Err(BarrierError::WrongKey))
    }

    /// Decrypts the keyring of `view` with the root key that was current in that view. Returns
    /// `WrongKey` if this node cannot obtain that key.
    pub(crate) fn decrypt_keyring(
        &self,
        view: &dyn LedgerView,
    ) -> Result<DecryptedKeyring, BarrierError> {
        let row = view.get(&system_rows::keyring())?.ok_or(BarrierError::NotInitialized)?;
        let ((known, root), revision, id) = (self.current_keys(), row.revision, &self.cluster_id);
        match keyring::decode(&root.keyring_key, id, &row) {
            Err(BarrierError::WrongKey) => {}
            decrypted => return Ok(DecryptedKeyring { record: decrypted?, revision, root }),
        }
        // Try former root keys only for an older view or after a restore. Otherwise an attacker who
        // holds one could install a forged keyring.
        let is_older_or_restored = revision < known.revision || view.epoch() > known.epoch;
        let former = root.former.iter().filter(|_| is_older_or_restored);
        for key in handover::newest_root_key(view, &root.key, id)?.iter().chain(former) {
            let record = match keyring::decode(&KeyringKey::derive(key, id), id, &row) {
                Err(BarrierError::WrongKey) => continue,
                decrypted => decrypted?,
            };
            let root = Arc::new(Root::new(key.danger_copy(), &record, id)?);
            return Ok(DecryptedKeyring { record, revision, root });
        }
        Err(BarrierError::WrongKey)
    }
}
