//! The steps before and after the restore of the cluster's own backup. They deal with what clients
//! still hold from the discarded period: batch tokens, and ciphertexts of lost keys.

use conclave_kernel::tokens::discarded;
use conclave_kernel::{Error, transaction};

use crate::Core;
use crate::key_names::KeyNames;

/// What the leader must remember of the state that a restore replaces.
pub struct Rollback {
    backup_ms: u64,
    key_names: KeyNames,
    /// Checked before the restore, because the backup may have a lower feature level.
    upgraded: Result<(), Error>,
}

/// Drops the key names from a rollback, because the restore has adopted the keys themselves.
pub fn without_key_names(rollback: Rollback) -> Rollback {
    Rollback { key_names: KeyNames::default(), ..rollback }
}

impl Core {
    /// Prepares the restore of a backup whose last write has the cluster time `backup_ms`.
    /// **Outside calls must be held** until [`Self::finish_rollback`] returns.
    pub async fn prepare_rollback(&self, backup_ms: u64) -> Rollback {
        let upgraded = self.require_feature_level(discarded::FEATURE_LEVEL, "revoking them");
        Rollback { backup_ms, key_names: self.key_names().await, upgraded }
    }

    /// Revokes the batch tokens and reserves the key names that are newer than the restored backup.
    /// Returns warnings for the operator.
    pub async fn finish_rollback(&self, rollback: Rollback) -> Vec<String> {
        let Rollback { backup_ms, key_names, upgraded } = rollback;
        let revoke = async {
            upgraded?;
            transaction::update(self.barrier(), |tx, _| discarded::record(tx, backup_ms)).await
        };
        let failure = Box::pin(revoke).await.err().map(|error| {
            format!("batch tokens issued since the backup may still be valid: {}", error.message)
        });
        failure.into_iter().chain(self.reserve_key_names(key_names).await).collect()
    }
}
