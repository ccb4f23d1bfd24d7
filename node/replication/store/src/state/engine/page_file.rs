//! A file that detects corrupt pages.
//!
//! redb verifies its checksums when it opens a file, but not on each read. This wrapper keeps a
//! CRC-32 of every page in memory, taken when the page is written or first read, and checks it on
//! each later read. A background check (the scrub) also rereads all pages from disk, bypassing
//! caches.

use std::fs::File;
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, RwLock, RwLockReadGuard};

use ring::digest::{Context, Digest, SHA256};
use rustix::fs::{SeekFrom, seek};
use rustix::io::Errno;

use super::Verified;
use crate::disk::platform::{evict, prefetch};

/// Invariant: a read never returns a page that has changed on disk since this process wrote or
/// first read it.
///
/// **The caller must not read a page while it writes that page.** Reads then need not wait for
/// writes that are blocked on the disk.
#[derive(Debug)]
pub(super) struct PageFile {
    file: File,
    /// Held by writers, and by [`PageFile::verify`] because it may read any page.
    write_lock: Mutex<()>,
    /// Bytes written since the last sync.
    unsynced: AtomicU64,
    /// One checksum per page, or 0 if it is not known yet.
    checksums: RwLock<Vec<AtomicU32>>,
    /// Set once a page fails its checksum.
    damaged: AtomicBool,
    /// The offset at which [`PageFile::verify`] continues.
    next: AtomicU64,
}

impl PageFile {
    pub(super) fn new(file: File) -> io::Result<Self> {
        let pages = Self {
            file,
            write_lock: Mutex::default(),
            unsynced: AtomicU64::new(0),
            checksums: RwLock::default(),
            damaged: AtomicBool::new(false),
            next: AtomicU64::new(0),
        };
        pages.resize(pages.len()?);
        Ok(pages)
    }

    pub(super) fn len(&self) -> io::Result<u64> {
        Ok(self.file.metadata()?.len())
    }

    /// The space allocated on disk. The file is sparse, so this may be less than its length.
    pub(super) fn allocated_bytes(&self) -> io::Result<u64> {
        Ok(self.file.metadata()?.blocks() * 512)
    }

    /// Releases the file's advisory lock.
    pub(super) fn unlock(&self) -> io::Result<()> {
        self.file.unlock()
    }

    pub(super) fn set_len(&self, len: u64) -> io::Result<()> {
        let _guard = self.write_lock();
        self.file.set_len(len)?;
        self.resize(len);
        Ok(())
    }

    pub(super) fn read(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        self.file.read_exact_at(out, offset)?;
        match self.compare(offset, out) {
            None => Ok(()),
            Some(damage) => Err(io::Error::other(damage)),
        }
    }

    pub(super) fn write(&self, offset: u64, data: &[u8]) -> io::Result<()> {
        let _guard = self.write_lock();
        let end = offset + data.len() as u64;
        if self.checksums().len() as u64 * PAGE_BYTES < end {
            self.resize(end);
        }
        let checksums = self.checksums();
        let touched = (offset / PAGE_BYTES) as usize..end.div_ceil(PAGE_BYTES) as usize;
        checksums[touched].iter().for_each(|checksum| checksum.store(0, Ordering::Relaxed));
        self.file.write_all_at(data, offset)?;
        for (page, bytes) in whole_pages(offset, data) {
            checksums[page].store(crc32fast::hash(bytes), Ordering::Relaxed);
        }
        self.unsynced.fetch_add(data.len() as u64, Ordering::Relaxed);
        Ok(())
    }

    /// Syncs the file if more than `bytes_max` were written since the last sync.
    pub(super) fn sync_above(&self, bytes_max: u64) -> io::Result<()> {
        if self.unsynced.load(Ordering::Relaxed) <= bytes_max {
            return Ok(());
        }
        self.sync()
    }

    /// Syncs the file, including what an earlier process wrote.
    pub(super) fn sync(&self) -> io::Result<()> {
        self.unsynced.store(0, Ordering::Relaxed);
        self.file.sync_data()
    }

