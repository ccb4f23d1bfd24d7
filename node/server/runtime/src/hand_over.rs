//! Every planned change of leader first lets the running outside calls commit. So does a restore.

use std::time::Duration;

use conclave_core::Hold;
use conclave_raft::MembershipError;

use crate::base::Base;
use crate::config::internal::HAND_OVER_DEFAULT;
use crate::phase::Phase;
use crate::running::Running;

/// Transfers leadership to one voter, or to the fittest.
pub(crate) async fn transfer(
    base: &Base,
    running: &Running,
    to: Option<u64>,
) -> Result<(), MembershipError> {
    let _hold = prepare(base, Duration::MAX).await;
    match to {
        Some(node_id) => running.raft.transfer_leadership_to(node_id).await,
        None => running.raft.transfer_leadership().await,
    }
}

/// Prepares the removal or demotion of a member, which transfers leadership if it is this node.
pub(crate) async fn prepare_removal(base: &Base, running: &Running, node_id: u64) -> Option<Hold> {
    if node_id == running.node_id { prepare(base, Duration::MAX).await } else { None }
}

/// Holds new outside calls until the result is dropped, and waits for the running ones. `cap`
/// shortens the configured limit. `None` on a sealed node.
pub(crate) async fn prepare(base: &Base, cap: Duration) -> Option<Hold> {
    let Phase::Unsealed(_, core) = base.phase() else { return None };
    let limit = base.config.hand_over_timeout.unwrap_or(HAND_OVER_DEFAULT).min(cap);
    tokio::select! {
        biased;
        hold = Box::pin(core.kernel().hold_outside_calls(limit)) => Some(hold),
        // The wait must not keep a sealed node's keys in memory.
        () = base.wait_for_phase(|phase| !phase.has_core(&core)) => None,
    }
}
