//! What a restore will do, decided before anything is proposed. A preview stops there.

use conclave_barrier::ledger::Ledger as _;
use conclave_core::{Core, Error, PAUSE_FEATURE_LEVEL, Pause, Request, Response};
use conclave_mount::Undone;
use prost::Message as _;
use serde_json::json;

use super::backup::check_own;
use super::restore::Replacement;
use super::{Node, Running};
use crate::backup::Verified;

/// The caller's choices.
#[derive(Clone, Copy)]
pub(super) struct RestoreOptions {
    pub(super) force: bool,
    pub(super) resume: bool,
}

impl RestoreOptions {
    /// The gateway has normalized the query. It travels to the leader with the request.
    pub(super) fn of(request: &Request, force: bool) -> Self {
        Self { force, resume: request.query.get("resume").is_some_and(|value| value == "true") }
    }
}

/// The effects of restoring one backup.
pub(super) struct RestorePlan {
    pub(super) pause: Pause,
    pub(super) undone: Undone,
    warnings: Vec<String>,
}

impl Node {
    /// Checks that a verified backup may be restored, and finds what that would do.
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
        // The barrier's cluster ID cannot decide this: it is the original's after an earlier drill.
        let is_own = backup.manifest.cluster_id == hex::encode(running.cluster_id);
        let backup_ms = backup.state.header().stamped_ms;
        let (undone, mut warnings) = match is_own {
            true => tokio::task::block_in_place(|| core.undone_since(backup_ms)),
            false => Default::default(),
        };
        let now_ms = self.ports.clock.wall_ms();
        let mut pause = Pause::load(running.ledger.view().as_ref())?.restored(now_ms);
        if resume {
            pause = pause.resumed();
        } else if !is_own {
            // A copy's own level is that of its previous backup until the leader has raised it.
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
        Ok(RestorePlan { pause, undone, warnings })
    }
}

impl RestorePlan {
    /// The pause state, to be staged with the backup.
    pub(super) fn replacement(&self) -> Replacement {
        Replacement::new(&Pause::key(), self.pause.encode_to_vec().into())
    }

    pub(super) fn into_response(self, revision: u64, epoch: u64) -> Response {
        let data = json!({"epoch": epoch, "paused": self.pause.is_paused(), "undone": self.undone});
        let data = Some(data.to_string().into());
        Response { data, revision, warnings: self.warnings, ..Response::default() }
    }
}

const COPY: &str = "The data is another cluster's, so this cluster is paused after the restore: it \
                    revokes no leases, rotates no passwords and takes no scheduled backups. If the \
                    other cluster is gone for good, run `conclave operator resume`.";
const STILL_PAUSED: &str =
    "The cluster stays paused after the restore, until `conclave operator resume`.";
