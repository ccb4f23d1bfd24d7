//! Compares systems on a machine whose speed varies. Each round measures every system once and
//! yields one ratio. The result is the median of these ratios.

use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

use crate::load::{Measurement, TABLE_HEADER};

/// The length and number of rounds.
#[derive(clap::Args)]
pub(crate) struct Schedule {
    /// Seconds per round. Many rounds of 0.3 compare read rates best;
    /// CPU time, p99 and writes need long ones.
    #[arg(long, default_value = "3", value_parser = seconds)]
    seconds: Duration,
    /// Rounds per system; the result is the median of their ratios.
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u8).range(1..))]
    turns: u8,
    /// Also write the measurements of every round to this JSON file.
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
}

impl Schedule {
    /// How long a system is measured in one round.
    pub(crate) fn duration(&self) -> Duration {
        self.seconds
    }

    pub(crate) fn turns(&self) -> u8 {
        self.turns
    }
}

/// Parses a positive number of seconds.
pub(crate) fn seconds(argument: &str) -> anyhow::Result<Duration> {
    let duration = Duration::try_from_secs_f64(argument.parse()?)?;
    anyhow::ensure!(!duration.is_zero(), "the duration must be positive");
    Ok(duration)
}

/// Parses a count that must not be 0.
pub(crate) fn positive(argument: &str) -> anyhow::Result<usize> {
    let count: usize = argument.parse()?;
    anyhow::ensure!(count > 0, "the count must be positive");
    Ok(count)
}

/// Runs rounds and prints a table of their medians, followed by a table of ratios.
pub(crate) struct Rounds<'a> {
    schedule: &'a Schedule,
    measurements: Vec<Measurement>,
    ratios: Vec<String>,
}

/// One system's measurements, one per round.
#[derive(Clone, Default)]
pub(crate) struct Series(Vec<Measurement>);

/// Selects one value of a measurement.
type Metric = fn(&Measurement) -> f64;

/// A median, with a confidence interval of at least 92 %.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) struct Estimate {
    low: f64,
    median: f64,
    high: f64,
}

/// The target for a ratio.
#[derive(Clone, Copy)]
pub(crate) enum Goal {
    AtLeast(f64),
    AtMost(f64),
}

impl<'a> Rounds<'a> {
    pub(crate) fn new(schedule: &'a Schedule) -> Self {
        println!("{TABLE_HEADER}");
        Self { schedule, measurements: Vec::new(), ratios: Vec::new() }
    }

    /// Measures each of `systems` in every round, and prints their medians.
    pub(crate) async fn alternate<S>(
        &mut self,
        systems: &[S],
        measure: impl AsyncFn(&S) -> anyhow::Result<Measurement>,
    ) -> anyhow::Result<Vec<Series>> {
        let mut series = vec![Series::default(); systems.len()];
        let mut order: Vec<_> = systems.iter().zip(&mut series).collect();
        for _ in 0..self.schedule.turns {
            for (system, series) in &mut order {
                series.0.push(measure(system).await?);
            }
            // Reversed, so that no system always runs after the same one.
            order.reverse();
        }
        for system in &series {
            println!("{}", system.medians().row());
            self.measurements.extend_from_slice(&system.0);
        }
        Ok(series)
    }

    /// Adds a ratio, its goal and the verdict to the table of ratios.
    pub(crate) fn add_ratio(&mut self, what: &str, clients: usize, ratio: Estimate, goal: Goal) {
        let (Estimate { low, median, high }, verdict) = (ratio, goal.verdict(ratio));
        self.ratios.push(format!(
            "| {what} | {clients} | {median:.3} | {low:.3} and {high:.3} | {goal} | {verdict} |"
        ));
    }

