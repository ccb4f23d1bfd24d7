//! `conclave operator snapshot restore`.

use std::path::{Path, PathBuf};

use clap::Args;
use conclave_routes::restore::Options;
use conclave_sdk::{Client, ErrorCode, internal};
use conclave_workstation::snapshot_file::spool;
use tempfile::NamedTempFile;

use super::{restore_report, restore_upload};
use crate::commands::confirmation::{Confirmation, choose};
use crate::{Context, Failure, Output};

#[derive(Debug, Args)]
pub(crate) struct Restore {
    /// Accept a snapshot of another cluster; all nodes are then sealed and need that cluster's keys
    #[arg(long)]
    force: bool,
    /// Run revocations, rotations and scheduled backups afterwards. Without it, another cluster's
    /// snapshot starts paused. Use it only if that cluster is gone
    #[arg(long)]
    resume: bool,
    /// Mark this separate cluster for good as a drill: it calls no external system, and cannot be
    /// resumed
    #[arg(long, conflicts_with = "resume")]
    drill: bool,
    /// Repeat the revocations, deletions and restrictions of access that were made after the
    /// snapshot
    #[arg(long)]
    repeat_removals: bool,
    /// Do not repeat the removals at or below this path, as the dry run shows it; may be repeated
    #[arg(long, value_name = "PATH", requires = "repeat_removals")]
    except: Vec<String>,
    /// Keep the current seal and shares, if the snapshot has earlier ones. The default is the
    /// cluster setting `safeguards`
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    keep_seal: Option<bool>,
    /// Lose the current state instead of keeping it, as when the disk has no room for it
    #[arg(long)]
    discard_replaced: bool,
    /// Verify the snapshot and show what a restore would do; change nothing
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    confirmation: Confirmation,
    /// The snapshot file
    #[arg(value_name = "FILE")]
    file: PathBuf,
}

impl Restore {
    pub(super) async fn run(&self, context: &Context) -> Result<Output, Failure> {
        let format = context.format()?;
        let client = context.client().await?;
        let copy = spool(&self.file).map_err(|error| {
            Failure::local(format!("cannot read {}: {error}", self.file.display()))
                .remote_in_vault(context.style)
        })?;
        let path = copy.as_ref().map_or(self.file.as_path(), NamedTempFile::path);
        let options = Options {
            resume: self.resume,
            drill: self.drill,
            repeat_removals: self.repeat_removals,
            except: self.except.clone(),
            keep_seal: self.keep_seal,
            discard_replaced: self.discard_replaced,
        };
        let mut restore = internal::Restore { force: self.force, dry_run: self.dry_run, options };
        if !self.dry_run && self.confirmation.will_ask(context) {
            Box::pin(review(&client, &mut restore, path)).await?;
            self.confirmation.ask(context, "Replace the cluster's data with this snapshot")?;
        }
        let note = if self.dry_run { "" } else { restore_report::ca_note(&client).await };
        let restored = restore_upload::restore(&client, &restore, path).await?;
        // A merge keeps the CA that clients trust now.
        let note = if restored.outcome.merge.is_some() { "" } else { note };
        Ok(restore_report::render(&restored, &restore, format).with_notes(note))
    }
}

/// Shows the plan on the terminal, and asks about the choices that the flags have left open.
async fn review(
    client: &Client,
    restore: &mut internal::Restore,
    path: &Path,
) -> Result<(), Failure> {
    let preview = internal::Restore { dry_run: true, ..restore.clone() };
    let plan =
        match internal::restore(&client.operator(), &preview, || std::fs::File::open(path)).await {
            // The right to restore does not include the preview.
            Err(error) if error.code() == Some(ErrorCode::PermissionDenied) => {
                eprintln!("{NO_PLAN}");
                return Ok(());
            }
            plan => plan?,
        };
    eprintln!("{}", restore_report::details(&plan, true).trim_start());
    if plan.outcome.cannot_keep.is_some() {
        return Err(Failure::local(CANNOT_KEEP.into()));
    }
    let (Some(merge), options) = (plan.outcome.merge, &mut restore.options) else { return Ok(()) };
    if merge.undoes_rekey && options.keep_seal.is_none() {
        options.keep_seal = Some(choose("Keep the current seal and shares"));
    }
    if merge.undone_removals > 0 && !options.repeat_removals {
        eprintln!("{CHOOSE}");
        let count = merge.undone_removals;
        options.repeat_removals = choose(&format!("Repeat all removals of access ({count})"));
    }
    Ok(())
}

const NO_PLAN: &str = "No plan can be shown: the token needs sudo on \
                       sys/storage/raft/snapshot-preview.";
const CANNOT_KEEP: &str = "nothing was changed; free space, or use -discard-replaced to lose the \
                           current state";
const CHOOSE: &str = "To undo one of these removals and repeat the others, stop here and use \
                      -repeat-removals -except=PATH.";
