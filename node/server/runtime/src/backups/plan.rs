//! Validates a restore and computes its effects before anything is proposed. A preview returns only
//! this plan.

use bytes::Bytes;
use conclave_barrier::BackupSeal;
use conclave_barrier::ledger::Ledger as _;
use conclave_core::{Core, Error, PAUSE_FEATURE_LEVEL, Pause, Request, Response};
use conclave_mount::UndoneChanges;
use conclave_seal::is_automatic;
use conclave_store::snapshot::SnapshotReader;
use conclave_store::state::row_record_key;
use prost::Message as _;
use serde_json::json;

use super::Backups;
use crate::backup::{PublicKey, Verified};
use crate::errors::{from_barrier, internal};
use crate::restore::Replacement;
use crate::running::Running;

/// The caller's choices.
#[derive(Clone, Copy)]
pub(super) struct RestoreOptions {
    pub(super) force: bool,
    pub(super) resume: bool,
}

impl RestoreOptions {
    /// Reads `resume` from the query. The gateway has normalized its value.
    pub(super) fn new(request: &Request, force: bool) -> Self {
        Self { force, resume: request.query.get("resume").is_some_and(|value| value == "true") }
    }
}

/// The effects of restoring one backup.
pub(super) struct RestorePlan {
    pub(super) pause: Pause,
    pub(super) undone: UndoneChanges,
    /// Whether the backup is this cluster's.
    pub(super) is_own: bool,
    pub(super) warnings: Vec<String>,
}

impl Backups {
    /// Checks that a verified backup may be restored. Determines which changes it undoes, and
    /// whether the cluster is paused afterwards.
    pub(super) async fn plan_restore(
        &self,
        running: &Running,
        core: &Core,
        backup: &Verified,
        RestoreOptions { force, resume }: RestoreOptions,
    ) -> Result<RestorePlan, Error> {
        if !force {
            check_own(backup, running, core)?;
            if let Some(why) = self.restore_would_seal(running, core, &backup.state).await? {
                return Err(Error::invalid(format!(
                    "the backup was refused and nothing changed: restoring it would seal every node, because {why}; configure its seal with `disabled = true` or its static key as `previous_key`, or use -force if you have its unseal or recovery shares"
                )));
            }
        }
        // Compare Raft's cluster ID. After restoring another cluster's backup, the barrier has that
        // cluster's ID.
        let is_own = backup.manifest.cluster_id == hex::encode(running.cluster_id);
        let backup_ms = backup.state.header().stamped_ms;
        let (undone, mut warnings) = match is_own {
            true => tokio::task::block_in_place(|| core.undone_since(backup_ms)),
            false => Default::default(),
        };
        let now_ms = self.base.ports.clock.wall_ms();
        let mut pause = Pause::load(running.ledger.view().as_ref())?.restored(now_ms);
        if resume {
            pause = pause.resumed();
        } else if !is_own {
            // Skip the check on a paused cluster: if it was restored, it has its backup's feature
            // level until the leader raises it.
            if !pause.is_paused() {
                core.require_feature_level(
                    PAUSE_FEATURE_LEVEL,
                    "a paused restore (without -resume)",
                )?;
            }
            pause = pause.copied(backup_ms, now_ms);
        }
        if pause.is_paused() {
            warnings.push(if pause.is_copy() { COPY } else { STILL_PAUSED }.to_owned());
        }
        Ok(RestorePlan { pause, undone, is_own, warnings })
    }

    /// Explains why the nodes could not stay unsealed after restoring this state; `None` if they
    /// could.
    async fn restore_would_seal(
        &self,
        running: &Running,
        core: &Core,
        state: &SnapshotReader,
    ) -> Result<Option<String>, Error> {
        let keys = BackupSeal::rows().map(|key| row_record_key(&key.segments, key.flat));
        let found = tokio::task::block_in_place(|| state.find_values(&keys));
        let mut found = found.map_err(internal)?;
        let values: [Bytes; 2] = keys.map(|key| found.remove(&key).unwrap_or_default());
        let backup = core.barrier().backup_seal(values).map_err(from_barrier)?;
        let current = running.seal_record()?;
        let is_unattended = self.seals.is_automatic() && is_automatic(&current);
        let failed = |error| format!("the configured seals do not open it ({error})");
        Ok(match self.seals.unseal(&backup.record).await {
            Ok(Some(_)) => None,
            // The seal is down regardless of the restore, and the nodes already hold the backup's
            // root key.
            Err(_) if backup.root_key_known && self.seals.unseal(&current).await.is_err() => None,
            Err(error) => Some(failed(error)),
            Ok(None) if !backup.root_key_known => {
                Some("it is encrypted with a root key that the nodes do not hold".to_owned())
            }
            Ok(None) if is_unattended => Some("its seal needs key shares".to_owned()),
            Ok(None) => self.seals.unmask(backup.record).await.err().map(failed),
        })
    }
}

impl RestorePlan {
    /// The pause state, as a row that the restore adds to the backup's.
    pub(super) fn replacement(&self) -> Replacement {
        Replacement::new(&Pause::key(), self.pause.encode_to_vec().into())
    }

    pub(super) fn into_response(self, revision: u64, epoch: u64) -> Response {
        let data = json!({"epoch": epoch, "paused": self.pause.is_paused(), "undone": self.undone});
        let data = Some(data.to_string().into());
        Response { data, revision, warnings: self.warnings, ..Response::default() }
    }
}

/// Requires a backup to have this cluster's ID and signature.
pub(super) fn check_own(backup: &Verified, running: &Running, core: &Core) -> Result<(), Error> {
    if backup.manifest.cluster_id != hex::encode(running.cluster_id) {
        return Err(not_own("it is from another cluster"));
    }
    let own = core.cluster_secret(conclave_core::BACKUP_PUBLIC_KEY)?;
    let own = own.as_deref().and_then(|key| PublicKey::from_bytes(key));
    if own != Some(backup.signed_by) {
        return Err(not_own("it was not signed by this cluster's key"));
    }
    Ok(())
}

fn not_own(why: &str) -> Error {
    Error::invalid(format!(
        "the backup was refused and nothing changed: {why}; check it with `conclave operator snapshot inspect`, and use -force only if you trust its origin"
    ))
}

const COPY: &str = "The data is another cluster's, so this cluster is paused after the restore: it \
                    revokes no leases, rotates no passwords and takes no scheduled backups. If the \
                    other cluster is gone for good, run `conclave operator resume`.";
const STILL_PAUSED: &str =
    "The cluster stays paused after the restore, until `conclave operator resume`.";
