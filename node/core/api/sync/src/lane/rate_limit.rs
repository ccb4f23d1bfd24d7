//! How fast a lane sends, after what its destination has responded.

use std::time::Duration;

use conclave_destinations::Error;

/// Halves the batches while a destination fails or throttles, and doubles them while it does not.
pub(crate) struct RateLimit {
    /// The size of the next batch.
    pub(crate) window: usize,
    /// The number of consecutive batches without a success.
    failures: u32,
    /// Nothing is sent before this monotonic time.
    pub(crate) rests_until: Duration,
}

impl Default for RateLimit {
    fn default() -> Self {
        Self { window: WINDOW_MAX / 4, failures: 0, rests_until: Duration::ZERO }
    }
}

impl RateLimit {
    /// Adjusts the batch size and the pause to the outcome of a batch. `outage` is its outage error
    /// with the longest `Retry-After`, if it had any.
    pub(crate) fn after(&mut self, has_success: bool, outage: Option<&Error>, now: Duration) {
        self.failures = if has_success || outage.is_none() { 0 } else { self.failures + 1 };
        let Some(outage) = outage else {
            self.window = WINDOW_MAX.min(self.window * 2);
            return;
        };
        self.window = self.window.div_ceil(2);
        let rest = backoff(Duration::from_millis(50), self.failures, REST_MAX);
        self.rests_until = now + rest.max(outage.retry_after().min(RETRY_AFTER_MAX));
    }

    /// Whether so many batches in a row have failed that the outage is no longer treated as
    /// transient.
    pub(crate) fn is_failing(&self) -> bool {
        self.failures >= TOLERATED_FAILURES
    }
}

/// Whether an error concerns the whole destination, such as a timeout or throttling, and not just
/// one name. After such an error, the request may still have taken effect.
pub(crate) fn is_outage(error: &Error) -> bool {
    matches!(error.status, 0 | 401 | 408 | 500..) || error.is_throttling()
}

/// Returns the delay before a retry: `first`, doubled for each earlier failure, but at most
/// `longest`.
pub(crate) fn backoff(first: Duration, failures: u32, longest: Duration) -> Duration {
    longest.min(first * (1 << failures.min(16)))
}

/// An outage is reported as an error only after this many attempts.
pub(crate) const TOLERATED_FAILURES: u32 = 3;
const WINDOW_MAX: usize = 16;
const REST_MAX: Duration = Duration::from_secs(5);
const RETRY_AFTER_MAX: Duration = Duration::from_secs(15 * 60);
