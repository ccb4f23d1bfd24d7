//! State shared by the log's handles and its writer: the queue, the cache of recent entries, and
//! the index of entries on disk.
//!
//! Handles queue *operations*: appends, votes, truncations and purges. The writer commits several
//! at once, as a *group*.

use std::collections::VecDeque;
use std::io;
use std::ops::Range;
use std::sync::{Arc, Condvar, Mutex, MutexGuard};
use std::time::Duration;

use prost::Message;

use super::cache::{Cache, record_bytes};
use super::index::{Index, IndexChange, Span};
use super::metrics::{LogMetrics, LogProgress};
use super::summary::{Step, Summary};
use super::synced::Synced;
use super::{Done, GROUP_BYTES_MAX, RECORD_BYTES_MAX};
use crate::v1::{Entry, LogId, Vote};

/// An operation for the writer.
pub(super) enum Operation {
    Append(Vec<Entry>),
    Vote(Vote),
    Truncate(Option<LogId>),
    Purge(LogId),
    /// An invalid operation. It writes nothing, and only its own callback receives the error.
    Reject(io::Error),
}

/// A queued operation with its sequence number and callback.
pub(super) struct Queued {
    pub(super) operation_id: u64,
    pub(super) operation: Operation,
    bytes: usize,
    pub(super) callback: Callback,
}

/// Calls a [`Done`] exactly once. If it is dropped first, it reports an error.
pub(super) struct Callback(Option<Done>);

/// Why the log accepts no more operations. Unlike an [`io::Error`], it can be cloned.
#[derive(Debug, Clone)]
pub(super) struct CloseReason {
    kind: io::ErrorKind,
    message: String,
}

/// What a group changed on disk.
#[derive(Default)]
pub(super) struct Committed {
    /// The newest durable entry after the group.
    pub(super) last: Option<LogId>,
    pub(super) changes: Vec<IndexChange>,
    pub(super) entries: u64,
    pub(super) syncs: u64,
    pub(super) bytes: u64,
    pub(super) segments: u64,
}

type Waker = Arc<dyn Fn() + Send + Sync>;

pub(super) struct Shared {
    state: Mutex<State>,
    queued: Condvar,
    cache_bytes_max: usize,
}

struct State {
    /// Needs no limit of its own, because Raft bounds its outstanding appends.
    queue: VecDeque<Queued>,
    queued_bytes: usize,
    operation_id: u64,
    /// Reflects all submitted operations, including queued ones.
    summary: Summary,
    cache: Cache,
    /// Reflects only completed operations.
    index: Index,
    on_disk: Synced,
    /// Whether the writer is waiting for disk space.
    full: bool,
    close_reason: Option<CloseReason>,
    waker: Option<Waker>,
    metrics: LogMetrics,
}

/// The sources of a read: byte ranges on disk, followed by entries from the cache.
pub(super) struct ReadPlan {
    pub(super) spans: Vec<Span>,
    pub(super) cached: Vec<Entry>,
}

impl Shared {
    pub(super) fn new(summary: Summary, index: Index, cache_bytes_max: usize) -> Self {
        let state = State {
            on_disk: Synced::new(summary.last),
            full: false,
            queue: VecDeque::new(),
            queued_bytes: 0,
            operation_id: 0,
            summary,
            cache: Cache::default(),
            index,
            close_reason: None,
            waker: None,
            metrics: LogMetrics::default(),
        };
        Self { state: Mutex::new(state), queued: Condvar::new(), cache_bytes_max }
    }

    pub(super) fn summary(&self) -> Summary {
        self.state().summary
    }

    pub(super) fn append(&self, entries: Vec<Entry>, done: Done) {
        self.submit(done, |state, operation_id| state.append(entries, operation_id));
    }

    pub(super) fn save_vote(&self, vote: Vote, done: Done) {
        self.submit(done, |state, _| {
            state.summary.apply(&Step::Vote(vote));
            (Operation::Vote(vote), record_bytes(vote.encoded_len()))
        });
    }

    pub(super) fn truncate(&self, last: Option<LogId>, done: Done) {
        self.submit(done, |state, operation_id| {
            state.summary.apply(&Step::Truncate(last));
            let next = state.summary.next_index();
            state.cache.truncate(next);
            state.on_disk.truncate(operation_id, state.summary.last);
            (Operation::Truncate(last), record_bytes(0))
        });
    }

