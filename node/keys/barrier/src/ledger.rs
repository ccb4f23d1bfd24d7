//! The interface to the *ledger*, the storage below the barrier: a replicated, ordered map from
//! encrypted paths to encrypted values.
//!
//! The node implements it with Raft and the store. A *revision* is the index of a log entry. A
//! *view* is a snapshot at one revision, and a [`Batch`] is one atomic update.
//!
//! The *cluster time* is the clock that the leader stamps into log entries.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;

use bytes::Bytes;

/// The same as `futures::future::BoxFuture`, so that this crate needs no async library.
pub type BoxFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// The encrypted path of a row.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Key {
    /// The namespace ID, the mount ID, and then the encrypted segments, outermost first.
    pub segments: Arc<[Bytes]>,
    /// Whether the row is *flat*: adding or removing it does not change its directory's revision,
    /// so no condition can detect that. It is distinct from an ordinary row with the same segments.
    pub flat: bool,
}

/// A row as the ledger stores it.
#[derive(Debug, Clone)]
pub struct Row {
    /// The ciphertext.
    pub value: Bytes,
    /// The revision at which the row was last written.
    pub revision: u64,
}

/// Consecutive events of the *change history*, the recent events kept for clients that watch for
/// changes.
#[derive(Debug)]
pub struct EventPage {
    /// Each [`Batch::event`] with the revision of its batch, oldest first.
    pub rows: Vec<Row>,
    /// The page is complete up to this revision.
    pub revision: u64,
}

/// One child of a directory.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Child {
    /// The encrypted segment.
    pub name: Bytes,
    /// Whether the child is a directory. A name that is both a row and a directory is listed twice,
    /// the row first.
    pub directory: bool,
}

/// A precondition that the ledger checks when it applies a batch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Condition {
    /// Requires a row to be unchanged.
    Key {
        /// The row's path.
        key: Key,
        /// Its expected revision; 0 requires it to be absent.
        revision: u64,
    },
    /// Requires that no child was added to or removed from a directory.
    Children {
        /// The directory's segments; empty for the root.
        directory: Vec<Bytes>,
        /// Its expected revision; 0 requires it to be empty.
        revision: u64,
    },
}

/// A put or a delete of one row.
#[derive(Debug, Clone)]
pub struct Write {
    /// The row's path.
    pub key: Key,
    /// The ciphertext, or `None` to delete the row.
    pub value: Option<Bytes>,
}

/// Makes a batch idempotent: a retry with the same ID is not applied again.
#[derive(Debug, Clone)]
pub struct RequestId {
    /// The ID of the client's session.
    pub session: Bytes,
    /// The request's sequence number within the session.
    pub sequence: u64,
    /// The lowest sequence number that the client may still retry.
    pub low_water: u64,
    /// An HMAC of the request, which detects an ID that is reused for a different request.
    pub fingerprint: Bytes,
    /// The encrypted response to replay to a retry.
    pub reply: Bytes,
}

/// Opens or closes a session, within which the ledger remembers request IDs.
#[derive(Debug, Clone)]
pub enum SessionChange {
    /// Opens a session.
    Open {
        /// The session ID.
        session: Bytes,
        /// An HMAC that identifies the session's owner.
        owner: Bytes,
        /// How long the session lasts without a request.
        ttl_ms: u64,
    },
    /// Closes a session.
    Close {
        /// The session ID.
        session: Bytes,
    },
}

/// One log entry. Its writes are applied atomically if all its conditions hold. The ledger adds the
/// timestamp.
#[derive(Debug, Clone, Default)]
pub struct Batch {
    /// The ID of the request, if it is idempotent.
    pub request_id: Option<RequestId>,
    /// The preconditions.
    pub conditions: Vec<Condition>,
    /// The puts and deletes.
    pub writes: Vec<Write>,
    /// The encrypted change events for watchers.
    pub event: Option<Bytes>,
    /// A session to open or close.
    pub session: Option<SessionChange>,
}

/// The result of a batch that was committed to the log.
#[derive(Debug, Clone)]
pub enum Committed {
    /// The batch was applied.
    Applied {
        /// The log index.
        revision: u64,
    },
    /// A condition did not hold; nothing was written.
    ConditionFailed,
    /// The request is a retry of one that was already applied.
    Replayed {
        /// The revision at which it was first applied.
        revision: u64,
        /// The encrypted original response.
        reply: Bytes,
    },
    /// The request ID was already used for a different request.
    RequestConflict,
    /// The session is unknown or has ended, so the ledger cannot tell whether this is a retry.
    SessionUnknown,
    /// The client has too many open sessions, or its session stores too many responses.
    SessionLimit,
}

/// A commit or a read failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum LedgerError {
    /// This node is not the leader; nothing was proposed.
    #[error("this node is not the leader")]
    NotLeader,
    /// Too many requests are queued; nothing was proposed.
    #[error("too many requests are waiting")]
    Busy,
    /// No node that could lead has disk space; nothing was proposed.
    #[error("the disk is full")]
    DiskFull,
    /// No quorum responded in time; nothing was proposed.
    #[error("no quorum")]
    Unavailable,
    /// The batch may or may not have been applied.
    #[error("the outcome is unknown")]
    OutcomeUnknown,
    /// The batch or one of its values exceeds the size limit; nothing was proposed.
    #[error("the batch has {bytes} bytes, the limit is {bytes_max}")]
    TooLarge {
        /// The size of the batch or value.
        bytes: usize,
        /// The limit.
        bytes_max: usize,
    },
    /// The batch is malformed, for the given reason; nothing was proposed.
    #[error("the batch is not valid: {0}")]
    Invalid(String),
    /// The ledger no longer retains the view's revision. Take a new view.
    #[error("the view is too old")]
    ViewExpired,
    /// A stored record is corrupt.
    #[error("storage is damaged: {0}")]
    Damaged(String),
}

