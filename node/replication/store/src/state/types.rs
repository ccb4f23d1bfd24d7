//! The types of the state machine's public interface.
//!
//! The *cluster time* is the clock that the leader stamps into log entries. The *engine* is the
//! key-value database (redb or sled) that stores the state. A *view* reads the state as of one log
//! index.

use bytes::Bytes;

use super::engine::EngineError;
use super::hash::StateHash;
use crate::v1::{LogId, StoredMembership};

/// The state machine's memory limits, excluding the engine, and its checkpoint interval.
#[derive(Debug, Clone)]
pub struct StateConfig {
    /// When unflushed changes reach this size, `apply` flushes before it continues.
    pub overlay_bytes_max: usize,
    /// When the old versions retained for open views exceed this size, the oldest view expires.
    pub undo_bytes_max: usize,
    /// Replicas compare state hashes at multiples of this index. It must be equal on all of them.
    pub checkpoint_entries: u64,
}

/// A summary of the state after the newest applied entry.
#[derive(Debug, Clone, Default)]
pub struct Applied {
    /// The newest applied entry, if any.
    pub log_id: Option<LogId>,
    /// The current membership and the entry that set it.
    pub membership: Option<StoredMembership>,
    /// The cluster time, in milliseconds since the Unix epoch. Only an operator can set it back.
    pub stamped_ms: u64,
    /// The hash of all records.
    pub state_hash: StateHash,
    /// The cluster's epoch. It starts at 1 and rises with each quorum recovery or restore.
    pub epoch: u64,
}

/// The result of applying an entry. It is the same on every replica.
#[derive(Debug, Clone, PartialEq)]
pub enum Outcome {
    /// A blank or membership entry.
    Nothing,
    /// A command was executed.
    Applied {
        /// The entry's index, which is the revision of everything that it wrote.
        revision: u64,
    },
    /// A row or directory changed after the proposer read it, or [`validate`](super::validate)
    /// rejected the command. Nothing was written.
    ConditionFailed,
    /// The command is a retry of a request that was already executed.
    Replayed {
        /// The revision of the original execution.
        revision: u64,
        /// The encrypted response of the original execution.
        reply: Bytes,
    },
    /// This request id was used for another request.
    RequestConflict,
    /// The client's idempotency session does not exist, has expired, or has discarded this sequence
    /// number's result. Whether the request was executed earlier is unknown.
    SessionUnknown,
    /// The client has too many open idempotency sessions, or its session stores too many results
    /// for retries.
    SessionLimit,
    /// No such restore is in progress, or its data is invalid and it was aborted. The live state is
    /// unchanged.
    RestoreFailed,
}

/// Why an operation on the state machine failed.
#[derive(Debug, thiserror::Error)]
pub enum StateError {
    /// The engine failed.
    #[error(transparent)]
    Engine(#[from] EngineError),
    /// The stored state is corrupt.
    #[error("the state is damaged: {0}; set it aside and rebuild it from a snapshot and the log")]
    Damaged(String),
    /// This version cannot apply the entry. The node must stop rather than skip it.
    #[error(
        "entry {index} cannot be applied: {what}; stop this node and run a version that supports it"
    )]
    Unknown {
        /// The entry's index, or 0 if it has none.
        index: u64,
        /// Why the entry cannot be applied.
        what: String,
    },
    /// The old record versions that this view needs have been discarded.
    #[error("the view is too old; open a new one")]
    ViewExpired,
    /// A restore is in progress. A snapshot would lack the backup's records received so far, which
    /// later entries need.
    #[error("a restore is in progress; try again when it has finished")]
    Restoring,
    /// A snapshot's header or chunk is invalid.
    #[error("the snapshot is not valid: {0}; fetch it again from another peer")]
    Snapshot(String),
}

/// A row as a view sees it.
#[derive(Debug, Clone, PartialEq)]
pub struct Row {
    /// The index of the entry that wrote it.
    pub revision: u64,
    /// Opaque bytes.
    pub value: Bytes,
}

/// A row or subdirectory in a directory listing. A row and a directory with the same name are two
/// children, and the row sorts first.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Child {
    /// The last segment of the child's path.
    pub name: Bytes,
    /// Whether it is a directory.
    pub directory: bool,
}
