//! The Raft log and vote, stored in a write-ahead journal.
//!
//! # Write path
//!
//! 1. A [`Log`] handle queues an *operation* with a [`Done`] callback. An operation appends
//!    entries, saves a vote, truncates (drops a suffix of the log) or purges (drops a prefix).
//! 2. The single [`LogWriter`] takes the queued operations, in order, as a *group*.
//! 3. It appends their records to the journal as a *batch*, with one write and one `fdatasync`
//!    (group commit). A group that is too large, or that crosses a segment boundary, takes several
//!    batches. Batch numbers are consecutive over the life of the log.
//! 4. It updates the *sync mark*, a small file that holds the number of the last synced batch and
//!    the machine's boot ID.
//! 5. It calls the callbacks.
//!
//! The journal is append-only: truncations and purges are records too, and recovery replays them. A
//! power cut can therefore shorten the journal, but cannot mix an old tail with a new one.
//!
//! # Files
//!
//! The journal is split into preallocated, zero-filled *segments*. Each segment's header summarizes
//! the journal before it (the log's bounds and the vote). Segments can thus be deleted, oldest
//! first, once all their entries are purged or truncated. The byte layouts are in [`segment`],
//! [`mod@format`] and [`sync_mark`].
//!
//! # Invariants
//!
//! 1. *At most one batch is unsynced.* A batch is written only after the previous one is synced,
//!    and a segment gets its final name only after its header is synced. A power cut can tear only
//!    the newest batch.
//! 2. *The sync mark is never ahead of the journal.* It is written after a batch is synced and
//!    before the batch is acknowledged. The mark itself is synced only when a segment starts,
//!    before anything in that segment is acknowledged. It is therefore exact within one boot, but
//!    may lag after a power cut.
//! 3. *Only durable data is acknowledged.* A batch that recovery finds beyond the sync mark is
//!    rewritten and synced before it is exposed, because the previous process may have died before
//!    its sync succeeded.
//! 4. *Each callback is called exactly once*, even if the writer fails, panics or is dropped.
//! 5. *An I/O error is fatal.* After a failed write or sync the contents of the disk are unknown.
//!    That group and all later operations fail, and the process must exit.
//! 6. *A full disk is not fatal.* Segments are preallocated, so space can run out only while one is
//!    created. The writer then acknowledges nothing until there is space, and resumes in order.
//! 7. *Checksums cover the segment number and the offset*, so a misdirected write is detected.
//!
//! # Recovery
//!
//! Recovery replays batches up to the last valid, consecutive one. Non-zero bytes after that batch
//! are a *torn tail*, which is discarded by overwriting it with zeros:
//!
//! - After a reboot, it is what a power cut left of an unacknowledged batch.
//! - In the boot that wrote the sync mark, it is a batch that a crashed process did not finish. The
//!   mark is exact in that case, so it must name the last valid batch. Otherwise the log is
//!   corrupt.
//!
//! A corrupt log does not open, because its node must not vote. The log is also corrupt if:
//!
//! - the sync mark names a batch or segment that does not exist, so acknowledged data is lost;
//! - a valid batch follows an invalid one, which no power cut can cause (invariant 1);
//! - a segment does not end where the next one starts, or an entry is missing;
//! - the sync mark and the journal disagree about the last entry or the vote at the marked batch.
//!
//! Recovery cannot detect that the newest segment and the sync mark were both rolled back. An old
//! copy of the directory has that effect, and so does corruption of the segment when a power cut or
//! further corruption also reverts the mark. Peers detect it: see [`crate::high_water`].
//!
//! # Reads
//!
//! An entry is readable as soon as it is queued. The newest entries are cached in memory, including
//! all that are not yet on disk. Older entries are located through an in-memory index of offsets.

mod cache;
mod format;
mod group;
mod handle;
mod index;
mod journal;
mod metrics;
mod preallocator;
mod recover;
mod segment;
mod shared;
mod summary;
mod sync_mark;
mod synced;
mod writer;

#[cfg(any(test, feature = "testing"))]
pub(crate) use format::is_votes_only;

pub use handle::Log;
pub use metrics::{LogEvent, LogMetrics, LogProgress};
pub use writer::LogWriter;

#[doc(hidden)]
#[expect(deprecated, reason = "keeps the released path")]
pub use crate::deprecated::LogFigures;

use std::io;

use crate::v1::LogId;

/// The completion callback of an operation. The writer calls it exactly once, when the operation is
/// durable or has failed permanently. If the log is already closed, the submitting thread calls it
/// immediately.
pub type Done = Box<dyn FnOnce(io::Result<()>) + Send>;

/// Maximum size of a record. An operation with a larger one is rejected.
pub const RECORD_BYTES_MAX: usize = 64 << 20;
/// Maximum size of a group commit. Further operations wait for the next group.
pub const GROUP_BYTES_MAX: usize = 4 << 20;
/// Lower bound of [`LogConfig::segment_bytes`].
pub const SEGMENT_BYTES_MIN: u64 = 4 << 10;
/// Upper bound of [`LogConfig::segment_bytes`].
pub const SEGMENT_BYTES_MAX: u64 = 1 << 30;

/// The log's subdirectory of the data directory.
const DIRECTORY: &str = "log";
const REMEDY: &str = "this node cannot vote with a damaged log: rejoin it with `conclaved rejoin` or, if the quorum is lost, see `conclaved recover`";

/// Settings of the log.
#[derive(Debug, Clone)]
pub struct LogConfig {
    /// Preallocated size of a segment file. A record that does not fit gets a larger segment.
    pub segment_bytes: u64,
    /// Size limit of the cache of recent entries, which serves replication.
    pub cache_bytes_max: usize,
    /// The machine's boot ID. Recovery uses it to tell a process crash from a possible power cut.
    pub boot_id: [u8; 16],
}

/// The bounds of the log.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub struct LogState {
    /// The newest entry that was purged.
    pub purged: Option<LogId>,
    /// The newest entry. Equals `purged` if the log is empty.
    pub last: Option<LogId>,
}

/// Why the log could not be opened.
#[derive(Debug, thiserror::Error)]
pub enum LogError {
    /// An I/O error.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// A file is corrupt or has an unsupported format.
    #[error("{file} is damaged: {what}")]
    Damaged {
        /// The file's path in the data directory.
        file: String,
        /// The problem and its remedy.
        what: String,
    },
}

fn damaged(file: &str, what: impl std::fmt::Display) -> LogError {
    LogError::Damaged { file: file.to_owned(), what: format!("{what}: {REMEDY}") }
}

#[cfg(test)]
mod tests;
