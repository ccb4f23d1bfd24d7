//! Runs steps to the end, whatever fails, and prints their times and outcomes.

use std::cmp::Reverse;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use crate::needs::Missing;
use crate::step;
use crate::times::{self, Time};

/// The steps of one task. Several threads may add to it.
pub(crate) struct Report {
    start: Instant,
    rows: Mutex<Vec<Row>>,
    totals: Mutex<Totals>,
}

/// What the steps' output says about their tests.
#[derive(Default)]
struct Totals {
    passed: u64,
    failed: u64,
    /// The lines that qualify a pass.
    caveats: Vec<String>,
    times: Vec<Time>,
}

struct Row {
    name: String,
    elapsed: Duration,
    cpu: Duration,
    outcome: anyhow::Result<()>,
}

impl Row {
    fn verdict(&self) -> String {
        match &self.outcome {
            Ok(()) => "ok".to_owned(),
            Err(error) if error.is::<Missing>() => format!("SKIPPED: {error}"),
            Err(_) => "FAILED".to_owned(),
        }
    }
}

impl Report {
    pub(crate) fn new() -> Self {
        Self { start: step::now(), rows: Mutex::default(), totals: Mutex::default() }
    }

    /// Runs a step and returns whether it passed. A step whose software is [`Missing`] is skipped.
    pub(crate) fn step(&self, name: &str, run: impl FnOnce() -> anyhow::Result<()>) -> bool {
        let (start, cpu_before) = (step::now(), step::cpu_time());
        let outcome = run();
        let passed = outcome.is_ok();
        let (elapsed, cpu) = (start.elapsed(), step::cpu_time() - cpu_before);
        let row = Row { name: name.to_owned(), elapsed, cpu, outcome };
        let (minutes, state) = (self.start.elapsed().as_secs() / 60, row.verdict());
        println!("[minute {minutes}] {name}: {state}, {} s", elapsed.as_secs());
        self.rows.lock().unwrap_or_else(PoisonError::into_inner).push(row);
        passed
    }

    /// Runs a command as a step.
    pub(crate) fn command(&self, name: &str, command: std::process::Command) -> bool {
        self.step(name, || step::run(name, command))
    }

    /// Takes the tests, repeats and omitted checks of a step's output into the summary.
    pub(crate) fn read_output(&self, step: &str, output: &str) {
        let mut totals = self.totals.lock().unwrap_or_else(PoisonError::into_inner);
        for line in output.lines() {
            match Vec::from_iter(line.split(' '))[..] {
                ["test", "result:", _, passed, "passed;", failed, ..] => {
                    totals.passed += passed.parse().unwrap_or(0);
                    totals.failed += failed.parse().unwrap_or(0);
                }
                ["repeated:", ..] | ["not", "run:", ..] => totals.caveats.push(line.to_owned()),
                _ => totals.times.extend(Time::of_test(step, line)),
            }
        }
    }

    /// Writes the time of every step and test to [`times::LOG`].
    ///
    /// # Errors
    /// The file cannot be written.
    pub(crate) fn write_times(&self) -> std::io::Result<()> {
        let rows = self.rows.lock().unwrap_or_else(PoisonError::into_inner);
        let mut all = Vec::from_iter(rows.iter().map(|Row { name, elapsed, cpu, .. }| Time {
            step: name.clone(),
            test: None,
            elapsed: *elapsed,
            cpu: Some(*cpu),
        }));
        all.append(&mut self.totals.lock().unwrap_or_else(PoisonError::into_inner).times);
        times::write_log(&mut all)
    }

    /// Prints the summary: the failures, the costliest steps, and whatever was skipped or repeated.
    ///
    /// # Errors
    /// A step failed.
    pub(crate) fn finish(self) -> anyhow::Result<()> {
        let mut rows = self.rows.into_inner().unwrap_or_else(PoisonError::into_inner);
        rows.sort_by_key(|row| Reverse((row.cpu.as_secs(), row.elapsed)));
        let (mut failed, mut skipped) = (Vec::new(), Vec::new());
        let mut table = format!("{:>8} {:>8}\n", "elapsed", "CPU");
        for (rank, row @ Row { name, elapsed, cpu, outcome }) in rows.iter().enumerate() {
            match outcome {
                Ok(()) if rank >= COSTLIEST_SHOWN => continue,
                Ok(()) => {}
                Err(error) if error.is::<Missing>() => skipped.push(name.as_str()),
                Err(error) => {
                    println!("\n== {name}\n{error:#}");
                    failed.push(name.as_str());
                }
            }
            let (seconds, cpu) = (elapsed.as_secs(), cpu.as_secs());
            table += &format!("{seconds:>6} s {cpu:>6} s  {name}: {}\n", row.verdict());
        }
        let skipped = if skipped.is_empty() { "nothing".to_owned() } else { skipped.join(", ") };
        let (seconds, steps) = (self.start.elapsed().as_secs(), rows.len());
        let cpu = rows.iter().map(|row| row.cpu).sum::<Duration>().as_secs();
        println!("\n{table}{seconds:>6} s {cpu:>6} s  for all {steps} steps; skipped: {skipped}");
        let totals = self.totals.into_inner().unwrap_or_else(PoisonError::into_inner);
        totals.caveats.iter().for_each(|line| println!("{line}"));
        if totals.passed + totals.failed > 0 {
            println!("tests: {} passed, {} failed", totals.passed, totals.failed);
        }
        anyhow::ensure!(failed.is_empty(), "failed: {}", failed.join(", "));
        Ok(())
    }
}

const COSTLIEST_SHOWN: usize = 25;

#[cfg(test)]
mod tests {
    use anyhow::Context;

    use super::*;

    #[test]
    fn the_summary_counts_tests_and_keeps_repeats() {
        let report = Report::new();
        report
            .read_output("a", "test result: ok. 3 passed; 0 failed; 1 ignored\nrepeated: backup\n");
        report.read_output("b", "running\ntest result: FAILED. 4 passed; 2 failed; 0 ignored\n");
        let totals = report.totals.into_inner().unwrap();
        assert_eq!((totals.passed, totals.failed), (7, 2));
        assert_eq!(totals.caveats, ["repeated: backup"]);
    }

    #[test]
    fn only_missing_software_skips_a_step() {
        let missing = || anyhow::Result::<()>::Err(Missing("npm".into()).into());
        let report = Report::new();
        report.step("skipped", || missing().context("further in"));
        assert!(report.step("passed", || Ok(())));
        report.finish().expect("nothing failed");
        let report = Report::new();
        assert!(!report.step("first", || anyhow::bail!("a check failed")));
        report.step("second", || Ok(()));
        assert_eq!(report.finish().expect_err("one failed").to_string(), "failed: first");
    }
}
