//! Replaces the static seal key: the leader wraps the root key with `current_key`.
//!
//! A configured key alone is no reason to do so, because it may be a mistake. Either `previous_key`
//! opens the seal record, or an operator approved the key by unsealing this node with shares or by
//! forcing a restore. The leader also waits until no running member has another current key, so that
//! a rolling restart never leaves a member that cannot unseal.

use std::sync::{MutexGuard, PoisonError};

use bytes::Bytes;
use conclave_barrier::{BackupSeal, NewRecipient, SealRecord};
use conclave_core::{Core, Error};
use conclave_seal::{StaticKeyMatch, match_static_key, static_recipient};
use conclave_store::snapshot::SnapshotReader;
use conclave_store::state::row_record_key;

use super::phase::Phase;
use super::seal::from_barrier;
use super::{Node, Running};

/// A static key that is to replace the one in the seal record of this revision.
pub(super) struct Rewrap {
    recipient: NewRecipient,
    pub(super) fingerprint: [u8; 16],
    revision: u64,
}

impl Node {
    /// The fingerprint of the configured current key, if there is a readable one. `cluster_id` is
    /// that of the members: after the restore of another cluster's backup, the seal record's differs.
    pub(super) fn seal_key_fingerprint(&self, cluster_id: &[u8; 16]) -> Option<[u8; 16]> {
        Some(static_recipient(&self.seal).ok()?.key.fingerprint(cluster_id))
    }

    /// Approves the configured key if it does not open the seal record. Called after an operator has
    /// shown the authority to change the seal.
    pub(super) fn approve_seal_key(&self, running: &Running) {
        let Ok(record) = self.seal_record(running) else { return };
        if !self.unseals_itself(&record) {
            *self.approved_seal_key() = self.seal_key_fingerprint(&running.cluster_id);
        }
    }

    /// The replacement that this node is to make as leader, if there is one.
    pub(super) fn pending_rewrap(&self) -> Option<Rewrap> {
        let Phase::Unsealed(running, _) = self.phase() else { return None };
        let approved = *self.approved_seal_key();
        if approved.is_none() && !self.seal.has_previous_key() {
            return None;
        }
        let record = self.seal_record(&running).ok()?;
        let recipient = static_recipient(&self.seal).ok()?;
        let fingerprint = recipient.key.fingerprint(&running.cluster_id);
        let is_due = match match_static_key(&self.seal, &record) {
            Ok(StaticKeyMatch::Current | StaticKeyMatch::NotStatic) => {
                *self.approved_seal_key() = None;
                false
            }
            Ok(StaticKeyMatch::Previous) => true,
            Ok(StaticKeyMatch::Neither) | Err(_) => approved == Some(fingerprint),
        };
        let rewrap = Rewrap { recipient, fingerprint, revision: record.revision };
        (is_due && running.raft.leads()).then_some(rewrap)
    }

    /// Commits the replacement. After a failure it is still pending, and is tried again.
    pub(super) async fn rewrap(&self, rewrap: &Rewrap) {
        let Phase::Unsealed(_, core) = self.phase() else { return };
        match core.barrier().rewrap_root_key(&rewrap.recipient, rewrap.revision).await {
            Ok(true) => tracing::info!(
                "static seal key replaced; the previous key is now needed only for older backups"
            ),
            Ok(false) => {}
            Err(error) => tracing::warn!(%error, "failed to replace the static seal key; retrying"),
        }
    }

    /// Why the restore of this state would seal every node, if it would. Blocks while it reads.
    pub(super) fn restore_would_seal(
        &self,
        running: &Running,
        core: &Core,
        state: &SnapshotReader,
    ) -> Result<Option<&'static str>, Error> {
        let keys = BackupSeal::rows().map(|key| row_record_key(&key.segments, key.flat));
        let mut found = state.find_values(&keys).map_err(|e| Error::internal(e.to_string()))?;
        let values: [Bytes; 2] = keys.map(|key| found.remove(&key).unwrap_or_default());
        let backup = core.barrier().backup_seal(values).map_err(from_barrier)?;
        Ok(if self.unseals_itself(&backup.record) {
            None
        } else if !backup.root_key_known {
            Some("it is encrypted with a root key that the nodes do not hold")
        } else if self.unseals_itself(&self.seal_record(running)?) {
            Some("neither `current_key` nor `previous_key` of the static seal opens it")
        } else {
            None
        })
    }

    fn unseals_itself(&self, record: &SealRecord) -> bool {
        let found = match_static_key(&self.seal, record);
        matches!(found, Ok(StaticKeyMatch::Current | StaticKeyMatch::Previous))
    }

    fn approved_seal_key(&self) -> MutexGuard<'_, Option<[u8; 16]>> {
        self.approved_seal_key.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
