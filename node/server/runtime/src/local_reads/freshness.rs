//! What a node knows about the age of its state, and what that allows. No I/O.

use std::time::Duration;

use conclave_barrier::ledger::ReadPoint;
use conclave_core::LocalRead;

/// A reading of both of this node's clocks.
#[derive(Debug, Clone, Copy)]
pub(super) struct Moment {
    pub(super) monotonic: Duration,
    pub(super) wall_ms: u64,
}

impl Moment {
    /// The time since `earlier`, rounded up. `None` if the clocks disagree: the monotonic clock of a
    /// virtual machine can stand still while it is paused, and only the wall clock is then corrected.
    fn since(self, earlier: Self) -> Option<Duration> {
        let monotonic_ms = milliseconds(self.monotonic.saturating_sub(earlier.monotonic)) + 1;
        let step_ms = self.wall_ms.abs_diff(earlier.wall_ms.saturating_add(monotonic_ms));
        let elapsed_ms = monotonic_ms.max(self.wall_ms.saturating_sub(earlier.wall_ms));
        (step_ms <= CLOCK_STEP_MS_MAX).then(|| Duration::from_millis(elapsed_ms))
    }
}

/// The leader's response to a ReadIndex request. It covers every write that was acknowledged before
/// the request was *sent*, however late the response arrives.
#[derive(Debug, Clone, Copy)]
pub(super) struct Confirmation {
    pub(super) sent: Moment,
    pub(super) point: ReadPoint,
}

/// The outcome of the latest ReadIndex requests.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum Link {
    #[default]
    Up,
    /// The leader responds, but this node does not apply its entries in time.
    Behind,
    /// Requests have failed since this time, which an election can still explain.
    Failing(Duration),
    CutOff,
}

/// What one request requires.
#[derive(Clone, Copy)]
pub(super) struct Demand {
    /// The monotonic time at which the request arrived.
    pub(super) arrived: Duration,
    /// Whether this node has applied the client's own writes.
    pub(super) has_own_writes: bool,
    /// Whether the request has already failed on stale state.
    pub(super) has_failed: bool,
}

/// What to do with a request.
#[derive(Debug)]
pub(crate) enum Admission {
    Serve(LocalRead),
    /// Leave it to the leader.
    Linearize,
    /// Refuse it for this reason. The node is cut off.
    Refuse(&'static str),
}

/// The age of this node's state. It is never stored, so a restarted node does not know it.
#[derive(Debug, Clone, Copy)]
pub(super) struct Freshness {
    max_staleness: Duration,
    outage_allowance: Duration,
    /// The latest confirmation whose revision this node has applied.
    applied: Option<Confirmation>,
    /// The oldest one whose revision it has not.
    pending: Option<Confirmation>,
    link: Link,
    /// The age that the state already had when operators restarted the allowance.
    accepted_age: Duration,
}

impl Freshness {
    pub(super) fn new(max_staleness: Duration, outage_allowance: Duration) -> Self {
        Self {
            max_staleness,
            outage_allowance,
            applied: None,
            pending: None,
            link: Link::Up,
            accepted_age: Duration::ZERO,
        }
    }

    pub(super) fn reset(&mut self) {
        *self = Self::new(self.max_staleness, self.outage_allowance);
    }

    /// Counts the outage allowance from `now`. `point` is the last applied entry and its time.
    pub(super) fn restart_allowance(&mut self, point: ReadPoint, now: Moment) {
        self.accepted_age = Duration::from_millis(now.wall_ms.saturating_sub(point.leader_ms));
        (self.applied, self.link) = (Some(Confirmation { sent: now, point }), Link::CutOff);
    }

