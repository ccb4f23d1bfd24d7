//! Runs a range of seeds in parallel, each on one thread.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};

use crate::{Coverage, InjectedBug, Outcome, Run};

/// A range of seeds to run.
#[derive(Debug, Clone, Copy)]
pub struct Campaign {
    /// The first seed.
    pub first: u64,
    /// The number of seeds.
    pub count: u64,
    /// The bug to inject, if any.
    pub plant: Option<InjectedBug>,
    /// Whether to stop at the first failure.
    pub stop_at_failure: bool,
    /// How many seeds run at once.
    pub threads: usize,
}

/// The result of a campaign.
#[derive(Debug, Default)]
pub struct Report {
    /// The number of seeds that ran.
    pub ran: u64,
    /// The summed coverage of all runs.
    pub coverage: Coverage,
    /// The total virtual time in seconds.
    pub virtual_s: f64,
    /// The runs that violated an invariant, sorted by seed.
    pub failures: Vec<Outcome>,
}

impl Campaign {
    /// Runs the seeds, and calls `on_outcome` as each one finishes.
    ///
    /// # Panics
    /// If a thread cannot be spawned.
    #[must_use]
    pub fn run(&self, on_outcome: &(dyn Fn(&Outcome) + Sync)) -> Report {
        let (next, stop) = (AtomicU64::new(0), AtomicBool::new(false));
        let report = Mutex::new(Report::default());
        let work = || {
            while !stop.load(Ordering::Relaxed) {
                let number = next.fetch_add(1, Ordering::Relaxed);
                if number >= self.count {
                    return;
                }
                let seed = self.first + number;
                let outcome = Run { seed, plant: self.plant, keep_lines: false }.run();
                on_outcome(&outcome);
                if outcome.violation.is_some() && self.stop_at_failure {
                    stop.store(true, Ordering::Relaxed);
                }
                report.lock().unwrap_or_else(PoisonError::into_inner).add(outcome);
            }
        };
        std::thread::scope(|scope| {
            for number in 0..self.threads {
                let thread = std::thread::Builder::new().name(format!("seeds {number}"));
                thread.spawn_scoped(scope, work).expect("a thread can be started");
            }
        });
        let mut report = report.into_inner().unwrap_or_else(PoisonError::into_inner);
        report.failures.sort_by_key(|outcome| outcome.seed);
        report
    }
}

impl Report {
    /// Describes the coverage that this many seeds should have reached but did not. A campaign with
    /// such a gap is not valid evidence.
    #[must_use]
    pub fn coverage_gap(&self) -> Option<String> {
        let (cuts, missing) = (self.coverage.cuts(), self.coverage.missing());
        if self.ran >= SEEDS_FOR_CUTS && cuts < CUTS_MIN {
            return Some(format!("{cuts} power cuts of all machines instead of {CUTS_MIN}"));
        }
        let is_incomplete = self.ran >= SEEDS_FOR_COVERAGE && !missing.is_empty();
        is_incomplete.then(|| format!("no {}", missing.join(", no ")))
    }

    fn add(&mut self, outcome: Outcome) {
        self.ran += 1;
        self.coverage.add(&outcome.coverage);
        self.virtual_s += outcome.virtual_time.as_secs_f64();
        if outcome.violation.is_some() {
            self.failures.push(outcome);
        }
    }
}

/// Fewer seeds may miss a kind of fault by chance.
const SEEDS_FOR_COVERAGE: u64 = 150;
/// From this many seeds on, a campaign needs [`CUTS_MIN`] cluster-wide power cuts.
const SEEDS_FOR_CUTS: u64 = 300;
const CUTS_MIN: u64 = 1_000;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn insufficient_coverage_is_reported() {
        let gap = |ran, cuts_vote| {
            let coverage = Coverage { cuts_vote, ..Coverage::default() };
            Report { ran, coverage, ..Report::default() }.coverage_gap().unwrap_or_default()
        };
        assert_eq!(gap(149, 0), "");
        assert!(gap(299, 9).starts_with("no elections, no crashes"));
        assert_eq!(gap(300, 999), "999 power cuts of all machines instead of 1000");
        assert!(gap(300, 1_000).starts_with("no elections"));
    }
}
