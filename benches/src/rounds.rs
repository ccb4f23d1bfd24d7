//! Comparing on a machine whose pace changes: the sides take turns, each turn is compared with the other side's
//! of the same round, and the median of these ratios counts.

use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

use crate::load::{Figures, TABLE_HEAD};

/// How long and how often each point is measured.
#[derive(clap::Args)]
pub(crate) struct Schedule {
    /// Seconds per round. Many rounds of 0.3 compare read rates best;
    /// CPU time, p99 and writes need long ones.
    #[arg(long, default_value = "3", value_parser = seconds)]
    seconds: Duration,
    /// Rounds per system; the result is the median of their ratios.
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u8).range(1..))]
    turns: u8,
    /// Also write the figures of every round to this JSON file.
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
}

impl Schedule {
    /// Of one turn.
    pub(crate) fn span(&self) -> Duration {
        self.seconds
    }
}

fn seconds(text: &str) -> anyhow::Result<Duration> {
    let span = Duration::try_from_secs_f64(text.parse()?)?;
    anyhow::ensure!(!span.is_zero(), "the duration must be positive");
    Ok(span)
}

/// A table that is printed as it is measured, and the ratios below it.
pub(crate) struct Turns<'a> {
    schedule: &'a Schedule,
    all: Vec<Figures>,
    ratios: Vec<String>,
}

/// The figures of one side, turn by turn.
#[derive(Clone, Default)]
pub(crate) struct Side(Vec<Figures>);

/// One figure of a turn.
type Figure = fn(&Figures) -> f64;

/// The median of some measurements, and between which two of them the true one is at a confidence of 92 % or more.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) struct Estimate {
    low: f64,
    median: f64,
    high: f64,
}

/// What a ratio is to be.
#[derive(Clone, Copy)]
pub(crate) enum Goal {
    AtLeast(f64),
    AtMost(f64),
}

impl<'a> Turns<'a> {
    pub(crate) fn begin(schedule: &'a Schedule) -> Self {
        println!("{TABLE_HEAD}");
        Self { schedule, all: Vec::new(), ratios: Vec::new() }
    }

    /// Measures one side after the other, again and again, and prints the medians of each.
    pub(crate) async fn take<S>(
        &mut self,
        sides: &[S],
        measure: impl AsyncFn(&S) -> anyhow::Result<Figures>,
    ) -> anyhow::Result<Vec<Side>> {
        let mut taken = vec![Side::default(); sides.len()];
        let mut order: Vec<_> = sides.iter().zip(&mut taken).collect();
        for _ in 0..self.schedule.turns {
            for (side, turns) in &mut order {
                turns.0.push(measure(side).await?);
            }
            // No side is always behind the same other one.
            order.reverse();
        }
        for side in &taken {
            println!("{}", side.medians().row());
            self.all.extend_from_slice(&side.0);
        }
        Ok(taken)
    }

    /// Notes a ratio beside its goal.
    pub(crate) fn judge(&mut self, what: &str, clients: usize, ratio: Estimate, goal: Goal) {
        let (Estimate { low, median, high }, verdict) = (ratio, goal.verdict(ratio));
        self.ratios.push(format!(
            "| {what} | {clients} | {median:.3} | {low:.3} and {high:.3} | {goal} | {verdict} |"
        ));
    }

    /// Prints the ratios. An error where any request has failed: such a run does not count.
    pub(crate) fn end(self) -> anyhow::Result<()> {
        if !self.ratios.is_empty() {
            println!("\n| ratio | clients | found | between | goal | |\n|---|---|---|---|---|---|");
            println!("{}", self.ratios.join("\n"));
        }
        if let Some(path) = &self.schedule.json {
            std::fs::write(path, serde_json::to_string_pretty(&self.all)?)?;
        }
        let errors: u64 = self.all.iter().map(|figures| figures.errors).sum();
        anyhow::ensure!(errors == 0, "{errors} requests failed");
        Ok(())
    }
}

impl Goal {
    fn verdict(self, Estimate { low, median, high }: Estimate) -> &'static str {
        let is_met = |ratio| match self {
            Self::AtLeast(least) => ratio >= least,
            Self::AtMost(most) => ratio <= most,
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
            Self::AtLeast(least) => write!(f, "≥ {least}"),
            Self::AtMost(most) => write!(f, "≤ {most}"),
        }
    }
}

impl Side {
    /// This side's figure to the other's, turn by turn.
    pub(crate) fn to(&self, other: &Self, figure: Figure) -> Estimate {
        let pairs = self.0.iter().zip(&other.0);
        Estimate::of(pairs.map(|(ours, theirs)| figure(ours) / figure(theirs)).collect())
    }

    /// Of each figure by itself; errors are added up.
    pub(crate) fn medians(&self) -> Figures {
        let median = |figure: Figure| Estimate::of(self.0.iter().map(figure).collect()).median;
        Figures {
            per_second: median(|turn| turn.per_second),
            p50_ms: median(|turn| turn.p50_ms),
            p99_ms: median(|turn| turn.p99_ms),
            cpu_seconds_per_1000: median(|turn| turn.cpu_seconds_per_1000),
            others_percent: median(|turn| turn.others_percent),
            errors: self.0.iter().map(|turn| turn.errors).sum(),
            ..self.0[0].clone()
        }
    }
}

impl Estimate {
    /// The bounds are the sign test's, which asks nothing of the noise's shape: `(n - 1.96 √n) / 2` of them lie outside
    /// on either hand. Of fewer than five they are the least and the greatest, at a lower confidence.
    fn of(mut all: Vec<f64>) -> Self {
        all.sort_by(f64::total_cmp);
        let count = all.len();
        let outside = ((count as f64 - 1.96 * (count as f64).sqrt()) / 2.0) as usize;
        let median = all[(count - 1) / 2].midpoint(all[count / 2]);
        Self { low: all[outside], median, high: all[count - 1 - outside] }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_bounds_of_a_median_are_those_of_the_sign_tests_table() {
        for (count, low, high) in [(1, 1, 1), (5, 1, 5), (10, 2, 9), (20, 6, 15), (40, 14, 27)] {
            let ratio = Estimate::of((1..=count).rev().map(f64::from).collect());
            let [low, median, high] = [f64::from(low), f64::from(count + 1) / 2.0, f64::from(high)];
            assert_eq!(ratio, Estimate { low, median, high });
        }
    }

    #[test]
    fn a_goal_between_the_bounds_is_within_the_noise() {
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
