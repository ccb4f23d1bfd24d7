//! Sizes the memory budget of child processes and reports, at start-up and on each reload.

use conclave_budget::{Budget, memory_limit};

/// Sets the budget to `configured`, or else to half of the process's memory limit. The other half is
/// for the node itself, and for what children allocate between two samples.
pub(crate) fn apply(configured: Option<u64>) {
    let limit = memory_limit();
    let bytes = configured.or(limit.map(|limit| limit / 2)).unwrap_or(FALLBACK_BYTES);
    Budget::global().set_bytes_max(bytes);
    metrics::gauge!("conclave_memory_limit_bytes").set(limit.unwrap_or(0) as f64);
    let (budget_mib, limit_mib) = (bytes >> 20, limit.map(|limit| limit >> 20));
    if limit.is_some_and(|limit| bytes >= limit) {
        tracing::warn!(budget_mib, limit_mib, "`memory_budget` leaves no memory for the node");
    } else if configured.or(limit).is_none() {
        tracing::warn!(budget_mib, "cannot read the memory limit; set `memory_budget`");
    } else {
        tracing::info!(budget_mib, limit_mib, "set the memory budget");
    }
}

const FALLBACK_BYTES: u64 = 1 << 30;
