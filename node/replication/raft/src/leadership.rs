//! Whether this node leads still, by the word of those who would have to elect another.
//!
//! What is read here is stale only where a later leader has committed something before the read came.
//! That leader has the votes of a quorum, and no quorum is without one of any other. So it is enough
//! that a quorum says, once the read is there, that it has voted in no later term. A vote is on disk
//! before it counts, so that a number in memory says this: nobody's Raft is asked. A follower that asks
//! for a read point says it of itself by asking, which with this node is two of three.
//!
//! The point is at or above all that anybody has seen: what this leader acknowledged it had applied,
//! and what its followers apply it has told them to be committed.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use conclave_ports::Ports;
use conclave_proto::v1;
use conclave_store::state::State;
use futures::future::{BoxFuture, join_all};
use openraft::async_runtime::watch::WatchReceiver;
use openraft::{AsyncRuntime, ServerState};

use crate::cluster_time::ClusterTime;
use crate::commit_notices::Told;
use crate::progress::Progress;
use crate::raft_metrics::{self, MetricsReceiver};
use crate::types::Membership;
use crate::{PeerError, PeerTransport, Target};

type Answer = Result<v1::ReadIndexReply, PeerError>;

/// What this node needs to know that it leads.
pub(crate) struct Leadership<R: AsyncRuntime> {
    pub(crate) node_id: u64,
    pub(crate) metrics: MetricsReceiver<R>,
    /// The newest term whose vote is on disk.
    pub(crate) vote_saved: Arc<Progress>,
    pub(crate) state: State,
    pub(crate) told: Arc<Told>,
    pub(crate) time: Arc<ClusterTime>,
    pub(crate) transport: Arc<dyn PeerTransport>,
    pub(crate) ports: Ports,
    /// A voter that has not answered by then is passed over.
    pub(crate) answer_max: Duration,
    /// Who did not vouch when asked last, the latest at the end: they are asked after all others.
    pub(crate) silent: Mutex<Vec<u64>>,
}

/// The newest term that a member had voted in when the reads were there already.
pub(crate) struct Word {
    pub(crate) node_id: u64,
    pub(crate) term: u64,
}

impl<R: AsyncRuntime> Leadership<R> {
    /// A point that everything acknowledged or read before the reads came is at or below, where this
    /// node leads by these words and its own. It asks nobody.
    pub(crate) fn point(&self, words: &[Word]) -> Option<v1::ReadPoint> {
        let term = self.vote_saved.get();
        let vouches = |id: u64| {
            id == self.node_id || words.iter().any(|word| word.node_id == id && word.term == term)
        };
        {
            let metrics = self.metrics.borrow_watched();
            let members = metrics.membership_config.membership();
            let leads = metrics.state == ServerState::Leader && metrics.current_term == term;
            if !leads || !is_quorum(members, vouches) {
                return None;
            }
        }
        // What earlier leaders committed is applied before the first entry of its own.
        let applied = self.state.applied_id().filter(|id| id.term == term)?;
        let index = applied.index.max(self.told.committed.get());
        // Without a time no lifetime can be judged, so nothing may be read either.
        Some(v1::ReadPoint { index, leader_ms: self.time.now()? })
    }

    /// The same, for which it asks as few voters as it needs.
    pub(crate) async fn confirm(&self) -> Option<v1::ReadPoint> {
        let asked = self.voters_to_ask()?;
        let words = join_all(asked.iter().map(|voter| self.ask(voter))).await;
        let words: Vec<_> = words.into_iter().flatten().collect();
        self.remember_silent(&asked, &words);
        self.point(&words)
    }

    fn remember_silent(&self, asked: &[Target], words: &[Word]) {
        let term = self.vote_saved.get();
        let mut silent = self.silent();
        for id in asked.iter().map(|voter| voter.node_id) {
            silent.retain(|other| *other != id);
            if !words.iter().any(|word| word.node_id == id && word.term == term) {
                silent.push(id);
            }
        }
    }

    /// A list of ids is whole whatever became of who held it.
    fn silent(&self) -> MutexGuard<'_, Vec<u64>> {
        self.silent.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn ask(&self, voter: &Target) -> Option<Word> {
        let answer = self.ports.within(self.answer_max, self.question(voter)).await;
        let reply = answer.ok()?.ok()?;
        Some(Word { node_id: voter.node_id, term: reply.term })
    }

    /// Asks a member for a read point, or for its word. It has this node's with the question.
    pub(crate) fn question(&self, member: &Target) -> BoxFuture<'static, Answer> {
        let request = v1::ReadIndexRequest { from: self.node_id, term: self.vote_saved.get() };
        self.transport.read_index(member, request)
    }

    /// As few as are a quorum with this node. Of those who were silent it tries the longest ago first, so
    /// that in the end it asks only voters that answer, if there are enough.
    fn voters_to_ask(&self) -> Option<Vec<Target>> {
        let metrics = self.metrics.borrow_watched();
        if metrics.state != ServerState::Leader {
            return None;
        }
        let members = metrics.membership_config.membership();
        let mut others: Vec<_> = members.voter_ids().filter(|id| *id != self.node_id).collect();
        let silent = self.silent();
        others.sort_by_key(|id| silent.iter().position(|other| other == id));
        drop(silent);
        let enough = (0..=others.len()).find(|most| {
            is_quorum(members, |id| id == self.node_id || others[..*most].contains(&id))
        });
        others.truncate(enough?);
        Some(others.into_iter().filter_map(|id| raft_metrics::target(members, id)).collect())
    }
}

/// Whether the voters that are `counted` are a majority; of both sets while the membership changes.
fn is_quorum(members: &Membership, counted: impl Fn(u64) -> bool) -> bool {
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
