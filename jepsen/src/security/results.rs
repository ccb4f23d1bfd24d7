//! The result of each check at each position. A missing result counts as a failure.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use super::{Row, all};

/// The role of the node under test.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Place {
    Leader,
    Follower,
    /// The leader after the first one was killed.
    NewLeader,
    /// The remaining follower.
    NewFollower,
}

impl Place {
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
pub(crate) struct Matrix {
    pub(crate) places: &'static [Place],
    cells: BTreeMap<(u16, Place), Result<(), String>>,
}

impl Matrix {
    pub(crate) fn new(places: &'static [Place]) -> Self {
        Self { places, cells: BTreeMap::new() }
    }

    pub(crate) fn note(&mut self, row: Row, place: Place, outcome: Result<(), String>) {
        self.cells.insert((row.number(), place), outcome);
    }

    /// Describes each failed or missing result.
    pub(crate) fn faults(&self) -> Vec<String> {
        let mut faults = Vec::new();
        for row in sorted() {
            for &place in self.places {
                let seen = match self.cells.get(&(row.number(), place)) {
                    Some(Ok(())) => continue,
                    Some(Err(seen)) => seen.as_str(),
                    None => "missing: it did not run",
                };
                faults.push(format!("{} at the {}: {seen}", title(row), place.title()));
            }
        }
        faults
    }

    /// The results as a Markdown table.
    pub(crate) fn table(&self) -> String {
        let titles = Vec::from_iter(self.places.iter().map(|place| place.title())).join(" | ");
        let mut text = format!("| check | {titles} |\n|---|{}\n", "---|".repeat(self.places.len()));
        for row in sorted() {
            let cell = |&place: &Place| match self.cells.get(&(row.number(), place)) {
                Some(Ok(())) => "ok",
                Some(Err(_)) => "FAILED",
                None => "MISSING",
            };
            let cells = Vec::from_iter(self.places.iter().map(cell)).join(" | ");
            let _ = writeln!(text, "| {} | {cells} |", title(row));
        }
        text
    }
}

fn title(row: Row) -> String {
    row.name[8..].replace('_', " ")
}

fn sorted() -> Vec<Row> {
    let mut rows: Vec<Row> = all().collect();
    rows.sort_by_key(|row| row.number());
    rows
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_did_not_run_is_a_fault() {
        let mut matrix = Matrix::new(&Place::ALL);
        let rows = sorted();
        assert_eq!(matrix.faults().len(), rows.len() * Place::ALL.len());
        for row in &rows {
            for place in Place::ALL {
                matrix.note(*row, place, Ok(()));
            }
        }
        assert!(matrix.faults().is_empty());
        assert!(!matrix.table().contains("MISSING"));
        matrix.note(rows[0], Place::Leader, Err("seen".into()));
        assert_eq!(matrix.faults(), [format!("{} at the leader: seen", title(rows[0]))]);
        assert!(matrix.table().contains("FAILED"));
    }
}
