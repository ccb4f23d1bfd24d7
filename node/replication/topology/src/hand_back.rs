//! How long leadership stays away from a region whose leaders keep failing.

use std::collections::BTreeMap;
use std::time::Duration;

/// The recent losses of a leader, by region. Each node counts those that it has observed, so a new
/// leader knows them too. Times are monotonic.
#[derive(Debug, Default)]
pub struct HandBack {
    /// The current wait, and the time of the last loss.
    regions: BTreeMap<String, (Duration, Duration)>,
}

impl HandBack {
    /// Records that a leader in `region` was replaced while it did not respond.
    pub fn record_loss(&mut self, region: &str, now: Duration) {
        if !region.is_empty() {
            let wait =
                self.recent(region, now).map_or(WAIT_MIN, |wait| WAIT_MAX.min(wait * FACTOR));
            self.regions.insert(region.to_owned(), (wait, now));
        }
    }

    /// How long a voter of `region` must pass every check before it leads by preference.
    pub fn wait(&self, region: &str, now: Duration) -> Duration {
        self.recent(region, now).unwrap_or(WAIT_MIN)
    }

    fn recent(&self, region: &str, now: Duration) -> Option<Duration> {
        let (wait, lost_at) = *self.regions.get(region)?;
        (now < lost_at + MEMORY).then_some(wait)
    }
}

const WAIT_MIN: Duration = Duration::from_secs(5);
const WAIT_MAX: Duration = Duration::from_mins(15);
const FACTOR: u32 = 6;
const MEMORY: Duration = Duration::from_hours(1);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_wait_grows_with_each_loss_until_an_hour_has_none() {
        let mut hand_back = HandBack::default();
        for (at_s, wait_s) in [(0, 5), (20, 30), (99, 180), (400, 900), (2000, 900), (5600, 5)] {
            let now = Duration::from_secs(at_s);
            hand_back.record_loss("east", now);
            assert_eq!(hand_back.wait("east", now).as_secs(), wait_s);
            assert_eq!(hand_back.wait("west", now), WAIT_MIN);
        }
    }
}
