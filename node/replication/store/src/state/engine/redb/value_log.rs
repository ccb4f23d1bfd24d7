//! The value log: append-only storage for large values.
//!
//! A *segment* is a file named `<number>.values`. It contains only values, padded with zeros to a
//! page boundary after each append. Their keys and offsets are stored in the redb *tree*. A value
//! is *live* while the tree points to it. Appends go to the newest segment, and any other segment
//! is deleted once it has no live value.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, RwLock, RwLockReadGuard, RwLockWriteGuard};
use std::{fs, io};

use super::super::Verified;
use super::super::page_file::{PAGE_BYTES, PageFile};
use super::open_or_create;
use super::stored_value::ValuePointer;

/// Invariant: a position is never reused while the log is open. **Only one thread at a time may
/// append, update live sizes or delete segments.** Reads may be concurrent.
pub(super) struct ValueLog {
    directory: PathBuf,
    segments: RwLock<Segments>,
    /// [`ValueLog::verify`] continues with the newest segment below this number.
    verified_from: AtomicU32,
    /// Set once a value or page fails its checksum.
    damaged: AtomicBool,
}

type Segments = BTreeMap<u32, Arc<Segment>>;

struct Segment {
    file: PageFile,
    /// Offset of the next append.
    bytes: AtomicU64,
    live_bytes: AtomicU64,
}

impl ValueLog {
    /// Opens the segments in `directory`. Their live sizes start at zero.
    pub(super) fn open(directory: &Path) -> io::Result<Self> {
        let mut segments = Segments::new();
        for file in fs::read_dir(directory)? {
            let name = file?.file_name();
            let number = name.to_str().and_then(|name| name.strip_suffix(SUFFIX)?.parse().ok());
            if let Some(number) = number {
                segments.insert(number, Segment::open(&path(directory, number))?);
            }
        }
        Ok(Self {
            directory: directory.to_owned(),
            segments: RwLock::new(segments),
            verified_from: AtomicU32::new(u32::MAX),
            damaged: AtomicBool::new(false),
        })
    }

    /// Reads and verifies a value. `None` if its segment does not exist.
    pub(super) fn read(&self, pointer: ValuePointer) -> io::Result<Option<Vec<u8>>> {
        let Some(segment) = self.segments().get(&pointer.segment).cloned() else { return Ok(None) };
        let mut value = vec![0; pointer.bytes as usize];
        match segment.file.read(pointer.offset.into(), &mut value) {
            Ok(()) if crc32fast::hash(&value) == pointer.crc => Ok(Some(value)),
            Err(error) if error.raw_os_error().is_some() => Err(error),
            _ => Err(io::Error::other(self.mark_damaged(pointer.segment))),
        }
    }

    /// Appends the values with one write, and returns a pointer to each. `pages` is a buffer that
    /// the caller keeps for the next call.
    pub(super) fn append(
        &self,
        values: &[&[u8]],
        pages: &mut Vec<u8>,
    ) -> io::Result<Vec<ValuePointer>> {
        if values.is_empty() {
            return Ok(Vec::new());
        }
        let (number, segment) = self.segment_with_room()?;
        let start = load(&segment.bytes);
        let bytes: usize = values.iter().map(|value| value.len()).sum();
        let padded_bytes = bytes.next_multiple_of(PAGE_BYTES as usize);
        let mut pointers = Vec::new();
        pages.clear();
        pages.reserve_exact(padded_bytes);
        for value in values {
            let offset = u32::try_from(start + pages.len() as u64).map_err(io::Error::other)?;
            let bytes = u32::try_from(value.len()).map_err(io::Error::other)?;
            pointers.push(ValuePointer {
                segment: number,
                offset,
                bytes,
                crc: crc32fast::hash(value),
            });
            pages.extend_from_slice(value);
        }
        pages.resize(padded_bytes, 0);
        segment.file.write(start, pages)?;
        segment.bytes.store(start + pages.len() as u64, Ordering::Relaxed);
        if pages.capacity() > KEPT_BUFFER_BYTES_MAX {
            *pages = Vec::new();
        }
        Ok(pointers)
    }

    /// Updates the segments' live sizes for pointers that the tree gained and lost.
    pub(super) fn update_live_bytes(
        &self,
        added: impl Iterator<Item = ValuePointer>,
        replaced: &[ValuePointer],
    ) {
        let segments = self.segments();
        for pointer in added {
            segments[&pointer.segment]
                .live_bytes
                .fetch_add(pointer.bytes.into(), Ordering::Relaxed);
        }
        for pointer in replaced {
            segments[&pointer.segment]
                .live_bytes
                .fetch_sub(pointer.bytes.into(), Ordering::Relaxed);
        }
    }

