//! Converts a member's lag from log entries to time, on one node's monotonic clock.

use std::time::Duration;

/// When this node saw each commit index. Older samples are thinned out, so memory is bounded.
#[derive(Debug, Default)]
pub struct CommitHistory {
    /// Indexes and times, both ascending.
    samples: Vec<(u64, Duration)>,
}

impl CommitHistory {
    /// Records that `index` is committed. `applied` are the members' positions. Their next samples
    /// are kept, so the lag of a member that is down stays exact.
    pub fn record(&mut self, index: u64, now: Duration, applied: impl Iterator<Item = u64>) {
        if self.samples.last().is_some_and(|(last, _)| *last >= index) {
            return;
        }
        if self.samples.len() >= SAMPLES_MAX {
            let needed = Vec::from_iter(applied.map(|index| self.first_after(index)));
            let is_kept =
                |at: &usize| at.is_multiple_of(2) || *at >= SAMPLES_MAX / 2 || needed.contains(at);
            self.samples =
                (0..self.samples.len()).filter(is_kept).map(|at| self.samples[at]).collect();
        }
        self.samples.push((index, now));
    }

    /// For how long the oldest entry after `applied` has been committed; zero if there is none.
    pub fn lag(&self, applied: u64, now: Duration) -> Duration {
        let oldest = self.samples.get(self.first_after(applied));
        oldest.map_or(Duration::ZERO, |(_, at)| now.saturating_sub(*at))
    }

    fn first_after(&self, applied: u64) -> usize {
        self.samples.partition_point(|(index, _)| *index <= applied)
    }
}

const SAMPLES_MAX: usize = 4096;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lag_stays_exact_for_recent_entries_and_stopped_members() {
        let (mut history, seconds) = (CommitHistory::default(), Duration::from_secs);
        for second in 1..=100_000 {
            history.record(second * 10, seconds(second), [775].into_iter());
        }
        assert!(history.samples.len() <= SAMPLES_MAX);
        for (applied, lag) in [(1_000_000, 0), (999_999, 5), (999_000, 104), (775, 100_005 - 78)] {
            assert_eq!(history.lag(applied, seconds(100_005)), seconds(lag), "{applied}");
        }
    }
}
