//! The in-memory index from log index to position on disk.
//!
//! A *run* is a sequence of consecutive entries in one *segment*, a file of the log. Each run has a
//! table of offsets, which costs four bytes per entry.

use std::collections::VecDeque;
use std::io;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use prost::Message;

use super::format::{Extent, entry_body};
use super::segment::Segment;
use crate::v1::Entry;

/// The positions of all entries on disk.
#[derive(Default)]
pub(super) struct Index {
    /// Consecutive, oldest first.
    runs: VecDeque<Run>,
}

struct Run {
    segment: Arc<Segment>,
    first: u64,
    offsets: Vec<u32>,
    /// Offset at which the run's last record ends.
    end: u32,
}

/// An update of the index, caused by a written record.
pub(super) enum IndexChange {
    Entry {
        segment: Arc<Segment>,
        index: u64,
        extent: Extent,
    },
    /// Drops the entries from this index on.
    Truncate(u64),
    /// Drops the entries below this index.
    Purge(u64),
}

/// Consecutive entries that one read of a segment returns.
pub(super) struct Span {
    segment: Arc<Segment>,
    first: u64,
    offsets: Vec<u32>,
    end: u32,
}

impl Index {
    pub(super) fn apply(&mut self, change: IndexChange) {
        match change {
            IndexChange::Entry { segment, index, extent } => self.push(segment, index, extent),
            IndexChange::Truncate(from) => self.truncate(from),
            IndexChange::Purge(below) => {
                while self.runs.front().is_some_and(|run| run.next() <= below) {
                    self.runs.pop_front();
                }
            }
        }
    }

    /// Whether the index contains every entry of `range`, and none after it.
    pub(super) fn covers(&self, range: &Range<u64>) -> bool {
        if range.is_empty() {
            return true;
        }
        let consecutive =
            self.runs.iter().zip(self.runs.iter().skip(1)).all(|(a, b)| a.next() == b.first);
        let begins = self.runs.front().is_some_and(|run| run.first <= range.start);
        let ends = self.runs.back().is_some_and(|run| run.next() == range.end);
        consecutive && begins && ends
    }

    /// The oldest segment that holds an entry.
    pub(super) fn oldest_segment(&self) -> Option<u64> {
        self.runs.iter().map(|run| run.segment.sequence).min()
    }

    /// The bytes on disk that the entries of `range` span.
    pub(super) fn bytes_of(&self, range: &Range<u64>) -> u64 {
        self.runs.iter().map(|run| run.bytes_of(range)).sum()
    }

    /// The last index and the used bytes of each segment but the newest, oldest first.
    pub(super) fn closed_segments(&self) -> Vec<(u64, u64)> {
        let closed = self.runs.iter().take(self.runs.len().saturating_sub(1));
        closed.map(|run| (run.next() - 1, run.end.into())).collect()
    }

    /// Plans the reads for `range`, up to `bytes_max` but for at least one entry. Also returns
    /// their total size.
    pub(super) fn plan(&self, range: Range<u64>, bytes_max: usize) -> (Vec<Span>, usize) {
        let (mut spans, mut bytes, mut next) = (Vec::new(), 0, range.start);
        let start = self.runs.partition_point(|run| run.next() <= range.start);
        for run in self.runs.range(start..) {
            let first = spans.is_empty();
            if next >= range.end || (bytes >= bytes_max && !first) || run.first > next {
                break;
            }
            let span = run.span(next..range.end, bytes_max - bytes, first);
            if span.offsets.is_empty() {
                break;
            }
            next = span.next();
            bytes += span.bytes();
            spans.push(span);
        }
        (spans, bytes)
    }

    fn push(&mut self, segment: Arc<Segment>, index: u64, extent: Extent) {
        if let Some(run) = self.runs.back_mut()
            && run.segment.sequence == segment.sequence
            && run.next() == index
        {
            run.offsets.push(extent.from);
            run.end = extent.to;
            return;
        }
        self.runs.push_back(Run {
            segment,
            first: index,
            offsets: vec![extent.from],
            end: extent.to,
        });
    }

