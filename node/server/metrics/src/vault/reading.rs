//! The value of a series, independent of the format in which it is exported.

use super::quantiles::Buckets;

/// The value of one series.
#[derive(Clone)]
pub(super) enum Reading {
    Gauge(f64),
    Counter(f64),
    Summary(Observations),
}

/// The observations of a summary or histogram.
#[derive(Debug, Clone, Default)]
pub struct Observations {
    /// Their number.
    pub count: f64,
    /// Their sum; `None` for operations that are counted, but not timed.
    pub sum: Option<f64>,
    /// The upper bound and cumulative count of each bucket, in ascending order.
    pub buckets: Buckets,
}

impl Observations {
    /// Adds `other` times `factor`. Both have the same bounds, unless `other` has no buckets.
    pub(super) fn add(&mut self, other: &Self, factor: f64) {
        self.count += factor * other.count;
        self.sum = self.sum.map(|sum| sum + factor * other.sum.unwrap_or(0.0));
        for ((_, count), (_, added)) in self.buckets.iter_mut().zip(&other.buckets) {
            *count += factor * added;
        }
    }
}