    /// Reads about the next `bytes_max` from disk and verifies their checksums.
    pub(super) fn verify(&self, bytes_max: usize) -> io::Result<Verified> {
        let mut buffer = vec![0; VERIFY_READ_BYTES];
        for _ in 0..(bytes_max / VERIFY_READ_BYTES).max(1) {
            let offset = self.next.load(Ordering::Relaxed);
            let _guard = self.write_lock();
            let got = read_from_disk(&self.file, offset, &mut buffer)?;
            if got == 0 {
                self.next.store(0, Ordering::Relaxed);
                return Ok(Verified::Whole);
            }
            if let Some(damage) = self.compare(offset, &buffer[..got]) {
                return Ok(Verified::Damaged(damage));
            }
            self.next.store(offset + VERIFY_READ_BYTES as u64, Ordering::Relaxed);
        }
        Ok(Verified::More)
    }

    /// `SHA-256(length ‖ checksum of each page)`. Pages that have no checksum yet are read.
    pub(super) fn digest(&self) -> io::Result<Digest> {
        let _guard = self.write_lock();
        let len = self.len()?;
        self.resize(len);
        let mut context = Context::new(&SHA256);
        context.update(&len.to_be_bytes());
        let mut buffer = vec![0; DIGEST_READ_BYTES];
        for offset in (0..len).step_by(DIGEST_READ_BYTES) {
            let end = len.min(offset + DIGEST_READ_BYTES as u64);
            let pages = (offset / PAGE_BYTES) as usize..(end / PAGE_BYTES) as usize;
            if self.checksums()[pages.clone()].iter().any(|sum| sum.load(Ordering::Relaxed) == 0) {
                self.read_sparse(offset, &mut buffer[..(end - offset) as usize])?;
            }
            for checksum in &self.checksums()[pages] {
                context.update(&checksum.load(Ordering::Relaxed).to_be_bytes());
            }
        }
        Ok(context.finish())
    }

    /// Like [`Self::read`], but does not fill the page cache with the zeros of a hole.
    fn read_sparse(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        if !self.is_hole(offset, out.len() as u64) {
            return self.read(offset, out);
        }
        out.fill(0);
        self.compare(offset, out).map_or(Ok(()), |damage| Err(io::Error::other(damage)))
    }

    /// Asks the kernel to cache the file, in order and without its holes. It is only a hint.
    pub(super) fn read_ahead(&self) {
        let offsets = (0..self.len().unwrap_or(0)).step_by(READ_AHEAD_BYTES as usize);
        for offset in offsets.filter(|offset| !self.is_hole(*offset, READ_AHEAD_BYTES)) {
            prefetch(&self.file, offset, READ_AHEAD_BYTES);
        }
    }

    fn is_hole(&self, offset: u64, bytes: u64) -> bool {
        match seek(&self.file, SeekFrom::Data(offset)) {
            Ok(data) => data >= offset + bytes,
            Err(error) => error == Errno::NXIO,
        }
    }

    pub(super) fn is_damaged(&self) -> bool {
        self.damaged.load(Ordering::Acquire)
    }

    /// Verifies the pages in `bytes` and describes the first corrupt one. Records the checksums of
    /// pages that have none yet.
    fn compare(&self, offset: u64, bytes: &[u8]) -> Option<String> {
        let checksums = self.checksums();
        for (page, bytes) in whole_pages(offset, bytes) {
            let (Some(known), found) = (checksums.get(page), crc32fast::hash(bytes)) else { break };
            let before = known.compare_exchange(0, found, Ordering::Relaxed, Ordering::Relaxed);
            if before.is_err_and(|known| known != found) {
                self.damaged.store(true, Ordering::Release);
                return Some(format!("the engine's page {page} is corrupt"));
            }
        }
        None
    }

    fn write_lock(&self) -> MutexGuard<'_, ()> {
        self.write_lock.lock().expect("the lock is not poisoned")
    }

    fn checksums(&self) -> RwLockReadGuard<'_, Vec<AtomicU32>> {
        self.checksums.read().expect("the lock is not poisoned")
    }

    fn resize(&self, file_bytes: u64) {
        let mut checksums = self.checksums.write().expect("the lock is not poisoned");
        checksums.resize_with(file_bytes.div_ceil(PAGE_BYTES) as usize, AtomicU32::default);
    }
}

