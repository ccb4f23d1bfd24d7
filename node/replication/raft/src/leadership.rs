//! The leader's half of ReadIndex: confirms leadership and computes the read index.
//!
//! A read on the leader is stale only if a later leader committed an entry before the read arrived.
//! That leader needs the votes of a quorum, and any two quorums intersect. It is therefore enough
//! that a quorum reports, after the read arrived, that it has not voted in a later term. No
//! clock or lease is involved, so `failover` may elect a new leader at any time.
//!
//! A vote counts only once it is on disk. Each node keeps the term of its latest such vote in
//! memory, and reports it without involving openraft. A follower includes its own term in its
//! ReadIndex request. With three voters, that follower and the leader are already a quorum.
//!
//! The read index is the higher of the leader's applied index and the highest commit index that it
//! has sent. The first covers every acknowledged write. The second covers everything that a
//! follower may have applied and served.
//!
//! A *read point* is the read index together with the *cluster time*, the leader's clock against
//! which reads check expiry.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use conclave_ports::Ports;
use conclave_proto::v1;
use conclave_store::state::State;
use futures::future::{BoxFuture, join_all};
use openraft::async_runtime::watch::WatchReceiver;
use openraft::{AsyncRuntime, ServerState};

use crate::cluster_time::ClusterTime;
use crate::commit_notices::CommitNotices;
use crate::progress::Progress;
use crate::raft_metrics::{self, MetricsReceiver};
use crate::types::Membership;
use crate::{PeerError, PeerTransport, Target};

type ReadIndexResult = Result<v1::ReadIndexReply, PeerError>;

/// Confirms that this node is still the leader.
pub(crate) struct Leadership<R: AsyncRuntime> {
    pub(crate) node_id: u64,
    pub(crate) metrics: MetricsReceiver<R>,
    /// The highest term for which this node's vote is on disk.
    pub(crate) vote_saved: Arc<Progress>,
    pub(crate) state: State,
    pub(crate) commit_notices: Arc<CommitNotices>,
    pub(crate) time: Arc<ClusterTime>,
    pub(crate) transport: Arc<dyn PeerTransport>,
    pub(crate) ports: Ports,
    /// How long to wait for a voter's term.
    pub(crate) response_timeout: Duration,
    /// Voters that did not confirm this leader's term when last contacted, most recent last. They
    /// are contacted after all others.
    pub(crate) unconfirmed: Mutex<Vec<u64>>,
}

/// The highest term in which a member had voted, as of a time after the pending reads arrived.
pub(crate) struct TermReport {
    pub(crate) node_id: u64,
    pub(crate) term: u64,
}

impl<R: AsyncRuntime> Leadership<R> {
    /// Returns a read point if this node is the leader and, with `reports`, a quorum confirms its
    /// term. The point covers everything acknowledged or read earlier. Sends no messages.
    pub(crate) fn point(&self, reports: &[TermReport]) -> Option<v1::ReadPoint> {
        let term = self.vote_saved.get();
        let confirms = |id: u64| {
            id == self.node_id
                || reports.iter().any(|report| report.node_id == id && report.term == term)
        };
        {
            let metrics = self.metrics.borrow_watched();
            let members = metrics.membership_config.membership();
            let leads = metrics.state == ServerState::Leader && metrics.current_term == term;
            if !leads || !is_quorum(members, confirms) {
                return None;
            }
        }
        // Once an entry of this term is applied, so is everything that earlier leaders committed.
        let applied = self.state.applied_id().filter(|id| id.term == term)?;
        let index = applied.index.max(self.commit_notices.committed.get());
        // Reads need the cluster time to check expiry, so without it there is no read point.
        Some(v1::ReadPoint { index, leader_ms: self.time.now()? })
    }

    /// Requests the terms of just enough voters for a quorum, and returns a read point if they
    /// confirm this node's leadership.
    pub(crate) async fn confirm(&self) -> Option<v1::ReadPoint> {
        let contacted = self.voters_to_contact()?;
        let reports = join_all(contacted.iter().map(|voter| self.request_term(voter))).await;
        let reports: Vec<_> = reports.into_iter().flatten().collect();
        self.record_unconfirmed(&contacted, &reports);
        self.point(&reports)
    }