    /// Records a response of the leader. `revision` is this node's applied revision.
    pub(super) fn confirm(&mut self, confirmation: Confirmation, revision: u64) {
        if !self.accepted_age.is_zero() {
            self.reset();
        }
        if confirmation.point.revision <= revision {
            (self.applied, self.pending, self.link) = (Some(confirmation), None, Link::Up);
            return;
        }
        let reached = self.pending.take_if(|pending| pending.point.revision <= revision);
        self.applied = reached.or(self.applied);
        self.pending.get_or_insert(confirmation);
        self.link = Link::Behind;
    }

    /// Records a failed request. The node is cut off once a request that was sent `patience` after
    /// the first failed one has failed too. One failure is never enough, because this process may
    /// have been stopped while it waited.
    pub(super) fn fail(&mut self, sent: Duration, now: Moment, patience: Duration) {
        // A second clock step must not make the age known again.
        self.applied.take_if(|applied| now.since(applied.sent).is_none());
        self.link = match self.link {
            Link::Up | Link::Behind => Link::Failing(sent),
            Link::Failing(since) if sent >= since.saturating_add(patience) => Link::CutOff,
            unchanged => unchanged,
        };
    }

    /// Whether the leader responded to the latest request.
    pub(super) fn is_connected(&self) -> bool {
        matches!(self.link, Link::Up | Link::Behind)
    }

    pub(super) fn is_cut_off(&self) -> bool {
        self.link == Link::CutOff
    }

    /// An upper bound of the state's age, if one is known.
    pub(super) fn age(&self, now: Moment) -> Option<Duration> {
        Some(now.since(self.applied?.sent)? + self.accepted_age)
    }

    /// Whether the leader does not respond, but the outage allowance has not run out.
    pub(super) fn bridges_outage(&self, now: Moment) -> bool {
        matches!(self.link, Link::Failing(_) | Link::CutOff)
            && self.age(now).is_some_and(|age| age <= self.outage_allowance + self.accepted_age)
    }

