//! Implements openraft's log storage on [`Log`].
//!
//! Appends, votes, truncations and purges enter one FIFO queue. Its writer, a thread in the server
//! or a step in the simulation, runs a callback when an operation is on disk. openraft waits for
//! exactly that callback.
//!
//! openraft collects a whole range of committed entries in memory before it applies the first, and
//! after a restart that range is the whole log. So only replication receives commands from here.
//! Every other read returns entries with empty commands, and the state machine reads the real ones
//! from the log as it applies them.

use std::fmt::Debug;
use std::io;
use std::marker::PhantomData;
use std::ops::{Bound, Range, RangeBounds};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use conclave_store::log::{Done, Log};
use futures::Stream;
use openraft::storage::{IOFlushed, LogState, RaftLogStorage};
use openraft::{AsyncRuntime, OptionalSend, RaftLogReader};
use tokio::sync::oneshot;

use crate::convert::{decode, encode};
use crate::progress::Progress;
use crate::types::{CommandBytes, Entry, LogId, Payload, TypeConfig, Vote};

/// The size at which an append request takes no more entries. Even with a maximum-size command on
/// top, a request stays well below gRPC's 4 MiB limit.
///
/// This also bounds a catching-up follower's memory: openraft buffers up to 64 requests of a stream
/// before the first is on disk.
const APPEND_BYTES: usize = 256 * 1024;
/// The size of one log read when scanning or applying. Entries share the read buffer, so retaining
/// part of one entry keeps the whole buffer alive.
pub(crate) const READ_BYTES: usize = 256 * 1024;

/// openraft's write access to the log and the vote.
pub(crate) struct LogStorage<R> {
    log: Log,
    /// The highest term for which this node's vote is on disk.
    vote_saved: Arc<Progress>,
    /// The lowest index that was appended since the start. No proposer waits for an earlier entry.
    first_appended: Arc<AtomicU64>,
    runtime: PhantomData<fn() -> R>,
}

/// openraft's read access to the log. Each replication stream and the apply loop has its own.
pub(crate) struct LogReader<R> {
    log: Log,
    first_appended: Arc<AtomicU64>,
    runtime: PhantomData<fn() -> R>,
}

impl<R> LogStorage<R> {
    pub(crate) fn new(log: Log) -> Self {
        let vote_saved = Arc::new(Progress::at(log.vote().map_or(0, |vote| vote.term)));
        let first_appended = Arc::new(AtomicU64::new(u64::MAX));
        Self { log, vote_saved, first_appended, runtime: PhantomData }
    }

    pub(crate) fn vote_saved(&self) -> Arc<Progress> {
        self.vote_saved.clone()
    }
}

impl<R: AsyncRuntime> RaftLogStorage<TypeConfig<R>> for LogStorage<R> {
    type LogReader = LogReader<R>;

    async fn get_log_state(&mut self) -> io::Result<LogState<TypeConfig<R>>> {
        let state = self.log.state();
        Ok(LogState {
            last_purged_log_id: decode::log_id_option(state.purged.as_ref()),
            last_log_id: decode::log_id_option(state.last.as_ref()),
        })
    }

    async fn get_log_reader(&mut self) -> LogReader<R> {
        let first_appended = self.first_appended.clone();
        LogReader { log: self.log.clone(), first_appended, runtime: PhantomData }
    }

    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        let (done, on_disk) = sync_callback();
        self.log.save_vote(encode::vote(vote), done);
        wait_for_sync(on_disk).await?;
        self.vote_saved.raise(vote.leader_id.term);
        Ok(())
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<TypeConfig<R>>) -> io::Result<()>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let mut flushed = FlushGuard(Some(callback));
        let entries = Vec::from_iter(entries.into_iter().map(|entry| encode::entry(&entry)));
        if let Some(first) = entries.first().and_then(|entry| entry.id) {
            self.first_appended.fetch_min(first.index, Ordering::SeqCst);
        }
        self.log.append(entries, Box::new(move |result| flushed.complete(result)));
        Ok(())
    }

    async fn truncate_after(&mut self, last: Option<LogId>) -> io::Result<()> {
        let (done, on_disk) = sync_callback();
        self.log.truncate_after(encode::log_id_option(last.as_ref()), done);
        wait_for_sync(on_disk).await
    }

    async fn purge(&mut self, through: LogId) -> io::Result<()> {
        let (done, on_disk) = sync_callback();
        self.log.purge(encode::log_id(&through), done);
        wait_for_sync(on_disk).await
    }
}

