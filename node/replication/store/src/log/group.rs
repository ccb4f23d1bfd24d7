//! A *group*: log operations (appends, votes, truncations and purges) that are committed together
//! to the *journal*, the log's segment files.

use std::io;

use super::preallocator::is_full;
use super::shared::{Committed, Queued};

/// A group and its write progress. If the disk fills up, writing stops at a record boundary and
/// resumes there later. All earlier records are durable at that point.
pub(super) struct Group {
    pub(super) queued: Vec<Queued>,
    pub(super) committed: Committed,
    /// Number of operations already added to the journal.
    pub(super) operations: usize,
    /// Number of the next operation's entries already added to the journal.
    pub(super) entries: usize,
}

/// Why a group could not be written.
#[derive(Debug)]
pub(super) enum WriteError {
    /// There is no space for another segment. The journal is intact, and the write may be retried.
    Full(io::Error),
    /// The contents of the disk are unknown. The journal must not be used again.
    Failed(io::Error),
}

impl Group {
    pub(super) fn new(queued: Vec<Queued>) -> Self {
        Self { queued, committed: Committed::default(), operations: 0, entries: 0 }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.queued.is_empty()
    }
}

impl WriteError {
    /// Classifies the error of a step that is safe to retry after the disk was full.
    pub(super) fn retryable(error: io::Error) -> Self {
        if is_full(&error) { Self::Full(error) } else { Self::Failed(error) }
    }
}

impl From<io::Error> for WriteError {
    fn from(error: io::Error) -> Self {
        Self::Failed(error)
    }
}
