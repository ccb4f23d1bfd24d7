//! A view of the members: the leader's next step, and the losses that the cluster survives.

use std::collections::BTreeSet;

use crate::{Labels, MissingPlugins, Record};

/// The members at one moment.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Cluster {
    /// All voters and non-voters.
    pub members: Vec<Member>,
    pub(crate) leader: Option<u64>,
    /// Standbys are promoted until there are this many voters.
    pub(crate) voters_min: usize,
}

/// One member.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Member {
    /// Its Raft ID.
    pub id: u64,
    /// Its labels.
    pub labels: Labels,
    /// Whether it votes.
    pub voter: bool,
    /// Its health.
    pub health: Health,
    /// The plugins that it cannot run.
    pub missing_plugins: MissingPlugins,
}

/// How far a member can be relied on, from least to most.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Health {
    /// It should lose its vote to a standby.
    Unhealthy,
    /// It keeps its vote.
    Healthy,
    /// It may gain a vote.
    Stable,
    /// It is worth an election that only satisfies a preference.
    Steady,
}

/// One change that the leader makes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Step {
    /// Make exactly these members the voters. They include the leader.
    SetVoters(BTreeSet<u64>),
    /// Transfer leadership to this voter.
    Transfer(u64),
}

/// No member has the requested region.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("no member has this 'region'; {hint}")]
#[non_exhaustive]
pub struct UnknownRegion {
    hint: String,
}

impl Member {
    /// Describes a member.
    pub fn new(id: u64, labels: Labels, voter: bool, health: Health) -> Self {
        Self { id, labels, voter, health, missing_plugins: MissingPlugins::default() }
    }

    /// Whether it is in `region`, and is not a tiebreaker.
    pub fn serves_in(&self, region: &str) -> bool {
        self.labels.region == region && !self.labels.tiebreaker
    }

    /// Whether it is at least [`Health::Healthy`].
    pub fn is_healthy(&self) -> bool {
        self.health >= Health::Healthy
    }

    pub(crate) fn can_lead(&self) -> bool {
        self.voter && !self.labels.tiebreaker
    }
}

impl Cluster {
    /// `min_quorum` is autopilot's setting for the fewest voters.
    pub fn new(members: Vec<Member>, leader: Option<u64>, min_quorum: u64) -> Self {
        let voters_min = usize::try_from(min_quorum).unwrap_or(usize::MAX).max(VOTERS_MIN);
        Self { members, leader, voters_min }
    }

    /// Brings the record up to date with the members. **The leader must commit it before it takes
    /// the next step**, or a voter that the step demotes could end up a read replica.
    pub fn update(&self, record: &mut Record) {
        // IDs only rise, so a higher one belongs to a node that has joined since this view.
        let newest = self.members.iter().map(|member| member.id).max().unwrap_or(0);
        record.labels.retain(|id, _| *id > newest || self.member(*id).is_some());
        record.standbys.retain(|id| self.member(*id).map_or(*id > newest, |one| !one.voter));
        self.members.iter().for_each(|member| record.set_labels(member.id, &member.labels));
        self.finish_switchover(record);
        if record.switchover.is_some() {
            return;
        }
        if self.members.iter().any(|one| one.can_lead() && !one.serves_in(&record.voter_region)) {
            record.voter_region.clear();
        }
        for id in self.voters().difference(&self.voters_by_zone(record)) {
            record.add_standby(*id);
        }
    }

    /// The leader's next change; `None` if there is none, or it must wait for a member.
    ///
    /// A leader that is to lose its vote first promotes one successor and hands over to it. Until
    /// the last step, three or more old voters therefore remain a quorum on their own.
    pub fn next_step(&self, record: &Record) -> Option<Step> {
        let (leader, mut voters) = (self.member(self.leader?)?, self.voters());
        let goal = match &record.switchover {
            Some(switchover) if !self.waiting_for(switchover).is_empty() => return None,
            Some(switchover) => self.voters_after(switchover),
            None => self.voters_by_zone(record),
        };
        if goal == voters {
            return self.preferred_leader(leader, &record.preferred_region).map(Step::Transfer);
        }
        if goal.contains(&leader.id) {
            return Some(Step::SetVoters(goal));
        }
        let successors = self.members.iter().filter(|one| {
            goal.contains(&one.id) && !one.labels.tiebreaker && one.health >= Health::Stable
        });
        let successor = successors.min_by_key(|one| (!one.voter, one.missing_plugins.count()))?;
        let is_new = voters.insert(successor.id);
        Some(if is_new { Step::SetVoters(voters) } else { Step::Transfer(successor.id) })
    }

    /// Whether the cluster keeps serving if these members fail at once. The other healthy voters
    /// must be a quorum, and not all tiebreakers.
    pub fn survives_loss(&self, is_lost: impl Fn(&Member) -> bool) -> bool {
        let mut left =
            self.members.iter().filter(|one| one.voter && one.is_healthy() && !is_lost(one));
        left.clone().count() * 2 > self.voters().len() && left.any(Member::can_lead)
    }

    /// Checks that some member, healthy or not, is in `region`.
    ///
    /// # Errors
    /// None is. The error lists the members' regions.
    pub fn check_region(&self, region: &str) -> Result<(), UnknownRegion> {
        let regions = self.members.iter().map(|one| one.labels.region.as_str());
        let known: BTreeSet<&str> = regions.filter(|name| !name.is_empty()).collect();
        if known.contains(region) {
            return Ok(());
        }
        let hint = if known.is_empty() {
            "set `region` in each node's `storage` block".to_owned()
        } else {
            format!("known regions: {}", Vec::from_iter(known).join(", "))
        };
        Err(UnknownRegion { hint })
    }

    pub(crate) fn voters(&self) -> BTreeSet<u64> {
        self.members.iter().filter(|member| member.voter).map(|member| member.id).collect()
    }

    pub(crate) fn member(&self, id: u64) -> Option<&Member> {
        self.members.iter().find(|member| member.id == id)
    }

    /// A voter that runs more plugins than the leader, or the same ones in the preferred region.
    /// No transfer loses a plugin, and each improves the rank, so leadership cannot flap.
    fn preferred_leader(&self, leader: &Member, region: &str) -> Option<u64> {
        let rank = |one: &Member| {
            (one.missing_plugins.count(), !region.is_empty() && !one.serves_in(region))
        };
        let candidates = self.members.iter().filter(|one| {
            one.can_lead()
                && one.health == Health::Steady
                && one.missing_plugins.is_subset(&leader.missing_plugins)
        });
        let best = candidates.min_by_key(|one| rank(one))?;
        (rank(best) < rank(leader)).then_some(best.id)
    }
}

/// The fewest voters that survive a failure.
const VOTERS_MIN: usize = 3;
