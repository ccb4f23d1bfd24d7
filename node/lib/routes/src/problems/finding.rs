//! What a check reports.

use super::{Kind, Remedy};

/// A problem as the part that has it describes it. No field may contain a secret.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Finding {
    pub kind: Kind,
    /// The affected object, such as a schedule's name. It must stay the same while the problem
    /// lasts, because dismissals and notifications identify the problem by it.
    pub subject: String,
    /// What is wrong, in lower case and without a full stop.
    pub detail: String,
    /// When it began, in Unix milliseconds. If this is `None`, the list shows when it was first seen.
    pub since_ms: Option<u64>,
    pub remedy: Remedy,
}

impl Finding {
    /// A finding whose beginning is unknown.
    pub fn new(
        kind: Kind,
        subject: impl Into<String>,
        detail: impl Into<String>,
        remedy: Remedy,
    ) -> Self {
        Self { kind, subject: subject.into(), detail: detail.into(), since_ms: None, remedy }
    }

    /// Sets when the problem began.
    #[must_use]
    pub fn since(self, since_ms: u64) -> Self {
        Self { since_ms: Some(since_ms), ..self }
    }
}
