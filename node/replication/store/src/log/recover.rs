//! Crash recovery: replays the segments, discards a torn tail, and rejects a corrupt log.
//!
//! The *journal* is the log's *segment* files. A *batch* is one synced write to a segment, and a
//! *torn tail* is what a crash left of an unfinished one. The *sync mark* is a small file that
//! names the last synced batch. The [parent module](super) states the rules.

use std::collections::VecDeque;
use std::io;
use std::ops::Range;
use std::sync::Arc;

use prost::Message;

use super::format::{Batch, Kind, ReadBatch, ReadRecord, Truncated, find_later_batch};
use super::group::WriteError;
use super::index::{Index, IndexChange};
use super::journal::Journal;
use super::preallocator::{NEXT_PATH, Preallocator};
use super::segment::{BATCHES_OFFSET, Segment, SegmentHeader, sequence_of};
use super::summary::{Step, Summary};
use super::sync_mark::{self, SyncMark, SyncMarkFile};
use super::{DIRECTORY, LogConfig, LogError, SEGMENT_BYTES_MAX, SEGMENT_BYTES_MIN, damaged};
use crate::disk::{Disk, File, Open};
use crate::v1::{LogId, Vote};

/// Replays the journal, or creates one if there is none.
pub(super) fn recover(
    disk: Arc<dyn Disk>,
    config: &LogConfig,
) -> Result<(Journal, Index), LogError> {
    disk.create_dir(DIRECTORY)?;
    disk.sync_dir("")?;
    let mut sequences: Vec<(u64, String)> = disk
        .list(DIRECTORY)?
        .into_iter()
        .filter_map(|name| Some((sequence_of(&name)?, format!("{DIRECTORY}/{name}"))))
        .collect();
    sequences.sort();
    match (sequences.is_empty(), SyncMarkFile::open(disk.as_ref())?) {
        (false, Some((file, mark))) => resume(disk, config, sequences, file, &mark),
        (false, None) => Err(sync_mark::missing()),
        (true, Some((_, mark))) if mark.batch > 0 => {
            Err(damaged(sync_mark::PATH, "it records a synced batch, but the log has no segments"))
        }
        (true, _) => begin(disk, config),
    }
}

/// Creates an empty journal. The sync mark comes first, because a segment without one counts as
/// corruption.
fn begin(disk: Arc<dyn Disk>, config: &LogConfig) -> Result<(Journal, Index), LogError> {
    let mark = SyncMarkFile::create(disk.as_ref(), &config.boot_id)?;
    let mut preallocator = new_preallocator(&disk, config);
    let header = SegmentHeader { sequence: 1, first_batch: 1, summary: Some(Summary::default()) };
    let file = preallocator.take(0)?;
    let installed = Segment::install(disk.as_ref(), file, NEXT_PATH, &header);
    let active =
        Arc::new(installed.map_err(|(WriteError::Full(error) | WriteError::Failed(error))| error)?);
    let journal = Journal {
        boot_id: config.boot_id.to_vec(),
        preallocator,
        mark,
        closed: VecDeque::new(),
        length: active.file.len()?,
        end: BATCHES_OFFSET as u64,
        last_batch: 0,
        summary: Summary::default(),
        batch: Batch::begin(active.sequence, BATCHES_OFFSET as u64),
        active,
        disk,
    };
    Ok((journal, Index::default()))
}

fn resume(
    disk: Arc<dyn Disk>,
    config: &LogConfig,
    mut sequences: Vec<(u64, String)>,
    mark_file: SyncMarkFile,
    mark: &SyncMark,
) -> Result<(Journal, Index), LogError> {
    let leftovers = split_leftovers(&mut sequences)?;
    let same_boot = mark.boot_id == config.boot_id;
    let mut replay = Replay::new(mark);
    let mut newest = None;
    // Reuse one buffer, so that only one segment is in memory at a time.
    let mut bytes = Vec::new();
    for (sequence, path) in &sequences {
        let file = disk.open(path, Open::Existing)?;
        let segment = Arc::new(Segment { sequence: *sequence, path: path.clone(), file });
        read_segment(&segment, &mut bytes)?;
        let last = replay.read(&segment, &bytes)?;
        if let Some((closed, _)) = newest.replace((segment, last)) {
            closed.file.drop_cache();
        }
    }
    let (active, last) = newest.expect("there is a segment");
    replay.check_complete(&active)?;
    let end = last.end;
    let tail = torn_tail(&replay, &active, &bytes, end, same_boot)?;
    bytes[end..end + tail].fill(0);
    let unsynced = if replay.batch > mark.batch { last.start } else { end };
    rewrite(active.file.as_ref(), &bytes, unsynced..end + tail)?;
    disk.sync_dir(DIRECTORY)?;
    sequences.pop();
    let mut journal = Journal {
        boot_id: config.boot_id.to_vec(),
        preallocator: new_preallocator(&disk, config),
        mark: mark_file,
        closed: sequences.into(),
        length: bytes.len() as u64,
        end: end as u64,
        last_batch: replay.batch,
        summary: replay.summary,
        batch: Batch::begin(active.sequence, end as u64),
        active,
        disk,
    };
    journal.write_mark()?;
    journal.preallocator.remove(leftovers);
    journal.remove_before(replay.index.oldest_segment());
    Ok((journal, replay.index))
}

