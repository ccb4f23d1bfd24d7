//! Measures and limits the disk usage of a data directory.
//!
//! The state machine's database bypasses [`Disk`](super::Disk), so usage is measured by walking the
//! directory, at most once per [`WALK_MS_MIN`]. Between walks, growth through `Disk` is added, and a
//! deletion through it causes a new walk.

use std::fs;
use std::io;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use rustix::fs::{AtFlags, Dir, FileType, Mode, OFlags, openat, statat};
use rustix::io::Errno;

/// Minimum interval between two walks.
const WALK_MS_MIN: u64 = 1_000;
/// Minimum interval between two walks if the last result would reject a write.
const WALK_FULL_MS_MIN: u64 = 50;
/// Recursion limit of a walk. A data directory is shallower.
const DEPTH_MAX: usize = 8;
const UNLIMITED: u64 = u64::MAX;
/// The unit of `st_blocks`, regardless of the file system's block size.
const BLOCK_BYTES: u64 = 512;

/// The disk usage and size limit of one data directory.
#[derive(Debug)]
pub(super) struct Usage {
    root: fs::File,
    bytes_max: AtomicU64,
    /// Bytes allocated since the last walk began.
    grown: AtomicU64,
    walk: Mutex<Option<Walk>>,
}

#[derive(Debug, Clone, Copy)]
struct Walk {
    bytes: u64,
    at: Instant,
}

impl Usage {
    pub(super) fn new(root: fs::File) -> Self {
        Self {
            root,
            bytes_max: AtomicU64::new(UNLIMITED),
            grown: AtomicU64::default(),
            walk: Mutex::default(),
        }
    }

    pub(super) fn set_bytes_max(&self, bytes: Option<u64>) {
        self.bytes_max.store(bytes.unwrap_or(UNLIMITED), Ordering::Relaxed);
        // Growth is not counted while there is no limit.
        self.invalidate();
    }

    /// Makes the next measurement walk the directory.
    pub(super) fn invalidate(&self) {
        *self.walk.lock().expect("the lock is not poisoned") = None;
    }

    pub(super) fn bytes_max(&self) -> Option<u64> {
        Some(self.bytes_max.load(Ordering::Relaxed)).filter(|limit| *limit != UNLIMITED)
    }

    pub(super) fn used_bytes(&self) -> io::Result<u64> {
        self.measure(WALK_MS_MIN)
    }

    /// Reserves `bytes` for a growing file. Above the limit, it reserves nothing and fails with
    /// `StorageFull`.
    pub(super) fn reserve(&self, bytes: u64) -> io::Result<()> {
        let Some(limit) = self.bytes_max() else { return Ok(()) };
        let fits = |used: u64| used.saturating_add(bytes) <= limit;
        if fits(self.measure(WALK_MS_MIN)?) || fits(self.measure(WALK_FULL_MS_MIN)?) {
            self.grown.fetch_add(bytes, Ordering::Relaxed);
            return Ok(());
        }
        Err(io::Error::new(
            io::ErrorKind::StorageFull,
            format!(
                "the data directory would exceed its limit of {limit} bytes: raise storage.raft.data_bytes_max or delete data"
            ),
        ))
    }

    fn measure(&self, age_ms_max: u64) -> io::Result<u64> {
        let mut walk = self.walk.lock().expect("the lock is not poisoned");
        let now = now();
        let known =
            walk.filter(|walk| now.duration_since(walk.at) < Duration::from_millis(age_ms_max));
        let bytes = match known {
            Some(walk) => walk.bytes,
            None => {
                // Growth during the walk may be counted twice until the next walk.
                let grown = self.grown.load(Ordering::Relaxed);
                let bytes = walk_directory(&self.root, DEPTH_MAX)?;
                self.grown.fetch_sub(grown, Ordering::Relaxed);
                *walk = Some(Walk { bytes, at: now });
                bytes
            }
        };
        Ok(bytes.saturating_add(self.grown.load(Ordering::Relaxed)))
    }
}

#[expect(clippy::disallowed_methods, reason = "only the age of a measurement depends on it")]
fn now() -> Instant {
    Instant::now()
}