    fn record_unconfirmed(&self, contacted: &[Target], reports: &[TermReport]) {
        let term = self.vote_saved.get();
        let mut unconfirmed = self.unconfirmed();
        for id in contacted.iter().map(|voter| voter.node_id) {
            unconfirmed.retain(|other| *other != id);
            if !reports.iter().any(|report| report.node_id == id && report.term == term) {
                unconfirmed.push(id);
            }
        }
    }

    /// Locks the list of unconfirmed voters. Poisoning is harmless: any list of IDs is valid.
    fn unconfirmed(&self) -> MutexGuard<'_, Vec<u64>> {
        self.unconfirmed.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn request_term(&self, voter: &Target) -> Option<TermReport> {
        let response =
            self.ports.within(self.response_timeout, self.request_read_index(voter)).await;
        let reply = response.ok()?.ok()?;
        Some(TermReport { node_id: voter.node_id, term: reply.term })
    }

    /// Sends a ReadIndex request with this node's term. The reply has the member's term and, if the
    /// member is the leader, a read point.
    pub(crate) fn request_read_index(
        &self,
        member: &Target,
    ) -> BoxFuture<'static, ReadIndexResult> {
        let request = v1::ReadIndexRequest { from: self.node_id, term: self.vote_saved.get() };
        self.transport.read_index(member, request)
    }

    /// The fewest voters that form a quorum with this node. Voters that failed to confirm come
    /// last, oldest failure first, so the choice converges on responsive voters.
    fn voters_to_contact(&self) -> Option<Vec<Target>> {
        let metrics = self.metrics.borrow_watched();
        if metrics.state != ServerState::Leader {
            return None;
        }
        let members = metrics.membership_config.membership();
        let mut others: Vec<_> = members.voter_ids().filter(|id| *id != self.node_id).collect();
        let unconfirmed = self.unconfirmed();
        others.sort_by_key(|id| unconfirmed.iter().position(|other| other == id));
        drop(unconfirmed);
        let enough = (0..=others.len()).find(|count| {
            is_quorum(members, |id| id == self.node_id || others[..*count].contains(&id))
        });
        others.truncate(enough?);
        Some(others.into_iter().filter_map(|id| raft_metrics::target(members, id)).collect())
    }
}

/// Whether the `counted` voters are a majority. Joint consensus needs a majority of both sets.
pub(crate) fn is_quorum(members: &Membership, counted: impl Fn(u64) -> bool) -> bool {
    let mut sets = members.get_joint_config().iter();
    sets.all(|voters| voters.iter().filter(|id| counted(**id)).count() * 2 > voters.len())
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use super::*;
    use crate::types::MemberInfo;

    fn set<const N: usize>(ids: [u64; N]) -> BTreeSet<u64> {
        BTreeSet::from(ids)
    }

    #[test]
    fn a_quorum_is_a_majority_of_every_set() {
        let nodes: BTreeMap<_, _> = (1..=5).map(|id| (id, MemberInfo::default())).collect();
        for (sets, counted, expected) in [
            (vec![set([1])], set([1]), true),
            (vec![set([1, 2])], set([1]), false),
            (vec![set([1, 2, 3])], set([1, 3]), true),
            (vec![set([1, 2, 3])], set([1, 4]), false),
            (vec![set([1, 2, 3, 4])], set([1, 2]), false),
            (vec![set([1, 2, 3]), set([3, 4, 5])], set([1, 2, 3]), false),
            (vec![set([1, 2, 3]), set([3, 4, 5])], set([1, 3, 4]), true),
        ] {
            let members = Membership::new(sets, nodes.clone()).expect("every voter is a node");
            assert_eq!(is_quorum(&members, |id| counted.contains(&id)), expected, "{members:?}");
        }
    }
}
