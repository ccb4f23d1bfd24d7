//! Turns findings into the entries of the list, and puts those in order.

use std::collections::BTreeSet;

use conclave_barrier::{HashPurpose, NamespaceId};
use conclave_kernel::Kernel;
use conclave_mount::format_time;
use conclave_routes::problems::{Finding, Problem, Problems, Severity, Unchecked};

use crate::host::{FirstSeen, host};
use crate::stored;

/// The entry for a finding of the namespace with this full path.
pub fn problem_of(finding: Finding, namespace: String, first_seen_ms: u64) -> Problem {
    let Finding { kind, subject, detail, since_ms, remedy } = finding;
    Problem {
        id: kind.id().to_owned(),
        severity: kind.severity(),
        subject,
        detail,
        effect: kind.effect().to_owned(),
        since: format_time(since_ms.unwrap_or(first_seen_ms)),
        remedy: remedy.advice(&namespace),
        namespace,
        ..Problem::default()
    }
}

/// The problems of the cluster and its members.
pub(crate) async fn of_members(kernel: &Kernel) -> Problems {
    match host(kernel) {
        Some(host) => host.collect().await,
        None => Problems::default(),
    }
}

/// The problems of the stored state in `namespace` and below it, with full paths.
pub(crate) async fn of_stored_state(kernel: &Kernel, namespace: NamespaceId) -> Problems {
    let (findings, unchecked) = Box::pin(stored::findings(kernel, namespace)).await;
    let keys = Vec::from_iter(findings.iter().map(|(path, it)| derive_key(kernel, path, it)));
    let (now_ms, unkept) = (kernel.wall_ms(), FirstSeen::default());
    let mut first_seen = host(kernel).map_or(&unkept, |host| host.first_seen()).lock();
    if namespace == NamespaceId::ROOT {
        let present = BTreeSet::from_iter(&keys);
        first_seen.retain(|key, _| present.contains(key));
    }
    let problems = findings.into_iter().zip(&keys).map(|((path, finding), key)| {
        if finding.since_ms.is_none() && first_seen.len() < PROBLEMS_MAX {
            first_seen.entry(*key).or_insert(now_ms);
        }
        problem_of(finding, path, first_seen.get(key).copied().unwrap_or(now_ms))
    });
    Problems { problems: problems.collect(), unchecked, ..Problems::default() }
}

/// Joins two parts of the list, and sorts the problems.
pub(crate) fn join(mut list: Problems, other: Problems) -> Problems {
    list.problems.extend(other.problems);
    list.unchecked.extend(other.unchecked);
    list.problems.sort_by(|one, other| {
        (one.severity, identity(one)).cmp(&(other.severity, identity(other)))
    });
    list
}

/// What stays the same while a problem lasts.
pub(crate) fn identity(problem: &Problem) -> [&str; 4] {
    [&problem.namespace, &problem.id, &problem.node, &problem.subject]
}

/// Whether the cluster is ready for real secrets; `None` if a check that did not run might deny
/// it. Pass the list before its dismissals, which do not make a cluster ready.
pub(crate) fn is_ready(list: &Problems) -> Option<bool> {
    if list.problems.iter().any(|problem| problem.severity == Severity::Setup) {
        return Some(false);
    }
    list.unchecked.iter().all(|check| !check.namespace.is_empty()).then_some(true)
}

/// Keeps the worst [`PROBLEMS_MAX`] problems, and reports the rest as not checked.
pub(crate) fn truncate(list: &mut Problems) {
    let parts = [list.problems.len(), list.dismissed.len(), list.unchecked.len()];
    let omitted: usize = parts.iter().map(|count| count.saturating_sub(PROBLEMS_MAX)).sum();
    list.problems.truncate(PROBLEMS_MAX);
    list.dismissed.truncate(PROBLEMS_MAX);
    list.unchecked.truncate(PROBLEMS_MAX);
    if omitted > 0 {
        let reason = format!("the list is too long, and omits {omitted} entries");
        list.unchecked.push(unchecked("the rest of the list", &reason));
    }
}

/// A check of the caller's namespace that did not run.
pub(crate) fn unchecked(check: &str, reason: &str) -> Unchecked {
    Unchecked { check: check.to_owned(), reason: reason.to_owned(), ..Unchecked::default() }
}

/// Hashes the identity of a finding with a key that only unsealed nodes have.
fn derive_key(kernel: &Kernel, namespace: &str, finding: &Finding) -> u64 {
    let input = ["conclave problem v1", finding.kind.id(), namespace, &finding.subject].join("\0");
    let hash = kernel.barrier.keyed_hash(HashPurpose::Fingerprint, input.as_bytes());
    u64::from_be_bytes(std::array::from_fn(|index| hash[index]))
}

const PROBLEMS_MAX: usize = 1000;
