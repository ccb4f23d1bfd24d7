//! The log's public handle.

use std::io;
use std::ops::Range;
use std::sync::Arc;

use super::metrics::{LogMetrics, LogProgress};
use super::recover::recover;
use super::shared::Shared;
use super::writer::LogWriter;
use super::{Done, LogConfig, LogError, LogState};
use crate::disk::Disk;
use crate::v1::{Entry, LogId, Vote};

/// A clonable handle that reads the log and queues *operations* (appends, votes, truncations and
/// purges), in order, for the [`LogWriter`]. Dropping the last handle closes the log.
#[derive(Clone)]
pub struct Log {
    closer: Arc<Closer>,
}

struct Closer {
    shared: Arc<Shared>,
}

impl Log {
    /// Opens or creates the log of a data directory. Reads and verifies all of it.
    ///
    /// # Errors
    /// [`LogError::Damaged`] if acknowledged data cannot be read back, in which case the node must
    /// not vote. Otherwise any I/O error.
    pub fn open(disk: Arc<dyn Disk>, config: LogConfig) -> Result<(Self, LogWriter), LogError> {
        let (journal, index) = recover(disk, &config)?;
        let shared = Arc::new(Shared::new(journal.summary(), index, config.cache_bytes_max));
        let writer = LogWriter::new(Arc::clone(&shared), journal);
        Ok((Self { closer: Arc::new(Closer { shared }) }, writer))
    }

    /// The bounds of the log, including queued operations.
    #[must_use]
    pub fn state(&self) -> LogState {
        self.shared().summary().state()
    }

    /// The newest vote, queued or saved.
    #[must_use]
    pub fn vote(&self) -> Option<Vote> {
        self.shared().summary().vote
    }

    /// Appends entries. They are readable on return, and durable when `done` is called.
    ///
    /// They must follow the last entry without a gap. Otherwise nothing is appended and `done`
    /// receives `InvalidInput`. A log that is empty and was never purged may start at any index.
    pub fn append(&self, entries: Vec<Entry>, done: Done) {
        self.shared().append(entries, done);
    }

    /// Saves a vote; it is durable when `done` is called.
    pub fn save_vote(&self, vote: Vote, done: Done) {
        self.shared().save_vote(vote, done);
    }

    /// Drops every entry after `last`.
    pub fn truncate_after(&self, last: Option<LogId>, done: Done) {
        self.shared().truncate(last, done);
    }

    /// Drops every entry up to and including `through`.
    pub fn purge(&self, through: LogId, done: Done) {
        self.shared().purge(through, done);
    }

    /// Reads consecutive entries from the start of `range`, up to `bytes_max` but at least one. The
    /// result is empty if the log does not contain the start of the range.
    ///
    /// # Errors
    /// `InvalidData` if an entry is corrupt, or any I/O error.
    pub fn read(&self, range: Range<u64>, bytes_max: usize) -> io::Result<Vec<Entry>> {
        let plan = self.shared().find(range, bytes_max);
        let mut entries = Vec::new();
        for span in &plan.spans {
            span.read_into(&mut entries)?;
        }
        entries.extend(plan.cached);
        Ok(entries)
    }

    /// Calls `visit` with each entry from index `from` to the end of the log, reading in chunks.
    ///
    /// # Errors
    /// As [`Log::read`], or if an entry is not in the log.
    pub fn for_each_from(&self, mut from: u64, mut visit: impl FnMut(Entry)) -> io::Result<()> {
        let end = self.state().last.map_or(0, |last| last.index + 1);
        while from < end {
            let entries = self.read(from..end, CHUNK_BYTES)?;
            if entries.is_empty() {
                return Err(io::Error::other(format!("entry {from} is not in the log")));
            }
            from += entries.len() as u64;
            entries.into_iter().for_each(&mut visit);
        }
        Ok(())
    }

    /// The size on disk of the entries in `range`.
    #[must_use]
    pub fn bytes_of(&self, range: Range<u64>) -> u64 {
        self.shared().bytes_of(&range)
    }

    /// The index to purge through, so that the segments that end at or before `last` take at most
    /// `bytes_max`. `None` if they already do.
    #[must_use]
    pub fn purge_index_for(&self, last: u64, bytes_max: u64) -> Option<u64> {
        let mut kept_bytes = 0;
        self.segments_through(last).rev().find_map(|(index, bytes)| {
            kept_bytes += bytes;
            (kept_bytes > bytes_max).then_some(index)
        })
    }

    /// The size of the segments that a purge through `last` would delete.
    pub(crate) fn bytes_freed_by_purge(&self, last: u64) -> u64 {
        self.segments_through(last).map(|(_, bytes)| bytes).sum()
    }

    /// The newest durable entry that no queued truncation will drop. It lags [`LogState::last`]
    /// while appends wait for the disk.
    #[must_use]
    pub fn synced(&self) -> Option<LogId> {
        self.shared().synced()
    }

    /// A consistent reading of the submitted and completed operations.
    #[must_use]
    pub fn progress(&self) -> LogProgress {
        self.shared().progress()
    }

    /// Counts and sizes for metrics.
    #[must_use]
    pub fn metrics(&self) -> LogMetrics {
        self.shared().metrics()
    }

    /// Stops the writer once all queued operations are durable. Later operations fail.
    pub fn close(&self) {
        self.shared().close();
    }

    fn segments_through(&self, last: u64) -> impl DoubleEndedIterator<Item = (u64, u64)> {
        self.shared().closed_segments().into_iter().filter(move |(index, _)| *index <= last)
    }

    fn shared(&self) -> &Shared {
        &self.closer.shared
    }
}

impl Drop for Closer {
    fn drop(&mut self) {
        self.shared.close();
    }
}

/// Bytes per read in [`Log::for_each_from`].
const CHUNK_BYTES: usize = 256 << 10;
