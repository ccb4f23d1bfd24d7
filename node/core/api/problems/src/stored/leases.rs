//! Credentials that may remain at an external system.

use std::collections::BTreeMap;

use conclave_barrier::NamespaceId;
use conclave_barrier::ledger::LedgerError;
use conclave_kernel::internal::failing_revocations;
use conclave_kernel::leases::Origin;
use conclave_kernel::{Error, Kernel, errors, transaction};
use conclave_routes::problems::{Finding, Kind, Remedy};

/// Finds the mounts whose revocations fail, including disabled ones.
pub(super) async fn revocations(
    kernel: &Kernel,
    now_ms: u64,
) -> Result<Vec<(NamespaceId, Finding)>, Error> {
    let mut found = Vec::new();
    for origin in Origin::all(kernel, |_| true)? {
        let (failing, has_more) = failing_revocations(kernel, &origin).await?;
        let Some(last) = failing.iter().max_by_key(|it| it.failed_ms) else { continue };
        let since_ms = failing.iter().map(|it| it.since_ms(now_ms)).fold(now_ms, u64::min);
        let (count, bound) = (failing.len(), if has_more { "at least " } else { "" });
        let detail = format!("failed revocations: {bound}{count}; the last error: {}", last.error);
        // A new mount can have the path of a disabled one.
        let (path, accessor) = (origin.mount_path(), origin.accessor());
        let is_mounted = !origin.is_disabled() && !path.is_empty();
        let subject = if is_mounted { path.to_owned() } else { accessor.clone() };
        let remedy = Remedy::RetryRevocations { accessor };
        let finding = Finding::new(Kind::RevocationFailing, subject, detail, remedy);
        found.push((origin.namespace(), finding.since(kernel.wall_time(now_ms).of(since_ms))));
    }
    Ok(found)
}

/// Finds the mounts that have calls with an unknown outcome.
pub(super) async fn unknown_calls(
    kernel: &Kernel,
    now_ms: u64,
) -> Result<Vec<(NamespaceId, Finding)>, Error> {
    // A follower cannot tell them from the calls that are running.
    if kernel.barrier.ledger().follows() {
        return Err(errors::from_ledger(LedgerError::NotLeader));
    }
    let (calls, mut tx) = kernel.call_journal.unknown()?;
    let mut mounts = BTreeMap::<(NamespaceId, String), (u64, Vec<String>)>::new();
    transaction::read_each(&kernel.barrier, &mut tx, &calls, |tx, call| {
        if let Some(record) = call.load(tx)? {
            // The oldest call comes first.
            let mount = mounts.entry((call.namespace, record.mount));
            mount.or_insert((record.started_ms, Vec::new())).1.push(call.id.clone());
        }
        Ok(())
    })
    .await?;
    let mut found = Vec::new();
    for ((namespace, mount), (since_ms, mut ids)) in mounts {
        let detail = format!("calls to the plugin with an unknown outcome: {}", ids.len());
        ids.truncate(DISMISSED_MAX);
        let remedy = Remedy::DismissCalls { ids };
        let finding = Finding::new(Kind::CallOutcomeUnknown, mount, detail, remedy);
        found.push((namespace, finding.since(kernel.wall_time(now_ms).of(since_ms))));
    }
    Ok(found)
}

/// The most calls that one remedy names.
const DISMISSED_MAX: usize = 20;
