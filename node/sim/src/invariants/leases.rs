//! A lease lasts its TTL.

use std::time::Duration;

use super::{CheckResult, ensure};

const INVARIANT: &str = "a lease lasts its TTL, within a second";
const ERROR_MAX: Duration = Duration::from_secs(1);

/// The TTL of a lease, and the interval in which it started.
#[derive(Debug, Clone, Copy)]
pub(crate) struct LeaseTiming {
    pub(crate) ttl: Duration,
    /// The lease started between the request and its acknowledgement.
    pub(crate) requested_at: Duration,
    pub(crate) acknowledged_at: Duration,
}

impl LeaseTiming {
    /// Checks a lookup's result, which was true at some time between `sent_at` and `received_at`.
    pub(crate) fn check(
        &self,
        valid: bool,
        (sent_at, received_at): (Duration, Duration),
    ) -> CheckResult {
        let off = match valid {
            true => sent_at.saturating_sub(self.acknowledged_at + self.ttl),
            false => (self.requested_at + self.ttl).saturating_sub(received_at),
        };
        ensure(off <= ERROR_MAX, INVARIANT, || {
            let state = if valid { "is valid" } else { "has expired" };
            format!("at {received_at:?} it {state}, {off:?} off: {self:?}")
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_errors_beyond_the_measurement_uncertainty_are_violations() {
        let ms = Duration::from_millis;
        let timing =
            LeaseTiming { ttl: ms(3_000), requested_at: ms(10_000), acknowledged_at: ms(10_500) };
        assert_eq!(timing.check(true, (ms(14_500), ms(20_000))), Ok(()), "it may have begun late");
        assert!(timing.check(true, (ms(14_501), ms(14_600))).is_err());
        assert_eq!(timing.check(false, (ms(10_600), ms(12_000))), Ok(()));
        assert!(timing.check(false, (ms(10_600), ms(11_999))).is_err());
    }
}