fn new_preallocator(disk: &Arc<dyn Disk>, config: &LogConfig) -> Preallocator {
    let bytes = config.segment_bytes.clamp(SEGMENT_BYTES_MIN, SEGMENT_BYTES_MAX);
    Preallocator::new(Arc::clone(disk), bytes.next_multiple_of(8))
}

/// Keeps the newest run of consecutively numbered segments, and returns the paths of older ones.
/// Those remain from a deletion that a power cut interrupted. The replay fails later if one of them
/// held needed entries.
fn split_leftovers(sequences: &mut Vec<(u64, String)>) -> Result<Vec<String>, LogError> {
    let pairs = sequences.iter().zip(sequences.iter().skip(1));
    if let Some((_, (_, path))) = pairs.clone().find(|((a, _), (b, _))| a == b) {
        return Err(damaged(path, "another segment has the same number"));
    }
    let gap = pairs.clone().rposition(|((a, _), (b, _))| a.checked_add(1) != Some(*b));
    let kept = sequences.split_off(gap.map_or(0, |position| position + 1));
    Ok(std::mem::replace(sequences, kept).into_iter().map(|(_, path)| path).collect())
}

/// Reads a whole segment into `bytes`.
fn read_segment(segment: &Segment, bytes: &mut Vec<u8>) -> Result<(), LogError> {
    let length = segment.file.len()?;
    let Some(length) = u32::try_from(length).ok().map(|length| length as usize) else {
        return Err(damaged(&segment.path, "it is longer than any segment"));
    };
    bytes.resize(length, 0);
    let read = segment.file.read_at(0, bytes)?;
    bytes.truncate(read);
    Ok(())
}

/// The state after replaying the segments read so far.
struct Replay<'a> {
    mark: &'a SyncMark,
    /// Path of the previous segment, if any.
    previous: Option<String>,
    batch: u64,
    summary: Summary,
    index: Index,
}

impl<'a> Replay<'a> {
    fn new(mark: &'a SyncMark) -> Self {
        Self {
            mark,
            previous: None,
            batch: 0,
            summary: Summary::default(),
            index: Index::default(),
        }
    }

    /// Replays the next segment and returns the byte range of its last valid batch. The next batch
    /// belongs at the end of that range.
    fn read(&mut self, segment: &Arc<Segment>, bytes: &[u8]) -> Result<Range<usize>, LogError> {
        let header = SegmentHeader::parse(&segment.path, bytes)?;
        self.check_continuity(&header)?;
        self.check_mark()?;
        let mut last = BATCHES_OFFSET..BATCHES_OFFSET;
        while let Some(batch) = ReadBatch::parse(bytes, segment.sequence, last.end)
            && batch.number == self.batch + 1
        {
            for record in &batch.records {
                self.apply(segment, record)?;
            }
            self.batch = batch.number;
            last = last.end..batch.end;
            self.check_mark()?;
        }
        Ok(last)
    }

    /// Checks that a segment continues where the previous one ended.
    fn check_continuity(&mut self, header: &SegmentHeader) -> Result<(), LogError> {
        let before = header.first_batch.saturating_sub(1);
        match self.previous.replace(header.path()) {
            None => {
                self.batch = before;
                self.summary = header.summary();
            }
            Some(previous) if self.batch != before => {
                let what = format!(
                    "it ends at batch {}, but the next segment begins after {before}",
                    self.batch
                );
                return Err(damaged(&previous, what));
            }
            Some(_) if self.summary != header.summary() => {
                return Err(damaged(&header.path(), "its header contradicts the previous segment"));
            }
            Some(_) => {}
        }
        Ok(())
    }

    fn apply(&mut self, segment: &Arc<Segment>, record: &ReadRecord<'_>) -> Result<(), LogError> {
        let step = parse_step(&segment.path, record)?;
        if let Step::Entry(id) = step
            && !self.summary.accepts(id.index)
        {
            let what = format!("entry {} does not follow the previous entry", id.index);
            return Err(damaged(&segment.path, what));
        }
        self.summary.apply(&step);
        match step {
            Step::Entry(LogId { index, .. }) => {
                let segment = Arc::clone(segment);
                self.index.apply(IndexChange::Entry { segment, index, extent: record.extent });
            }
            Step::Truncate(_) => {
                self.index.apply(IndexChange::Truncate(self.summary.next_index()));
            }
            Step::Purge(_) => self.index.apply(IndexChange::Purge(self.summary.first_unpurged())),
            Step::Vote(_) => {}
        }
        Ok(())
    }