    /// The live size of each segment, oldest first.
    pub(super) fn live_bytes(&self) -> Vec<u64> {
        self.segments().values().map(|segment| load(&segment.live_bytes)).collect()
    }

    /// Replaces the live size of each segment, oldest first.
    pub(super) fn set_live_bytes(&self, sizes: impl IntoIterator<Item = u64>) {
        for (segment, bytes) in self.segments().values().zip(sizes) {
            segment.live_bytes.store(bytes, Ordering::Relaxed);
        }
    }

    /// The number and the [digest](PageFile::digest) of each segment, concatenated.
    pub(super) fn digests(&self) -> io::Result<Vec<u8>> {
        let mut digests = Vec::new();
        for (number, segment) in self.segments().iter() {
            digests.extend(number.to_be_bytes());
            digests.extend_from_slice(segment.file.digest()?.as_ref());
        }
        Ok(digests)
    }

    /// See [`PageFile::read_ahead`].
    pub(super) fn read_ahead(&self) {
        self.segments().values().for_each(|segment| segment.file.read_ahead());
    }

    /// Deletes the closed segments that have no live value. **The live sizes must include every
    /// appended value that is still needed.**
    pub(super) fn remove_dead(&self) -> io::Result<()> {
        for (number, _) in self.closed().iter().filter(|(_, closed)| load(&closed.live_bytes) == 0)
        {
            fs::remove_file(path(&self.directory, *number))?;
            self.segments_mut().remove(number);
        }
        Ok(())
    }

    /// Selects the segments that are cheapest to *compact* (empty by appending their live values
    /// again), or none if at least half of the log beyond `tolerated_bytes` is live.
    pub(super) fn sparsest(&self, tolerated_bytes: u64) -> BTreeSet<u32> {
        self.select(tolerated_bytes, LIVE_PERCENT, u64::MAX)
    }

    /// Like [`Self::sparsest`], with another threshold and a limit on the live bytes to move.
    pub(super) fn select(
        &self,
        tolerated_bytes: u64,
        live_percent: u64,
        moved_bytes_max: u64,
    ) -> BTreeSet<u32> {
        let mut closed = self.closed();
        let is_sparse = |live_bytes: u64, bytes: u64| 100 * live_bytes < live_percent * bytes;
        let live_bytes = closed.iter().map(|(_, segment)| load(&segment.live_bytes)).sum();
        let bytes: u64 = closed.iter().map(|(_, segment)| load(&segment.bytes)).sum();
        if !is_sparse(live_bytes, bytes.saturating_sub(tolerated_bytes)) {
            return BTreeSet::new();
        }
        closed.retain(|(_, segment)| is_sparse(load(&segment.live_bytes), load(&segment.bytes)));
        closed.sort_by_key(|(_, segment)| 100 * load(&segment.live_bytes) / load(&segment.bytes));
        let (mut selected, mut moved_bytes) = (BTreeSet::new(), 0);
        for (number, segment) in closed {
            moved_bytes += load(&segment.live_bytes);
            let is_cheap =
                selected.len() < COMPACTED_SEGMENTS_MIN || moved_bytes <= bytes / MOVED_SHARE;
            if is_cheap && moved_bytes <= moved_bytes_max {
                selected.insert(number);
            }
        }
        selected
    }

    /// The live size of these segments.
    pub(super) fn live_in(&self, numbers: &BTreeSet<u32>) -> u64 {
        let segments = self.segments();
        numbers.iter().filter_map(|number| Some(load(&segments.get(number)?.live_bytes))).sum()
    }

    /// Closes the newest segment if the next append would, so that it can be compacted.
    pub(super) fn close_if_large(&self) -> io::Result<()> {
        self.newest().map_or(Ok(()), |_| self.segment_with_room().map(drop))
    }

    /// Syncs every segment and the directory.
    pub(super) fn sync(&self) -> io::Result<()> {
        self.segments().values().try_for_each(|segment| segment.file.sync())?;
        fs::File::open(&self.directory)?.sync_all()
    }