    /// Decides on a request. `None` if it must wait for the next confirmation or failure.
    pub(super) fn admit(&self, demand: Demand, now: Moment) -> Option<Admission> {
        let refusal = match self.applied.zip(self.age(now)) {
            None => UNKNOWN_AGE,
            Some((Confirmation { sent, point }, age)) => {
                // The leader read its clock after `sent`, so nothing expires late.
                let leader_ms = point.leader_ms.saturating_add(milliseconds(age));
                let point = ReadPoint { leader_ms, ..point };
                if sent.monotonic > demand.arrived {
                    return Some(Admission::Serve(LocalRead::new(point, None, true)));
                }
                let is_recent = match self.link {
                    Link::CutOff => age <= self.outage_allowance + self.accepted_age,
                    _ => age <= self.max_staleness && !demand.has_failed,
                };
                if is_recent && demand.has_own_writes {
                    let read = LocalRead::new(point, Some(milliseconds(age)), self.is_cut_off());
                    return Some(Admission::Serve(read));
                }
                if is_recent { MISSING_WRITE } else { TOO_OLD }
            }
        };
        match self.link {
            Link::Up | Link::Failing(_) => None,
            Link::Behind => Some(Admission::Linearize),
            Link::CutOff => Some(Admission::Refuse(refusal)),
        }
    }
}

fn milliseconds(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

/// The largest tolerated step of the wall clock. It leaves room for a leap second.
const CLOCK_STEP_MS_MAX: u64 = 2_000;

const UNKNOWN_AGE: &str =
    "does not know the age of its state, because it restarted or its clock jumped";
const TOO_OLD: &str = "its state is older than `local_reads` allows";
const MISSING_WRITE: &str = "has not received a write that this client requires";

#[cfg(test)]
mod tests {
    use super::*;

    const LEADER_MS: u64 = 5_000_000;

    fn at(ms: u64) -> Moment {
        Moment { monotonic: Duration::from_millis(ms), wall_ms: 1_000_000 + ms }
    }

    fn confirmation(sent_ms: u64, revision: u64) -> Confirmation {
        Confirmation { sent: at(sent_ms), point: ReadPoint { revision, leader_ms: LEADER_MS } }
    }

    /// A bound of one second and an allowance of a minute, confirmed at time 0.
    fn confirmed() -> Freshness {
        let mut freshness = Freshness::new(Duration::from_secs(1), Duration::from_secs(60));
        freshness.confirm(confirmation(0, 7), 7);
        freshness
    }

    fn fail(freshness: &mut Freshness, sent_ms: u64, now: Moment) {
        freshness.fail(at(sent_ms).monotonic, now, Duration::from_secs(1));
    }

    fn cut_off() -> Freshness {
        let mut freshness = confirmed();
        fail(&mut freshness, 100, at(200));
        fail(&mut freshness, 1_100, at(1_200));
        freshness
    }

    fn demand(arrived_ms: u64) -> Demand {
        Demand { arrived: at(arrived_ms).monotonic, has_own_writes: true, has_failed: false }
    }

    fn served(admission: Option<Admission>) -> LocalRead {
        match admission {
            Some(Admission::Serve(read)) => read,
            other => panic!("not served: {other:?}"),
        }
    }

    #[test]
    fn the_age_and_the_cluster_time_count_from_when_the_request_was_sent() {
        let read = served(confirmed().admit(demand(900), at(900)));
        assert_eq!((read.age_ms, read.point.leader_ms), (Some(901), LEADER_MS + 901));
        assert!(confirmed().admit(demand(1_000), at(1_000)).is_none());
    }

    #[test]
    fn a_confirmation_counts_only_once_its_revision_is_applied() {
        let mut freshness = confirmed();
        freshness.confirm(confirmation(2_000, 9), 8);
        assert!(matches!(freshness.admit(demand(2_100), at(2_100)), Some(Admission::Linearize)));
        freshness.confirm(confirmation(2_500, 12), 9);
        assert_eq!(served(freshness.admit(demand(2_600), at(2_600))).age_ms, Some(601));
    }

    #[test]
    fn an_error_or_a_missing_write_waits_for_a_confirmation_sent_after_the_request() {
        let failed = Demand { has_failed: true, ..demand(500) };
        for demand in [failed, Demand { has_own_writes: false, ..demand(500) }] {
            let mut freshness = confirmed();
            freshness.confirm(confirmation(499, 7), 7);
            assert!(freshness.admit(demand, at(600)).is_none());
            freshness.confirm(confirmation(501, 7), 7);
            let read = served(freshness.admit(demand, at(600)));
            assert_eq!((read.age_ms, read.is_final), (None, true));
        }
    }

    #[test]
    fn the_allowance_applies_only_while_the_node_is_cut_off() {
        let mut resumed = confirmed();
        fail(&mut resumed, 100, at(30_000));
        assert!(resumed.admit(demand(30_000), at(30_000)).is_none());

        assert!(served(cut_off().admit(demand(59_999), at(59_999))).is_final);
        let late = cut_off().admit(demand(60_000), at(60_000));
        assert!(matches!(late, Some(Admission::Refuse(TOO_OLD))));
        let ahead = cut_off().admit(Demand { has_own_writes: false, ..demand(2_000) }, at(2_000));
        assert!(matches!(ahead, Some(Admission::Refuse(MISSING_WRITE))));
    }

    #[test]
    fn a_clock_step_makes_the_age_unknown_until_the_next_confirmation() {
        for wall_ms in [at(9_000).wall_ms, at(0).wall_ms] {
            let (mut freshness, stepped) = (cut_off(), Moment { wall_ms, ..at(3_000) });
            let refused = freshness.admit(demand(3_000), stepped);
            assert!(matches!(refused, Some(Admission::Refuse(UNKNOWN_AGE))));
            fail(&mut freshness, 2_900, stepped);
            assert_eq!(freshness.age(at(3_100)), None);
        }
        let slightly_ahead = Moment { wall_ms: at(4_000).wall_ms, ..at(3_000) };
        assert_eq!(cut_off().age(slightly_ahead), Some(Duration::from_secs(4)));
    }
}
