//! Which voters can call which, and who replaces a leader that they cannot call.
//!
//! Raft keeps a leader that can call a quorum. But followers call the leader for every request, so a
//! leader behind a one-way firewall stops them all.

use std::collections::BTreeMap;

use crate::{Cause, HealthReport};

/// The reports of the voters that respond to the leader, including its own.
pub struct Reachability<'a> {
    reports: BTreeMap<u64, Option<&'a HealthReport>>,
    voters: usize,
}

impl<'a> Reachability<'a> {
    /// `voters` also counts those that do not respond. A version before 0.3.0 has no report.
    pub fn new(reports: BTreeMap<u64, Option<&'a HealthReport>>, voters: usize) -> Self {
        Self { reports, voters }
    }

    /// Whether a quorum can call this voter, as far as is known.
    pub fn is_callable(&self, id: u64) -> bool {
        self.is_quorum(|other| self.calls(other, id).unwrap_or(true))
    }

    /// The voters that should replace `leader`; none while a quorum can call it.
    ///
    /// A successor has links in both directions with a quorum that excludes the leader. It therefore
    /// wins its election, and has no reason to hand over in turn.
    pub fn successors(&self, leader: u64) -> Vec<u64> {
        let complains = |id| self.report(id).is_some_and(|it| it.has(Cause::LEADER_UNREACHABLE));
        if self.is_quorum(|id| !complains(id)) || self.is_callable(leader) {
            return Vec::new();
        }
        let are_linked = |a, b| self.calls(a, b) == Some(true) && self.calls(b, a) == Some(true);
        let can_lead = |id: &u64| self.is_quorum(|other| other != leader && are_linked(*id, other));
        self.reports.keys().copied().filter(can_lead).collect()
    }

    fn calls(&self, from: u64, to: u64) -> Option<bool> {
        self.report(from).map(|report| from == to || report.reached.contains(&to))
    }

    fn report(&self, id: u64) -> Option<&HealthReport> {
        *self.reports.get(&id)?
    }

    fn is_quorum(&self, counts: impl Fn(u64) -> bool) -> bool {
        self.reports.keys().filter(|id| counts(**id)).count() * 2 > self.voters
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Inspects the view of `leader` in a network where `calls(from, to)` is each directed link.
    fn view<T>(
        voters: u64,
        leader: u64,
        calls: impl Fn(u64, u64) -> bool,
        inspect: impl FnOnce(Reachability<'_>) -> T,
    ) -> T {
        let calls = |from, to| from == to || calls(from, to);
        let report = |id| {
            let problem = (!calls(id, leader)).then(|| Cause::LEADER_UNREACHABLE.into());
            let reached = (0..voters).filter(|to| calls(id, *to)).collect();
            (id, HealthReport::new(Vec::from_iter(problem), reached))
        };
        let reports = Vec::from_iter((0..voters).filter(|id| calls(leader, *id)).map(report));
        let reports = reports.iter().map(|(id, report)| (*id, Some(report))).collect();
        inspect(Reachability::new(reports, voters as usize))
    }

    #[test]
    fn a_leader_hands_over_only_if_the_others_can_do_without_it() {
        let successors =
            |voters, calls: fn(u64, u64) -> bool| view(voters, 0, calls, |view| view.successors(0));
        assert_eq!(successors(3, |_, to| to != 0), [1, 2]);
        assert!(successors(2, |_, to| to != 0).is_empty(), "its vote is needed");
        assert!(successors(3, |_, to| to == 1).is_empty(), "the third voter is down");
        assert!(successors(3, |from, _| from == 0).is_empty(), "they can call nobody");
        assert!(successors(3, |from, _| from != 1).is_empty(), "one follower is at fault");
    }

    #[test]
    fn in_no_network_does_a_successor_hand_over_again() {
        for (voters, stride) in [(3, 1), (4, 1), (5, 1021)] {
            for links in (0..1_u64 << (voters * voters)).step_by(stride) {
                let calls = |from: u64, to: u64| (links >> (from * voters + to)) & 1 == 1;
                for next in view(voters, 0, calls, |view| view.successors(0)) {
                    let further = view(voters, next, calls, |view| view.successors(next));
                    assert!(next != 0 && further.is_empty(), "{voters} voters, {links:b}");
                }
            }
        }
    }
}
