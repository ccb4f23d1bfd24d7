//! Compares an imported rehearsal with the running Vault, and has it judge Vault's real requests.
//!
//! Both servers are reached only through [`Reader`], and only at paths that are known to have no
//! effect. Plugins are never called, because any of their reads may have one.

mod audit;
mod compare;
mod credentials;
mod kv;
mod mounts;
mod report;
mod transit;

use std::num::NonZeroUsize;

pub use audit::AuditLog;
use conclave_sdk::Client;
use jiff::Timestamp;
pub use report::Verification;

use crate::pass::Pass;
use crate::reader::Reader;
use crate::{Error, Options, Phase, Progress, catalog};

/// Settings of a verification.
#[non_exhaustive]
pub struct Settings {
    /// Vault's audit logs, in any order.
    pub audit_logs: Vec<AuditLog>,
    /// Paths to skip with everything below them, in the comparison and in the logs.
    pub exclude: Vec<String>,
    /// Tokens and leases that Vault issued or renewed after this time are only counted.
    pub snapshot_time: Option<Timestamp>,
    concurrency: NonZeroUsize,
}

impl Settings {
    /// Compares everything, with this many objects at once.
    pub fn new(concurrency: NonZeroUsize) -> Self {
        Self { audit_logs: Vec::new(), exclude: Vec::new(), snapshot_time: None, concurrency }
    }
}

/// Verifies `target` against `source`. Both clients must be in the root namespace.
///
/// # Errors
/// A server is unreachable or sealed, or refuses to list its mounts or to judge requests.
pub async fn verify(
    source: Client,
    target: Client,
    settings: Settings,
    progress: &dyn Fn(Progress),
) -> Result<Verification, Error> {
    let Settings { audit_logs, exclude, snapshot_time, concurrency } = settings;
    let options =
        Options { dry_run: true, overwrite: false, between_roots: true, exclude, concurrency };
    let source = Reader::new(source, Error::Source);
    let pass = Pass::new(&source, &target, &options, Phase::Verify, progress);
    if !is_conclave(&pass.target).await? {
        return Err(Error::WrongTarget);
    }
    // A standby Vault reports its health as an error.
    if is_conclave(&source).await.unwrap_or(false) {
        return Err(Error::SourceIsConclave);
    }
    crate::check_access(&source, "source").await?;
    crate::check_access(&pass.target, "target").await?;

    // The logs come first, because the comparison adds to a log that is in use.
    let requests = Box::pin(audit::judge(&pass, audit_logs)).await?;
    let credentials = credentials::Credentials::new(&pass, snapshot_time).await;
    let children = crate::find_namespaces(&pass).await?;
    let records = children.iter().map(|(parent, name)| format!("{parent}sys/namespaces/{name}"));
    pass.each(records, async |path| compare::object(&pass, path).await).await?;
    let children = children.iter().map(|(parent, name)| format!("{parent}{name}/"));
    for namespace in std::iter::once(String::new()).chain(children) {
        Box::pin(mounts::compare(&pass, &namespace)).await?;
        Box::pin(credentials.compare(&namespace)).await?;
        let listed = catalog::SYSTEM.iter().chain(catalog::IDENTITY).map(|(path, _)| *path);
        Box::pin(compare::all(&pass, &namespace, listed.chain(IDENTITIES))).await?;
    }
    let listed = catalog::GLOBAL.iter().map(|(path, _)| *path);
    Box::pin(compare::all(&pass, "", listed.chain(CLUSTER_SETTINGS))).await?;
    let newer = credentials.newer();
    Ok(Verification::new(pass.into_report(), requests, newer, &options.exclude))
}

async fn is_conclave(server: &Reader) -> Result<bool, Error> {
    Ok(!server.object("sys/health").await?.unwrap_or_default()["conclave_version"].is_null())
}

/// What an import keeps beyond the catalog of a copy.
const IDENTITIES: [&str; 3] = ["identity/entity/id/", "identity/group/id/", "identity/mfa/method/"];
const CLUSTER_SETTINGS: [&str; 3] =
    ["sys/config/auditing/request-headers", "sys/config/cors", "sys/quotas/config"];
