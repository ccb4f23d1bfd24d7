//! Periodic status exchange between members, which detects divergence and removal.
//!
//! Applying entries is deterministic, so replicas have equal *state hashes* (of the whole state
//! machine) at equal indexes unless a disk fault, memory fault or bug changed one. Each node
//! compares the hash at its latest checkpoint (a multiple of a fixed number of entries) with its
//! peers', and stops for good (*quarantines* itself) if a majority has another.
//!
//! A node also stops if a peer reports that it is no longer a member. The responses update the
//! record of each peer's durable progress (see [`crate::high_water_marks`]).

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use conclave_proto::v1;
use conclave_store::state::StateHash;
use futures::future::join_all;
use openraft::AsyncRuntime;

use crate::epoch::RecoveryFilter;
use crate::handshake::{fenced, is_ahead};
use crate::node::Node;
use crate::{PeerError, Target};

/// The interval between polls of the peers.
const EXCHANGE_INTERVAL: Duration = Duration::from_secs(2);

/// Polls the peers until this node stops, diverges or learns of its removal.
pub(crate) async fn run<R: AsyncRuntime>(node: Arc<Node<R>>) {
    let mut compared = 0;
    while !node.flags.stopping() {
        node.pause(EXCHANGE_INTERVAL).await;
        if node.flags.stopping() {
            return;
        }
        if !RecoveryFilter::of(&node).has_new_members() {
            // The old cluster cannot judge this node.
            continue;
        }
        let checkpoint = node.state.checkpoint().filter(|(index, _)| *index != compared);
        let reports = poll_peers(&node, checkpoint.map_or(0, |(index, _)| index)).await;
        if let Some(PeerReport::Removed { node_id, epoch }) =
            reports.iter().find(|report| matches!(report, PeerReport::Removed { .. }))
        {
            fence(&node, *node_id, *epoch).await;
            return;
        }
        let Some((index, own)) = checkpoint else { continue };
        match compare(node.config.node_id, own, &hashes(&reports), &node.voters()) {
            Verdict::Diverged => {
                quarantine(&node, index).await;
                return;
            }
            Verdict::PeersDiverged(diverged) => {
                compared = index;
                for node_id in diverged {
                    tracing::error!(
                        node_id,
                        index,
                        "a member's state differs from the majority's; it will quarantine itself; \
                         run `conclaved rejoin` on it"
                    );
                }
            }
            Verdict::Equal => compared = index,
            // Too few peers have responded or reached the index. Compare it again in the next
            // round.
            Verdict::Unknown => {}
        }
    }
}

/// The result of polling one peer.
enum PeerReport {
    /// The peer's state hash at the requested index, if it has one.
    Status { node_id: u64, hash: Option<StateHash> },
    /// The peer does not list this node as a member, and is not merely lagging: it has applied this
    /// node's membership, or a later restore or quorum recovery.
    Removed { node_id: u64, epoch: u64 },
}

fn hashes(reports: &[PeerReport]) -> Vec<(u64, StateHash)> {
    let known = reports.iter().filter_map(|report| match report {
        PeerReport::Status { node_id, hash } => Some((*node_id, (*hash)?)),
        PeerReport::Removed { .. } => None,
    });
    known.collect()
}

/// Requests every peer's status, with its state hash at `index`. Index 0 requests no hash.
async fn poll_peers<R: AsyncRuntime>(node: &Node<R>, index: u64) -> Vec<PeerReport> {
    let polls = node.peers().into_iter().map(|target| async move {
        let node_id = target.node_id;
        let request = v1::StatusRequest {
            from: node.config.node_id,
            hash_index: index,
            // The progress recorded for the peer, so that it can detect a rolled-back disk. Its
            // check at start-up misses a rollback that also erased its list of peers.
            seen: node.seen.get(node_id),
        };
        let response = node.transport.status(&target, request);
        match node.ports.within(node.config.election_timeout_max, response).await.ok()? {
            Ok(status) if status.not_a_member => {
                let AppliedMembership { set_at, is_member } = applied_membership(node);
                let peer_is_ahead = is_ahead(
                    status.epoch,
                    Some(status.applied_index),
                    node.epoch.applied(),
                    set_at,
                );
                (peer_is_ahead && is_member)
                    .then_some(PeerReport::Removed { node_id, epoch: status.epoch })
            }
            Ok(status) => {
                node.record_peer(node_id, &status);
                Some(PeerReport::Status { node_id, hash: hash(&status.state_hash) })
            }
            // The peer may have removed this node. Unlike a status request, a start-up handshake
            // (`greet`) is accepted from former members.
            Err(PeerError::Refused { .. }) => check_removal(node, &target).await,
            Err(PeerError::Unreachable { .. }) => None,
        }
    });
    join_all(polls).await.into_iter().flatten().collect()
}

async fn check_removal<R: AsyncRuntime>(node: &Node<R>, target: &Target) -> Option<PeerReport> {
    // Check this before reading the log, so that the position sent below includes the entry that
    // added this node.
    if !applied_membership(node).is_member {
        return None;
    }
    // Send the last log ID, as at start-up. A peer that has applied that far and does not list this
    // node knows that it was removed.
    let ends = [node.state.applied_id(), node.log.state().last];
    let last = ends.into_iter().flatten().max_by_key(|id| (id.index, id.term));
    let own = v1::Seen { durable: last, ..node.high_water_mark() };
    let request = v1::GreetRequest { own: Some(own), epoch: node.epoch.applied() };
    let response = node.transport.greet(target, request);
    let reply = node.ports.within(node.config.election_timeout_max, response).await.ok()?.ok()?;
    reply.removed.then_some(PeerReport::Removed { node_id: target.node_id, epoch: reply.epoch })
}

