//! The start-up handshake, which keeps a node with a rolled-back disk out of the cluster.
//!
//! A disk restored from an older image is consistent, so the node cannot tell that it has lost
//! votes and acknowledged entries. Its peers can. A starting node requests its *high-water mark*
//! from each peer: the furthest durable progress that the peer saw it make. It participates only
//! after a quorum of voters, itself included, has reported nothing that its disk lacks. Every
//! quorum contains a peer that recorded any given acknowledgement, at most a few seconds late.
//!
//! # What is compared
//!
//! A high-water mark has three values that never decrease on a sound disk:
//!
//! - the boot counter, which counts the node's starts;
//! - the highest term in which the node voted;
//! - the latest entry that the node had synced and that was known to be committed.
//!
//! Raft truncates only uncommitted entries, so a sound log either holds that entry or has purged
//! it. The starting node itself reports its last log entry, because it does not know the commit
//! index until a leader contacts it.
//!
//! # Which peers are contacted
//!
//! The node uses the latest membership in its log, committed or not, because Raft will count votes
//! by that one. If its entry is truncated later, the previous membership differs by one change, so
//! their quorums intersect. Without one in the log, the node uses the membership of its state or
//! latest snapshot, and finally the one that it received when it joined.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use conclave_ports::{Elapsed, Ports};
use conclave_proto::v1;
use conclave_proto::v1::entry::Payload;
use conclave_store::high_water::HighWaterStore;
use conclave_store::identity::QuarantineReason;
use conclave_store::log::Log;
use conclave_store::snapshot::{SnapshotError, SnapshotReader, SnapshotStore};
use conclave_store::state::State;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use tokio::sync::Semaphore;

use crate::membership::was_removed;
use crate::rollback::{OnDisk, rollback_message};
use crate::snapshot::served_parts;
use crate::{PeerError, PeerTransport, RaftConfig, RaftParts, SnapshotParts, Target};

/// The interval between warnings that the handshake is still waiting for a quorum.
const REPORT_INTERVAL: Duration = Duration::from_secs(10);
/// The maximum number of concurrent snapshot transfers to starting nodes.
const SNAPSHOTS_SERVED_MAX: usize = 2;

/// The start-up handshake found that this node must not participate until an operator rejoins it.
#[derive(Debug, Clone, thiserror::Error)]
#[error("{text}")]
pub struct Quarantined {
    /// The reason, which the caller must record on disk.
    pub why: QuarantineReason,
    /// A message for the operator, with the cause and the remedy.
    pub text: String,
}

/// Both sides of the start-up handshake, and the source of snapshots for starting peers.
///
/// It uses only the node's storage, so it works before Raft starts and after Raft stops. Clones
/// share their state.
#[derive(Clone)]
pub struct StartupHandshake {
    shared: Arc<Shared>,
}

struct Shared {
    node_id: u64,
    boot_counter: u64,
    joined: v1::Membership,
    heartbeat: Duration,
    election_timeout_max: Duration,
    log: Log,
    state: State,
    snapshots: SnapshotStore,
    seen: HighWaterStore,
    transport: Arc<dyn PeerTransport>,
    ports: Ports,
    transfers: Arc<Semaphore>,
}

impl StartupHandshake {
    /// Creates the handshake for the node with this configuration and storage.
    #[must_use]
    pub fn new(config: &RaftConfig, parts: &RaftParts) -> Self {
        let shared = Shared {
            node_id: config.node_id,
            boot_counter: parts.boot_counter,
            joined: parts.joined.clone(),
            heartbeat: config.heartbeat,
            election_timeout_max: config.election_timeout_max,
            log: parts.log.clone(),
            state: parts.state.clone(),
            snapshots: parts.snapshots.clone(),
            seen: parts.seen.clone(),
            transport: parts.transport.clone(),
            ports: parts.ports.clone(),
            transfers: Arc::new(Semaphore::new(SNAPSHOTS_SERVED_MAX)),
        };
        Self { shared: Arc::new(shared) }
    }

    /// Responds to a peer's handshake with its recorded high-water mark and whether it was removed.
    ///
    /// **The transport must have authenticated the peer as `request.own.node_id`.** The peer need
    /// not be a member.
    #[must_use]
    pub fn respond(&self, request: &v1::GreetRequest) -> v1::GreetReply {
        let applied = self.shared.state.applied();
        let epoch = applied.epoch.max(1);
        let Some(own) = request.own.filter(|own| own.node_id > 0) else {
            return v1::GreetReply { seen: None, epoch, removed: false };
        };
        let seen = self.shared.seen.get(own.node_id);
        // A power cut can take the peer's state back to an earlier epoch than that of its log.
        let order = |id: v1::LogId| (id.term, id.index);
        let joined_later = !was_removed(applied.membership.as_ref(), own.node_id)
            && own.durable.map(order) > applied.log_id.map(order);
        let members = applied.membership.and_then(|stored| stored.membership).unwrap_or_default();
        let is_member = members.members.iter().any(|member| member.node_id == own.node_id);
        if is_member {
            // The peer reports its last log entry, which may be uncommitted, so do not record it.
            self.shared.seen.observe(&v1::Seen { durable: None, ..own });
        }
        let applied_index = applied.log_id.map(|id| id.index);
        let removed = !is_member
            && !joined_later
            && !members.members.is_empty()
            && is_ahead(epoch, applied_index, request.epoch, own.durable.map(|id| id.index));
        v1::GreetReply { seen, epoch, removed }
    }

