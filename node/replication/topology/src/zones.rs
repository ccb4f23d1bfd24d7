//! Redundancy zones: one voter in each zone, and standbys that replace failed voters.
//!
//! A failure never moves a vote to another region. One of two sites could otherwise gain a majority,
//! and acknowledge writes that exist nowhere else.

use std::collections::{BTreeMap, BTreeSet};

use crate::{Cluster, Health, Member, Record};

/// A number of votes for each region.
type Votes<'a> = BTreeMap<&'a str, usize>;

impl Cluster {
    /// The members that should vote. A voter without a zone keeps its vote.
    pub(crate) fn voters_by_zone(&self, record: &Record) -> BTreeSet<u64> {
        let is_candidate =
            |one: &&Member| (one.voter && one.labels.is_zoned()) || self.is_standby(one, record);
        let candidates = Vec::from_iter(self.members.iter().filter(is_candidate));
        let fixed = self.members.iter().filter(|one| one.voter && !one.labels.is_zoned());
        let fixed = Vec::from_iter(fixed);
        let choose = |votes: &Votes<'_>| {
            let mut voters: BTreeSet<u64> = fixed.iter().map(|one| one.id).collect();
            for (region, count) in votes {
                let mut local = candidates.clone();
                local.retain(|one| {
                    one.serves_in(region) && (one.voter || one.health >= Health::Stable)
                });
                voters.extend(self.spread(local, *count).iter().map(|one| one.id));
            }
            voters
        };
        let votes = votes_by_region(&candidates, self.voters_min.saturating_sub(fixed.len()));
        let voters = choose(&balanced(&votes, &candidates, &fixed).unwrap_or(votes));
        if voters.is_superset(&self.voters()) || !self.is_weakened_by(&voters) {
            return voters;
        }
        // Each region keeps its number of votes, and its standbys still replace failed voters.
        choose(&count_by_region(candidates.iter().copied().filter(|one| one.voter)))
    }

    /// Whether the cluster survives the loss of some region now, and would not with these voters.
    fn is_weakened_by(&self, voters: &BTreeSet<u64>) -> bool {
        let mut after = self.clone();
        after.members.iter_mut().for_each(|one| one.voter = voters.contains(&one.id));
        count_by_region(&self.members).into_keys().any(|region| {
            let is_lost = |one: &Member| one.labels.region == region;
            self.survives_loss(is_lost) && !after.survives_loss(is_lost)
        })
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
fn votes_by_region<'a>(candidates: &[&'a Member], total_min: usize) -> Votes<'a> {
    let mut votes = Votes::new();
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

/// Adds votes to the smaller regions until every region has less than half of all votes, including
/// the `fixed` ones. `None` if there are too few candidates or regions for that.
fn balanced<'a>(
    votes: &Votes<'a>,
    candidates: &[&Member],
    fixed: &[&'a Member],
) -> Option<Votes<'a>> {
    let sizes = count_by_region(candidates.iter().copied());
    let (mut votes, mut totals) = (votes.clone(), count_by_region(fixed.iter().copied()));
    for (region, count) in &votes {
        *totals.entry(region).or_default() += count;
    }
    let largest = *totals.values().max()?;
    while totals.values().sum::<usize>() <= 2 * largest {
        let open = totals.iter_mut().filter(|(region, total)| {
            **total < largest && votes.get(**region) < sizes.get(**region)
        });
        let (region, total) = open.min_by_key(|(_, total)| **total)?;
        *total += 1;
        *votes.entry(*region).or_default() += 1;
    }
    Some(votes)
}

fn count_by_region<'a>(members: impl IntoIterator<Item = &'a Member>) -> Votes<'a> {
    let mut counts = Votes::new();
    for member in members {
        *counts.entry(member.labels.region.as_str()).or_default() += 1;
    }
    counts
}
