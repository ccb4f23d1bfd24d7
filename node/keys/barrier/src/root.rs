//! The root key in force, and how a node finds the one of another view: a later one by the hand-over,
//! an earlier one among the former keys that the keyring keeps.

use std::sync::Arc;

use crate::barrier::Barrier;
use crate::error::{BarrierError, damaged};
use crate::hand_over;
use crate::keyring::{self, KeyringKey};
use crate::ledger::LedgerView;
use crate::places;
use crate::records::keyring::KeyringRow;
use crate::seal_record::{RootKey, root_key};

/// A root key and what goes with it.
pub(crate) struct Root {
    pub(crate) key: RootKey,
    pub(crate) keyring_key: KeyringKey,
    /// Those before it, newest first.
    pub(crate) former: Vec<RootKey>,
}

impl Root {
    /// `keyring` is one that this key seals.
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

/// The keyring of one view, to be looked at or changed.
pub(crate) struct OpenKeyring {
    pub(crate) record: KeyringRow,
    /// Of its row.
    pub(crate) revision: u64,
    /// What seals it, and the count of its newest term.
    pub(crate) root: Arc<Root>,
}

impl Barrier {
    /// Opens the keyring of a view, whichever root key was in force there. `WrongKey` where this node
    /// has no way to that key.
    pub(crate) fn open_keyring(&self, view: &dyn LedgerView) -> Result<OpenKeyring, BarrierError> {
        let row = view.get(&places::keyring())?.ok_or(BarrierError::NotInitialized)?;
        let ((known, root), revision, id) = (self.in_force(), row.revision, &self.cluster_id);
        match keyring::decode(&root.keyring_key, id, &row) {
            Err(BarrierError::WrongKey) => {}
            opened => return Ok(OpenKeyring { record: opened?, revision, root }),
        }
        // Only a restore puts a former key in force again: its holder must not bring in a keyring.
        let is_of_the_past = revision < known.revision || view.epoch() > known.epoch;
        let former = root.former.iter().filter(|_| is_of_the_past);
        for key in hand_over::take(view, &root.key, id)?.iter().chain(former) {
            let record = match keyring::decode(&KeyringKey::derive(key, id), id, &row) {
                Err(BarrierError::WrongKey) => continue,
                opened => opened?,
            };
            let root = Arc::new(Root::new(key.danger_copy(), &record, id)?);
            return Ok(OpenKeyring { record, revision, root });
        }
        Err(BarrierError::WrongKey)
    }
}
