//! How a node learns that the cluster was promoted without it.
//!
//! The node polls the members that it knows by their pinned keys, so nobody else can fence it.
//! Neither its epoch nor the length of its log matters: the old cluster may have raised both.

use std::io;

use conclave_proto::v1;
use conclave_proto::v1::promotion_request::Step;
use conclave_raft::Quarantined;
use conclave_store::identity::QuarantineReason;
use conclave_store::log::Log;
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;

use crate::host::{RESPONSE_WAIT_MAX, Transport, lists, members, target};
use crate::position::{first_id, index, log_has};

/// Identifies the history that a node belongs to.
#[derive(Debug, Clone, Default)]
pub struct Lineage {
    pub(crate) node_id: u64,
    pub(crate) term: u64,
    /// The entry of the latest promotion or recovery.
    pub(crate) origin: Option<v1::LogId>,
    pub(crate) decided: Vec<v1::PromotionRecord>,
}

/// The cluster that has replaced a node's own.
#[derive(Clone, PartialEq, prost::Message)]
#[non_exhaustive]
pub struct Successor {
    /// The epoch of the promotion that excluded the node.
    #[prost(uint64, tag = "1")]
    pub epoch: u64,
    /// The cluster addresses of its members.
    #[prost(string, repeated, tag = "2")]
    pub addresses: Vec<String>,
    /// False if the node had been removed before the promotion.
    #[prost(bool, tag = "3")]
    pub was_member: bool,
    /// The last entry that both histories can share.
    #[prost(message, optional, tag = "4")]
    fork: Option<v1::LogId>,
    /// The log index up to which both histories are known to be equal.
    #[prost(uint64, tag = "5")]
    committed: u64,
    /// The key pins of its members, if they sent a notice.
    #[prost(bytes = "vec", repeated, tag = "6")]
    pub(crate) pins: Vec<Vec<u8>>,
}

impl Lineage {
    /// Creates a node's lineage from its stored promotions. `ids` are the IDs of its last log entry
    /// and of the last quorum recovery that it knows.
    #[must_use]
    pub fn new(node_id: u64, ids: [Option<v1::LogId>; 2], history: v1::PromotionHistory) -> Self {
        let terms = ids.into_iter().flatten().map(|id| id.term);
        let term = terms.chain(history.decided.last().map(|last| last.term)).max().unwrap_or(0);
        let origins = ids[1].into_iter().chain(history.decided.last().map(first_id));
        Self { node_id, term, origin: origins.max_by_key(|id| id.term), decided: history.decided }
    }

    /// Polls `peers` concurrently, and returns the cluster that replaced this node's, if any of
    /// them belongs to one.
    pub async fn find_successor(
        &self,
        transport: &dyn Transport,
        peers: &[v1::Member],
    ) -> Option<Successor> {
        let mut polls = FuturesUnordered::new();
        for peer in peers.iter().filter(|peer| peer.node_id != self.node_id) {
            let step = Some(Step::Poll(v1::Blank {}));
            let request = v1::PromotionRequest { from: self.node_id, step };
            polls.push(transport.send(&target(peer), request, RESPONSE_WAIT_MAX));
        }
        while let Some(reply) = polls.next().await {
            if let Some(successor) = reply.ok().and_then(|reply| self.successor_in(reply)) {
                return Some(successor);
            }
        }
        None
    }

    fn successor_in(&self, reply: v1::PromotionReply) -> Option<Successor> {
        self.successor_after(&reply.history.filter(|_| reply.established)?.decided)
    }

    /// Describes a rival to which this node's cluster has yielded, whatever their terms. The
    /// histories part at the earliest promotion or recovery that only one of them has.
    pub(crate) fn rival_as_successor(
        &self,
        ours: &[v1::PromotionRecord],
        theirs: &[v1::PromotionRecord],
    ) -> Option<Successor> {
        let only_theirs = theirs.iter().filter(|record| !ours.contains(record));
        let only_ours = ours.iter().filter(|record| !theirs.contains(record));
        let epoch = only_theirs.clone().next()?.epoch;
        let recovery = self.origin.filter(|id| ours.iter().all(|record| record.term != id.term));
        let before = recovery.map(|id| v1::LogId { index: id.index.saturating_sub(1), ..id });
        let forks = only_theirs.chain(only_ours).map(|record| (record.fork, record.committed));
        let forks = forks.chain(before.map(|id| (Some(id), Some(id))));
        let (fork, committed) = forks.min_by_key(|(fork, _)| index(*fork))?;
        let committed = index(committed).unwrap_or(0);
        Some(Successor { epoch, was_member: true, fork, committed, ..Successor::default() })
    }

