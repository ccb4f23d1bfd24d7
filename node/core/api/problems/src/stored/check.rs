//! The checks whose cost grows with the state.

use std::collections::BTreeMap;

use conclave_access::internal::{
    expiring_crls, expiring_issuers, old_secrets, risky_tokens, unfinished_departures,
};
use conclave_barrier::NamespaceId;
use conclave_kernel::internal::{FailingJob, visit_job_failures};
use conclave_kernel::{Error, Kernel};
use conclave_routes::problems::{Finding, Kind, Remedy};

use super::{leases, readiness};

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Check {
    Revocations,
    Calls,
    Jobs,
    Sync,
    Tokens,
    Administrators,
    Issuers,
    Secrets,
    Departures,
}

/// The namespace that one run of a check covers. `None` if the run covers all, because their rows
/// share a directory.
pub(super) type Part = Option<NamespaceId>;

/// The result of one run.
#[derive(Clone, Default)]
pub(super) struct Outcome {
    pub(super) findings: Vec<(NamespaceId, Finding)>,
    /// The reasons why findings may be missing.
    pub(super) gaps: Vec<(NamespaceId, String)>,
}

impl Check {
    pub(super) const ALL: [Self; 9] = [
        Self::Revocations,
        Self::Calls,
        Self::Jobs,
        Self::Sync,
        Self::Tokens,
        Self::Administrators,
        Self::Issuers,
        Self::Secrets,
        Self::Departures,
    ];

    /// Returns what the list calls it if it could not run.
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Revocations => "lease revocations",
            Self::Calls => "calls to plugins",
            Self::Jobs => "the engines' jobs",
            Self::Sync => "secrets sync and notification channels",
            Self::Tokens => "tokens",
            Self::Administrators => "administrators",
            Self::Issuers => "PKI issuers",
            Self::Secrets => "the ages of secrets",
            Self::Departures => "the tasks of removed people",
        }
    }

    /// Returns the runs that cover these namespaces.
    pub(super) fn parts(self, namespaces: &[NamespaceId]) -> Vec<Part> {
        match self {
            Self::Issuers | Self::Secrets | Self::Departures => {
                namespaces.iter().copied().map(Some).collect()
            }
            _ => vec![None],
        }
    }

    /// Whether its problems are at an external system, and so remain after their namespace is deleted.
    pub(super) fn outlives_namespace(self) -> bool {
        matches!(self, Self::Revocations | Self::Calls)
    }

    /// Runs one part. It yields often, and changes nothing, so it can be dropped at any time.
    pub(super) async fn run(
        self,
        kernel: &Kernel,
        part: Part,
        now_ms: u64,
    ) -> Result<Outcome, Error> {
        let namespace = part.unwrap_or(NamespaceId::ROOT);
        let findings = match self {
            Self::Revocations => Box::pin(leases::revocations(kernel, now_ms)).await?,
            Self::Calls => Box::pin(leases::unknown_calls(kernel, now_ms)).await?,
            Self::Jobs => Box::pin(jobs(kernel)).await?,
            Self::Sync => {
                let (findings, gaps) = Box::pin(conclave_sync::internal::problems(kernel)).await?;
                return Ok(Outcome { findings, gaps });
            }
            Self::Tokens => Box::pin(risky_tokens(kernel, now_ms)).await?,
            Self::Administrators => {
                let finding = Box::pin(readiness::administrators(kernel, now_ms)).await?;
                finding.into_iter().map(|finding| (namespace, finding)).collect()
            }
            Self::Issuers => {
                let mut found = Box::pin(expiring_issuers(kernel, namespace, now_ms)).await?;
                found.extend(Box::pin(expiring_crls(kernel, namespace, now_ms)).await?);
                found
            }
            Self::Secrets => Box::pin(old_secrets(kernel, namespace, now_ms)).await?,
            Self::Departures => Box::pin(unfinished_departures(kernel, namespace, now_ms)).await?,
        };
        Ok(Outcome { findings, gaps: Vec::new() })
    }
}

/// Finds the mounts that have failing jobs. A job's row keeps its error until a run succeeds.
async fn jobs(kernel: &Kernel) -> Result<Vec<(NamespaceId, Finding)>, Error> {
    let mut mounts = BTreeMap::<(NamespaceId, Vec<u8>), (u64, String)>::new();
    let count = |job: FailingJob| {
        if !job.is_resuming {
            let example = format!("{}: {}", job.name, job.error);
            mounts.entry((job.namespace, job.mount)).or_insert((0, example)).0 += 1;
        }
    };
    visit_job_failures(kernel, count).await?;
    let mut found = Vec::new();
    for ((namespace, id), (count, example)) in mounts {
        conclave_ports::yield_once().await;
        let tx = &mut kernel.transaction();
        // Jobs do not run while their namespace is sealed, or their mount is in the trash.
        if kernel.enter(tx, namespace).is_ok()
            && let Some(mount) = kernel.mounts.at(tx)?.by_id(&id)
        {
            let detail = match count {
                1 => format!("a job fails: {example}"),
                _ => format!("{count} jobs fail, such as {example}"),
            };
            let finding = Finding::new(Kind::JobFailing, &mount.path, detail, Remedy::CorrectJob);
            found.push((namespace, finding));
        }
    }
    Ok(found)
}
