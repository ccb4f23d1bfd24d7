//! `conclave kv`: secrets in KV version 1 and 2 mounts.
//!
//! Each command looks up the mount's version and builds the API path for it.

mod delete;
mod diff;
mod edit;
mod enable_versioning;
mod export;
mod get;
mod history;
mod import;
mod import_file;
mod list;
mod location;
mod merge;
mod metadata;
mod patch;
mod put;
mod restore;
mod rollback;
mod search;
mod set;
pub(super) mod share;
mod syntax;
mod transfer;
mod update;
mod versions;

use clap::Subcommand;
use conclave_sdk::Operation;

use crate::{Context, Failure, Output};
pub(super) use {edit::Edit, export::ProjectExport, merge::Merge, set::Set};

#[derive(Debug, Subcommand)]
pub(crate) enum Kv {
    /// Write a secret, replacing all its keys; `kv patch` keeps the others
    #[command(after_help = "Examples:
  conclave kv put secret/app user=ada password=@password.txt
  conclave kv put -mount=secret -cas=3 app @app.json")]
    Put(put::Put),
    /// Read a secret
    #[command(after_help = "Example:\n  conclave kv get -field=password secret/app")]
    Get(get::Get),
    /// Update some fields of a secret and keep the others
    #[command(after_help = "Example:\n  conclave kv patch secret/app user=grace")]
    Patch(patch::Patch),
    /// Change a secret in your editor
    Edit(Edit),
    /// List the secrets under a path; keys that end in `/` are folders
    #[command(after_help = "Example:\n  conclave kv list secret/")]
    List(list::List),
    /// List the secrets under a path recursively
    Scan(list::List),
    /// Find the secrets under a path that have a key
    #[command(after_help = "Example:\n  conclave kv search secret/ stripe")]
    Search(search::Search),
    /// Soft-delete versions of a secret, by default the latest
    #[command(after_help = "Example:\n  conclave kv delete -versions=1,2 secret/app")]
    Delete(delete::Delete),
    /// Restore soft-deleted versions of a secret
    Undelete(versions::Undelete),
    /// Permanently destroy versions of a secret
    Destroy(versions::Destroy),
    /// Write an earlier version of a secret as its latest version
    Rollback(rollback::Rollback),
    /// Show the fields that differ between two secrets, or two versions of one
    #[command(after_help = "Examples:
  conclave kv diff -from=2h secret/app
  conclave kv diff secret/shop/dev secret/shop/prod")]
    Diff(diff::Diff),
    /// Restore a secret, or all secrets under a path, to an earlier time
    #[command(after_help = "Examples:
  conclave kv restore -at=2h secret/app
  conclave kv restore -at=2026-03-01T14:30:00Z -apply secret/app")]
    Restore(restore::Restore),
    /// Move a secret with all its versions
    Move(transfer::Transfer),
    /// Copy a secret with all its versions
    Copy(transfer::Transfer),
    /// Replace a secret with the keys of a .env, JSON or YAML file
    #[command(after_help = "Example:\n  conclave kv import secret/app .env")]
    Import(import::Import),
    /// Print a secret as a .env, JSON or YAML file
    #[command(after_help = "Example:\n  conclave kv export -syntax=yaml secret/app")]
    Export(export::Export),
    /// Upgrade a KV version 1 mount to version 2; this cannot be undone
    EnableVersioning(enable_versioning::EnableVersioning),
    /// Manage a secret's metadata and version history
    #[command(subcommand)]
    Metadata(metadata::Metadata),
}

impl Kv {
    pub(crate) async fn run(&self, context: &Context) -> Result<Output, Failure> {
        match self {
            Self::Put(put) => put.run(context).await,
            Self::Get(get) => get.run(context).await,
            Self::Patch(patch) => patch.run(context).await,
            Self::Edit(edit) => Box::pin(edit.run(context)).await,
            Self::List(list) => list.run(Operation::List, context).await,
            Self::Scan(scan) => scan.run(Operation::Scan, context).await,
            Self::Search(search) => Box::pin(search.run(context)).await,
            Self::Delete(delete) => delete.run(context).await,
            Self::Undelete(undelete) => undelete.run(context).await,
            Self::Destroy(destroy) => destroy.run(context).await,
            Self::Rollback(rollback) => rollback.run(context).await,
            Self::Diff(diff) => Box::pin(diff.run(context)).await,
            Self::Restore(restore) => Box::pin(restore.run(context)).await,
            Self::Move(transfer) => transfer.run("move", context).await,
            Self::Copy(transfer) => transfer.run("copy", context).await,
            Self::Import(import) => import.run(context).await,
            Self::Export(export) => export.run(context).await,
            Self::EnableVersioning(mount) => mount.run(context).await,
            Self::Metadata(metadata) => metadata.run(context).await,
        }
    }
}