    /// Returns the cluster with these committed promotions, if they exclude this node.
    pub(crate) fn successor_after(&self, theirs: &[v1::PromotionRecord]) -> Option<Successor> {
        let excludes = |record: &&v1::PromotionRecord| {
            record.term > self.term && !lists(&record.membership, self.node_id)
        };
        let (first, last) = (theirs.iter().find(excludes)?, theirs.last().filter(excludes)?);
        // A peer that joined after one of this node's promotions lacks its record, but continues it.
        let is_rival = |own: &&v1::PromotionRecord| first.fork.is_none_or(|id| id.term < own.term);
        let branches = theirs.iter().filter(excludes).chain(self.decided.iter().filter(is_rival));
        let earliest = branches.min_by_key(|record| index(record.fork))?;
        let committed = index(earliest.committed).unwrap_or(0);
        Some(Successor {
            epoch: first.epoch,
            addresses: members(&last.membership).iter().map(|it| it.cluster_addr.clone()).collect(),
            // A node's ID is the log index at which it joined.
            was_member: first.lost.contains(&self.node_id)
                || self.node_id > committed
                || self.decided.iter().any(|own| is_rival(&own)),
            fork: earliest.fork,
            pins: Vec::new(),
            committed,
        })
    }
}

impl Successor {
    pub(crate) fn quarantine(&self) -> Quarantined {
        let text = format!(
            "this node is no longer a member: the cluster was promoted without it (epoch {}); use \
             another node",
            self.epoch
        );
        Quarantined { why: QuarantineReason::Fenced, text }
    }

    /// Returns the last index that the successor shares with the replaced node's `log`, whose last
    /// entry is `last`.
    ///
    /// # Errors
    /// The log cannot be read.
    pub fn shared_index(&self, log: &Log, last: v1::LogId) -> io::Result<u64> {
        let fork = self.fork.unwrap_or_default();
        let has_fork = match log.state().purged {
            _ if last.term == fork.term => true,
            Some(purged) if purged.index >= fork.index => purged.term == fork.term,
            _ => log_has(log, self.fork)?,
        };
        Ok(last.index.min(if has_fork { fork.index } else { self.committed }))
    }
}

#[cfg(test)]
mod tests {
    use prost::Message as _;

    use super::*;

    fn id(term: u64, index: u64) -> Option<v1::LogId> {
        Some(v1::LogId { term, leader_id: 0, index })
    }

    /// The promotion of one survivor, which lost node 1.
    fn record(term: u64, node_id: u64, fork: Option<v1::LogId>) -> v1::PromotionRecord {
        let members = vec![v1::Member { node_id, cluster_addr: "a".into(), ..Default::default() }];
        let membership = Some(v1::Membership { configs: Vec::new(), members });
        let (chosen, committed, lost) = (node_id, fork, vec![1]);
        v1::PromotionRecord { term, chosen, membership, epoch: 2, fork, committed, lost }
    }

    fn history(decided: &[v1::PromotionRecord]) -> v1::PromotionHistory {
        v1::PromotionHistory { pending: Vec::new(), decided: decided.to_vec() }
    }

    fn reply(decided: &[v1::PromotionRecord], established: bool) -> v1::PromotionReply {
        v1::PromotionReply { position: None, history: Some(history(decided)), established }
    }

    #[test]
    fn only_a_committed_promotion_without_the_node_fences_it() {
        let rejoins = |node_id, recovery, established| {
            let own = Lineage::new(node_id, [id(7, 900), recovery], history(&[]));
            let successor = own.successor_in(reply(&[record(100, 4, id(2, 50))], established));
            successor.map(|successor| successor.was_member)
        };
        assert_eq!(rejoins(1, None, true), Some(true), "a lost member");
        assert_eq!(rejoins(60, None, true), Some(true), "it joined the old cluster later");
        assert_eq!(rejoins(2, None, true), Some(false), "it had been removed");
        assert_eq!(rejoins(1, None, false), None, "not committed");
        assert_eq!(rejoins(4, None, true), None, "a survivor");
        assert_eq!(rejoins(60, id(100, 51), true), None, "it joined the new cluster");
    }

    #[test]
    fn histories_part_at_the_earliest_promotion_that_only_one_has() {
        let fork = |own: &[v1::PromotionRecord], theirs: &[v1::PromotionRecord]| {
            let own = Lineage::new(1, [id(2, 70), None], history(own));
            own.successor_in(reply(theirs, true)).and_then(|successor| successor.fork)
        };
        let twice = [record(100, 4, id(2, 50)), record(200, 4, id(101, 80))];
        assert_eq!(fork(&[], &twice), id(2, 50));
        assert_eq!(fork(&twice[..1], &twice[1..]), id(101, 80));
        assert_eq!(fork(&[record(90, 1, id(2, 40))], &twice), id(2, 40), "a rival that loses");
        assert_eq!(fork(&[record(300, 1, id(2, 40))], &twice), None, "a rival that wins");
    }

    #[test]
    fn the_stored_format_is_stable() {
        let own = Lineage::new(1, [None, None], history(&[]));
        let successor = own.successor_in(reply(&[record(100, 4, id(2, 5))], true)).unwrap();
        assert_eq!(
            successor.encode_to_vec(),
            b"\x08\x02\x12\x01a\x18\x01\x22\x04\x08\x02\x18\x05\x28\x05"
        );
    }
}
