//! The result of a migration.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;

/// What a migration did, and what is left to do.
#[derive(Debug, Default, Serialize)]
#[non_exhaustive]
pub struct Report {
    /// The paths that were written, or would be in a dry run, with a description of each change.
    pub changes: BTreeMap<String, String>,
    /// The number of objects that were already equal.
    pub unchanged: usize,
    /// The number of objects that were equal when they were read again after the copy.
    pub verified: usize,
    /// Everything that needs attention, the most serious last.
    pub findings: BTreeSet<Finding>,
}

/// An object that needs attention.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[non_exhaustive]
pub struct Finding {
    /// The kind of finding.
    pub status: Status,
    /// The cause, and what to do about it.
    pub message: String,
    /// The object's path, including its namespace.
    pub path: String,
}

/// The kind of a [`Finding`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Status {
    /// Only the target has the object.
    Extra,
    /// The object cannot be copied through the API, or not completely.
    Manual,
    /// The target has a different object, which was kept.
    Conflict,
    /// A request failed, or the object differs after the copy.
    Failed,
}

impl Report {
    /// The conflicts and failures.
    pub fn problems(&self) -> impl Iterator<Item = &Finding> {
        self.findings.iter().filter(|finding| finding.status >= Status::Conflict)
    }

    pub(crate) fn add_verification(&mut self, verification: Self) {
        self.verified = verification.unchanged;
        let known: BTreeSet<_> = self.problems().map(|finding| finding.path.clone()).collect();
        let findings = verification.findings.into_iter();
        self.findings.extend(findings.filter(|finding| !known.contains(&finding.path)));
    }
}
