//! Cluster time advances like a clock.
//!
//! Once the cluster has established its time, a timestamp's lead over the true time must not grow.
//! It may only step to a majority of wall clocks that agree: after a majority of the voters has
//! restarted, or while those clocks are ahead of it.

use std::time::Duration;

use super::{CheckResult, ensure};

const INVARIANT: &str = "cluster time follows the clocks";
/// The tolerance for a lead. A timestamp is observed only after its entry commits, which takes a
/// varying time.
const DRIFT_MS_MAX: i64 = 2_000;
/// This many timestamps after the time is established may all be observed later than that.
const FIRST_STAMPS: u32 = 20;
/// The maximum difference between wall clocks that agree.
const SPREAD_MS_MAX: i64 = 5_000;
/// The maximum delay between applying an entry and observing it here.
const SEEN_LATE_MAX: Duration = Duration::from_secs(1);

/// The timestamps observed so far.
#[derive(Default)]
pub(crate) struct ClusterTime {
    newest_ms: i64,
    /// The highest lead over the true time since the time was established.
    ahead_ms: Option<i64>,
    /// The lead allowed for the first [`FIRST_STAMPS`] timestamps.
    early_ahead_ms_max: i64,
    stamps: u32,
    seen_at: Duration,
    /// When the lead last grew by a step.
    stepped_at: Option<Duration>,
}

impl ClusterTime {
    /// Whether the time may catch up with clocks that have this offset.
    pub(crate) fn is_behind(&self, offset_ms: i64) -> bool {
        self.ahead_ms.is_some_and(|ahead_ms| offset_ms > ahead_ms + SPREAD_MS_MAX - DRIFT_MS_MAX)
    }

    /// Whether a step was observed at or after `since`.
    pub(crate) fn has_stepped(&self, since: Duration) -> bool {
        self.stepped_at.is_some_and(|at| at >= since)
    }

    /// Checks the timestamp of an applied entry. If the time may have stepped since a given time,
    /// `restart_offset` returns the wall clock offset on which it may have agreed.
    pub(crate) fn stamped(
        &mut self,
        (stamped_ms, true_ms): (i64, i64),
        now: Duration,
        restart_offset: impl FnOnce(Duration) -> Option<i64>,
    ) -> CheckResult {
        if stamped_ms <= self.newest_ms {
            return Ok(());
        }
        let ahead_ms = stamped_ms - true_ms;
        let early = self.stamps < FIRST_STAMPS && ahead_ms <= self.early_ahead_ms_max;
        if early || self.ahead_ms.is_some_and(|known| ahead_ms <= known + DRIFT_MS_MAX) {
            self.ahead_ms = self.ahead_ms.max(Some(ahead_ms));
            self.stamps += 1;
        } else {
            let agreed = restart_offset(self.seen_at.saturating_sub(SEEN_LATE_MAX));
            let after_restart = agreed.map(|ahead| ahead + SPREAD_MS_MAX + DRIFT_MS_MAX);
            let first = self.ahead_ms.is_none().then_some(SPREAD_MS_MAX);
            let limit = after_restart.or(first);
            ensure(limit.is_some_and(|limit| ahead_ms <= limit), INVARIANT, || {
                let before = self.ahead_ms;
                format!("a stamp is ahead by {ahead_ms} ms, {before:?} before, {agreed:?} agreed")
            })?;
            self.stepped_at = self.ahead_ms.map(|_| now);
            self.ahead_ms = Some(ahead_ms);
            self.early_ahead_ms_max = limit.unwrap_or(ahead_ms);
            self.stamps = 0;
        }
        self.newest_ms = stamped_ms;
        self.seen_at = now;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Duration = Duration::from_secs(9);

    #[test]
    fn a_jump_in_cluster_time_is_detected() {
        let mut time = ClusterTime::default();
        time.stamped((1_000, 1_000), NOW, |_| None).unwrap();
        time.stamped((1_900, 2_000), NOW, |_| None).unwrap();
        for second in 3..30 {
            time.stamped((second * 1_000, second * 1_000), NOW, |_| None).unwrap();
        }
        let error = time.stamped((33_000, 30_000), NOW, |_| None).unwrap_err();
        assert_eq!(error.invariant, INVARIANT);
    }

    #[test]
    fn after_a_restart_the_time_may_follow_a_majority_of_clocks() {
        let mut time = ClusterTime::default();
        time.stamped((1_000, 1_000), NOW, |_| None).unwrap();
        time.stamped((62_000, 2_000), NOW, |_| Some(60_000)).unwrap();
        time.stamped((70_000, 10_000), NOW, |_| None).unwrap();
        assert!(time.stamped((200_000, 11_000), NOW, |_| Some(60_000)).is_err());
    }
}
