//! The result of each check at each position. A missing result counts as a failure.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;

use super::timing::TimingNotRun;
use super::{Check, all};

/// The role of the node under test.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Position {
    Leader,
    Follower,
    /// The leader after the first one was killed.
    NewLeader,
    /// The remaining follower.
    NewFollower,
}

impl Position {
    pub(crate) const ALL: [Self; 4] =
        [Self::Leader, Self::Follower, Self::NewLeader, Self::NewFollower];

    /// A short run covers forwarded requests, and requests after a failover.
    pub(crate) const SHORT: [Self; 2] = [Self::Follower, Self::NewLeader];

    fn title(self) -> &'static str {
        match self {
            Self::Leader => "leader",
            Self::Follower => "follower",
            Self::NewLeader => "after failover",
            Self::NewFollower => "after failover, follower",
        }
    }

    /// A suffix for the names of test cases.
    pub(crate) fn letter(self) -> char {
        match self {
            Self::Leader => 'l',
            Self::Follower => 'f',
            Self::NewLeader => 'n',
            Self::NewFollower => 'm',
        }
    }
}

/// The outcomes by check name and position.
pub(crate) struct Results {
    pub(crate) positions: &'static [Position],
    outcomes: BTreeMap<(&'static str, Position), anyhow::Result<()>>,
}

impl Results {
    pub(crate) fn new(positions: &'static [Position]) -> Self {
        Self { positions, outcomes: BTreeMap::new() }
    }

    pub(crate) fn record(&mut self, check: Check, position: Position, outcome: anyhow::Result<()>) {
        self.outcomes.insert((check.name, position), outcome);
    }

    /// Describes each failed or missing result.
    pub(crate) fn failures(&self) -> Vec<String> {
        let mut failures = Vec::new();
        for check in all() {
            for &position in self.positions {
                let error = match self.outcomes.get(&(check.name, position)) {
                    Some(Ok(())) => continue,
                    Some(Err(error)) if error.is::<TimingNotRun>() => continue,
                    Some(Err(error)) => format!("{error:#}"),
                    None => "missing: it did not run".to_owned(),
                };
                failures.push(format!("{} at the {}: {error}", title(check), position.title()));
            }
        }
        failures
    }

    /// The names of the checks that did not compare response times.
    pub(crate) fn timing_not_run(&self) -> BTreeSet<&'static str> {
        let errors = self
            .outcomes
            .iter()
            .filter_map(|(key, outcome)| Some((key.0, outcome.as_ref().err()?)));
        errors.filter(|(_, error)| error.is::<TimingNotRun>()).map(|(name, _)| name).collect()
    }

    /// The results as a Markdown table.
    pub(crate) fn table(&self) -> String {
        let titles =
            Vec::from_iter(self.positions.iter().map(|position| position.title())).join(" | ");
        let mut text =
            format!("| check | {titles} |\n|---|{}\n", "---|".repeat(self.positions.len()));
        for check in all() {
            let label = |&position: &Position| match self.outcomes.get(&(check.name, position)) {
                Some(Ok(())) => "ok",
                Some(Err(error)) if error.is::<TimingNotRun>() => "timing not run",
                Some(Err(_)) => "FAILED",
                None => "MISSING",
            };
            let outcomes = Vec::from_iter(self.positions.iter().map(label)).join(" | ");
            let _ = writeln!(text, "| {} | {outcomes} |", title(check));
        }
        text
    }
}

fn title(check: Check) -> String {
    check.name.replace('_', " ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_result_is_a_failure() {
        let mut results = Results::new(&Position::ALL);
        let checks = Vec::from_iter(all());
        assert_eq!(results.failures().len(), checks.len() * Position::ALL.len());
        for check in &checks {
            for position in Position::ALL {
                results.record(*check, position, Ok(()));
            }
        }
        assert!(results.failures().is_empty());
        assert!(!results.table().contains("MISSING"));
        results.record(checks[0], Position::Leader, Err(anyhow::anyhow!("seen")));
        assert_eq!(results.failures(), [format!("{} at the leader: seen", title(checks[0]))]);
        assert!(results.table().contains("FAILED"));
    }

    #[test]
    fn a_skipped_timing_comparison_neither_passes_nor_fails() {
        let mut results = Results::new(&[Position::Leader]);
        for check in all() {
            results.record(check, Position::Leader, Err(anyhow::anyhow!(TimingNotRun)));
        }
        assert!(results.failures().is_empty() && !results.table().contains("| ok"));
        assert_eq!(results.timing_not_run().len(), all().count());
    }
}
