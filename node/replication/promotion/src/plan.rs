//! Decides from the members' positions whether to promote, and whose log to continue. It does no I/O.

use std::cmp::Reverse;

use conclave_proto::v1;

use crate::entries::as_rehearsal;
use crate::host::{PromotionError, lists, members};
use crate::position::{covers, order};

/// A member that responded to a survey.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Survivor {
    /// Its name and addresses.
    pub member: v1::Member,
    /// The extent of its log and its applied state.
    pub position: v1::ReplicaPosition,
}

/// A promotion that could run now.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Plan {
    /// The survivor whose log the new cluster continues.
    pub chosen: Survivor,
    /// The new members, the most advanced first.
    pub survivors: Vec<Survivor>,
    /// The members that did not respond.
    pub lost: Vec<v1::Member>,
    /// The IDs of the survivors that may become voters: all, unless the caller removes some.
    pub eligible: Vec<u64>,
    /// Whether the survivors are copies, which are marked for good as a rehearsal.
    pub is_rehearsal: bool,
}

impl Plan {
    pub(crate) fn make(mut survivors: Vec<Survivor>) -> Result<Self, PromotionError> {
        // Every node breaks a tie alike, so that concurrent promotions meet at one chosen node.
        survivors.sort_by_key(|one| (Reverse(order(&one.position)), one.member.node_id));
        let is_complete =
            |one: &&Survivor| survivors.iter().all(|other| covers(&one.position, &other.position));
        let chosen = survivors.iter().find(is_complete).ok_or(PromotionError::NotMember)?.clone();
        let membership = &chosen.position.membership;
        let responds = |id: u64| survivors.iter().any(|one| one.member.node_id == id);
        let has_majority = |set: &v1::VoterSet| {
            set.node_ids.iter().filter(|id| responds(**id)).count() * 2 > set.node_ids.len()
        };
        if membership.as_ref().is_some_and(|it| it.configs.iter().all(has_majority))
            || survivors.iter().any(|one| one.position.leader == one.member.node_id)
        {
            return Err(PromotionError::QuorumResponds);
        }
        let hears_leader =
            |one: &&Survivor| one.position.leader != 0 && !responds(one.position.leader);
        if let Some(follower) = survivors.iter().find(hears_leader) {
            return Err(PromotionError::LeaderHeard(follower.member.name.clone()));
        }
        let lost = members(membership).iter().filter(|member| !responds(member.node_id));
        let lost = lost.cloned().collect();
        survivors.retain(|one| lists(membership, one.member.node_id));
        let eligible = survivors.iter().map(|one| one.member.node_id).collect();
        Ok(Self { chosen, survivors, lost, eligible, is_rehearsal: false })
    }

    /// Returns the IDs of the future voters. `coordinator`, which runs the plan, is preferred because
    /// it may be the only unsealed node.
    #[must_use]
    pub fn voters(&self, coordinator: u64) -> Vec<u64> {
        let mut voters = self.eligible.clone();
        voters.sort_by_key(|id| ![self.chosen.member.node_id, coordinator].contains(id));
        voters.truncate(VOTERS_MAX);
        voters
    }

    /// Builds the proposal for the chosen node: the new term and membership. That node must be
    /// elected, so it votes at first even if it is not eligible. It then lacks `voter_wanted`.
    pub(crate) fn proposal(&self, coordinator: u64) -> v1::PromotionRecord {
        let (chosen, mut voters) = (self.chosen.member.node_id, self.voters(coordinator));
        let old = members(&self.chosen.position.membership);
        let members = old.iter().filter(|member| !self.lost.contains(member)).map(|member| {
            v1::Member { voter_wanted: voters.contains(&member.node_id), ..member.clone() }
        });
        let members = members.collect();
        voters.push(chosen);
        voters.sort_unstable();
        voters.dedup();
        let highest = self.survivors.iter().map(|one| one.position.term).max().unwrap_or(0);
        let proposal = v1::PromotionRecord {
            term: next_term(highest, old, chosen),
            chosen,
            membership: Some(v1::Membership {
                configs: vec![v1::VoterSet { node_ids: voters }],
                members,
            }),
            ..v1::PromotionRecord::default()
        };
        if self.is_rehearsal { as_rehearsal(proposal) } else { proposal }
    }
}

/// Returns the term of a promotion, given the survivors' highest term and the old members.
pub(crate) fn next_term(highest: u64, old: &[v1::Member], chosen: u64) -> u64 {
    let rank = old.iter().take_while(|member| member.node_id != chosen).count() as u64;
    let round = (highest / TERMS_AHEAD + 2).saturating_mul(TERMS_AHEAD);
    round.saturating_add(rank * TERMS_APART)
}

