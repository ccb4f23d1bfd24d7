//! Runs steps to the end, whatever fails, and prints their times and outcomes.

use std::sync::{Mutex, PoisonError};
use std::time::Instant;

use crate::needs::Missing;
use crate::step;

/// The steps of one task. Several threads may add to it.
pub(crate) struct Report {
    start: Instant,
    rows: Mutex<Vec<Row>>,
}

struct Row {
    name: String,
    seconds: u64,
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
        Self { start: step::now(), rows: Mutex::default() }
    }

    /// Runs a step and returns whether it passed. A step whose software is [`Missing`] is skipped.
    pub(crate) fn step(&self, name: &str, run: impl FnOnce() -> anyhow::Result<()>) -> bool {
        let start = step::now();
        let outcome = run();
        let passed = outcome.is_ok();
        let row = Row { name: name.to_owned(), seconds: start.elapsed().as_secs(), outcome };
        let (minutes, state) = (self.start.elapsed().as_secs() / 60, row.verdict());
        println!("[minute {minutes}] {name}: {state}");
        self.rows.lock().unwrap_or_else(PoisonError::into_inner).push(row);
        passed
    }

    /// Runs a command as a step.
    pub(crate) fn command(&self, name: &str, command: std::process::Command) -> bool {
        self.step(name, || step::run(name, command))
    }

    /// Runs one of our programs as a step.
    pub(crate) fn program(&self, name: &str, program: &str, arguments: &[&str]) -> bool {
        self.step(name, || step::run(name, step::built(program, arguments)?))
    }

    /// Prints the summary.
    ///
    /// # Errors
    /// A step failed.
    pub(crate) fn finish(self) -> anyhow::Result<()> {
        let rows = self.rows.into_inner().unwrap_or_else(PoisonError::into_inner);
        let (mut failed, mut skipped) = (Vec::new(), Vec::new());
        let mut table = String::new();
        for row @ Row { name, seconds, outcome } in &rows {
            match outcome {
                Ok(()) => {}
                Err(error) if error.is::<Missing>() => skipped.push(name.as_str()),
                Err(error) => {
                    println!("\n== {name}\n{error:#}");
                    failed.push(name.as_str());
                }
            }
            table += &format!("{seconds:>6} s  {name}: {}\n", row.verdict());
        }
        let skipped = if skipped.is_empty() { "nothing".to_owned() } else { skipped.join(", ") };
        println!("\n{table}{:>6} s  in total; skipped: {skipped}", self.start.elapsed().as_secs());
        anyhow::ensure!(failed.is_empty(), "failed: {}", failed.join(", "));
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use anyhow::Context;

    use super::*;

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
