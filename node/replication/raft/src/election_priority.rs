//! Low election priority for a node that is sealed (has no keys), or whose disk is full or slow.
//!
//! Such a *low-priority* node votes and replicates, but leads only if no other node does.
//! openraft's election timer is disabled on it. Instead, this task starts a pre-vote after three
//! election timeouts without a leader.
//!
//! A sealed leader commits, applies and serves ReadIndex, but accepts no commands. A leader with a
//! full disk accepts only commands that free space. A low-priority leader transfers leadership as
//! soon as it finds a healthier voter.
//!
//! A *tiebreaker* is always sealed. After the loss of a site it may be the only survivor with the
//! newest entries, so that no other can win an election. It therefore waits only until the others
//! have had their turn, and tries to transfer leadership at every heartbeat.

use std::sync::Arc;
use std::time::Duration;

use openraft::AsyncRuntime;

use crate::node::Node;

/// Election timeouts without a leader before a low-priority node starts an election.
const ELECTION_DELAY_ELECTIONS: u32 = 3;
/// The same for a tiebreaker: the old leader's lease, and then the others' election timeout.
const TIEBREAKER_DELAY_ELECTIONS: u32 = 2;
/// Heartbeat intervals between a low-priority leader's attempts to transfer leadership.
const TRANSFER_RETRY_HEARTBEATS: u32 = 5;

/// While this node has low priority, starts its elections and transfers its leadership away.
pub(crate) async fn run<R: AsyncRuntime>(node: Arc<Node<R>>) {
    let clock = node.ports.clock.clone();
    let heartbeat = node.config.heartbeat;
    let mut previous_contact = clock.monotonic();
    let mut election_at = previous_contact + election_delay(&node);
    let mut transfer_at = Duration::ZERO;
    while !node.flags.stopping() {
        node.pause(heartbeat).await;
        let now = clock.monotonic();
        if node.flags.fit() {
            election_at = now + election_delay(&node);
        } else if node.is_leader() {
            election_at = now + election_delay(&node);
            if now >= transfer_at || node.flags.tiebreaker() {
                transfer_leadership(&node).await;
                transfer_at = clock.monotonic() + heartbeat * TRANSFER_RETRY_HEARTBEATS;
            }
        } else {
            let last_contact = node.flags.last_contact();
            if last_contact > previous_contact {
                previous_contact = last_contact;
                election_at = last_contact + election_delay(&node);
            }
            if now >= election_at {
                start_election(&node).await;
                election_at = now + node.config.election_timeout_max + jitter(&node);
            }
        }
    }
}

/// Advances pending membership changes while this node is the leader.
///
/// This is a separate task because a change waits for a quorum, which must not delay a leadership
/// transfer.
pub(crate) async fn run_membership_changes<R: AsyncRuntime>(node: Arc<Node<R>>) {
    while !node.flags.stopping() {
        node.pause(node.config.heartbeat).await;
        if node.is_leader() {
            node.advance_membership().await;
        }
    }
}

async fn start_election<R: AsyncRuntime>(node: &Node<R>) {
    if !node.voters().contains(&node.config.node_id) {
        return;
    }
    tracing::info!("no leader; this sealed or degraded node starts an election");
    // This fails only if Raft has stopped, which is reported elsewhere.
    drop(node.raft.trigger().elect(true).await);
}

async fn transfer_leadership<R: AsyncRuntime>(node: &Node<R>) {
    if let Err(error) = node.transfer_to_fitter().await {
        tracing::debug!(%error, "no healthier voter to transfer leadership to");
    }
}

/// The time without a leader before the next election. Jitter prevents repeated split votes.
fn election_delay<R: AsyncRuntime>(node: &Node<R>) -> Duration {
    if node.flags.tiebreaker() {
        return node.config.election_timeout_max * TIEBREAKER_DELAY_ELECTIONS + jitter(node) / 4;
    }
    node.config.election_timeout_max * ELECTION_DELAY_ELECTIONS + jitter(node)
}

fn jitter<R: AsyncRuntime>(node: &Node<R>) -> Duration {
    let random = u32::from_le_bytes(node.ports.random());
    node.config.election_timeout_max.mul_f64(f64::from(random) / f64::from(u32::MAX))
}
