//! An in-memory disk that tracks which data is durable, for tests and the simulator.
//!
//! A file's bytes are durable once the file is synced, and a directory's entries once the directory
//! is. [`MemoryDisk::power_cut`] keeps all durable data and a random part of the rest: nothing, a
//! prefix that may end inside a write, or any subset of the sectors. Directory changes are treated
//! alike. A file may also keep its new length with zeros in place of its data.
//!
//! [`MemoryDisk::crash`] simulates only the death of the process, so all written data stays. Both
//! disconnect open files. All randomness comes from the caller.
//!
//! The disk can fail or skip syncs ([`SyncKind`]), fail writes, run out of space, and corrupt files
//! ([`DamageKind`]). It has no clock, so slow or hung I/O needs a wrapper.

mod damage;
mod directory;
mod faults;
mod inode;

pub use damage::{Damage, DamageKind};
pub use faults::SyncKind;

use std::io;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, MutexGuard};

use super::{Disk, File, Open};
use directory::Tree;
use faults::{Faults, UNLIMITED};
use inode::Inode;

/// An in-memory disk. Clones share the same disk.
#[derive(Clone, Default)]
pub struct MemoryDisk {
    tree: Arc<Mutex<Tree>>,
    faults: Arc<Faults>,
}

impl MemoryDisk {
    /// An empty disk.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Simulates a process crash. Written data stays, whether synced or not, and open files are
    /// disconnected from the disk.
    pub fn crash(&self) {
        let mut tree = self.tree();
        tree.crash();
        self.recount(&tree);
    }

    /// Simulates a power cut. Synced data stays, and `random` decides how much of the rest does.
    pub fn power_cut(&self, mut random: impl FnMut() -> u64) {
        let mut tree = self.tree();
        tree.power_cut(&mut random);
        self.recount(&tree);
    }

    /// Injects a bug: every sync succeeds without making anything durable.
    pub fn skip_fsync(&self, skip: bool) {
        self.skip_fsync_of(if skip { SyncKind::ALL } else { &[] });
    }

    /// Injects a bug: syncs of these kinds succeed without making anything durable. As with a
    /// forgotten `fsync` call, a later sync of another kind on the same file covers the skipped
    /// data.
    pub fn skip_fsync_of(&self, kinds: &[SyncKind]) {
        self.faults.skip(kinds);
    }

    /// Makes every sync fail. The affected data stays readable, but becomes durable only if it is
    /// written again, because the kernel marks such pages clean.
    pub fn fail_syncs(&self, fail: bool) {
        self.fail_syncs_after(if fail { 0 } else { UNLIMITED });
    }

    /// Lets `good` more syncs succeed, and fails all later ones.
    pub fn fail_syncs_after(&self, good: u64) {
        self.faults.good_syncs.store(good, Ordering::Relaxed);
    }

    /// Makes every write fail.
    pub fn fail_writes(&self, fail: bool) {
        self.faults.fail_writes.store(fail, Ordering::Relaxed);
    }

    /// Makes every rename fail with `StorageFull`, as if the directory had no room for the name.
    pub fn fail_renames_for_space(&self, fail: bool) {
        self.faults.fail_renames.store(fail, Ordering::Relaxed);
    }

    /// Limits the total size of all files. A write or allocation beyond the limit is applied
    /// partially and fails with `StorageFull`. `None` removes the limit.
    pub fn set_space_bytes_max(&self, bytes: Option<u64>) {
        self.faults.space_bytes_max.store(bytes.unwrap_or(UNLIMITED), Ordering::Relaxed);
    }

    /// The total size of all files.
    #[must_use]
    pub fn used_bytes(&self) -> u64 {
        self.faults.used_bytes.load(Ordering::Relaxed)
    }

    /// The number of file and directory syncs so far.
    #[must_use]
    pub fn syncs(&self) -> u64 {
        self.faults.syncs.load(Ordering::Relaxed)
    }

    /// The path and current contents of every file, including unsynced data.
    #[must_use]
    pub fn contents(&self) -> Vec<(String, Vec<u8>)> {
        self.tree().files().map(|(path, inode)| (path, inode.bytes())).collect()
    }

    fn tree(&self) -> MutexGuard<'_, Tree> {
        self.tree.lock().expect("the lock is not poisoned")
    }

    fn recount(&self, tree: &Tree) {
        let used = tree.files().map(|(_, inode)| inode.length()).sum();
        self.faults.used_bytes.store(used, Ordering::Relaxed);
    }
}

impl Disk for MemoryDisk {
    fn free_bytes(&self) -> io::Result<u64> {
        let limit = self.faults.space_bytes_max.load(Ordering::Relaxed);
        Ok(limit.saturating_sub(self.used_bytes()))
    }

    fn list(&self, directory: &str) -> io::Result<Vec<String>> {
        self.tree().list(directory)
    }

    fn create_dir(&self, directory: &str) -> io::Result<()> {
        self.tree().create_dir(directory)
    }

    fn open(&self, path: &str, how: Open) -> io::Result<Arc<dyn File>> {
        let inode = self.tree().open(path, how)?;
        let path = path.to_owned();
        Ok(Arc::new(MemoryFile { inode, path, faults: Arc::clone(&self.faults) }))
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        if self.faults.fail_renames.load(Ordering::Relaxed) {
            return Err(io::ErrorKind::StorageFull.into());
        }
        let mut tree = self.tree();
        tree.rename(from, to)?;
        self.recount(&tree);
        Ok(())
    }

    fn remove(&self, path: &str) -> io::Result<()> {
        let mut tree = self.tree();
        tree.remove(path)?;
        self.recount(&tree);
        Ok(())
    }

    fn sync_dir(&self, directory: &str) -> io::Result<()> {
        let durable = self.faults.begin_sync(SyncKind::Directory)?;
        self.tree().sync(directory, durable)
    }
}

struct MemoryFile {
    inode: Arc<Inode>,
    /// The path at which the file was opened, which determines its [`SyncKind`].
    path: String,
    faults: Arc<Faults>,
}

impl File for MemoryFile {
    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<usize> {
        Ok(self.inode.read_at(offset, buffer))
    }

    fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        let length = self.inode.length();
        let end = self.faults.begin_write(length, offset + bytes.len() as u64)?;
        let fitting = usize::try_from(end.saturating_sub(offset)).unwrap_or(usize::MAX);
        let written = &bytes[..bytes.len().min(fitting)];
        if !written.is_empty() {
            self.inode.write_at(offset, written);
        }
        if written.len() < bytes.len() { Err(io::ErrorKind::StorageFull.into()) } else { Ok(()) }
    }

    fn sync(&self) -> io::Result<()> {
        let kind = SyncKind::of_file(&self.path, || self.inode.pending_writes());
        match self.faults.begin_sync(kind) {
            Ok(true) => self.inode.sync(),
            Ok(false) => {}
            Err(error) => {
                self.inode.discard_pending();
                return Err(error);
            }
        }
        Ok(())
    }

    fn allocate(&self, bytes: u64) -> io::Result<()> {
        let length = self.inode.length();
        if bytes > length { self.set_len(bytes) } else { Ok(()) }
    }

    fn set_len(&self, bytes: u64) -> io::Result<()> {
        let length = self.inode.length();
        let end = self.faults.begin_write(length, bytes)?;
        self.faults.release_space(length.saturating_sub(end));
        self.inode.set_len(end);
        if end < bytes { Err(io::ErrorKind::StorageFull.into()) } else { Ok(()) }
    }

    fn len(&self) -> io::Result<u64> {
        Ok(self.inode.length())
    }
}

#[cfg(test)]
mod tests;
