//! A leader whose process has ended is succeeded as soon as its lease is over.
//!
//! openraft waits for another election timeout then, so that a leader that was only slow leads on. One
//! that cannot be connected to will not be heard sooner. Whoever hears it all the same keeps it in
//! office: a pre-vote asks first.

use std::sync::Arc;

use openraft::AsyncRuntime;

use crate::node::Node;
use crate::raft_metrics::{Leader, leader};
use crate::{PeerError, Target};

/// Heartbeats without a word of the leader before this node looks whether it is there.
const SILENT_HEARTBEATS: u32 = 2;

/// Runs until the node stops.
pub(crate) async fn run<R: AsyncRuntime>(node: Arc<Node<R>>) {
    while !node.flags.stopping() {
        node.pause(node.config.heartbeat).await;
        if let Some(leader) = followed(&node)
            && is_gone(&node, &leader).await
        {
            succeed(&node, leader.node_id).await;
        }
    }
}

/// Whom this node follows, if it may lead itself.
fn followed<R: AsyncRuntime>(node: &Node<R>) -> Option<Target> {
    match leader::<R>(&node.metrics, node.config.node_id) {
        Leader::Peer(leader) if node.flags.fit() => Some(leader),
        _ => None,
    }
}

/// Whether there is nobody to connect to. One that is only slow answers late, or not.
async fn is_gone<R: AsyncRuntime>(node: &Node<R>, leader: &Target) -> bool {
    let silent = node.ports.clock.monotonic().saturating_sub(node.flags.heard());
    if silent < node.config.heartbeat * SILENT_HEARTBEATS {
        return false;
    }
    let asked = node.leadership.question(leader);
    let answer = node.ports.within(node.config.heartbeat, asked).await;
    matches!(answer, Ok(Err(PeerError::Unreachable { .. })))
}

/// Campaigns when the leader's lease is over, one voter after the other: two at once split the vote.
async fn succeed<R: AsyncRuntime>(node: &Node<R>, gone: u64) {
    let (own, heartbeat) = (node.config.node_id, node.config.heartbeat);
    let voters = node.voters();
    if !voters.contains(&own) {
        return;
    }
    let earlier = voters.iter().filter(|id| **id != gone && **id < own).count();
    // More than a heartbeat apart: one of them may have missed the last.
    let turn = heartbeat * 3 / 2 * u32::try_from(earlier).unwrap_or(u32::MAX);
    // Others heard it up to a moment later.
    let due = node.flags.heard() + node.config.election_timeout_max + heartbeat / 2 + turn;
    node.pause(due.saturating_sub(node.ports.clock.monotonic())).await;
    let heard = node.ports.clock.monotonic().saturating_sub(node.flags.heard());
    let follows_it = followed(node).is_some_and(|leader| leader.node_id == gone);
    if follows_it && heard > node.config.election_timeout_max {
        tracing::debug!(leader = gone, "the leader is unreachable; starting an election");
        // A Raft that has ended is noticed by the observer, not here.
        drop(node.raft.trigger().elect(true).await);
        node.pause(node.config.election_timeout_max).await;
    }
}