/// Whether an entry is from the history that began in term `first`, and has reached about `last`.
pub(crate) fn is_in_branch(id: v1::LogId, first: u64, last: u64) -> bool {
    (first..last.saturating_add(TERMS_APART / 2)).contains(&id.term)
}

/// The maximum number of survivors that become voters. The others become read replicas.
pub const VOTERS_MAX: usize = 5;
/// The minimum amount by which a promotion's term exceeds every survivor's term. It is large
/// because the old cluster may keep holding elections, and must never reach a term of the new one.
const TERMS_AHEAD: u64 = 100_000_000;
/// The term offset for each position of the chosen node in the old membership. It gives different
/// terms to groups of survivors that promote without knowing of each other.
const TERMS_APART: u64 = 100_000;

#[cfg(test)]
mod tests {
    use super::*;

    /// One of the members 1 to 10, with these voter sets. `ends` holds the term and index of its
    /// committed entry, and then of its tail.
    fn survivor(node_id: u64, configs: &[&[u64]], ends: &[(u64, u64)]) -> Survivor {
        let member = |node_id| v1::Member { node_id, ..v1::Member::default() };
        let mut ids = ends.iter().map(|&(term, index)| v1::LogId { term, leader_id: 0, index });
        let configs = configs.iter().map(|ids| v1::VoterSet { node_ids: ids.to_vec() }).collect();
        let position = v1::ReplicaPosition {
            committed: ids.next(),
            tail: ids.collect(),
            membership: Some(v1::Membership { configs, members: (1..=10).map(member).collect() }),
            ..v1::ReplicaPosition::default()
        };
        Survivor { member: member(node_id), position }
    }

    fn equals(ids: &[u64], configs: &[&[u64]]) -> Vec<Survivor> {
        ids.iter().map(|id| survivor(*id, configs, &[(2, 9)])).collect()
    }

    const THREE: &[&[u64]] = &[&[1, 2, 3]];

    #[test]
    fn the_most_advanced_log_with_all_committed_entries_is_chosen() {
        let chosen = |four: &[(u64, u64)], five: &[(u64, u64)]| {
            let plan = Plan::make(vec![survivor(5, THREE, five), survivor(4, THREE, four)]);
            plan.unwrap().chosen.member.node_id
        };
        assert_eq!(chosen(&[(2, 9)], &[(2, 9)]), 4, "a tie");
        assert_eq!(chosen(&[(2, 9)], &[(2, 7), (2, 10)]), 5, "a longer log");
        assert_eq!(chosen(&[(2, 7), (2, 20)], &[(2, 7), (3, 8)]), 5, "a later term");
        assert_eq!(chosen(&[(2, 8)], &[(2, 7), (3, 8)]), 4, "entry 8 of term 2 was committed");
    }

    #[test]
    fn a_quorum_of_every_voter_set_prevents_a_promotion() {
        let joint: &[&[u64]] = &[&[1, 2, 3], &[4, 5, 6]];
        assert!(Plan::make(equals(&[1, 4, 5], THREE)).is_ok());
        assert!(Plan::make(equals(&[4, 5, 6], joint)).is_ok());
        for survivors in [equals(&[1, 2], THREE), equals(&[1, 2, 4, 5], joint)] {
            assert!(matches!(Plan::make(survivors), Err(PromotionError::QuorumResponds)));
        }
    }

    #[test]
    fn a_leader_prevents_a_promotion_unless_it_reports_no_quorum() {
        let with_leaders = |leaders: [u64; 2]| {
            let mut survivors = equals(&[1, 4], THREE);
            survivors.iter_mut().zip(leaders).for_each(|(one, id)| one.position.leader = id);
            Plan::make(survivors)
        };
        assert!(matches!(with_leaders([0, 2]), Err(PromotionError::LeaderHeard(_))));
        assert!(matches!(with_leaders([1, 1]), Err(PromotionError::QuorumResponds)));
        assert!(with_leaders([0, 1]).is_ok());
    }

    #[test]
    fn five_survivors_vote_including_the_coordinator() {
        let plan = Plan::make(equals(&[4, 5, 6, 7, 8, 9, 10], THREE)).unwrap();
        let membership = plan.proposal(10).membership.unwrap();
        assert_eq!(membership.configs[0].node_ids, [4, 5, 6, 7, 10]);
        let wanted = Vec::from_iter(membership.members.iter().map(|member| member.voter_wanted));
        assert_eq!(wanted, [true, true, true, true, false, false, true]);
    }

    #[test]
    fn separate_groups_get_different_terms_and_a_later_promotion_a_higher_one() {
        let term = |survivors| Plan::make(survivors).unwrap().proposal(0).term;
        let [four, nine] = [4, 9].map(|id| term(equals(&[id], THREE)));
        let mut later = equals(&[4], THREE);
        later[0].position.term = nine;
        assert!(four < nine && nine + TERMS_AHEAD <= term(later));
    }
}