    /// Streams this node's latest snapshot to a member whose own snapshots are corrupt.
    ///
    /// # Errors
    /// [`PeerError::Refused`] if too many transfers are running, the requester was removed before
    /// the snapshot was built, or no snapshot includes the requested index. In the last case, see
    /// [`Self::needs_new_snapshot`].
    pub fn on_fetch_snapshot(
        &self,
        request: &v1::FetchSnapshotRequest,
    ) -> Result<SnapshotParts, PeerError> {
        let node_id = self.shared.node_id;
        let refused = |reason: String| PeerError::Refused { node_id, reason };
        let permit = self.shared.transfers.clone().try_acquire_owned();
        let permit = permit
            .map_err(|_| refused("too many snapshot transfers are in progress".to_owned()))?;
        let newest = self.shared.newest_snapshot().map_err(|error| refused(error.to_string()))?;
        let reader = newest.ok_or_else(|| refused("it has no snapshot".to_owned()))?;
        // The transport authorized the peer against the state's membership, which may be lost or
        // older than the snapshot's.
        if was_removed(reader.header().membership.as_ref(), request.from) {
            return Err(refused("the caller was removed and must rejoin".to_owned()));
        }
        let last = reader.header().last_log_id.map_or(0, |id| id.index);
        if last < request.reach_index {
            return Err(refused(format!("its snapshot ends at entry {last}")));
        }
        Ok(served_parts(node_id, reader, self.shared.snapshots.clone(), permit))
    }

    /// Whether this node has applied the requested index but has no snapshot that includes it. The
    /// caller should then trigger a snapshot, because an idle cluster would never build one.
    #[must_use]
    pub fn needs_new_snapshot(&self, request: &v1::FetchSnapshotRequest) -> bool {
        let newest = self.shared.newest_snapshot().ok().flatten();
        let stored = newest.and_then(|reader| reader.header().last_log_id);
        let reaches = |id: Option<v1::LogId>| id.is_some_and(|id| id.index >= request.reach_index);
        !reaches(stored) && reaches(self.shared.state.applied_id())
    }

    /// Contacts the known members until a quorum of voters, including this node if it is one, has
    /// raised no objection. The future is safe to cancel.
    ///
    /// A newly admitted node, which knows members but no voters, needs one response. A sole voter
    /// and a node without peers need none.
    ///
    /// # Errors
    /// A peer recorded more progress than this node's disk holds, or reports that it was removed.
    pub async fn run(&self) -> Result<(), Quarantined> {
        let shared = &self.shared;
        let members = shared.stored_members();
        let mut pending: FuturesUnordered<_> = members
            .peers(shared.node_id)
            .into_iter()
            .map(|target| shared.exchange(target))
            .collect();
        let mut responded = BTreeSet::from([shared.node_id]);
        let mut report_at = shared.ports.clock.monotonic() + REPORT_INTERVAL;
        while !pending.is_empty() {
            let enough = members.is_quorum(&responded, shared.node_id);
            // After a quorum, wait briefly for other live peers, which may have recorded more.
            let wait = if enough { shared.heartbeat } else { REPORT_INTERVAL };
            match shared.ports.within(wait, pending.next()).await {
                Ok(Some((node_id, reply))) => {
                    shared.check_reply(node_id, &reply, members.contains(shared.node_id))?;
                    responded.insert(node_id);
                }
                Ok(None) => break,
                Err(Elapsed) if enough => break,
                Err(Elapsed) => {}
            }
            let now = shared.ports.clock.monotonic();
            if !enough && now >= report_at {
                report_at = now + REPORT_INTERVAL;
                members.log_waiting(&responded);
            }
        }
        Ok(())
    }

    /// The other members, according to this node's disk.
    pub(crate) fn peers(&self) -> Vec<Target> {
        self.shared.stored_members().peers(self.shared.node_id)
    }
}

