//! Fast failover: starts an election as soon as an unreachable leader's lease expires.
//!
//! The *lease* is the time after a leader's last message during which followers reject other
//! candidates. openraft waits one more election timeout after the lease, in case the leader is only
//! slow. That wait is pointless if connections to the leader fail. The election starts with a
//! pre-vote, so it does not disrupt a leader that a majority can still reach.

use std::sync::Arc;

use openraft::AsyncRuntime;

use crate::node::Node;
use crate::raft_metrics::{Leader, leader};
use crate::{PeerError, Target};

/// Heartbeat intervals without a message from the leader before this node probes it.
const SILENT_HEARTBEATS: u32 = 2;

/// Checks the leader at every heartbeat interval until the node stops.
pub(crate) async fn run<R: AsyncRuntime>(node: Arc<Node<R>>) {
    while !node.flags.stopping() {
        node.pause(node.config.heartbeat).await;
        if let Some(leader) = followed_leader(&node)
            && is_unreachable(&node, &leader).await
        {
            elect_after_lease(&node, leader.node_id).await;
        }
    }
}

/// The leader that this node follows, or `None` if there is none or this node is not fit to lead:
/// it is sealed, or its disk is full or slow.
fn followed_leader<R: AsyncRuntime>(node: &Node<R>) -> Option<Target> {
    match leader::<R>(&node.metrics, node.config.node_id) {
        Leader::Peer(leader) if node.flags.fit() => Some(leader),
        _ => None,
    }
}

/// Whether the leader is silent and connecting to it fails. A timeout does not count, because the
/// leader may only be slow.
async fn is_unreachable<R: AsyncRuntime>(node: &Node<R>, leader: &Target) -> bool {
    let silent = node.ports.clock.monotonic().saturating_sub(node.flags.last_contact());
    if silent < node.config.heartbeat * SILENT_HEARTBEATS {
        return false;
    }
    let request = node.leadership.request_read_index(leader);
    let response = node.ports.within(node.config.heartbeat, request).await;
    matches!(response, Ok(Err(PeerError::Unreachable { .. })))
}

/// Starts an election once the leader's lease expires. Voters start in order of ID, to avoid a
/// split vote.
async fn elect_after_lease<R: AsyncRuntime>(node: &Node<R>, old_leader: u64) {
    let (own, heartbeat) = (node.config.node_id, node.config.heartbeat);
    let voters = node.voters();
    if !voters.contains(&own) {
        return;
    }
    let earlier = voters.iter().filter(|id| **id != old_leader && **id < own).count();
    // Stagger voters by more than a heartbeat interval, since one may have missed the last
    // heartbeat.
    let stagger = heartbeat * 3 / 2 * u32::try_from(earlier).unwrap_or(u32::MAX);
    // Add half an interval, because the lease may end slightly later on other voters.
    let due =
        node.flags.last_contact() + node.config.election_timeout_max + heartbeat / 2 + stagger;
    node.pause(due.saturating_sub(node.ports.clock.monotonic())).await;
    let silence = node.ports.clock.monotonic().saturating_sub(node.flags.last_contact());
    let follows_it = followed_leader(node).is_some_and(|leader| leader.node_id == old_leader);
    if follows_it && silence > node.config.election_timeout_max {
        tracing::debug!(leader = old_leader, "the leader is unreachable; starting an election");
        // This fails only if Raft has stopped, which is reported elsewhere.
        drop(node.raft.trigger().elect(true).await);
        node.pause(node.config.election_timeout_max).await;
    }
}
