//! Revokes expired leases on the leader. It is a separate task, so that revocations and other
//! housekeeping do not wait for each other.

use std::sync::Arc;
use std::time::Duration;

use crate::base::{Base, pause};
use crate::failure_streak::FailureStreak;
use crate::phase::Phase;

/// Runs until the node is dropped.
pub(super) fn spawn(base: &Arc<Base>) {
    let (weak, clock) = (Arc::downgrade(base), base.ports.clock.clone());
    let task = async move {
        let mut failures = FailureStreak::default();
        while let Some(base) = weak.upgrade() {
            let has_more = run_round(&base, &mut failures).await;
            drop(base);
            if !has_more {
                pause(&*clock, failures.delay(INTERVAL)).await;
            }
        }
    };
    base.ports.spawn.spawn("leases", Box::pin(task));
}

/// Expires and revokes leases if this node is the leader. Returns whether more are due.
async fn run_round(base: &Base, failures: &mut FailureStreak) -> bool {
    let core = match base.phase() {
        Phase::Unsealed(running, core) if running.raft.status().is_leader => core,
        _ => {
            *failures = FailureStreak::default();
            // Only the leader reports these gauges.
            metrics::gauge!("conclave_lease_revocations_pending").set(0.0);
            metrics::gauge!("conclave_lease_revocations_failing").set(0.0);
            metrics::gauge!("conclave_outside_calls_unknown").set(0.0);
            return false;
        }
    };
    let outcome = core.tend_leases().await;
    failures.report("lease revocation", &outcome);
    outcome.unwrap_or(false)
}

const INTERVAL: Duration = Duration::from_millis(100);