/// Whether a node at `epoch` and `applied` is at least as far as another node at `their_epoch` and
/// `their_last`. The epoch rises with each restore and quorum recovery, and is compared first. Only
/// a node that is this far can report the other as removed: a lagging node may just not have
/// applied the other's addition.
pub(crate) fn is_ahead(
    epoch: u64,
    applied: Option<u64>,
    their_epoch: u64,
    their_last: Option<u64>,
) -> bool {
    // A node with an empty log has just been added.
    let Some(last) = their_last else { return false };
    epoch > their_epoch || (epoch == their_epoch && applied.is_some_and(|index| index >= last))
}

impl Shared {
    /// Sends the handshake request to one peer, and retries with backoff until it responds.
    async fn exchange(&self, target: Target) -> (u64, v1::GreetReply) {
        let mut backoff = self.heartbeat;
        loop {
            let response = self.transport.greet(&target, self.request());
            if let Ok(Ok(reply)) = self.ports.within(self.election_timeout_max, response).await {
                return (target.node_id, reply);
            }
            self.ports.clock.sleep(backoff).await;
            backoff = (backoff * 2).min(self.election_timeout_max);
        }
    }

    fn request(&self) -> v1::GreetRequest {
        let applied = self.state.applied();
        let ends = [applied.log_id, self.log.state().last];
        let own = v1::Seen {
            node_id: self.node_id,
            boot_counter: self.boot_counter,
            vote_term: self.on_disk().vote_term(),
            durable: ends.into_iter().flatten().max_by_key(|id| (id.index, id.term)),
        };
        v1::GreetRequest { own: Some(own), epoch: applied.epoch.max(1) }
    }

    fn newest_snapshot(&self) -> Result<Option<SnapshotReader>, SnapshotError> {
        match self.snapshots.unverified_behind(&self.state) {
            None => self.snapshots.latest(),
            found => Ok(found),
        }
    }

    fn on_disk(&self) -> OnDisk<'_> {
        OnDisk {
            boot_counter: self.boot_counter,
            log: &self.log,
            state: &self.state,
            snapshots: &self.snapshots,
        }
    }

    /// Checks a peer's reply for a removal or rollback.
    ///
    /// `is_member` is whether this node's own disk lists it. If not, the node has yet to receive
    /// the entry that adds it, so a reported removal is ignored.
    fn check_reply(
        &self,
        node_id: u64,
        reply: &v1::GreetReply,
        is_member: bool,
    ) -> Result<(), Quarantined> {
        if reply.removed && is_member {
            return Err(fenced(node_id, reply.epoch));
        }
        match reply.seen.as_ref().and_then(|seen| self.on_disk().missing(seen)) {
            None => Ok(()),
            Some(missing) => Err(Quarantined {
                why: QuarantineReason::RolledBack,
                text: rollback_message(node_id, &missing),
            }),
        }
    }

    /// The latest membership on this node's disk.
    fn stored_members(&self) -> StoredMembers {
        let applied = self.state.applied();
        let mut newest = applied.membership.and_then(|stored| stored.membership);
        let mut from = applied.log_id.map_or(0, |id| id.index + 1);
        let first = self.log.state().purged.map_or(0, |id| id.index + 1);
        if from < first {
            // The log does not reach back to the state. Even a corrupt snapshot's header lists
            // peers.
            let header =
                self.on_disk().newest_snapshot().or_else(|| self.snapshots.damaged_headers().pop());
            let header = header.unwrap_or_default();
            newest = header.membership.and_then(|stored| stored.membership).or(newest);
            from = header.last_log_id.map_or(from, |id| id.index + 1);
        }
        let newest = self.newest_in_log(from.max(first)).or(newest);
        StoredMembers::of(newest.unwrap_or_else(|| self.joined.clone()))
    }

    fn newest_in_log(&self, from: u64) -> Option<v1::Membership> {
        let mut newest = None;
        let read = self.log.for_each_from(from, |entry| {
            if let Some(Payload::Membership(membership)) = entry.payload {
                newest = Some(membership);
            }
        });
        if let Err(error) = read {
            tracing::error!(%error, from, "the log cannot be read");
        }
        newest
    }
}

pub(crate) fn fenced(node_id: u64, epoch: u64) -> Quarantined {
    Quarantined {
        why: QuarantineReason::Fenced,
        text: format!(
            "node {node_id} reports that this node is no longer a member (epoch {epoch}): it was \
             removed, or the cluster was recovered without it. Run `conclaved rejoin --config \
             FILE` to move its data aside and join again; after a forced promotion, it does so by \
             itself"
        ),
    }
}

/// A membership read from disk before Raft starts.
#[derive(Default)]
struct StoredMembers {
    members: BTreeMap<u64, v1::Member>,
    /// The voter sets: two during joint consensus, and each needs its own majority.
    configs: Vec<BTreeSet<u64>>,
}

