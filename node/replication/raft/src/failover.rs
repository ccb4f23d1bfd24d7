//! Fast failover: replaces a leader that is silent and unreachable, without the election timeout.
//!
//! The *lease* is the time after a leader's last message during which followers reject other
//! candidates. It only keeps leadership stable: no read or write relies on it (see `leadership`).
//!
//! A leader is *gone* for a follower if it has missed a heartbeat and its port refuses connections,
//! as after a crash. That follower polls the other voters, and each checks the leader for itself.
//! If a quorum agrees and no voter objects, the follower campaigns as if the leader had transferred
//! leadership to it, which overrides the lease. A voter also objects if it is the better candidate,
//! so only one campaigns and the vote is not split.
//!
//! The poll changes no state. A proxy that refuses for a live leader therefore causes no election
//! while any voter that responds still receives that leader's heartbeats.
//!
//! Without such an agreement, an ordinary pre-vote starts when the lease expires. openraft would
//! wait one more election timeout, in case the leader is only slow.

use std::cmp::Reverse;
use std::sync::Arc;
use std::time::Duration;

use conclave_proto::v1;
use futures::future::join_all;
use openraft::AsyncRuntime;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::raft::TransferLeaderRequest;

use crate::convert::{decode, encode};
use crate::leadership::is_quorum;
use crate::node::Node;
use crate::raft_metrics::{Leader, leader, target};
use crate::types::Vote;
use crate::{PeerError, Target};

/// Checks the leader whenever it misses a heartbeat, until the node stops.
pub(crate) async fn run<R: AsyncRuntime>(node: Arc<Node<R>>) {
    while !node.flags.stopping() {
        let wait = until_overdue(&node);
        node.pause(if wait.is_zero() { node.config.heartbeat } else { wait }).await;
        let vote = own_vote(&node);
        if let Some(leader) = leader_to_replace(&node, vote)
            && is_unreachable(&node, &leader).await
        {
            replace_leader(&node, vote).await;
        }
    }
}

/// Responds to the poll of `voters_agree`.
pub(crate) async fn respond_to_poll<R: AsyncRuntime>(
    node: &Node<R>,
    poll: &v1::VoteRequest,
) -> v1::VoteReply {
    node.pause(until_overdue(node)).await;
    let (vote, last_log_id) = (own_vote(node), node.log.state().last);
    let position = |id: Option<v1::LogId>| id.map(|id| (id.term, id.index));
    // The longest log wins, then a fit node, then the lowest ID.
    let is_better = (position(poll.last_log_id), true, Reverse(poll.from))
        > (position(last_log_id), node.flags.fit(), Reverse(node.config.node_id));
    let has_same_leader = decode::transferring_leader(poll, vote).is_some();
    let granted = is_better && has_same_leader && is_leader_gone(node).await;
    v1::VoteReply { vote: Some(encode::vote(&vote)), last_log_id, granted }
}

/// Starts an election once the voters agree or the lease has expired, unless the leader that
/// `vote` names returns or is replaced first.
async fn replace_leader<R: AsyncRuntime>(node: &Node<R>, vote: Vote) {
    while let Some(leader) = leader_to_replace(node, vote) {
        // Both ways to start an election fail only if Raft has stopped, which is reported elsewhere.
        let lease_left = lease_wait(node, leader.node_id).saturating_sub(silence(node));
        if lease_left.is_zero() {
            tracing::debug!(leader = leader.node_id, "the leader is unreachable; campaigning");
            drop(node.raft.trigger().elect(true).await);
        } else if silence(node) < node.config.election_timeout_max
            && is_leader_gone(node).await
            && voters_agree(node, vote, leader.node_id).await
            && leader_to_replace(node, vote).is_some()
        {
            tracing::info!(leader = leader.node_id, "the leader refuses connections; campaigning");
            let transfer = TransferLeaderRequest::new(vote, node.config.node_id, None);
            drop(node.raft.handle_transfer_leader(transfer).await);
        } else {
            node.pause(lease_left.min(node.config.heartbeat / POLLS_PER_HEARTBEAT)).await;
            continue;
        }
        return node.pause(node.config.election_timeout_max).await;
    }
}

