//! Logging and backoff for periodic work: one log line when it starts to fail, and one when it
//! recovers.

use std::time::Duration;

use conclave_core::Error;

/// The number of consecutive failures.
#[derive(Default)]
pub(crate) struct FailureStreak(u32);

impl FailureStreak {
    /// Records the outcome of one run of `work`. Logs the first failure, and the first success
    /// after it.
    pub(crate) fn report<T>(&mut self, work: &str, outcome: &Result<T, Error>) {
        if !self.record(outcome.is_err()) {
            return;
        }
        match outcome {
            Ok(_) => tracing::info!("{work} has resumed"),
            Err(error) => tracing::warn!(%error, "{work} failed; retrying until it succeeds"),
        }
    }

    /// The delay before the next attempt: `interval`, doubled for each failure up to a limit.
    pub(crate) fn delay(&self, interval: Duration) -> Duration {
        interval.saturating_mul(1 << self.0.min(8)).min(interval.max(DELAY_MAX))
    }

    /// Returns whether the outcome differs from the previous one.
    fn record(&mut self, failed: bool) -> bool {
        let was_failing = self.0 > 0;
        self.0 = if failed { self.0.saturating_add(1) } else { 0 };
        was_failing != failed
    }
}

/// The longest backoff, which bounds how late a recovery is noticed.
const DELAY_MAX: Duration = Duration::from_secs(5);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_start_and_end_of_a_streak_are_logged() {
        let mut streak = FailureStreak::default();
        let outcomes = [false, true, true, true, false, false, true];
        let logged = outcomes.map(|failed| streak.record(failed));
        assert_eq!(logged, [false, true, false, false, true, false, true]);
    }

    #[test]
    fn the_delay_doubles_up_to_a_limit() {
        let (mut streak, interval) = (FailureStreak::default(), Duration::from_millis(200));
        assert_eq!(streak.delay(interval), interval);
        let delays = [(); 6].map(|()| {
            streak.record(true);
            streak.delay(interval).as_millis()
        });
        assert_eq!(delays, [400, 800, 1600, 3200, 5000, 5000]);
        streak.record(false);
        assert_eq!(streak.delay(interval), interval);
    }
}
