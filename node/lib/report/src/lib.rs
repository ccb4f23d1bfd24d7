//! The report of `conclave migrate` and `conclaved import-vault`.
//!
//! It contains paths and field names, never values.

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
    /// The number of objects that were written, or would be in a dry run, by mount.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub imported: BTreeMap<String, usize>,
    /// For a snapshot: the number of records that nothing needs, by kind.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub discarded: BTreeMap<String, usize>,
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
    /// The object cannot be copied, or not completely.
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

    /// Adds a finding.
    pub fn note(&mut self, path: &str, status: Status, message: &str) {
        self.findings.insert(Finding { status, message: message.into(), path: path.into() });
    }

    /// The findings as text: each message once after an empty line, above its paths.
    pub fn findings_text(&self) -> String {
        self.abridged_findings_text(usize::MAX)
    }

    /// Like [`findings_text`](Self::findings_text), with at most `paths_max` paths for each message.
    pub fn abridged_findings_text(&self, paths_max: usize) -> String {
        let (mut text, findings) = (String::new(), Vec::from_iter(&self.findings));
        for group in findings.chunk_by(|a, b| (a.status, &a.message) == (b.status, &b.message)) {
            text += &format!("\n{:?}: {}\n", group[0].status, printable(&group[0].message));
            text += &abridged(group.iter().map(|finding| finding.path.as_str()), paths_max);
        }
        text
    }

    /// Adds the result of reading every object again after a copy.
    pub fn add_verification(&mut self, verification: Self) {
        self.verified = verification.unchanged;
        let known: BTreeSet<_> = self.problems().map(|finding| finding.path.clone()).collect();
        let findings = verification.findings.into_iter();
        self.findings.extend(findings.filter(|finding| !known.contains(&finding.path)));
    }
}

/// The first `lines_max` lines, indented, and the number of the others.
pub fn abridged(lines: impl ExactSizeIterator<Item = impl AsRef<str>>, lines_max: usize) -> String {
    let omitted = lines.len().saturating_sub(lines_max);
    let shown = lines.take(lines_max).map(|line| format!("  {}\n", printable(line.as_ref())));
    shown.chain((omitted > 0).then(|| format!("  and {omitted} more\n"))).collect()
}

/// Replaces control characters, so that a name cannot affect the terminal.
pub fn printable(text: &str) -> String {
    text.replace(char::is_control, "\u{fffd}")
}
