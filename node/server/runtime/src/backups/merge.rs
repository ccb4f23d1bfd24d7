//! Keeps the state that a restore replaces, and merges it into a copy of the backup.

use std::sync::Arc;

use conclave_barrier::ledger::{Ledger as _, ReadPoint};
use conclave_core::internal::lineage::Lineage;
use conclave_core::internal::{
    Merged, Replacing, describe_contents, key_notices, merge, safeguards,
};
use conclave_core::{Core, Error, ErrorCode, Pause};
use conclave_lost_writes::internal::RowFilter;
use conclave_proto::v1::epoch_change::Cause;
use conclave_routes::restore::FEATURE_LEVEL;
use serde_json::json;

use super::Backups;
use super::plan::{Attempt, RestorePlan};
use super::replaced::ReplacedFile;
use super::scratch::BackupCopy;
use crate::errors::internal;
use crate::running::Running;

impl Backups {
    /// Adds the kept file and the merged state to the plan, as far as they are possible and wanted.
    /// Otherwise the plan says what the restore loses. It blocks.
    ///
    /// # Errors
    /// The options or `safeguards` demand what is not possible. Nothing is left on disk then.
    pub(super) fn keep_and_merge(
        &self,
        attempt: &Attempt<'_>,
        plan: &mut RestorePlan,
    ) -> Result<(), Error> {
        let Attempt { running, core, request, .. } = *attempt;
        let (epoch, id) = (running.state.applied().epoch + 1, self.base.ports.random());
        let file = ReplacedFile::new(&self.base.config.storage.path, epoch, u32::from_be_bytes(id));
        let unmerged = match request.options.discard_replaced {
            true => Some(Error::invalid("-discard-replaced was given")),
            false => self.try_to_merge(attempt, &file, plan).err(),
        };
        let is_kept = !request.options.discard_replaced && plan.outcome.cannot_keep.is_none();
        plan.kept = (is_kept && !attempt.is_preview).then_some(file);
        if let Some(why) = plan.outcome.cannot_keep.as_ref() {
            if !attempt.is_preview
                && safeguards::is_on(&mut core.kernel().transaction()).unwrap_or(false)
            {
                return Err(Error::invalid(format!(
                    "the backup was refused and nothing changed: the state that it replaces cannot \
                     be kept ({why}); to lose that state, use -discard-replaced"
                )));
            }
            plan.warnings.push(format!("The replaced state cannot be kept, and is lost: {why}."));
        }
        let Some(why) = unmerged else { return Ok(()) };
        if why.code == ErrorCode::Internal {
            tracing::warn!(error = ?why, "the replaced state cannot be merged into the backup");
        }
        if request.options.needs_merge() {
            return Err(Error::new(
                if why.code == ErrorCode::Internal { why.code } else { ErrorCode::InvalidRequest },
                format!("the backup was refused and nothing changed: {}", why.message),
            ));
        }
        describe_losses(core, &why.message, plan);
        Ok(())
    }

    /// Returns the reason why the states are not merged, if they are not.
    fn try_to_merge(
        &self,
        attempt: &Attempt<'_>,
        file: &ReplacedFile,
        plan: &mut RestorePlan,
    ) -> Result<(), Error> {
        let Attempt { running, core, backup, .. } = *attempt;
        let refusal = check_mergeable(running, core, plan);
        let import = || {
            refusal.clone()?;
            let place = (self.spool.make_dir().map_err(internal)?, attempt.now_ms);
            BackupCopy::import(&backup.state, &running.state, place).map_err(internal)
        };
        // The restore itself stores each byte three times, and the copy takes up to twice its size.
        let copies = if refusal.is_ok() { 5 } else { 3 };
        let bytes = backup.manifest.state_bytes.saturating_mul(copies) + running.state.live_bytes();
        let room = self.require_free_bytes(bytes + running.store.space.reserve_bytes());
        let (kept, imported) = match room.and_then(|()| self.prepare_export(running, core, None)) {
            Err(error) => (Err(error.clone()), Err(error)),
            Ok(_) if attempt.is_preview => (Ok(()), import()),
            Ok(export) => self.keep_while(file, export, import),
        };
        // A state that is too damaged for a backup may still have keys and leases to adopt.
        plan.outcome.cannot_keep = kept.err().map(|error| error.message);
        let (copy, differs) = imported?;
        let merged = self.merge_into(attempt, (file, &copy, differs), plan)?;
        plan.merged = Some((copy, merged));
        Ok(())
    }

    fn merge_into(
        &self,
        attempt: &Attempt<'_>,
        (file, copy, differs): (&ReplacedFile, &Arc<BackupCopy>, RowFilter),
        plan: &RestorePlan,
    ) -> Result<Merged, Error> {
        let Attempt { running, core, request, now_ms, .. } = *attempt;
        let (view, changes) = (running.ledger.view(), running.state.epochs().map_err(internal)?);
        let promotion = |epoch| {
            let change =
                changes.iter().find(|it| it.epoch == epoch && it.cause() == Cause::Recovered)?;
            Some(ReadPoint { revision: change.log_id?.index, leader_ms: change.stamped_ms })
        };
        let fork = Lineage::load(&*view)?.fork(&plan.origin, plan.is_own, view.epoch(), promotion);
        drop(view);
        let path = file.path.to_string_lossy();
        let restore = Replacing {
            options: &request.options,
            backup: &plan.origin,
            fork,
            pause: plan.pause,
            now_ms,
            node: (self.base.node_name(), running.node_id),
            file: if plan.outcome.cannot_keep.is_none() { &path } else { "" },
            branch: &file.branch,
            differs,
        };
        merge(core, copy.clone(), &restore)
    }
}

/// Checks that the running state can be merged into the backup, and has a history of its own.
fn check_mergeable(running: &Running, core: &Core, plan: &RestorePlan) -> Result<(), Error> {
    if !plan.seal.root_key_known {
        return Err(Error::invalid("this cluster's keys do not open the backup"));
    }
    if Pause::load(running.ledger.view().as_ref())?.is_copy() {
        return Err(Error::invalid("this cluster is a paused copy of another one"));
    }
    core.require_feature_level(FEATURE_LEVEL, "merging the replaced state")
}

/// Adds what a restore without a merge loses to the plan: for the cluster's own backup the changes to
/// keys and external systems, and for another one everything.
fn describe_losses(core: &Core, why: &str, plan: &mut RestorePlan) {
    if plan.is_own || plan.seal.root_key_known {
        let (undone, warnings) = core.undone_since(plan.origin.stamped_ms);
        plan.outcome.undone = serde_json::from_value(json!(undone)).unwrap_or_default();
        plan.warnings.push(format!(
            "Nothing that was done after the backup is carried over, and what was revoked works \
             again: {why}."
        ));
        plan.warnings.extend(warnings);
        plan.warnings.extend(key_notices::of_backup(core.kernel()));
        return;
    }
    let contents = describe_contents(core).unwrap_or_else(|_| Some("its data is damaged".into()));
    plan.warnings.extend(contents.map(|contents| {
        format!(
            "This cluster is not empty. The restore replaces all its tokens, policies and data, and \
             its leases are never revoked: {contents}."
        )
    }));
}