/// Reads until `buffer` is full or the file ends. Clean pages are first evicted from the page
/// cache, so that they come from the disk.
pub(super) fn read_from_disk(file: &File, offset: u64, buffer: &mut [u8]) -> io::Result<usize> {
    evict(file, offset, buffer.len() as u64);
    let mut got = 0;
    while got < buffer.len() {
        match file.read_at(&mut buffer[got..], offset + got as u64)? {
            0 => break,
            more => got += more,
        }
    }
    Ok(got)
}

/// The number and contents of each complete page in `bytes`, which start at file offset `offset`.
fn whole_pages(offset: u64, bytes: &[u8]) -> impl Iterator<Item = (usize, &[u8])> {
    let skipped = (offset.next_multiple_of(PAGE_BYTES) - offset) as usize;
    let first = offset.div_ceil(PAGE_BYTES) as usize;
    let aligned = bytes.get(skipped..).unwrap_or_default();
    let (pages, _) = aligned.as_chunks::<{ PAGE_BYTES as usize }>();
    (first..).zip(pages.iter().map(|page| page.as_slice()))
}

/// The page size of both redb and the kernel.
pub(super) const PAGE_BYTES: u64 = 4 << 10;
/// Size of each read in [`PageFile::verify`], which blocks writes while it runs.
const VERIFY_READ_BYTES: usize = 64 << 10;
const DIGEST_READ_BYTES: usize = 256 << 10;
/// By default, Linux ignores the rest of a larger request.
const READ_AHEAD_BYTES: u64 = 128 << 10;

#[cfg(test)]
mod tests {
    use std::io::Write;

    use super::*;

    fn filled(pages: usize) -> (tempfile::NamedTempFile, PageFile) {
        let path = tempfile::NamedTempFile::new().unwrap();
        let file = PageFile::new(path.reopen().unwrap()).unwrap();
        for page in 0..pages {
            file.write(page as u64 * PAGE_BYTES, &[page as u8; PAGE_BYTES as usize]).unwrap();
        }
        (path, file)
    }

    fn damage(path: &tempfile::NamedTempFile, offset: u64) {
        let file = path.reopen().unwrap();
        file.write_all_at(&[0xaa], offset).unwrap();
    }

    fn verify_all(file: &PageFile) -> Verified {
        loop {
            match file.verify(1).unwrap() {
                Verified::More => {}
                ended => return ended,
            }
        }
    }

    #[test]
    fn reading_a_corrupt_page_fails() {
        let (path, file) = filled(40);
        let mut page = [0; PAGE_BYTES as usize];
        file.read(20 * PAGE_BYTES, &mut page).unwrap();
        damage(&path, 20 * PAGE_BYTES + 9);
        assert!(!file.is_damaged());
        file.read(20 * PAGE_BYTES, &mut page).unwrap_err();
        assert!(file.is_damaged());
        file.read(21 * PAGE_BYTES, &mut page).unwrap();
    }

    #[test]
    fn verify_finds_corruption_in_unread_pages() {
        let (path, file) = filled(40);
        assert_eq!(verify_all(&file), Verified::Whole);
        damage(&path, 39 * PAGE_BYTES + 9);
        assert!(matches!(verify_all(&file), Verified::Damaged(_)));
    }

    #[test]
    fn existing_pages_are_checksummed_on_first_read() {
        let (path, file) = filled(2);
        drop(file);
        let file = PageFile::new(path.reopen().unwrap()).unwrap();
        assert_eq!(verify_all(&file), Verified::Whole);
        damage(&path, 9);
        assert!(matches!(verify_all(&file), Verified::Damaged(_)));
    }

    #[test]
    fn partial_writes_and_resizes_are_not_corruption() {
        let (mut path, file) = filled(3);
        file.write(PAGE_BYTES - 7, &[9; 20]).unwrap();
        assert_eq!(verify_all(&file), Verified::Whole);
        file.write(5, &[9; 20]).unwrap();
        file.write(10 * PAGE_BYTES + 5, &[9; 3 * PAGE_BYTES as usize]).unwrap();
        assert_eq!(verify_all(&file), Verified::Whole);
        file.set_len(PAGE_BYTES).unwrap();
        file.set_len(4 * PAGE_BYTES).unwrap();
        assert_eq!(verify_all(&file), Verified::Whole);
        path.write_all(b"x").unwrap();
        assert!(matches!(verify_all(&file), Verified::Damaged(_)));
    }
}
