//! Redundancy zones: one voter in each zone, and standbys that replace failed voters.
//!
//! A failure never moves a vote to another region. One of two sites could otherwise gain a majority,
//! and acknowledge writes that exist nowhere else.

use std::collections::{BTreeMap, BTreeSet};

use crate::{Cluster, Health, Member, Record};

impl Cluster {
    /// The members that should vote. A voter without a zone keeps its vote.
    pub(crate) fn voters_by_zone(&self, record: &Record) -> BTreeSet<u64> {
        let is_candidate =
            |one: &&Member| (one.voter && one.labels.is_zoned()) || self.is_standby(one, record);
        let candidates = Vec::from_iter(self.members.iter().filter(is_candidate));
        let fixed = self.members.iter().filter(|one| one.voter && !one.labels.is_zoned());
        let mut voters: BTreeSet<u64> = fixed.map(|one| one.id).collect();
        for (region, votes) in
            votes_by_region(&candidates, self.voters_min.saturating_sub(voters.len()))
        {
            let mut local = candidates.clone();
            local
                .retain(|one| one.serves_in(region) && (one.voter || one.health >= Health::Stable));
            voters.extend(self.spread(local, votes).iter().map(|one| one.id));
        }
        voters
    }

    /// Whether autopilot may promote this non-voter. It gives no vote to a region that has none, so
    /// it cannot undo a switchover or a forced promotion.
    pub fn is_standby(&self, member: &Member, record: &Record) -> bool {
        !member.voter
            && member.labels.is_zoned()
            && record.standbys.contains(&member.id)
            && self.members.iter().any(|one| one.voter && one.serves_in(&member.labels.region))
    }

    /// Chooses up to `count` members, healthy ones first, evenly over zones. Ties go to the leader
    /// and the current voters, so that votes do not move without a reason.
    pub(crate) fn spread<'a>(
        &self,
        mut candidates: Vec<&'a Member>,
        count: usize,
    ) -> Vec<&'a Member> {
        let mut chosen: Vec<&Member> = Vec::new();
        while chosen.len() < count {
            let best = (0..candidates.len()).min_by_key(|index| {
                let one = candidates[*index];
                let in_zone = chosen.iter().filter(|other| other.labels.shares_zone(&one.labels));
                let leads = self.leader == Some(one.id);
                (!one.is_healthy(), in_zone.count(), !leads, !one.voter)
            });
            let Some(best) = best else { break };
            chosen.push(candidates.remove(best));
        }
        chosen
    }
}

/// One vote for each zone. Further votes, up to `total_min`, go to the regions with the fewest.
fn votes_by_region<'a>(candidates: &[&'a Member], total_min: usize) -> BTreeMap<&'a str, usize> {
    let mut votes = BTreeMap::<&str, usize>::new();
    let zones = candidates.iter().map(|&one| (one.labels.region.as_str(), &one.labels.zone));
    for (region, _) in BTreeSet::from_iter(zones) {
        *votes.entry(region).or_default() += 1;
    }
    let size = |region: &str| candidates.iter().filter(|one| one.serves_in(region)).count();
    while votes.values().sum::<usize>() < total_min {
        let open = votes.iter_mut().filter(|(region, votes)| **votes < size(region));
        let Some(fewest) = open.map(|(_, votes)| votes).min() else { break };
        *fewest += 1;
    }
    votes
}