/// This node's status in the membership that it has applied.
struct AppliedMembership {
    /// The index of the entry that set the membership.
    set_at: Option<u64>,
    /// False also for a new node that has not yet applied its own addition.
    is_member: bool,
}

fn applied_membership<R: AsyncRuntime>(node: &Node<R>) -> AppliedMembership {
    let stored = node.state.applied().membership.unwrap_or_default();
    let members = stored.membership.unwrap_or_default().members;
    AppliedMembership {
        set_at: stored.log_id.map(|id| id.index),
        is_member: members.iter().any(|one| one.node_id == node.config.node_id),
    }
}

fn hash(bytes: &[u8]) -> Option<StateHash> {
    bytes.try_into().ok().map(StateHash)
}

/// The result of comparing this node's state hash with its peers'.
#[derive(Debug, PartialEq, Eq)]
enum Verdict {
    /// No hash is held by a quorum of voters.
    Unknown,
    /// A quorum of voters has this node's hash, and no peer reported another.
    Equal,
    /// A quorum of voters has this node's hash, but these members have another.
    PeersDiverged(BTreeSet<u64>),
    /// A quorum of voters has a hash that differs from this node's.
    Diverged,
}

/// Treats a hash as correct only if a quorum of voters has it, since a minority can share a fault.
fn compare(
    node_id: u64,
    own: StateHash,
    reports: &[(u64, StateHash)],
    voters: &BTreeSet<u64>,
) -> Verdict {
    let quorum = voters.len() / 2 + 1;
    let voters_with = |hash: StateHash| {
        let own_vote = (hash == own && voters.contains(&node_id)).then_some(node_id);
        let others = reports.iter().filter(|(id, theirs)| *theirs == hash && voters.contains(id));
        others.map(|(id, _)| *id).chain(own_vote).collect::<BTreeSet<u64>>().len()
    };
    let differing = || reports.iter().filter(|(_, theirs)| *theirs != own);
    if differing().any(|(_, theirs)| voters_with(*theirs) >= quorum) {
        return Verdict::Diverged;
    }
    if voters_with(own) < quorum {
        return Verdict::Unknown;
    }
    let diverged: BTreeSet<u64> = differing().map(|(id, _)| *id).collect();
    if diverged.is_empty() { Verdict::Equal } else { Verdict::PeersDiverged(diverged) }
}

async fn fence<R: AsyncRuntime>(node: &Node<R>, node_id: u64, epoch: u64) {
    tracing::error!("{}", fenced(node_id, epoch));
    node.flags.fence();
    node.changes.bump();
    node.stop().await;
}

async fn quarantine<R: AsyncRuntime>(node: &Node<R>, index: u64) {
    tracing::error!(
        index,
        "this node's state differs from the majority's: it is quarantined. Run `conclaved rejoin \
         --config FILE` and restart it"
    );
    node.flags.quarantine();
    node.changes.bump();
    node.stop().await;
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hash_of(byte: u8) -> StateHash {
        StateHash([byte; 64])
    }

    fn verdict(own: u8, reports: &[(u64, u8)], voters: &[u64]) -> Verdict {
        let reports: Vec<_> = reports.iter().map(|(id, byte)| (*id, hash_of(*byte))).collect();
        compare(1, hash_of(own), &reports, &voters.iter().copied().collect())
    }

    #[test]
    fn a_node_that_differs_from_the_majority_has_diverged() {
        assert_eq!(verdict(7, &[(2, 8), (3, 8)], &[1, 2, 3]), Verdict::Diverged);
    }

    #[test]
    fn the_majority_identifies_the_diverged_peer() {
        assert_eq!(
            verdict(7, &[(2, 7), (3, 8)], &[1, 2, 3]),
            Verdict::PeersDiverged(BTreeSet::from([3]))
        );
    }

    #[test]
    fn a_tie_is_inconclusive() {
        assert_eq!(verdict(7, &[(2, 8)], &[1, 2, 3]), Verdict::Unknown);
        assert_eq!(verdict(7, &[(2, 8)], &[1, 2]), Verdict::Unknown);
    }

    #[test]
    fn a_minority_of_voters_is_inconclusive() {
        assert_eq!(verdict(7, &[(2, 8), (3, 8)], &[1, 2, 3, 4, 5]), Verdict::Unknown);
    }

    #[test]
    fn learners_do_not_count_toward_the_quorum() {
        assert_eq!(
            verdict(7, &[(2, 7), (8, 9), (9, 9)], &[1, 2]),
            Verdict::PeersDiverged(BTreeSet::from([8, 9]))
        );
    }

    #[test]
    fn a_learner_is_compared_with_the_voters() {
        assert_eq!(verdict(7, &[(2, 8), (3, 8)], &[2, 3]), Verdict::Diverged);
    }

    #[test]
    fn equal_hashes_pass() {
        assert_eq!(verdict(7, &[(2, 7), (3, 7)], &[1, 2, 3]), Verdict::Equal);
        assert_eq!(verdict(7, &[], &[1]), Verdict::Equal);
    }
}