    pub(super) fn purge(&self, through: LogId, done: Done) {
        self.submit(done, |state, _| {
            state.summary.apply(&Step::Purge(through));
            let below = state.summary.first_unpurged();
            state.cache.purge(below);
            (Operation::Purge(through), record_bytes(0))
        });
    }

    /// Locates up to `bytes_max` of the entries in `range`, without any I/O.
    pub(super) fn find(&self, range: Range<u64>, bytes_max: usize) -> ReadPlan {
        let state = self.state();
        let stored = state.summary.range();
        if !stored.contains(&range.start) {
            return ReadPlan { spans: Vec::new(), cached: Vec::new() };
        }
        let end = range.end.min(stored.end);
        let cached_from = state.cache.first_index().unwrap_or(stored.end);
        let on_disk = range.start..end.min(cached_from);
        if on_disk.is_empty() {
            let cached = state.cache.read(range.start..end, bytes_max, true);
            return ReadPlan { spans: Vec::new(), cached };
        }
        let (spans, bytes) = state.index.plan(on_disk.clone(), bytes_max);
        let is_complete = spans.last().is_some_and(|span| span.next() == on_disk.end);
        let cached = if is_complete {
            state.cache.read(on_disk.end..end, bytes_max.saturating_sub(bytes), false)
        } else {
            Vec::new()
        };
        ReadPlan { spans, cached }
    }

    pub(super) fn bytes_of(&self, range: &Range<u64>) -> u64 {
        self.state().index.bytes_of(range)
    }

    pub(super) fn closed_segments(&self) -> Vec<(u64, u64)> {
        self.state().index.closed_segments()
    }

    pub(super) fn set_waker(&self, waker: Waker) {
        self.state().waker = Some(waker);
    }

    pub(super) fn synced(&self) -> Option<LogId> {
        self.state().on_disk.last()
    }

    pub(super) fn progress(&self) -> LogProgress {
        let state = self.state();
        LogProgress {
            last: state.summary.last,
            synced: state.on_disk.last(),
            asked: state.operation_id,
            answered: state.on_disk.operation_id(),
            full: state.full,
        }
    }

    pub(super) fn metrics(&self) -> LogMetrics {
        let state = self.state();
        LogMetrics {
            queued_operations: state.queue.len() as u64,
            queued_bytes: state.queued_bytes as u64,
            cache_bytes: state.cache.bytes() as u64,
            ..state.metrics
        }
    }

    /// Rejects further operations. Queued ones are still written.
    pub(super) fn close(&self) {
        let mut state = self.state();
        state.close_reason.get_or_insert_with(|| CloseReason {
            kind: io::ErrorKind::BrokenPipe,
            message: "the log was closed: start the node again".to_owned(),
        });
        let waker = state.waker.clone();
        drop(state);
        self.wake(waker);
    }

    /// Blocks until an operation is queued. Returns false once the log is closed and drained.
    pub(super) fn wait(&self) -> bool {
        let mut state = self.state();
        while state.queue.is_empty() && state.close_reason.is_none() {
            state = self.queued.wait(state).expect("the lock is not poisoned");
        }
        !state.queue.is_empty()
    }

    /// Sleeps for `pause`. Returns false as soon as the log is closed.
    pub(super) fn pause(&self, pause: Duration) -> bool {
        let open = |state: &mut State| state.close_reason.is_none();
        let state = self.state();
        let (mut state, _) =
            self.queued.wait_timeout_while(state, pause, open).expect("the lock is not poisoned");
        open(&mut state)
    }

    pub(super) fn set_full(&self, full: bool) {
        self.state().full = full;
    }

    /// Dequeues the operations of the next group commit.
    pub(super) fn take_group(&self) -> Vec<Queued> {
        let mut state = self.state();
        let mut bytes = 0;
        let fits = |queued: &&Queued| {
            let first = bytes == 0;
            bytes += queued.bytes;
            first || bytes <= GROUP_BYTES_MAX
        };
        let count = state.queue.iter().take_while(fits).count();
        let group: Vec<_> = state.queue.drain(..count).collect();
        state.queued_bytes -= group.iter().map(|queued| queued.bytes).sum::<usize>();
        group
    }

