//! Appends batches to the active segment, and rotates segments.
//!
//! The *journal* is the log's records on disk, split into *segment* files. A *group* is the queued
//! operations that are committed together. It is written as one or more *batches*, each with one
//! write and one sync. The *sync mark* is a small file that names the last synced batch.

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;

use prost::Message;

use super::format::{
    ALIGNMENT, BATCH_HEADER_BYTES, Batch, Extent, Kind, RECORD_HEADER_BYTES, Truncated,
};
use super::group::{Group, WriteError};
use super::index::IndexChange;
use super::metrics::LogEvent;
use super::preallocator::{NEXT_PATH, Preallocator};
use super::segment::{BATCHES_OFFSET, Segment, SegmentHeader};
use super::shared::{Committed, Operation};
use super::summary::{Step, Summary};
use super::sync_mark::{SyncMark, SyncMarkFile};
use crate::disk::Disk;

/// A larger group is split into several batches.
const BATCH_BYTES_MAX: usize = 8 << 20;

type Observer<'a> = &'a dyn Fn(LogEvent);

/// The write side of the journal. It must not be used after [`WriteError::Failed`].
pub(super) struct Journal {
    pub(super) disk: Arc<dyn Disk>,
    pub(super) boot_id: Vec<u8>,
    pub(super) preallocator: Preallocator,
    pub(super) mark: SyncMarkFile,
    /// Sequence numbers and paths of the closed segments, oldest first.
    pub(super) closed: VecDeque<(u64, String)>,
    pub(super) active: Arc<Segment>,
    /// Length of the active segment.
    pub(super) length: u64,
    /// Offset of the next batch in the active segment.
    pub(super) end: u64,
    pub(super) last_batch: u64,
    pub(super) summary: Summary,
    /// Records that are not written yet. They will start at `end`.
    pub(super) batch: Batch,
}

impl Journal {
    pub(super) fn summary(&self) -> Summary {
        self.summary
    }

    /// Writes and syncs the remaining operations of a group, in order.
    pub(super) fn commit(
        &mut self,
        group: &mut Group,
        observer: Observer<'_>,
    ) -> Result<(), WriteError> {
        while self.put_next(group, observer)? {}
        let committed = &mut group.committed;
        if !self.batch.is_empty() {
            self.flush(committed, observer)?;
        }
        committed.segments = self.closed.len() as u64 + 1;
        committed.last = self.summary.last;
        Ok(())
    }

    /// Deletes the closed segments before `oldest`, the oldest segment that holds an entry. `None`
    /// deletes all closed segments.
    pub(super) fn remove_before(&mut self, oldest: Option<u64>) {
        let oldest = oldest.unwrap_or(self.active.sequence);
        let mut paths = Vec::new();
        while let Some((_, path)) = self.closed.pop_front_if(|(sequence, _)| *sequence < oldest) {
            paths.push(path);
        }
        if !paths.is_empty() {
            self.preallocator.remove(paths);
        }
    }

    pub(super) fn start_thread(&mut self) -> io::Result<()> {
        self.preallocator.start_thread()
    }

    pub(super) fn stop_thread(&mut self) {
        self.preallocator.stop_thread();
    }

    /// Records the last synced batch in the sync mark.
    pub(super) fn write_mark(&mut self) -> io::Result<()> {
        self.mark.write(SyncMark {
            batch: self.last_batch,
            last: self.summary.last,
            vote: self.summary.vote,
            boot_id: self.boot_id.clone(),
            segment: self.active.sequence,
            ..SyncMark::default()
        })
    }

    /// Adds the group's next operation to the journal. Returns false if none is left.
    fn put_next(&mut self, group: &mut Group, observer: Observer<'_>) -> Result<bool, WriteError> {
        let Group { queued, committed, operations, entries } = group;
        let Some(next) = queued.get(*operations) else { return Ok(false) };
        self.put_operation(&next.operation, entries, committed, observer)?;
        *operations += 1;
        *entries = 0;
        Ok(true)
    }

