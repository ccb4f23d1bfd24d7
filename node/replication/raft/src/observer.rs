//! Watches openraft's metrics, exports them as gauges and signals status changes.

use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver;
use openraft::metrics::RaftServerMetrics;
use openraft::{AsyncRuntime, ServerState};

use crate::Consensus;
use crate::node::Node;
use crate::raft_metrics::{self, MetricsOf};
use crate::types::{LogId, TypeConfig};

/// The sampling interval, since a busy node's metrics change with every entry. Leader and
/// membership changes are noticed immediately.
const OBSERVE_INTERVAL: Duration = Duration::from_millis(100);
/// The sampling interval while there is no quorum, because requests are waiting for one.
const OBSERVE_INTERVAL_MIN: Duration = Duration::from_millis(10);

/// The values whose changes wake the callers of [`Consensus::changed`].
#[derive(Default, PartialEq)]
struct Watched {
    term: u64,
    leader_id: Option<u64>,
    is_leader: bool,
    has_quorum: bool,
    /// The log ID of the entry that set the membership.
    members: Option<LogId>,
    has_ended: bool,
}

/// Runs until openraft's core exits, and logs the error if the exit was unexpected.
pub(crate) async fn run<R: AsyncRuntime>(node: Arc<Node<R>>) {
    let (mut metrics, mut server) = (node.metrics.clone(), node.raft.server_metrics());
    let mut before = Watched::default();
    loop {
        let now = {
            let metrics = metrics.borrow_and_update();
            publish::<R>(&metrics, node.proposals.waiting());
            Watched::of::<R>(&metrics, node.quorum_age_max())
        };
        if before != now {
            node.changes.bump();
        }
        let interval = if now.has_quorum { OBSERVE_INTERVAL } else { OBSERVE_INTERVAL_MIN };
        before = now;
        node.incoming.expire(node.applied.get());
        // The server metrics also change with every message from the leader.
        let server_changed = async {
            while server.changed().await.is_ok() && before.matches::<R>(&server.borrow_watched()) {}
        };
        let _ = node.ports.within(interval, server_changed).await;
        // openraft sends the full metrics right after the server metrics, and once more on exit. An
        // idle node sends none, although its quorum can expire.
        if let Ok(Err(_)) = node.ports.within(OBSERVE_INTERVAL, metrics.changed()).await {
            break;
        }
    }
    node.incoming.discard();
    // After a panic in the core, the last metrics still look healthy, so record the exit.
    if !node.flags.stopping() {
        node.flags.die();
    }
    node.changes.bump();
    if let Some(fatal) = node.status().fatal {
        tracing::error!(fatal, "Raft stopped with a fatal error; the process will exit");
    }
}

impl Watched {
    fn matches<R: AsyncRuntime>(&self, server: &RaftServerMetrics<TypeConfig<R>>) -> bool {
        self.term == server.vote.leader_id.term
            && self.leader_id == server.current_leader
            && self.is_leader == (server.state == ServerState::Leader)
            && self.members == *server.membership_config.log_id()
    }

    fn of<R: AsyncRuntime>(metrics: &MetricsOf<R>, quorum_age_max: Duration) -> Self {
        Self {
            term: metrics.current_term,
            leader_id: metrics.current_leader,
            is_leader: metrics.state == ServerState::Leader,
            has_quorum: raft_metrics::has_quorum::<R>(metrics, quorum_age_max),
            members: *metrics.membership_config.log_id(),
            has_ended: metrics.running_state.is_err(),
        }
    }
}

#[expect(clippy::cast_precision_loss, reason = "a gauge is a float; indices stay below 2^53")]
fn publish<R: AsyncRuntime>(metrics: &MetricsOf<R>, waiting: usize) {
    let index = |id: Option<LogId>| id.map_or(0, |id| id.index) as f64;
    let is_leader = metrics.state == ServerState::Leader;
    metrics::gauge!("conclave_raft_term").set(metrics.current_term as f64);
    metrics::gauge!("conclave_raft_leader").set(f64::from(u8::from(is_leader)));
    metrics::gauge!("conclave_raft_applied_index").set(index(metrics.last_applied));
    metrics::gauge!("conclave_raft_committed_index").set(index(metrics.local_committed));
    metrics::gauge!("conclave_raft_purged_index").set(index(metrics.purged));
    metrics::gauge!("conclave_raft_proposals_waiting").set(waiting as f64);
}
