//! Comparing on a machine whose pace changes: the sides take turns, and the median of each counts.

use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

use crate::load::{Figures, TABLE_HEAD};

/// How long and how often each point is measured.
#[derive(clap::Args)]
pub(crate) struct Schedule {
    /// Seconds a turn.
    #[arg(long, default_value_t = 3)]
    seconds: u64,
    /// Turns of each side; the median counts.
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u8).range(1..))]
    turns: u8,
    /// Also writes the figures of every turn as JSON.
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
}

impl Schedule {
    /// Of one turn.
    pub(crate) fn span(&self) -> Duration {
        Duration::from_secs(self.seconds)
    }
}

/// A table that is printed as it is measured, and the ratios below it.
pub(crate) struct Turns<'a> {
    schedule: &'a Schedule,
    all: Vec<Figures>,
    ratios: Vec<String>,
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

    /// Measures one side after the other, again and again; the medians, in the order of `sides`.
    pub(crate) async fn take<S>(
        &mut self,
        sides: &[S],
        measure: impl AsyncFn(&S) -> anyhow::Result<Figures>,
    ) -> anyhow::Result<Vec<Figures>> {
        let mut taken = vec![Vec::new(); sides.len()];
        for _ in 0..self.schedule.turns {
            for (side, turns) in sides.iter().zip(&mut taken) {
                turns.push(measure(side).await?);
            }
        }
        let medians: Vec<_> = taken.iter().map(|turns| medians(turns)).collect();
        medians.iter().for_each(|figures| println!("{}", figures.row()));
        self.all.extend(taken.into_iter().flatten());
        Ok(medians)
    }

    /// Notes a ratio beside its goal.
    pub(crate) fn judge(&mut self, what: &str, clients: usize, ratio: f64, goal: Goal) {
        let is_met = match goal {
            Goal::AtLeast(least) => ratio >= least,
            Goal::AtMost(most) => ratio <= most,
        };
        let verdict = if is_met { "met" } else { "**missed**" };
        self.ratios.push(format!("| {what} | {clients} | {ratio:.3} | {goal} | {verdict} |"));
    }

    /// Prints the ratios. An error where any request has failed: such a run does not count.
    pub(crate) fn end(self) -> anyhow::Result<()> {
        if !self.ratios.is_empty() {
            println!("\n| ratio | clients | found | goal | |\n|---|---|---|---|---|");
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

impl fmt::Display for Goal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::AtLeast(least) => write!(f, "≥ {least}"),
            Self::AtMost(most) => write!(f, "≤ {most}"),
        }
    }
}

/// Of each figure by itself; errors are added up.
fn medians(turns: &[Figures]) -> Figures {
    let median = |figure: fn(&Figures) -> f64| {
        let mut all: Vec<_> = turns.iter().map(figure).collect();
        all.sort_by(f64::total_cmp);
        all[all.len() / 2]
    };
    Figures {
        per_second: median(|turn| turn.per_second),
        p50_ms: median(|turn| turn.p50_ms),
        p99_ms: median(|turn| turn.p99_ms),
        cpu_seconds_per_1000: median(|turn| turn.cpu_seconds_per_1000),
        others_percent: median(|turn| turn.others_percent),
        errors: turns.iter().map(|turn| turn.errors).sum(),
        ..turns[0].clone()
    }
}
