//! Copies a live Vault or OpenBao into Conclave through their APIs.
//!
//! A migration keeps no state. Each pass compares every object on both servers, so the same code
//! plans, copies, resumes, catches up and verifies. **The source is only read**, because its client
//! is wrapped in a type that cannot write. Reports contain paths and field names, never values.
//!
//! The tests are in `ops/e2e/tests/e2e/migrate`.

mod back;
mod identity;
mod kv;
mod limits;
mod mounts;
mod objects;
mod pass;
mod pki;
mod reader;
mod transit;
mod trial;
mod tuning;
pub mod verify;

use std::num::NonZeroUsize;

pub use back::{changes_since_import, copy_back};
use conclave_inventory::{catalog, fields};
pub use conclave_report::{Finding, Report, Status, abridged};
use conclave_sdk::{Client, ErrorCode};
use serde_json::json;
pub use trial::{predict, rehearse};

use crate::pass::{Outcome, Pass, Scope};
use crate::reader::Reader;

/// Items for the other crates of this workspace. They are outside the compatibility promise.
#[doc(hidden)]
pub mod internal {
    pub use crate::back::check_paused;
}

/// Settings of a migration.
#[derive(Debug, Clone)]
pub struct Options {
    /// Report the plan and write nothing.
    pub dry_run: bool,
    /// Replace objects that differ on the target.
    pub overwrite: bool,
    /// Paths to skip with everything below them, written as in the report.
    pub exclude: Vec<String>,
    /// Whether both clients are in the root namespace, which holds the quotas.
    pub between_roots: bool,
    /// How many objects are copied at once.
    pub concurrency: NonZeroUsize,
}

/// The purpose of a pass.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Phase {
    /// Finds what a copy would change.
    Plan,
    /// Writes to the target.
    Copy,
    /// Finds what still differs after the copy.
    Verify,
}

/// The state of a pass, reported after each object.
#[derive(Debug, Clone, Copy)]
pub struct Progress {
    /// The running pass.
    pub phase: Phase,
    /// Objects that it has finished.
    pub done: usize,
    /// Objects that it has found so far.
    pub found: usize,
}

/// Why a migration, or the copy of one object, failed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// A request to the source failed.
    #[error("source: {}", of_source(.0))]
    Source(conclave_sdk::Error),
    /// A request to the target failed.
    #[error("target: {0}")]
    Target(conclave_sdk::Error),
    /// The target is another product, most likely the source itself.
    #[error("the target is not a Conclave cluster; set -address or CONCLAVE_ADDR")]
    WrongTarget,
    /// The source of a verification is Conclave, most likely the target itself.
    #[error("the source is a Conclave cluster; set -source to Vault's address")]
    SourceIsConclave,
    /// The target is too old to judge requests.
    #[error("the target does not serve sys/access/preflight; upgrade it")]
    NoPreflight,
    /// The token for the named server, `source` or `target`, may not list its mounts.
    #[error("{0}: permission denied for sys/mounts; check the {0}'s token and its policies")]
    Denied(&'static str),
    /// An object exceeds a limit of the target.
    #[error("{0}")]
    Limit(String),
    /// The named server, `source` or `target`, lacks the chosen namespace.
    #[error("{0}: sys/mounts was not found; check the {0}'s namespace and address")]
    NoNamespace(&'static str),
    /// The cluster has no baseline to compare with.
    #[error(
        "this namespace was not imported with `conclaved import-vault`, or its baseline was deleted"
    )]
    NoBaseline,
    /// The server is not the one that was imported.
    #[error(
        "-source is not the Vault that this cluster was imported from, whose cluster ID is {0:?}"
    )]
    UnrelatedVault(String),
    /// The cluster has not replaced Vault, so its changes are tests.
    #[error(
        "this cluster is a rehearsal or a restored copy that was never resumed, so its changes \
         must not reach Vault; only -dry-run works here"
    )]
    Rehearsal,
    /// The cluster still revokes leases and rotates passwords.
    #[error("Conclave is not paused; block its clients and run `conclave operator pause` first")]
    NotPaused,
    /// An object could not be read, for the given reason.
    #[error("{0}")]
    Unreadable(String),
    /// The system has no randomness for a password.
    #[error("cannot generate a password: {0}")]
    Random(getrandom::Error),
}

/// The SDK's advice on an unknown CA names the settings of the target.
fn of_source(error: &conclave_sdk::Error) -> String {
    let text = error.to_string();
    match text.split_once("unknown authority;") {
        Some((start, _)) => {
            format!("{start}unknown authority; specify its CA with -source-ca-cert")
        }
        None => text,
    }
}