impl StoredMembers {
    fn of(membership: v1::Membership) -> Self {
        let configs = membership.configs.into_iter();
        Self {
            members: membership.members.into_iter().map(|one| (one.node_id, one)).collect(),
            configs: configs.map(|voters| voters.node_ids.into_iter().collect()).collect(),
        }
    }

    /// Logs which peers this node is waiting for. A node that has lost its state and snapshots
    /// knows no voters, and may be waiting for members that no longer exist.
    fn log_waiting(&self, responded: &BTreeSet<u64>) {
        if self.configs.is_empty() && responded.len() == 1 {
            let members: Vec<u64> = self.members.keys().copied().collect();
            tracing::warn!(
                ?members,
                "neither state/ nor snapshots/ in this node's data names the voters, and no member \
                 from its join responds; if the cluster is running, rejoin it with \
                 `conclaved rejoin --config FILE`"
            );
        } else {
            tracing::warn!(
                answered = ?responded,
                voters = ?self.configs,
                "waiting for a quorum to complete the start-up handshake"
            );
        }
    }

    fn contains(&self, node_id: u64) -> bool {
        self.members.contains_key(&node_id)
    }

    fn peers(&self, node_id: u64) -> Vec<Target> {
        let others = self.members.iter().filter(|(id, _)| **id != node_id);
        others.map(|(id, member)| Target { node_id: *id, member: member.clone() }).collect()
    }

    /// Whether enough peers have responded. A learner needs a quorum of voters too, because its
    /// disk may have been rolled back to before its promotion. If the disk lists no voters, any one
    /// peer is enough.
    fn is_quorum(&self, responded: &BTreeSet<u64>, node_id: u64) -> bool {
        if self.configs.is_empty() {
            return responded.len() > 1 || self.peers(node_id).is_empty();
        }
        self.configs.iter().all(|voters| voters.intersection(responded).count() * 2 > voters.len())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stored_members(configs: &[&[u64]], learners: &[u64]) -> StoredMembers {
        let all = configs.iter().flat_map(|voters| voters.iter()).chain(learners);
        let member = |id: &u64| (*id, v1::Member { node_id: *id, ..v1::Member::default() });
        StoredMembers {
            members: all.map(member).collect(),
            configs: configs.iter().map(|voters| voters.iter().copied().collect()).collect(),
        }
    }

    fn quorum(members: &StoredMembers, node_id: u64, responded: &[u64]) -> bool {
        members.is_quorum(&responded.iter().copied().chain([node_id]).collect(), node_id)
    }

    #[test]
    fn a_voter_waits_for_a_quorum_of_each_configuration() {
        let plain = stored_members(&[&[1, 2, 3]], &[4]);
        assert!(!quorum(&plain, 1, &[]));
        assert!(!quorum(&plain, 1, &[4]), "a learner makes no quorum");
        assert!(quorum(&plain, 1, &[3]));
        let joint = stored_members(&[&[1, 2, 3], &[1, 4, 5]], &[]);
        assert!(!quorum(&joint, 1, &[2, 3]));
        assert!(quorum(&joint, 1, &[2, 4]));
        assert!(!quorum(&joint, 4, &[5]), "both voter sets need a majority");
    }

    #[test]
    fn a_non_voter_waits_for_a_quorum_of_voters() {
        let learner = stored_members(&[&[1, 2, 3]], &[4, 5]);
        assert!(!quorum(&learner, 4, &[2]));
        assert!(!quorum(&learner, 4, &[2, 5]), "another learner makes no quorum");
        assert!(quorum(&learner, 4, &[2, 3]));
        assert!(
            !quorum(&stored_members(&[&[1, 2, 3]], &[]), 9, &[1]),
            "a node that its disk does not list needs a quorum too"
        );
        assert!(quorum(&stored_members(&[&[1]], &[]), 1, &[]));
    }

    #[test]
    fn a_node_that_knows_no_voters_waits_for_one_peer() {
        assert!(!quorum(&stored_members(&[], &[1, 2, 4]), 4, &[]));
        assert!(quorum(&stored_members(&[], &[1, 2, 4]), 4, &[2]));
        assert!(quorum(&stored_members(&[], &[]), 1, &[]));
    }

    #[test]
    fn only_a_peer_that_is_ahead_can_report_a_removal() {
        assert!(is_ahead(1, Some(20), 1, Some(20)));
        assert!(!is_ahead(1, Some(19), 1, Some(20)), "it lags behind the caller");
        assert!(!is_ahead(1, Some(20), 1, None), "the caller is new");
        assert!(!is_ahead(1, None, 1, Some(3)));
        assert!(!is_ahead(1, Some(99), 2, Some(3)), "the peer is in an older epoch");
        assert!(is_ahead(2, Some(5), 1, Some(20)), "a later epoch wins over a longer log");
    }
}