/// The leader, if this node still has `vote`, misses its heartbeat, and is a voter that is fit to
/// lead: it is unsealed, and its disk is neither full nor slow.
fn leader_to_replace<R: AsyncRuntime>(node: &Node<R>, vote: Vote) -> Option<Target> {
    let Leader::Peer(leader) = leader::<R>(&node.metrics, node.config.node_id) else { return None };
    let is_due = own_vote(node) == vote && until_overdue(node).is_zero() && !node.flags.stopping();
    (is_due && node.flags.fit() && node.voters().contains(&node.config.node_id)).then_some(leader)
}

/// Whether a request to the leader fails. A timeout does not count, because it may only be slow.
async fn is_unreachable<R: AsyncRuntime>(node: &Node<R>, leader: &Target) -> bool {
    let request = node.leadership.request_read_index(leader);
    let response = node.ports.within(node.config.heartbeat, request).await;
    matches!(response, Ok(Err(PeerError::Unreachable { .. })))
}

/// Whether the leader refuses connections and has missed a heartbeat.
async fn is_leader_gone<R: AsyncRuntime>(node: &Node<R>) -> bool {
    let own = node.config.node_id;
    let Leader::Peer(leader) = leader::<R>(&node.metrics, own) else { return false };
    let refuses = node.transport.refuses_connections(&leader, own);
    matches!(node.ports.within(node.config.heartbeat, refuses).await, Ok(true))
        && until_overdue(node).is_zero()
}

/// Polls the voters other than the leader. Returns whether those that respond are a quorum with this
/// node, and all agree that it should replace the leader now.
///
/// The poll is a pre-vote with the flag of a leadership transfer. Earlier versions ignore that
/// flag in a pre-vote, and object while the lease lasts.
async fn voters_agree<R: AsyncRuntime>(node: &Node<R>, vote: Vote, old_leader: u64) -> bool {
    let (own, last_log_id) = (node.config.node_id, node.log.state().last);
    if node.epoch.is_pending_at(last_log_id) {
        return false;
    }
    let poll = v1::VoteRequest {
        from: own,
        vote: Some(encode::vote(&Vote::new(vote.leader_id.term + 1, own))),
        last_log_id,
        pre_vote: true,
        leadership_transfer: true,
        recovery: node.epoch.recovery(),
    };
    let members = node.metrics.borrow_watched().membership_config.membership().clone();
    let others = members.voter_ids().filter(|id| ![own, old_leader].contains(id));
    let polls = others.filter_map(|id| target(&members, id)).map(|voter| async move {
        let reply = node.transport.vote(&voter, poll);
        let reply = node.ports.within(node.config.election_timeout_min, reply).await;
        Some((voter.node_id, reply.ok()?.ok()?.granted))
    });
    let replies: Vec<_> = join_all(polls).await.into_iter().flatten().collect();
    replies.iter().all(|(_, granted)| *granted)
        && is_quorum(&members, |id| id == own || replies.contains(&(id, true)))
}

/// The silence after which this node starts a pre-vote. Voters start in order of ID, to avoid a
/// split vote.
fn lease_wait<R: AsyncRuntime>(node: &Node<R>, old_leader: u64) -> Duration {
    let (own, heartbeat) = (node.config.node_id, node.config.heartbeat);
    let earlier = node.voters().iter().filter(|id| **id != old_leader && **id < own).count();
    // Stagger voters by more than a heartbeat interval, since one may have missed the last
    // heartbeat.
    let stagger = heartbeat * 3 / 2 * u32::try_from(earlier).unwrap_or(u32::MAX);
    // Add half an interval, because the lease may end slightly later on other voters.
    node.config.election_timeout_max + heartbeat / 2 + stagger
}

/// The time until the leader has missed a heartbeat. It skips one that would follow an append within
/// a quarter of an interval.
fn until_overdue<R: AsyncRuntime>(node: &Node<R>) -> Duration {
    (node.config.heartbeat * 5 / 4).saturating_sub(silence(node))
}

fn silence<R: AsyncRuntime>(node: &Node<R>) -> Duration {
    node.ports.clock.monotonic().saturating_sub(node.flags.last_contact())
}

fn own_vote<R: AsyncRuntime>(node: &Node<R>) -> Vote {
    node.metrics.borrow_watched().vote
}

const POLLS_PER_HEARTBEAT: u32 = 4;