/// Copies the namespace of `source` and its descendants to that of `target`, then verifies them.
///
/// # Errors
/// A server is unreachable or sealed, or refuses to list its mounts. Failures of single objects
/// are findings in the report.
pub async fn migrate(
    source: Client,
    target: Client,
    options: &Options,
    progress: &dyn Fn(Progress),
) -> Result<Report, Error> {
    let root = Reader::new(target.with_namespace("").map_err(Error::Target)?, Error::Target);
    if root.object("sys/health").await?.unwrap_or_default()["conclave_version"].is_null() {
        return Err(Error::WrongTarget);
    }
    copy(source, &target, options, Scope::All, progress).await
}

async fn copy(
    source: Client,
    target: &Client,
    options: &Options,
    scope: Scope<'_>,
    progress: &dyn Fn(Progress),
) -> Result<Report, Error> {
    let source = Reader::new(source, Error::Source);
    let start = |phase| Pass::new(&source, target, options, phase, progress).within(scope);
    let first = start(if options.dry_run { Phase::Plan } else { Phase::Copy });
    check_access(first.source, "source").await?;
    check_access(&first.target, "target").await?;

    let namespaces = find_namespaces(&first).await?;
    let mut report = Box::pin(run(first, &namespaces)).await?;
    if !options.dry_run {
        report.add_verification(Box::pin(run(start(Phase::Verify), &namespaces)).await?);
    }
    Ok(report)
}

async fn check_access(server: &Reader, side: &'static str) -> Result<(), Error> {
    match server.object("sys/mounts").await {
        Err(Error::Source(cause) | Error::Target(cause))
            if cause.code() == Some(ErrorCode::PermissionDenied) =>
        {
            Err(Error::Denied(side))
        }
        result => result?.map(drop).ok_or(Error::NoNamespace(side)),
    }
}

/// The parent's path and the name of each descendant, parents first.
async fn find_namespaces(pass: &Pass<'_>) -> Result<Vec<(String, String)>, Error> {
    let (mut found, mut parents) = (Vec::new(), vec![String::new()]);
    while let Some(parent) = parents.pop() {
        for name in pass.names(&format!("{parent}sys/namespaces/")).await? {
            let name = name.trim_end_matches('/');
            let path = format!("{parent}{name}/");
            if !pass.excludes(&path) {
                found.push((parent.clone(), name.to_owned()));
                parents.push(path);
            }
        }
    }
    Ok(found)
}

async fn run(pass: Pass<'_>, namespaces: &[(String, String)]) -> Result<Report, Error> {
    copy_namespace(&pass, "").await?;
    for (parent, name) in namespaces {
        let path = format!("{parent}sys/namespaces/{name}");
        pass.enter(format!("{parent}sys/"));
        pass.each([path], async |path| create_namespace(&pass, path).await).await?;
        copy_namespace(&pass, &format!("{parent}{name}/")).await?;
    }
    // Quotas come last: they name mounts and namespaces, and would slow the copy.
    if pass.options.between_roots {
        pass.enter("sys/".into());
        objects::copy(&pass, "", catalog::GLOBAL).await?;
    } else {
        pass.note(
            "sys/quotas",
            Status::Manual,
            "quotas are copied only between root namespaces; create them on the target",
        );
    }
    pass.note("auth/token", Status::Manual, catalog::TOKENS);
    pass.note("sys/audit", Status::Manual, catalog::SERVER_SETTINGS);
    Ok(pass.into_report())
}

/// Joins the names of fields for a message. Those of a KV version 1 secret are its keys.
fn list_keys<Name: AsRef<str>>(names: Vec<Name>) -> String {
    Vec::from_iter(names.iter().map(|it| conclave_dotenv::internal::listed(it.as_ref()))).join(", ")
}

async fn create_namespace(pass: &Pass<'_>, path: &str) -> Result<Outcome, Error> {
    let Some(source) = pass.source.object(path).await? else { return Ok(Outcome::Skipped) };
    let wanted = json!({"custom_metadata": source["custom_metadata"]});
    pass.reconcile(path, &wanted, pass.target.object(path).await?.as_ref()).await
}

/// Each step needs the accessors and IDs that the earlier steps have mapped.
async fn copy_namespace(pass: &Pass<'_>, namespace: &str) -> Result<(), Error> {
    pass.enter(format!("{namespace}sys/"));
    let mounts = mounts::copy(pass, namespace).await?;
    pass.enter(format!("{namespace}identity/"));
    identity::copy(pass, namespace).await?;
    objects::copy(pass, namespace, catalog::IDENTITY).await?;
    pass.enter(format!("{namespace}sys/"));
    objects::copy(pass, namespace, catalog::SYSTEM).await?;
    for mount in mounts {
        pass.enter(mount.path.clone());
        objects::copy(pass, &mount.path, mount.contents).await?;
        if mount.is_pki {
            Box::pin(pki::copy(pass, &mount.path)).await?;
        }
        if let Some(version) = mount.kv_version {
            kv::copy(pass, &mount.path, version).await?;
        }
    }
    Ok(())
}
