//! Long values, one after the other in the order they were written.
//!
//! A *segment* is a file `<number>.values` of nothing but values, and zeros up to the next page after each
//! append. Only the tree knows where one begins and whose it is. The newest segment is appended to; any other is
//! removed once no value in it is *live*, that is: held by the tree.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, RwLock, RwLockReadGuard, RwLockWriteGuard};
use std::{fs, io};

use super::super::Verified;
use super::super::page_file::{PAGE_BYTES, PageFile};
use super::held::Place;
use super::open_or_make;

/// Its invariant: no place is given out twice while it is open. **One at a time appends, counts and removes**;
/// anybody reads meanwhile.
pub(super) struct ValueLog {
    directory: PathBuf,
    segments: RwLock<Segments>,
    /// [`ValueLog::verify`] goes on below this segment.
    verified_from: AtomicU32,
    /// Set by the first value or page that is not what was written.
    damaged: AtomicBool,
}

type Segments = BTreeMap<u32, Arc<Segment>>;

struct Segment {
    file: PageFile,
    /// Where the next append begins.
    bytes: AtomicU64,
    live_bytes: AtomicU64,
}

impl ValueLog {
    /// Opens the segments in `directory`. Nothing in them counts as live yet.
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

    /// The value at a place, checked; none where there is no such segment.
    pub(super) fn read(&self, place: Place) -> io::Result<Option<Vec<u8>>> {
        let Some(segment) = self.segments().get(&place.segment).cloned() else { return Ok(None) };
        let mut value = vec![0; place.bytes as usize];
        match segment.file.read(place.offset.into(), &mut value) {
            Ok(()) if crc32fast::hash(&value) == place.crc => Ok(Some(value)),
            Err(error) if error.raw_os_error().is_some() => Err(error),
            _ => Err(io::Error::other(self.note_damage(place.segment))),
        }
    }

    /// Writes these values at once, and says where each stands.
    pub(super) fn append(&self, values: &[&[u8]]) -> io::Result<Vec<Place>> {
        if values.is_empty() {
            return Ok(Vec::new());
        }
        let (number, segment) = self.segment_with_room()?;
        let start = load(&segment.bytes);
        let bytes: usize = values.iter().map(|value| value.len()).sum();
        let padded_bytes = bytes.next_multiple_of(PAGE_BYTES as usize);
        let (mut pages, mut places) = (Vec::with_capacity(padded_bytes), Vec::new());
        for value in values {
            let offset = u32::try_from(start + pages.len() as u64).map_err(io::Error::other)?;
            let bytes = u32::try_from(value.len()).map_err(io::Error::other)?;
            places.push(Place { segment: number, offset, bytes, crc: crc32fast::hash(value) });
            pages.extend_from_slice(value);
        }
        pages.resize(padded_bytes, 0);
        segment.file.write(start, &pages)?;
        segment.bytes.store(start + pages.len() as u64, Ordering::Relaxed);
        Ok(places)
    }

    /// Counts what the tree has come to hold, and what it no longer does.
    pub(super) fn count(&self, held: impl Iterator<Item = Place>, replaced: &[Place]) {
        let segments = self.segments();
        for place in held {
            segments[&place.segment].live_bytes.fetch_add(place.bytes.into(), Ordering::Relaxed);
        }
        for place in replaced {
            segments[&place.segment].live_bytes.fetch_sub(place.bytes.into(), Ordering::Relaxed);
        }
    }

    /// The tree holds nothing any more.
    pub(super) fn count_none(&self) {
        self.segments().values().for_each(|segment| segment.live_bytes.store(0, Ordering::Relaxed));
    }

    /// Removes the segments in which nothing is live. **All that was appended is counted by now, or given up.**
    pub(super) fn remove_dead(&self) -> io::Result<()> {
        for (number, _) in self.closed().iter().filter(|(_, closed)| load(&closed.live_bytes) == 0)
        {
            fs::remove_file(path(&self.directory, *number))?;
            self.segments_mut().remove(number);
        }
        Ok(())
    }

    /// Where less than half of the log is live: the segments that cost least to empty. Else none.
    pub(super) fn sparsest(&self) -> BTreeSet<u32> {
        let mut closed = self.closed();
        let is_sparse = |live_bytes: u64, bytes| 2 * live_bytes < bytes;
        let live_bytes = closed.iter().map(|(_, segment)| load(&segment.live_bytes)).sum();
        if !is_sparse(live_bytes, closed.iter().map(|(_, segment)| load(&segment.bytes)).sum()) {
            return BTreeSet::new();
        }
        closed.retain(|(_, segment)| is_sparse(load(&segment.live_bytes), load(&segment.bytes)));
        closed.sort_by_key(|(_, segment)| 100 * load(&segment.live_bytes) / load(&segment.bytes));
        closed.into_iter().map(|(number, _)| number).take(EMPTIED_SEGMENTS_MAX).collect()
    }

    /// Waits for the disk where the newest segment has more than `bytes_max` that it has not seen, or the one before any.
    pub(super) fn sync_above(&self, bytes_max: u64) -> io::Result<()> {
        self.closed().first().map_or(Ok(()), |(_, segment)| segment.file.sync_above(0))?;
        self.newest().map_or(Ok(()), |(_, segment)| segment.file.sync_above(bytes_max))
    }

    /// Reads the next pages from the disk, about `bytes_max`, and compares them. It goes from the newest segment to
    /// the oldest, and so comes to an end however much is appended meanwhile.
    pub(super) fn verify(&self, bytes_max: usize) -> io::Result<Verified> {
        let below = self.verified_from.load(Ordering::Relaxed);
        let next = self.segments().range(..below).next_back().map(owned);
        let Some((number, segment)) = next else {
            self.verified_from.store(u32::MAX, Ordering::Relaxed);
            return Ok(Verified::Whole);
        };
        let from = match segment.file.verify(bytes_max)? {
            Verified::Damaged(_) => return Ok(Verified::Damaged(self.note_damage(number))),
            Verified::Whole => number,
            Verified::More => number + 1,
        };
        self.verified_from.store(from, Ordering::Relaxed);
        Ok(Verified::More)
    }

    /// Remembers that a segment is not what was written, and says so.
    pub(super) fn note_damage(&self, number: u32) -> String {
        self.damaged.store(true, Ordering::Release);
        format!("the engine's file {} is corrupt", path("".as_ref(), number).display())
    }

    pub(super) fn is_damaged(&self) -> bool {
        self.damaged.load(Ordering::Acquire)
    }

    /// What it takes on disk.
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

    /// All but the newest, the oldest last.
    fn closed(&self) -> Vec<(u32, Arc<Segment>)> {
        self.segments().iter().rev().skip(1).map(owned).collect()
    }

    fn segments(&self) -> RwLockReadGuard<'_, Segments> {
        self.segments.read().expect("nothing panics while a segment comes or goes")
    }

    fn segments_mut(&self) -> RwLockWriteGuard<'_, Segments> {
        self.segments.write().expect("nothing panics while a segment comes or goes")
    }
}

impl Segment {
    fn open(path: &Path) -> io::Result<Arc<Self>> {
        let file = PageFile::new(open_or_make(path)?)?;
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

const SUFFIX: &str = ".values";
/// A segment is closed at this share of the log, so that a long log has few files.
const SEGMENT_SHARE: u64 = 32;
const SEGMENT_BYTES_MIN: u64 = 4 << 20;
/// Offsets have 32 bits.
const SEGMENT_BYTES_MAX: u64 = 1 << 30;
/// What is moved out of them stands twice until they are empty: a sixteenth of a long log at most.
const EMPTIED_SEGMENTS_MAX: usize = 4;
