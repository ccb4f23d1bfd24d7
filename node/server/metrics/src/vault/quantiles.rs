//! Estimates recent quantiles from cumulative histograms.

use std::collections::BTreeMap;
use std::time::Duration;

/// The upper bound and cumulative count of each bucket, in ascending order.
pub(super) type Buckets = Vec<(f64, f64)>;

/// Two earlier states of each histogram. Several scrapers therefore do not shorten each other's
/// window below [`WINDOW_MIN`].
#[derive(Default)]
pub(crate) struct Windows(BTreeMap<String, Window>);

#[derive(Default)]
struct Window {
    older: Buckets,
    newer: Buckets,
    newer_at: Duration,
}

impl Windows {
    /// The observations since an earlier scrape.
    pub(super) fn recent(&mut self, name: &str, mut buckets: Buckets, now: Duration) -> Buckets {
        let window = self.0.entry(name.to_owned()).or_default();
        // The histogram has started again, as that of a mount does after a seal.
        if total(&buckets) < total(&window.newer) {
            *window = Window::default();
        }
        if window.newer.is_empty() || now >= window.newer_at + WINDOW_MIN {
            window.older = std::mem::replace(&mut window.newer, buckets.clone());
            window.newer_at = now;
        }
        for ((_, count), (_, before)) in buckets.iter_mut().zip(&window.older) {
            *count -= before;
        }
        buckets
    }

    /// Drops the windows of the series that are no longer exported.
    pub(super) fn retain(&mut self, is_exported: impl Fn(&str) -> bool) {
        self.0.retain(|name, _| is_exported(name));
    }
}

fn total(buckets: &Buckets) -> f64 {
    buckets.last().map_or(0.0, |(_, count)| *count)
}

/// Interpolates within a bucket, as `histogram_quantile` does. NaN without observations.
pub(super) fn estimate(buckets: &Buckets, quantile: f64) -> f64 {
    let rank = quantile * total(buckets);
    let (mut lower, mut below) = (0.0, 0.0);
    for &(upper, count) in buckets.iter().filter(|_| rank > 0.0) {
        if count >= rank {
            let width = if upper.is_finite() { upper - lower } else { 0.0 };
            return lower + width * (rank - below) / (count - below);
        }
        (lower, below) = (upper, count);
    }
    f64::NAN
}

const WINDOW_MIN: Duration = Duration::from_secs(10);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn old_observations_leave_the_window() {
        let mut windows = Windows::default();
        let scrapes = [(0, 100.0), (15, 102.0), (16, 102.0), (30, 102.0), (31, 100.0)];
        let medians = scrapes.map(|(second, count)| {
            let buckets = vec![(1.0, 100.0), (3.0, count), (f64::INFINITY, count)];
            estimate(&windows.recent("a", buckets, Duration::from_secs(second)), 0.5).to_string()
        });
        assert_eq!(medians, ["0.5", "2", "2", "NaN", "0.5"]);
    }
}