    /// Applies a durable group to the index, the cache and the metrics. Returns the oldest segment
    /// that still holds an entry.
    pub(super) fn complete(&self, group: &[Queued], committed: Committed) -> Option<u64> {
        let mut state = self.state();
        let metrics = &mut state.metrics;
        metrics.groups += 1;
        metrics.operations += group.len() as u64;
        metrics.entries += committed.entries;
        metrics.syncs += committed.syncs;
        metrics.bytes += committed.bytes;
        metrics.segments = committed.segments;
        for change in committed.changes {
            state.index.apply(change);
        }
        if let Some(last) = group.last() {
            state.cache.evict(self.cache_bytes_max, last.operation_id);
            state.on_disk.complete(last.operation_id, committed.last);
        }
        state.index.oldest_segment()
    }

    /// Closes the log permanently and returns the operations that are still queued.
    pub(super) fn fail(&self, close_reason: CloseReason) -> Vec<Queued> {
        let mut state = self.state();
        state.close_reason = Some(close_reason);
        state.queued_bytes = 0;
        let rest = state.queue.drain(..).collect();
        drop(state);
        self.queued.notify_all();
        rest
    }

    fn submit(&self, done: Done, make: impl FnOnce(&mut State, u64) -> (Operation, usize)) {
        let callback = Callback(Some(done));
        let mut state = self.state();
        if let Some(close_reason) = state.close_reason.clone() {
            drop(state);
            return callback.call(Err(close_reason.to_error()));
        }
        state.operation_id += 1;
        let operation_id = state.operation_id;
        let (operation, bytes) = make(&mut state, operation_id);
        state.queued_bytes += bytes;
        state.queue.push_back(Queued { operation_id, operation, bytes, callback });
        let waker = state.waker.clone();
        drop(state);
        self.wake(waker);
    }

    fn wake(&self, waker: Option<Waker>) {
        self.queued.notify_all();
        if let Some(waker) = waker {
            waker();
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("the lock is not poisoned")
    }
}

impl State {
    /// Validates entries and adds all or none of them to the cache. Returns the operation to queue
    /// and its size.
    fn append(&mut self, entries: Vec<Entry>, operation_id: u64) -> (Operation, usize) {
        let mut summary = self.summary;
        let mut bytes = 0;
        let mut sizes = Vec::with_capacity(entries.len());
        for entry in &entries {
            match entry.id {
                Some(id) if summary.accepts(id.index) => summary.apply(&Step::Entry(id)),
                id => return (reject_out_of_order(id, summary.last), record_bytes(0)),
            }
            let encoded = entry.encoded_len();
            if encoded > RECORD_BYTES_MAX {
                return (reject_oversized(encoded), record_bytes(0));
            }
            sizes.push(record_bytes(encoded));
            bytes += record_bytes(encoded);
        }
        for (entry, record_bytes) in entries.iter().zip(sizes) {
            let index = entry.id.map_or(0, |id| id.index);
            self.cache.push(entry.clone(), index, record_bytes, operation_id);
        }
        self.summary = summary;
        (Operation::Append(entries), bytes.max(1))
    }
}

fn reject_out_of_order(id: Option<LogId>, last: Option<LogId>) -> Operation {
    let message = format!("an entry {id:?} cannot follow {last:?}: append entries in order");
    Operation::Reject(io::Error::new(io::ErrorKind::InvalidInput, message))
}

fn reject_oversized(encoded: usize) -> Operation {
    let message = format!(
        "an entry of {encoded} bytes exceeds the limit of {RECORD_BYTES_MAX}: propose smaller ones"
    );
    Operation::Reject(io::Error::new(io::ErrorKind::InvalidInput, message))
}

impl Callback {
    pub(super) fn call(mut self, result: io::Result<()>) {
        if let Some(done) = self.0.take() {
            done(result);
        }
    }
}

impl Drop for Callback {
    fn drop(&mut self) {
        if let Some(done) = self.0.take() {
            done(Err(CloseReason::writer_stopped().to_error()));
        }
    }
}

impl CloseReason {
    pub(super) fn after(error: &io::Error) -> Self {
        Self {
            kind: error.kind(),
            message: format!(
                "a log write failed and the state on disk is unknown; restart this node: {error}"
            ),
        }
    }

    pub(super) fn writer_stopped() -> Self {
        Self {
            kind: io::ErrorKind::BrokenPipe,
            message: "the log writer has stopped: restart this node".to_owned(),
        }
    }

    pub(super) fn to_error(&self) -> io::Error {
        io::Error::new(self.kind, self.message.clone())
    }
}