impl<R: AsyncRuntime> RaftLogReader<TypeConfig<R>> for LogReader<R> {
    /// Returns entries **without their commands**. openraft looks for log IDs and memberships here.
    async fn try_get_log_entries<B: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: B,
    ) -> io::Result<Vec<Entry>> {
        let Range { start, end } = bounds(&self.log, &range);
        let first = self.log.state().purged.map_or(0, |purged| purged.index + 1);
        read_without_commands(&self.log, start.max(first)..end)
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        Ok(self.log.vote().as_ref().map(decode::vote))
    }

    /// Returns no entries, rather than an error, if `start` has been purged.
    ///
    /// A leader can purge as soon as a replication stream reports an error, while that stream still
    /// tries to send earlier entries. An error here would stop the leader. openraft turns an empty
    /// result into a heartbeat, and learns from the response what the peer needs.
    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<Entry>> {
        if self.log.state().purged.is_some_and(|purged| start <= purged.index) {
            return Ok(Vec::new());
        }
        read_from(&self.log, bounds(&self.log, &(start..end)), APPEND_BYTES)
    }

    /// Returns the entries to apply, **without their commands**.
    ///
    /// openraft needs only those for which a proposer may wait, and the last. The log from before
    /// the start is therefore left out, however long it is, and the state machine fills the gap.
    /// Later entries arrive in runs that the limits on proposals and append requests bound.
    async fn entries_stream<B>(
        &mut self,
        range: B,
    ) -> impl Stream<Item = io::Result<Entry>> + OptionalSend
    where
        B: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        let Range { start, end } = bounds(&self.log, &range);
        let needed = self.first_appended.load(Ordering::SeqCst).min(end.saturating_sub(1));
        let entries = if needed > start {
            // An empty state machine accepts any first entry, so it would not notice a missing one.
            read_from(&self.log, start..end, 1)
                .and_then(|_| read_without_commands(&self.log, needed..end))
        } else {
            read_without_commands(&self.log, start..end)
        };
        futures::stream::iter(match entries {
            Ok(entries) => entries.into_iter().map(Ok).collect(),
            Err(error) => vec![Err(error)],
        })
    }
}

/// Reads all entries of `range` and empties their commands, holding one read buffer at a time.
fn read_without_commands(log: &Log, mut range: Range<u64>) -> io::Result<Vec<Entry>> {
    let mut entries = Vec::new();
    while !range.is_empty() {
        for mut entry in read_from(log, range.clone(), READ_BYTES)? {
            if let Payload::Normal(command) = &mut entry.payload {
                *command = CommandBytes(Bytes::new());
            }
            entries.push(entry);
            range.start += 1;
        }
    }
    Ok(entries)
}

/// Reads entries from exactly `range.start`. A missing first entry is an error, because a later
/// entry would otherwise be sent or applied in its place.
fn read_from(log: &Log, range: Range<u64>, bytes_max: usize) -> io::Result<Vec<Entry>> {
    let start = range.start;
    let entries = read(log, range.clone(), bytes_max)?;
    match entries.first() {
        None if range.is_empty() => Ok(entries),
        Some(first) if first.log_id.index == start => Ok(entries),
        None | Some(_) => Err(io::Error::other(format!("entry {start} is not in the log"))),
    }
}

fn read(log: &Log, range: Range<u64>, bytes_max: usize) -> io::Result<Vec<Entry>> {
    if range.is_empty() {
        return Ok(Vec::new());
    }
    decode::entries(log.read(range, bytes_max)?).map_err(io::Error::other)
}

/// Converts range bounds to an index range, clamped to the end of the log.
fn bounds(log: &Log, range: &impl RangeBounds<u64>) -> Range<u64> {
    let start = match range.start_bound() {
        Bound::Included(start) => *start,
        Bound::Excluded(before) => before.saturating_add(1),
        Bound::Unbounded => 0,
    };
    let end = match range.end_bound() {
        Bound::Included(last) => last.saturating_add(1),
        Bound::Excluded(end) => *end,
        Bound::Unbounded => u64::MAX,
    };
    let after_last = log.state().last.map_or(0, |last| last.index + 1);
    start..end.min(after_last)
}

/// Completes openraft's flush callback exactly once, even if the log writer drops it. A lost
/// callback would stall commits silently and forever.
struct FlushGuard<R: AsyncRuntime>(Option<IOFlushed<TypeConfig<R>>>);

impl<R: AsyncRuntime> FlushGuard<R> {
    fn complete(&mut self, result: io::Result<()>) {
        if let Some(callback) = self.0.take() {
            callback.io_completed(result);
        }
    }
}

impl<R: AsyncRuntime> Drop for FlushGuard<R> {
    fn drop(&mut self) {
        self.complete(Err(writer_ended()));
    }
}

fn sync_callback() -> (Done, oneshot::Receiver<io::Result<()>>) {
    let (sender, receiver) = oneshot::channel();
    // The receiver is dropped only when Raft has stopped, so a failed send can be ignored.
    (Box::new(move |result| drop(sender.send(result))), receiver)
}

async fn wait_for_sync(on_disk: oneshot::Receiver<io::Result<()>>) -> io::Result<()> {
    on_disk.await.unwrap_or_else(|_| Err(writer_ended()))
}

fn writer_ended() -> io::Error {
    io::Error::other("the log writer stopped before the operation was on disk")
}

#[cfg(test)]
mod tests;