    /// Syncs the most recently closed segment if it has unsynced data, and the newest segment if it
    /// has more than `bytes_max`.
    pub(super) fn sync_above(&self, bytes_max: u64) -> io::Result<()> {
        self.closed().first().map_or(Ok(()), |(_, segment)| segment.file.sync_above(0))?;
        self.newest().map_or(Ok(()), |(_, segment)| segment.file.sync_above(bytes_max))
    }

    /// Reads about the next `bytes_max` from disk and verifies them. It goes from the newest
    /// segment to the oldest, so a pass ends however much is appended concurrently.
    pub(super) fn verify(&self, bytes_max: usize) -> io::Result<Verified> {
        let below = self.verified_from.load(Ordering::Relaxed);
        let next = self.segments().range(..below).next_back().map(owned);
        let Some((number, segment)) = next else {
            self.verified_from.store(u32::MAX, Ordering::Relaxed);
            return Ok(Verified::Whole);
        };
        let from = match segment.file.verify(bytes_max)? {
            Verified::Damaged(_) => return Ok(Verified::Damaged(self.mark_damaged(number))),
            Verified::Whole => number,
            Verified::More => number + 1,
        };
        self.verified_from.store(from, Ordering::Relaxed);
        Ok(Verified::More)
    }

    /// Marks the log as corrupt, and returns an error message that names the segment.
    pub(super) fn mark_damaged(&self, number: u32) -> String {
        self.damaged.store(true, Ordering::Release);
        format!("the engine's file {} is corrupt", path("".as_ref(), number).display())
    }

    pub(super) fn is_damaged(&self) -> bool {
        self.damaged.load(Ordering::Acquire)
    }

    /// The total size of all segments.
    pub(super) fn bytes(&self) -> u64 {
        self.segments().values().map(|segment| load(&segment.bytes)).sum()
    }

    fn segment_with_room(&self) -> io::Result<(u32, Arc<Segment>)> {
        let bytes_max = (self.bytes() / SEGMENT_SHARE).clamp(SEGMENT_BYTES_MIN, SEGMENT_BYTES_MAX);
        let number = match self.newest() {
            Some((number, newest)) if load(&newest.bytes) < bytes_max => {
                return Ok((number, newest));
            }
            Some((number, _)) => number + 1,
            None => 0,
        };
        let segment = Segment::open(&path(&self.directory, number))?;
        self.segments_mut().insert(number, Arc::clone(&segment));
        Ok((number, segment))
    }

    fn newest(&self) -> Option<(u32, Arc<Segment>)> {
        self.segments().last_key_value().map(owned)
    }

    /// All segments except the newest, from newest to oldest.
    fn closed(&self) -> Vec<(u32, Arc<Segment>)> {
        self.segments().iter().rev().skip(1).map(owned).collect()
    }

    fn segments(&self) -> RwLockReadGuard<'_, Segments> {
        self.segments.read().expect("the lock is not poisoned")
    }

    fn segments_mut(&self) -> RwLockWriteGuard<'_, Segments> {
        self.segments.write().expect("the lock is not poisoned")
    }
}

impl Segment {
    fn open(path: &Path) -> io::Result<Arc<Self>> {
        let file = PageFile::new(open_or_create(path)?)?;
        let bytes = AtomicU64::new(file.len()?.next_multiple_of(PAGE_BYTES));
        Ok(Arc::new(Self { file, bytes, live_bytes: AtomicU64::new(0) }))
    }
}

fn path(directory: &Path, number: u32) -> PathBuf {
    directory.join(format!("{number:010}{SUFFIX}"))
}

fn owned((number, segment): (&u32, &Arc<Segment>)) -> (u32, Arc<Segment>) {
    (*number, Arc::clone(segment))
}

fn load(count: &AtomicU64) -> u64 {
    count.load(Ordering::Relaxed)
}

/// The log is normally compacted once less than this much of it is live.
pub(super) const LIVE_PERCENT: u64 = 50;
const KEPT_BUFFER_BYTES_MAX: usize = 256 << 10;
const SUFFIX: &str = ".values";
/// A segment is closed at 1/32 of the log's size, so that a large log has few files.
const SEGMENT_SHARE: u64 = 32;
const SEGMENT_BYTES_MIN: u64 = 4 << 20;
/// Offsets have 32 bits.
const SEGMENT_BYTES_MAX: u64 = 1 << 30;
/// Moved values exist twice until a compaction ends, so it moves at most 1/16 of a large log.
const MOVED_SHARE: u64 = 16;
/// This many sparse segments are within [`MOVED_SHARE`], unless the log is small.
const COMPACTED_SEGMENTS_MIN: usize = 4;