/// The revision and time at which a request starts.
#[derive(Debug, Clone, Copy)]
pub struct ReadPoint {
    /// This node has applied at least this revision.
    pub revision: u64,
    /// The cluster time at the leader, in Unix milliseconds.
    pub leader_ms: u64,
}

/// The replicated map.
pub trait Ledger: Send + Sync + 'static {
    /// A snapshot of the map at this node's newest applied revision.
    fn view(&self) -> Arc<dyn LedgerView>;

    /// The [`LedgerView::core_revision`] of the newest view.
    fn core_revision(&self) -> u64 {
        self.view().core_revision()
    }

    /// Waits until this node has applied every write that any node acknowledged before the call.
    fn read_barrier(&self) -> BoxFuture<'_, Result<ReadPoint, LedgerError>>;

    /// The starting point for a write, without a read barrier. `None` unless this node believes
    /// that it is the leader.
    ///
    /// A deposed leader's views may be stale. The caller may rely on what it read only after
    /// [`commit`](Self::commit) has validated the reads, or after a read barrier.
    fn write_point(&self) -> Option<ReadPoint>;

    /// Whether this node knows that it is not the leader, so that a commit would fail.
    fn follows(&self) -> bool {
        false
    }

    /// Whether this node's disk is full, so that it refuses ordinary writes.
    fn is_full(&self) -> bool {
        false
    }

    /// Completes once this node has applied `revision`. The default, for a ledger without a change
    /// history, never completes.
    fn wait_applied(&self, _revision: u64) -> BoxFuture<'_, ()> {
        Box::pin(std::future::pending())
    }

    /// Proposes `batch` and waits until this node has applied it. Only the leader can commit.
    fn commit(&self, batch: Batch) -> BoxFuture<'_, Result<Committed, LedgerError>>;

    /// Sets the cluster time back to `time_ms`, and commits `writes` in the same entry. Fails as
    /// `Invalid` unless the cluster's clocks agree on that time.
    fn set_time_back(
        &self,
        _writes: Vec<Write>,
        _time_ms: u64,
    ) -> BoxFuture<'_, Result<Committed, LedgerError>> {
        let refused = LedgerError::Invalid("the time cannot be set back".to_owned());
        Box::pin(std::future::ready(Err(refused)))
    }
}

/// A snapshot of the map at one revision. Reads never wait for the network.
pub trait LedgerView: Send + Sync {
    /// The revision of the snapshot.
    fn revision(&self) -> u64;

    /// A revision at or after the last write to a *core row*, such as a token or policy, under
    /// [`MountId::CORE`](crate::MountId::CORE). Views with the same core revision have identical
    /// core rows, so it can validate a cache of them.
    fn core_revision(&self) -> u64 {
        self.revision()
    }

    /// The cluster time at the view's revision, in Unix milliseconds.
    fn stamped_ms(&self) -> u64;

    /// The epoch, which starts at 1. Each restore and each quorum recovery increments it.
    fn epoch(&self) -> u64;

    /// The cluster time at which the epoch began, or 0 in the first. For a quorum recovery or forced
    /// promotion, that is the time of the last write before it.
    ///
    /// # Errors
    /// As [`Self::get`].
    fn epoch_began_ms(&self) -> Result<u64, LedgerError> {
        Ok(0)
    }

    /// The revision and time at which the epoch began, if a forced promotion or quorum recovery
    /// began it.
    ///
    /// # Errors
    /// As [`Self::get`].
    fn recovery(&self) -> Result<Option<ReadPoint>, LedgerError> {
        Ok(None)
    }

    /// Reads a row.
    ///
    /// # Errors
    /// `ViewExpired` if this revision is no longer retained, `Damaged` if storage is corrupt.
    fn get(&self, key: &Key) -> Result<Option<Row>, LedgerError>;

    /// The revision at which a child of `directory` was last added or removed; 0 if it is empty.
    ///
    /// # Errors
    /// As [`Self::get`].
    fn directory_revision(&self, directory: &[Bytes]) -> Result<u64, LedgerError>;

    /// Up to `limit` encrypted names of the [flat](Key::flat) rows in `directory`, in order,
    /// starting after `after`.
    ///
    /// # Errors
    /// As [`Self::get`].
    fn flat_names(
        &self,
        directory: &[Bytes],
        after: Option<&Bytes>,
        limit: usize,
    ) -> Result<Vec<Bytes>, LedgerError>;

    /// Up to `limit` children of `directory`, ordered by encrypted name, starting after `after`.
    ///
    /// # Errors
    /// As [`Self::get`].
    fn children(
        &self,
        directory: &[Bytes],
        after: Option<&Child>,
        limit: usize,
    ) -> Result<Vec<Child>, LedgerError>;

    /// Roughly `bytes_max` bytes of the events after a revision; `None` if the history lacks them.
    ///
    /// # Errors
    /// As [`Self::get`].
    fn events(&self, _after: u64, _bytes_max: usize) -> Result<Option<EventPage>, LedgerError> {
        Ok(None)
    }

    /// The number of rows directly in `directory`, and the encrypted names of its subdirectories.
    /// The default lists all children; the real ledger stores the count.
    ///
    /// # Errors
    /// As [`Self::get`].
    fn tally(&self, directory: &[Bytes]) -> Result<(u64, Vec<Bytes>), LedgerError> {
        let children = self.children(directory, None, usize::MAX)?;
        let (directories, rows): (Vec<_>, Vec<_>) =
            children.into_iter().partition(|child| child.directory);
        Ok((rows.len() as u64, directories.into_iter().map(|child| child.name).collect()))
    }
}