    /// Prints the ratios and writes the JSON file. Fails if any request failed, which invalidates
    /// the run.
    pub(crate) fn finish(self) -> anyhow::Result<()> {
        if !self.ratios.is_empty() {
            println!(
                "\n| ratio | clients | median | between | goal | |\n|---|---|---|---|---|---|"
            );
            println!("{}", self.ratios.join("\n"));
        }
        if let Some(path) = &self.schedule.json {
            std::fs::write(path, serde_json::to_string_pretty(&self.measurements)?)?;
        }
        let errors: u64 = self.measurements.iter().map(|measurement| measurement.errors).sum();
        anyhow::ensure!(errors == 0, "{errors} requests failed");
        Ok(())
    }
}

impl Goal {
    fn verdict(self, Estimate { low, median, high }: Estimate) -> &'static str {
        let is_met = |ratio| match self {
            Self::AtLeast(minimum) => ratio >= minimum,
            Self::AtMost(maximum) => ratio <= maximum,
        };
        match (is_met(median), is_met(low) == is_met(high)) {
            (true, true) => "met",
            (true, false) => "met, within the noise",
            (false, false) => "**missed**, within the noise",
            (false, true) => "**missed**",
        }
    }
}

impl fmt::Display for Goal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::AtLeast(minimum) => write!(f, "≥ {minimum}"),
            Self::AtMost(maximum) => write!(f, "≤ {maximum}"),
        }
    }
}

impl Series {
    /// The median of the per-round ratios of this series to `other`.
    pub(crate) fn ratio_to(&self, other: &Self, metric: Metric) -> Estimate {
        let pairs = self.0.iter().zip(&other.0);
        Estimate::of(pairs.map(|(ours, theirs)| metric(ours) / metric(theirs)).collect())
    }

    /// The same ratio for requests per second.
    pub(crate) fn rate_ratio_to(&self, other: &Self) -> Estimate {
        self.ratio_to(other, |round| round.per_second)
    }

    /// The median of each metric, and the sum of the errors.
    pub(crate) fn medians(&self) -> Measurement {
        let median = |metric: Metric| Estimate::of(self.0.iter().map(metric).collect()).median;
        Measurement {
            per_second: median(|round| round.per_second),
            p50_ms: median(|round| round.p50_ms),
            p99_ms: median(|round| round.p99_ms),
            cpu_seconds_per_1000: median(|round| round.cpu_seconds_per_1000),
            others_percent: median(|round| round.others_percent),
            errors: self.0.iter().map(|round| round.errors).sum(),
            ..self.0[0].clone()
        }
    }
}

impl Estimate {
    /// The interval is that of the sign test, which assumes no distribution: it excludes `(n - 1.96
    /// √n) / 2` values on each side. With fewer than five values, it spans all of them and has a
    /// lower confidence.
    fn of(mut values: Vec<f64>) -> Self {
        values.sort_by(f64::total_cmp);
        let count = values.len();
        let excluded = ((count as f64 - 1.96 * (count as f64).sqrt()) / 2.0) as usize;
        let median = values[(count - 1) / 2].midpoint(values[count / 2]);
        Self { low: values[excluded], median, high: values[count - 1 - excluded] }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_confidence_interval_matches_the_sign_test_table() {
        for (count, low, high) in [(1, 1, 1), (5, 1, 5), (10, 2, 9), (20, 6, 15), (40, 14, 27)] {
            let ratio = Estimate::of((1..=count).rev().map(f64::from).collect());
            let [low, median, high] = [f64::from(low), f64::from(count + 1) / 2.0, f64::from(high)];
            assert_eq!(ratio, Estimate { low, median, high });
        }
    }

    #[test]
    fn a_goal_inside_the_interval_is_within_the_noise() {
        let ratio = Estimate { low: 1.0, median: 2.0, high: 3.0 };
        for (goal, verdict) in [
            (Goal::AtLeast(1.0), "met"),
            (Goal::AtLeast(1.5), "met, within the noise"),
            (Goal::AtMost(1.5), "**missed**, within the noise"),
            (Goal::AtMost(0.5), "**missed**"),
        ] {
            assert_eq!(goal.verdict(ratio), verdict, "{goal}");
        }
    }
}