    /// Checks that the log and the sync mark agree on the last entry and the vote at the marked
    /// batch.
    fn check_mark(&self) -> Result<(), LogError> {
        let agrees = self.summary.last == self.mark.last && self.summary.vote == self.mark.vote;
        if self.batch == self.mark.batch && !agrees {
            let what = format!("it contradicts the log at batch {}", self.batch);
            return Err(damaged(sync_mark::PATH, what));
        }
        Ok(())
    }

    /// Checks that no acknowledged segment, batch or entry is missing.
    fn check_complete(&self, newest: &Segment) -> Result<(), LogError> {
        if newest.sequence < self.mark.segment {
            let what = format!("the later segment {} is missing", self.mark.segment);
            return Err(damaged(&newest.path, what));
        }
        if self.batch < self.mark.batch {
            let what = format!(
                "it ends at batch {}, but batch {} was acknowledged",
                self.batch, self.mark.batch
            );
            return Err(damaged(&newest.path, what));
        }
        if !self.index.covers(&self.summary.range()) {
            let what = format!(
                "segments before it are missing, from entry {} on",
                self.summary.range().start
            );
            return Err(damaged(&newest.path, what));
        }
        Ok(())
    }
}

fn parse_step(path: &str, record: &ReadRecord<'_>) -> Result<Step, LogError> {
    /// An entry of which only the ID is decoded.
    #[derive(Clone, PartialEq, Message)]
    struct EntryId {
        #[prost(message, optional, tag = "1")]
        id: Option<LogId>,
    }

    let undecodable = |_| damaged(path, "a record does not decode");
    let Some(kind) = Kind::from_byte(record.kind) else {
        let what = format!(
            "it holds a record of kind {}, which this version does not support: run the newer version that wrote it",
            record.kind
        );
        return Err(LogError::Damaged { file: path.to_owned(), what });
    };
    Ok(match kind {
        Kind::Entry => {
            let entry = EntryId::decode(record.body).map_err(undecodable)?;
            Step::Entry(entry.id.ok_or_else(|| damaged(path, "an entry has no id"))?)
        }
        Kind::Truncated => {
            Step::Truncate(Truncated::decode(record.body).map_err(undecodable)?.last)
        }
        Kind::Purged => Step::Purge(LogId::decode(record.body).map_err(undecodable)?),
        Kind::Vote => Step::Vote(Vote::decode(record.body).map_err(undecodable)?),
    })
}

/// The length of the torn tail after `end`, or 0 if only zeros follow. Fails if the tail is
/// corruption rather than an interrupted write.
fn torn_tail(
    replay: &Replay<'_>,
    newest: &Segment,
    bytes: &[u8],
    end: usize,
    same_boot: bool,
) -> Result<usize, LogError> {
    let tail = bytes.get(end..).unwrap_or_default();
    let Some(last) = last_nonzero(tail) else { return Ok(0) };
    if let Some(later) = find_later_batch(bytes, newest.sequence, end, replay.batch) {
        let what =
            format!("batch {} is valid, but the one after batch {} is not", later, replay.batch);
        return Err(damaged(&newest.path, what));
    }
    if same_boot && replay.batch != replay.mark.batch {
        let what = format!(
            "the batch after batch {} is not valid, and the machine has not rebooted since it was written",
            replay.batch
        );
        return Err(damaged(&newest.path, what));
    }
    tracing::warn!(
        file = %newest.path, offset = end, bytes = last + 1,
        "discarded an incomplete, unacknowledged write at the end of the log"
    );
    Ok(last + 1)
}

/// The offset of the last byte that is not zero. Most of a segment is unused at first, so whole
/// blocks are compared before single bytes.
fn last_nonzero(mut bytes: &[u8]) -> Option<usize> {
    while let Some(rest) = bytes.strip_suffix(&[0; 1024]) {
        bytes = rest;
    }
    bytes.iter().rposition(|byte| *byte != 0)
}

/// Rewrites `range` and syncs. The range covers the zeroed torn tail, and the newest batch if that
/// may be unsynced. A sync alone is not enough: after a failed sync the kernel marks the pages
/// clean and does not write them again.
fn rewrite(file: &dyn File, bytes: &[u8], range: Range<usize>) -> io::Result<()> {
    if !range.is_empty() {
        file.write_at(range.start as u64, &bytes[range])?;
    }
    file.sync()
}