    /// Adds an operation to the journal. An append skips its first `entries`, which were added by
    /// an earlier attempt.
    fn put_operation(
        &mut self,
        operation: &Operation,
        entries: &mut usize,
        committed: &mut Committed,
        observer: Observer<'_>,
    ) -> Result<(), WriteError> {
        match operation {
            Operation::Append(all) => {
                while let Some(entry) = all.get(*entries) {
                    let extent = self.put(Kind::Entry, entry, committed, observer)?;
                    let id = entry.id.expect("the queue rejects entries without an ID");
                    self.summary.apply(&Step::Entry(id));
                    let segment = Arc::clone(&self.active);
                    let change = IndexChange::Entry { segment, index: id.index, extent };
                    committed.changes.push(change);
                    committed.entries += 1;
                    *entries += 1;
                }
            }
            Operation::Vote(vote) => {
                self.put(Kind::Vote, vote, committed, observer)?;
                self.summary.apply(&Step::Vote(*vote));
            }
            Operation::Truncate(last) => {
                let record = Truncated { last: *last };
                self.put(Kind::Truncated, &record, committed, observer)?;
                self.summary.apply(&Step::Truncate(*last));
                committed.changes.push(IndexChange::Truncate(self.summary.next_index()));
            }
            Operation::Purge(through) => {
                self.put(Kind::Purged, through, committed, observer)?;
                self.summary.apply(&Step::Purge(*through));
                committed.changes.push(IndexChange::Purge(self.summary.first_unpurged()));
            }
            Operation::Reject(_) => {}
        }
        Ok(())
    }

    /// Adds a record to the current batch, or to a new one if it does not fit. If there is no space
    /// for a new segment, the record is not added and all earlier records are durable.
    fn put(
        &mut self,
        kind: Kind,
        message: &impl Message,
        committed: &mut Committed,
        observer: Observer<'_>,
    ) -> Result<Extent, WriteError> {
        let bytes = (RECORD_HEADER_BYTES + message.encoded_len()).next_multiple_of(ALIGNMENT);
        let fits = self.has_room(bytes) && self.batch.len() + bytes <= BATCH_BYTES_MAX;
        if !fits && !self.batch.is_empty() {
            self.flush(committed, observer)?;
        }
        if !self.has_room(bytes) {
            self.rotate(BATCH_HEADER_BYTES + bytes, observer)?;
        }
        Ok(self.batch.put(kind, message))
    }

    /// Writes and syncs the current batch, updates the sync mark, and starts the next batch.
    fn flush(&mut self, committed: &mut Committed, observer: Observer<'_>) -> io::Result<()> {
        let number = self.last_batch + 1;
        let bytes = self.batch.finish(number);
        observer(LogEvent::WriteBegins { bytes: bytes.len() });
        self.active.file.write_at(self.end, bytes)?;
        observer(LogEvent::SyncBegins);
        let synced = self.active.file.sync();
        observer(LogEvent::SyncEnded { succeeded: synced.is_ok() });
        synced?;
        committed.syncs += 1;
        committed.bytes += bytes.len() as u64;
        self.end += bytes.len() as u64;
        self.last_batch = number;
        self.batch.reset(self.active.sequence, self.end);
        self.write_mark()
    }

    /// Switches to a new segment with room for at least `bytes`. **The batch must be empty.**
    fn rotate(&mut self, bytes: usize, observer: Observer<'_>) -> Result<(), WriteError> {
        let file = self
            .preallocator
            .take((BATCHES_OFFSET + bytes) as u64)
            .map_err(WriteError::retryable)?;
        let header = SegmentHeader {
            sequence: self.active.sequence + 1,
            first_batch: self.last_batch + 1,
            summary: Some(self.summary),
        };
        let length = file.len()?;
        let segment = Segment::install(self.disk.as_ref(), file, NEXT_PATH, &header)?;
        self.length = length;
        let old = std::mem::replace(&mut self.active, Arc::new(segment));
        self.closed.push_back((old.sequence, old.path.clone()));
        self.end = BATCHES_OFFSET as u64;
        self.batch.reset(self.active.sequence, self.end);
        // Sync the mark before anything in the new segment is acknowledged. Otherwise, losing the
        // segment would leave a shorter log that looks intact.
        self.write_mark()?;
        self.mark.sync()?;
        observer(LogEvent::SegmentBegan { sequence: header.sequence });
        Ok(self.preallocator.begin_next(Arc::downgrade(&old))?)
    }

    /// Whether the active segment has room for the current batch plus `bytes`.
    fn has_room(&self, bytes: usize) -> bool {
        self.end.saturating_add((self.batch.len() + bytes) as u64) <= self.length
    }
}
