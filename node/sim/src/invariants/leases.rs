//! A lease lives as long as was said.

use std::time::Duration;

use super::{Checked, holds};

const INVARIANT: &str = "a lease lasts its TTL, within a second";
const OFF_MAX: Duration = Duration::from_secs(1);

/// How long something lives.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Term {
    pub(crate) ttl: Duration,
    /// It began between these two.
    pub(crate) asked: Duration,
    pub(crate) told: Duration,
}

impl Term {
    /// Some node has said, between these two moments, whether it lives.
    pub(crate) fn seen(&self, alive: bool, (asked, told): (Duration, Duration)) -> Checked {
        let off = match alive {
            true => asked.saturating_sub(self.told + self.ttl),
            false => (self.asked + self.ttl).saturating_sub(told),
        };
        holds(off <= OFF_MAX, INVARIANT, || {
            let state = if alive { "is valid" } else { "has expired" };
            format!("at {told:?} it {state}, {off:?} off: {self:?}")
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_is_certain_counts() {
        let ms = Duration::from_millis;
        let term = Term { ttl: ms(3_000), asked: ms(10_000), told: ms(10_500) };
        assert_eq!(term.seen(true, (ms(14_500), ms(20_000))), Ok(()), "it may have begun late");
        assert!(term.seen(true, (ms(14_501), ms(14_600))).is_err());
        assert_eq!(term.seen(false, (ms(10_600), ms(12_000))), Ok(()));
        assert!(term.seen(false, (ms(10_600), ms(11_999))).is_err());
    }
}