/// The allocated size of everything below `directory`. It skips files that disappear during the
/// walk, and the contents of unreadable directories such as `lost+found`.
fn walk_directory(directory: &fs::File, depth: usize) -> io::Result<u64> {
    let mut bytes = 0_u64;
    for entry in Dir::read_from(directory)? {
        let entry = entry?;
        let name = entry.file_name();
        if matches!(name.to_bytes(), b"." | b"..") {
            continue;
        }
        let found = match statat(directory, name, AtFlags::SYMLINK_NOFOLLOW) {
            Err(Errno::NOENT | Errno::ACCESS) => continue,
            found => found?,
        };
        let blocks = u64::try_from(found.st_blocks).unwrap_or(0);
        bytes = bytes.saturating_add(blocks.saturating_mul(BLOCK_BYTES));
        if FileType::from_raw_mode(found.st_mode) == FileType::Directory && depth > 0 {
            let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC | OFlags::NOFOLLOW;
            match openat(directory, name, flags, Mode::empty()) {
                Err(Errno::NOENT | Errno::ACCESS) => {}
                opened => bytes = bytes.saturating_add(walk_directory(&opened?.into(), depth - 1)?),
            }
        }
    }
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use std::io;

    use crate::disk::{Disk, Open, RealDisk};

    const MIB: u64 = 1 << 20;

    fn full(result: io::Result<()>) -> bool {
        match result {
            Ok(()) => false,
            Err(error) => {
                assert_eq!(error.kind(), io::ErrorKind::StorageFull, "{error}");
                true
            }
        }
    }

    /// Polls `done`, because a change becomes visible only with the next walk.
    fn wait_until(mut done: impl FnMut() -> bool) {
        for _ in 0..600 {
            if done() {
                return;
            }
            std::thread::sleep(std::time::Duration::from_millis(10));
        }
        panic!("it did not happen within six seconds");
    }

    #[test]
    fn growth_beyond_the_limit_fails_until_space_is_freed() {
        let directory = tempfile::tempdir().unwrap();
        let disk = RealDisk::open(directory.path()).unwrap();
        disk.set_bytes_max(Some(4 * MIB));
        disk.create_dir("log").unwrap();
        let first = disk.open("log/first", Open::New).unwrap();
        first.allocate(3 * MIB).unwrap();
        assert!(disk.free_bytes().unwrap() <= MIB);
        let second = disk.open("log/second", Open::New).unwrap();
        assert!(full(second.allocate(2 * MIB)));
        assert_eq!(second.len().unwrap(), 0);
        assert!(full(second.set_len(2 * MIB)));
        assert!(full(second.write_at(0, &vec![1; 2 << 20])));
        // Allocated space stays writable when the disk is full.
        first.write_at(0, &vec![7; 3 << 20]).unwrap();
        disk.remove("log/first").unwrap();
        wait_until(|| !full(second.allocate(2 * MIB)));
        assert!(full(second.allocate(5 * MIB)));
        disk.set_bytes_max(None);
        second.allocate(5 * MIB).unwrap();
        assert!(disk.free_bytes().unwrap() > 0);
        disk.set_bytes_max(Some(MIB));
        assert_eq!(disk.free_bytes().unwrap(), 0);
        assert_eq!(disk.bytes_max(), Some(MIB));
    }

    #[test]
    fn externally_written_files_count_towards_the_limit() {
        let directory = tempfile::tempdir().unwrap();
        let disk = RealDisk::open(directory.path()).unwrap();
        std::fs::create_dir(directory.path().join("state")).unwrap();
        std::fs::write(directory.path().join("state/db"), vec![1; 3 << 20]).unwrap();
        disk.set_bytes_max(Some(4 * MIB));
        assert!(disk.used_bytes().unwrap() >= 3 * MIB);
        let file = disk.open("file", Open::New).unwrap();
        assert!(full(file.write_at(0, &vec![1; 2 << 20])));
        std::fs::write(directory.path().join("state/db"), b"").unwrap();
        wait_until(|| !full(file.write_at(0, &vec![1; 2 << 20])));
        std::fs::write(directory.path().join("state/db"), vec![1; 3 << 20]).unwrap();
        wait_until(|| disk.free_bytes().unwrap() == 0);
    }

    #[test]
    fn many_small_writes_are_counted_between_walks() {
        let directory = tempfile::tempdir().unwrap();
        let disk = RealDisk::open(directory.path()).unwrap();
        disk.set_bytes_max(Some(MIB));
        let file = disk.open("file", Open::New).unwrap();
        let mut written = 0_u64;
        while written < 2 * MIB && !full(file.write_at(written, &[1; 4 << 10])) {
            written += 4 << 10;
        }
        assert!((MIB / 2..=MIB).contains(&written), "{written} bytes");
    }
}