    fn truncate(&mut self, from: u64) {
        while self.runs.back().is_some_and(|run| run.first >= from) {
            self.runs.pop_back();
        }
        if let Some(run) = self.runs.back_mut()
            && run.next() > from
        {
            let kept = usize::try_from(from - run.first).expect("less than the table's length");
            run.end = run.offsets[kept];
            run.offsets.truncate(kept);
        }
    }
}

impl Run {
    fn next(&self) -> u64 {
        self.first + self.offsets.len() as u64
    }

    /// The size on disk of the entries of `range` that are in this run.
    fn bytes_of(&self, range: &Range<u64>) -> u64 {
        let offset_of = |index: u64| {
            let position = usize::try_from(index.saturating_sub(self.first)).ok();
            position.and_then(|position| self.offsets.get(position)).copied().unwrap_or(self.end)
        };
        u64::from(offset_of(range.end).saturating_sub(offset_of(range.start)))
    }

    /// The part of `range` in this run that fits `bytes_max`. With `at_least_one`, the first entry
    /// may exceed the limit.
    fn span(&self, range: Range<u64>, bytes_max: usize, at_least_one: bool) -> Span {
        let from = usize::try_from(range.start - self.first).expect("inside the table");
        let to =
            usize::try_from(range.end.min(self.next()) - self.first).expect("inside the table");
        let begin = self.offsets[from] as usize;
        let fits = |last: &usize| self.end_of(*last) as usize - begin <= bytes_max;
        let count = (from..to).take_while(fits).count();
        let count = if at_least_one { count.max(1) } else { count };
        let offsets = self.offsets[from..from + count].to_vec();
        let end = if count == 0 { self.offsets[from] } else { self.end_of(from + count - 1) };
        Span { segment: Arc::clone(&self.segment), first: range.start, offsets, end }
    }

    /// An upper bound for the end offset of the run's record number `position`.
    fn end_of(&self, position: usize) -> u32 {
        self.offsets.get(position + 1).copied().unwrap_or(self.end)
    }
}

impl Span {
    pub(super) fn next(&self) -> u64 {
        self.first + self.offsets.len() as u64
    }

    fn bytes(&self) -> usize {
        self.offsets.first().map_or(0, |first| (self.end - first) as usize)
    }

    /// Reads the entries with a single file read. Their payloads share its buffer.
    pub(super) fn read_into(&self, entries: &mut Vec<Entry>) -> io::Result<()> {
        let Some(base) = self.offsets.first().copied() else { return Ok(()) };
        let mut buffer = vec![0; self.bytes()];
        let read = self.segment.file.read_at(u64::from(base), &mut buffer)?;
        buffer.truncate(read);
        let bytes = Bytes::from(buffer);
        for (index, offset) in (self.first..).zip(&self.offsets) {
            let body = entry_body(&bytes, base, self.segment.sequence, *offset)
                .ok_or_else(|| self.damage(index))?;
            entries.push(self.decode(index, body)?);
        }
        Ok(())
    }

    /// Decodes an entry and rejects unknown fields. The decoder skips such fields, so they show as
    /// a re-encoded length that is shorter than the input.
    fn decode(&self, index: u64, body: Bytes) -> io::Result<Entry> {
        let length = body.len();
        let entry = Entry::decode(body)
            .ok()
            .filter(|entry| entry.id.is_some_and(|id| id.index == index))
            .ok_or_else(|| self.damage(index))?;
        if entry.encoded_len() != length {
            let what = "has a field that this version does not support: run the newer version that wrote it";
            return Err(invalid(format!("{}: entry {index} {what}", self.segment.path)));
        }
        Ok(entry)
    }

    fn damage(&self, index: u64) -> io::Error {
        invalid(format!(
            "{} is damaged: entry {index} is corrupt: {}",
            self.segment.path,
            super::REMEDY
        ))
    }
}

fn invalid(what: String) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, what)
}
