//! The in-memory disk's injected faults and counters.

use std::io;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};

/// No limit on space or syncs.
pub(super) const UNLIMITED: u64 = u64::MAX;

/// What a sync makes durable, derived from the file's path and its unsynced writes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SyncKind {
    /// A log segment with unsynced data other than votes.
    Log,
    /// A log segment whose only unsynced data is votes. This sync must precede the vote response.
    Vote,
    /// A snapshot file.
    Snapshot,
    /// Any directory.
    Directory,
    /// Any other file.
    Other,
}

pub(super) struct Faults {
    /// Bit set of the [`SyncKind`]s that are skipped.
    skipped: AtomicU32,
    /// How many more syncs succeed before all fail.
    pub(super) good_syncs: AtomicU64,
    pub(super) fail_writes: AtomicBool,
    pub(super) fail_renames: AtomicBool,
    pub(super) space_bytes_max: AtomicU64,
    pub(super) used_bytes: AtomicU64,
    pub(super) syncs: AtomicU64,
}

impl SyncKind {
    /// Every kind.
    pub const ALL: &[Self] = &[Self::Log, Self::Vote, Self::Snapshot, Self::Directory, Self::Other];

    /// Classifies a sync of the file at `path`. `pending` returns the file's unsynced writes.
    pub(super) fn of_file(path: &str, pending: impl FnOnce() -> Vec<Vec<u8>>) -> Self {
        match path.split_once('/') {
            Some(("snapshots", _)) => Self::Snapshot,
            Some(("log", "mark")) => Self::Other,
            Some(("log", _)) => {
                let pending = pending();
                let votes = pending.iter().all(|bytes| crate::log::is_votes_only(bytes));
                if votes && !pending.is_empty() { Self::Vote } else { Self::Log }
            }
            _ => Self::Other,
        }
    }

    fn bit(self) -> u32 {
        1 << self as u32
    }
}

impl Default for Faults {
    fn default() -> Self {
        Self {
            skipped: AtomicU32::default(),
            good_syncs: AtomicU64::new(UNLIMITED),
            fail_writes: AtomicBool::default(),
            fail_renames: AtomicBool::default(),
            space_bytes_max: AtomicU64::new(UNLIMITED),
            used_bytes: AtomicU64::default(),
            syncs: AtomicU64::default(),
        }
    }
}

impl Faults {
    pub(super) fn skip(&self, kinds: &[SyncKind]) {
        let bits = kinds.iter().fold(0, |bits, kind| bits | kind.bit());
        self.skipped.store(bits, Ordering::Relaxed);
    }

    /// Counts a sync and injects its faults. Returns false if the sync must be skipped.
    pub(super) fn begin_sync(&self, kind: SyncKind) -> io::Result<bool> {
        self.syncs.fetch_add(1, Ordering::Relaxed);
        let good = self.good_syncs.load(Ordering::Relaxed);
        if good == 0 {
            return Err(io::Error::other("injected sync failure"));
        }
        if good != UNLIMITED {
            self.good_syncs.store(good - 1, Ordering::Relaxed);
        }
        Ok(self.skipped.load(Ordering::Relaxed) & kind.bit() == 0)
    }

    /// Reserves space for a file to grow from `length` to `end`. Returns the offset up to which it
    /// may be written, which is below `end` if the disk is full.
    pub(super) fn begin_write(&self, length: u64, end: u64) -> io::Result<u64> {
        if self.fail_writes.load(Ordering::Relaxed) {
            return Err(io::Error::other("injected write failure"));
        }
        if end <= length {
            return Ok(end);
        }
        let used = self.used_bytes.load(Ordering::Relaxed);
        let left = self.space_bytes_max.load(Ordering::Relaxed).saturating_sub(used);
        let growth = (end - length).min(left);
        self.used_bytes.store(used + growth, Ordering::Relaxed);
        Ok(length + growth)
    }

    pub(super) fn release_space(&self, bytes: u64) {
        let used = self.used_bytes.load(Ordering::Relaxed);
        self.used_bytes.store(used.saturating_sub(bytes), Ordering::Relaxed);
    }
}
