//! Vault's JSON format, in which counters and samples cover the last finished 10 seconds.
//!
//! Collectors such as Telegraf decode gauges, counts and the sums of counters into integers, and
//! reject the whole response if one of them has a fraction.

use std::collections::BTreeMap;

use serde::Serialize;

use super::reading::{Observations, Reading};
use crate::sample::{Labels, parse_line, unescape};

/// The series of the JSON format.
#[derive(Serialize, Default)]
#[serde(rename_all = "PascalCase")]
pub struct Interval {
    /// The Unix time at which the interval began.
    #[serde(skip)]
    pub start_ms: u64,
    gauges: Vec<Gauge>,
    points: [(); 0],
    counters: Vec<Aggregate<i64>>,
    samples: Vec<Aggregate<f64>>,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Gauge {
    #[serde(flatten)]
    series: Series,
    value: i64,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Aggregate<T> {
    #[serde(flatten)]
    series: Series,
    count: i64,
    /// The sum per second.
    rate: f64,
    sum: T,
    min: T,
    max: T,
    mean: f64,
    stddev: f64,
}

#[derive(Serialize, Clone, PartialEq, Eq, PartialOrd, Ord)]
#[serde(rename_all = "PascalCase")]
struct Series {
    name: String,
    labels: BTreeMap<String, String>,
}

/// The values of all series at one moment.
#[derive(Clone, Default)]
pub(crate) struct Snapshot(BTreeMap<Series, Reading>);

/// The snapshots at the start of the current interval and of the one before, with the numbers of
/// those intervals since the Unix epoch.
#[derive(Default)]
pub(crate) struct Intervals {
    current: Option<(u64, Snapshot)>,
    finished: Option<(u64, Snapshot)>,
}

impl Intervals {
    pub(crate) fn has_ended(&self, wall_ms: u64) -> bool {
        self.current.as_ref().is_none_or(|(number, _)| *number != wall_ms / INTERVAL_MS)
    }

    /// Combines the gauges of `now` with the counts of the last finished interval. Until there is
    /// one, it has the counts so far, as in Vault.
    pub(crate) fn report(&mut self, now: Snapshot, wall_ms: u64) -> Interval {
        let (number, empty) = (wall_ms / INTERVAL_MS, Snapshot::default());
        if self.has_ended(wall_ms) {
            // The first interval includes everything since the start of the process.
            let start = if self.current.is_some() { now.clone() } else { Snapshot::default() };
            self.finished = self.current.replace((number, start));
        }
        let (first, start, end) = match (&self.finished, &self.current) {
            (Some((first, start)), Some((_, end))) => (*first, start, end),
            _ => (number, &empty, &now),
        };
        // A stalled process finishes several intervals at once.
        let seconds = (number.saturating_sub(first).max(1) * INTERVAL_MS / 1000) as f64;
        let mut interval = Interval { start_ms: first * INTERVAL_MS, ..Interval::default() };
        for (series, reading) in &end.0 {
            interval.add_change(series, start.0.get(series), reading, seconds);
        }
        for (series, reading) in &now.0 {
            if let Reading::Gauge(value) = reading {
                interval.gauges.push(Gauge { series: series.clone(), value: integer(*value) });
            }
        }
        interval
    }
}

impl Interval {
    /// Adds the growth of a counter or summary. One that has fallen has started again from 0.
    fn add_change(
        &mut self,
        series: &Series,
        start: Option<&Reading>,
        end: &Reading,
        seconds: f64,
    ) {
        match end {
            Reading::Gauge(_) => {}
            Reading::Counter(end) => {
                let sum = match start {
                    Some(Reading::Counter(start)) if start <= end => end - start,
                    _ => *end,
                };
                let (count, each) = (integer(sum), i64::from(sum > 0.0));
                self.counters.push(Aggregate {
                    series: series.clone(),
                    count,
                    rate: sum / seconds,
                    sum: count,
                    min: each,
                    max: each,
                    mean: each as f64,
                    stddev: 0.0,
                });
            }
            Reading::Summary(end) => {
                let mut new = end.clone();
                if let Some(Reading::Summary(start)) = start
                    && start.count <= end.count
                {
                    new.add(start, -1.0);
                }
                self.samples.extend((new.count > 0.0).then(|| sample(series, &new, seconds)));
            }
        }
    }
}

/// Describes at least one observation. The extremes and the deviation are estimated from buckets.
fn sample(series: &Series, all: &Observations, seconds: f64) -> Aggregate<f64> {
    let sum = all.sum.unwrap_or(0.0).max(0.0);
    let (mean, mut lower, mut below) = (sum / all.count, 0.0, 0.0);
    // The bounds and count of each bucket that has observations.
    let mut filled = Vec::new();
    for &(upper, count) in all.buckets.iter().filter(|_| all.count > 1.0) {
        filled.extend((count > below).then_some((lower, upper.min(sum), count - below)));
        (lower, below) = (upper, count);
    }
    let average = |term: &dyn Fn(f64) -> f64| {
        let terms =
            filled.iter().map(|(lower, upper, count)| count * term(f64::midpoint(*lower, *upper)));
        terms.fold(0.0, |total, term| total + term) / all.count
    };
    let center = average(&|value| value);
    Aggregate {
        series: series.clone(),
        count: integer(all.count),
        rate: sum / seconds,
        sum,
        min: filled.first().map_or(mean, |(lower, ..)| mean.min(*lower)),
        max: filled.last().map_or(mean, |(_, upper, _)| mean.max(*upper)),
        mean,
        stddev: average(&|value| (value - center).powi(2)).sqrt(),
    }
}

fn integer(value: f64) -> i64 {
    value.round() as i64
}

impl Snapshot {
    /// Reads Prometheus' text format.
    pub(super) fn parse(text: &str) -> Self {
        let (mut snapshot, mut kind, mut all) = (Self::default(), "", Observations::default());
        for line in text.lines() {
            if let Some((_, declared)) =
                line.strip_prefix("# TYPE ").and_then(|it| it.split_once(' '))
            {
                kind = declared;
            }
            let Some((name, labels, value)) = parse_line(line) else { continue };
            match (kind, name.rsplit_once('_')) {
                _ if FRACTIONAL.contains(&name) => {}
                ("gauge", _) => snapshot.insert(name, &labels, Reading::Gauge(value)),
                ("counter", _) => snapshot.insert(name, &labels, Reading::Counter(value)),
                // A histogram lists its buckets, then its sum, then its count.
                (_, Some((_, "bucket"))) => {
                    let bound = labels.get("le").and_then(|bound| bound.parse::<f64>().ok());
                    all.buckets.extend(bound.map(|bound| (bound, value)));
                }
                (_, Some((_, "sum"))) => all.sum = Some(value),
                (_, Some((name, "count"))) => {
                    all.count = value;
                    snapshot.insert(name, &labels, Reading::Summary(std::mem::take(&mut all)));
                }
                _ => {}
            }
        }
        snapshot
    }

    pub(super) fn insert(&mut self, name: &str, labels: &Labels<'_>, reading: Reading) {
        let labels = labels.iter().map(|(name, value)| ((*name).to_owned(), unescape(value)));
        self.0.insert(Series { name: name.to_owned(), labels: labels.collect() }, reading);
    }
}

const INTERVAL_MS: u64 = 10_000;

/// The gauges and counters that are left out, because their fractions matter. Others are rounded.
const FRACTIONAL: [&str; 6] = [
    "conclave_clock_skew_seconds",
    "conclave_local_state_age_seconds",
    "conclave_raft_apply_seconds_max",
    "conclave_region_lag_seconds",
    "process_cpu_seconds_total",
    "process_start_time_seconds",
];

#[cfg(test)]
mod tests {
    use super::*;

    /// A gauge and a counter with the value `value`, and a histogram with observations of 1 and 3.
    fn snapshot(value: u32, ones: u32, threes: u32) -> Snapshot {
        let (count, sum) = (ones + threes, ones + 3 * threes);
        Snapshot::parse(&format!(
            "# TYPE g gauge\ng {value}\n# TYPE process_start_time_seconds gauge\n\
             process_start_time_seconds 1.5\n# TYPE c_total counter\nc_total {value}\n\
             # TYPE h histogram\nh_bucket{{le=\"2\"}} {ones}\nh_bucket{{le=\"4\"}} {count}\n\
             h_bucket{{le=\"+Inf\"}} {count}\nh_sum {sum}\nh_count {count}\n"
        ))
    }

    #[test]
    fn counts_cover_the_last_finished_interval_and_gauges_are_current() {
        let mut intervals = Intervals::default();
        for (second, value, start_s, count) in [
            (103, 2, 100, 2),
            (105, 3, 100, 3),
            (110, 5, 100, 5),
            (119, 8, 100, 5),
            (120, 9, 110, 4),
            (130, 9, 120, 0),
            // The counter has started again, and then the clock is set back.
            (140, 1, 130, 1),
            (50, 3, 140, 2),
        ] {
            let interval = intervals.report(snapshot(value, value, 0), second * 1000);
            assert!(!intervals.has_ended(second * 1000));
            assert_eq!((interval.start_ms, interval.counters[0].sum), (start_s * 1000, count));
            assert_eq!(
                interval.samples.first().map(|it| it.count),
                Some(count).filter(|it| *it > 0)
            );
            assert_eq!(
                Vec::from_iter(interval.gauges.iter().map(|it| it.value)),
                [i64::from(value)]
            );
        }
    }

    #[test]
    fn samples_are_estimated_from_their_buckets() {
        let describe = |ones, threes| {
            let interval = Intervals::default().report(snapshot(0, ones, threes), 0);
            let Aggregate { rate, min, max, mean, stddev, .. } = interval.samples[0];
            format!("{rate} {min} {max} {mean} {stddev}")
        };
        assert_eq!(describe(0, 1), "0.3 3 3 3 0");
        assert_eq!(describe(0, 5), "1.5 2 4 3 0");
        assert_eq!(describe(5, 5), "2 0 4 2 1");
    }
}
