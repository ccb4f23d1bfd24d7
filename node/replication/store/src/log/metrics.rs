//! The log's events, progress and metrics.
//!
//! An *operation* is an append, vote, truncation or purge. The writer commits queued operations as
//! a *group*, in one or more *batches*. A batch is one write and sync to a *segment* file.

use crate::v1::LogId;

/// A step of the log writer. An observer with a clock can measure the latency between steps.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LogEvent {
    /// A batch is about to be written.
    WriteBegins {
        /// The size of the batch.
        bytes: usize,
    },
    /// The batch was written and is about to be synced.
    SyncBegins,
    /// The sync returned.
    SyncEnded {
        /// Whether the sync succeeded.
        succeeded: bool,
    },
    /// The writer switched to a new segment.
    SegmentBegan {
        /// The segment's sequence number.
        sequence: u64,
    },
    /// The operations of a group commit were acknowledged.
    GroupEnded {
        /// The number of operations.
        operations: usize,
    },
}

/// How far the disk lags behind the submitted operations. Cheap enough to poll on every heartbeat.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub struct LogProgress {
    /// The newest entry, whether queued or on disk.
    pub last: Option<LogId>,
    /// The newest durable entry, as [`super::Log::synced`] returns it.
    pub synced: Option<LogId>,
    /// The number of operations submitted since the log was opened.
    pub asked: u64,
    /// The number of submitted operations that have completed. They complete in order, a group at a
    /// time. While this count stays below `asked`, the disk is busy, hung or full.
    pub answered: u64,
    /// Whether the writer is waiting for disk space.
    pub full: bool,
}

/// Counters since the log was opened, and current sizes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct LogMetrics {
    /// Group commits completed.
    pub groups: u64,
    /// Operations completed.
    pub operations: u64,
    /// Entries written.
    pub entries: u64,
    /// Batches written, each with one sync.
    pub syncs: u64,
    /// Total size of the batches written.
    pub bytes: u64,
    /// Current number of segment files.
    pub segments: u64,
    /// Operations waiting in the queue.
    pub queued_operations: u64,
    /// Total size of the queued operations.
    pub queued_bytes: u64,
    /// Total size of the cached entries.
    pub cache_bytes: u64,
}
