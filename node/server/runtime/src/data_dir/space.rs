//! Monitors the free space of the data directory.
//!
//! The disk counts as full once its free space falls below a *reserve*, before any write fails. The
//! reserve is kept for deletes, membership changes and votes.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use conclave_store::disk::{Disk as _, RealDisk};

use crate::config::SpaceLimits;

/// The latest measurement of the free space.
pub(crate) struct Space {
    disk: Arc<RealDisk>,
    reserve_bytes: AtomicU64,
    free_bytes: AtomicU64,
    full: AtomicBool,
}

impl Space {
    pub(super) fn new(disk: Arc<RealDisk>, limits: SpaceLimits) -> Arc<Self> {
        let space = Self {
            disk,
            reserve_bytes: AtomicU64::new(0),
            free_bytes: AtomicU64::new(0),
            full: AtomicBool::new(false),
        };
        space.set_limits(limits);
        space.measure();
        Arc::new(space)
    }

    /// Sets the size limit and the reserve. They take effect at the next measurement.
    pub(crate) fn set_limits(&self, limits: SpaceLimits) {
        self.disk.set_bytes_max(limits.data_bytes_max);
        let size_bytes = size_bytes(self.disk.path()).unwrap_or(u64::MAX);
        let size_bytes = size_bytes.min(limits.data_bytes_max.unwrap_or(u64::MAX));
        let reserve_bytes = derive_reserve(limits.reserve_bytes, size_bytes);
        self.reserve_bytes.store(reserve_bytes, Ordering::Release);
    }

    /// The available space, as last measured.
    pub(crate) fn free_bytes(&self) -> u64 {
        self.free_bytes.load(Ordering::Acquire)
    }

    /// Whether the free space was below the reserve at the last measurement.
    pub(crate) fn is_full(&self) -> bool {
        self.full.load(Ordering::Acquire)
    }

    /// Whether there is enough space to flush the state machine. The storage engine must never hit
    /// a full disk, because it keeps failing after space is freed.
    pub(super) fn has_room_for_state(&self) -> bool {
        let reserve_bytes = self.reserve_bytes.load(Ordering::Acquire);
        // If the free space cannot be read, flush anyway: the write reports a more useful error.
        self.disk.free_bytes().map_or(true, |free| free >= reserve_bytes / FLUSH_RESERVE_DIVISOR)
    }

    fn measure(&self) {
        let free_bytes = match self.disk.free_bytes() {
            Ok(free_bytes) => free_bytes,
            Err(error) => {
                tracing::warn!(%error, "the free space of the disk cannot be read");
                return;
            }
        };
        self.free_bytes.store(free_bytes, Ordering::Release);
        metrics::gauge!("conclave_disk_free_bytes").set(free_bytes as f64);
        let reserve_bytes = self.reserve_bytes.load(Ordering::Acquire);
        let was_full = self.is_full();
        let full = derive_full(was_full, free_bytes, reserve_bytes);
        metrics::gauge!("conclave_disk_full").set(f64::from(u8::from(full)));
        self.full.store(full, Ordering::Release);
        match (was_full, full) {
            (false, true) => tracing::error!(
                free_bytes,
                reserve_bytes,
                "the disk is full: this node rejects writes and avoids leadership; free space or raise storage.raft.data_bytes_max"
            ),
            (true, false) => tracing::info!(free_bytes, "the disk has space again"),
            _ => {}
        }
    }

    /// Measures periodically until `self` is dropped. It uses its own thread, so that a hung disk
    /// blocks nothing else.
    pub(super) fn start_monitor(self: &Arc<Self>) -> io::Result<()> {
        let space = Arc::downgrade(self);
        let monitor = move || {
            while let Some(space) = space.upgrade() {
                space.measure();
                drop(space);
                std::thread::sleep(MEASURE_INTERVAL);
            }
        };
        let thread = std::thread::Builder::new().name("space-watch".to_owned());
        thread.spawn(|| crate::panics::critical(monitor)).map(drop)
    }
}

/// The capacity of the file system.
fn size_bytes(path: &Path) -> io::Result<u64> {
    let usage = rustix::fs::statvfs(path)?;
    Ok(usage.f_blocks.saturating_mul(usage.f_frsize))
}

/// The configured reserve, limited to a tenth of the capacity.
fn derive_reserve(configured_bytes: u64, size_bytes: u64) -> u64 {
    configured_bytes.min(size_bytes / 10)
}

/// A full disk stays full until 1.25 times the reserve is free. Without this hysteresis, leadership
/// could move whenever a file is deleted.
fn derive_full(was_full: bool, free_bytes: u64, reserve_bytes: u64) -> bool {
    let limit =
        if was_full { reserve_bytes.saturating_add(reserve_bytes / 4) } else { reserve_bytes };
    free_bytes < limit
}

const MEASURE_INTERVAL: Duration = Duration::from_millis(250);
/// Flushing of the state machine stops when the free space is below the reserve divided by this.
const FLUSH_RESERVE_DIVISOR: u64 = 4;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_reserve_is_a_tenth_of_a_small_disk() {
        assert_eq!(derive_reserve(128 << 20, 1 << 40), 128 << 20);
        assert_eq!(derive_reserve(128 << 20, 100 << 20), 10 << 20);
        assert_eq!(derive_reserve(0, 100 << 20), 0);
    }

    #[test]
    fn a_full_disk_needs_more_than_the_reserve_to_be_ready_again() {
        assert!(!derive_full(false, 100, 100));
        assert!(derive_full(false, 99, 100));
        assert!(derive_full(true, 124, 100));
        assert!(!derive_full(true, 125, 100));
        assert!(!derive_full(false, 0, 0), "no reserve, never full");
    }
}
