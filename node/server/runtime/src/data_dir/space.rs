//! Monitors the free space of the data directory.
//!
//! The disk counts as full before any write fails: once it lacks space for a *reserve* and the next
//! snapshot, and compaction cannot free it (see [`SpaceBudget`]). The reserve is kept for deletions,
//! membership changes and votes.

use std::io;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, Weak};
use std::time::Duration;

use conclave_raft::RaftParts;
use conclave_store::disk::{Disk as _, RealDisk};
use conclave_store::space::SpaceBudget;

use super::allowance::{Allowance, Write};
use crate::config::SpaceLimits;

/// The latest measurement of the free space.
pub(crate) struct Space {
    disk: Arc<RealDisk>,
    /// The member's files, while they are open.
    files: Mutex<Weak<RaftParts>>,
    free_bytes: AtomicU64,
    full: AtomicBool,
    missing_bytes: AtomicU64,
    /// `u64::MAX` unless the headroom is low.
    low_headroom_bytes: AtomicU64,
    /// For how many more measurements a recent compaction may still be deleting files.
    reclaiming_for: AtomicU32,
    /// Consecutive measurements in which the budget was deadlocked.
    deadlocked_for: AtomicU32,
    allowance: Allowance,
}

impl Space {
    pub(super) fn new(disk: Arc<RealDisk>, limits: SpaceLimits) -> Arc<Self> {
        let space = Self {
            disk,
            files: Mutex::default(),
            free_bytes: AtomicU64::new(0),
            full: AtomicBool::new(false),
            missing_bytes: AtomicU64::new(0),
            low_headroom_bytes: AtomicU64::new(u64::MAX),
            reclaiming_for: AtomicU32::new(0),
            deadlocked_for: AtomicU32::new(0),
            allowance: Allowance::default(),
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
        self.disk.set_reserve_bytes(derive_reserve(limits.reserve_bytes, size_bytes));
    }

    /// Includes a member's files in the measurements, until they are dropped.
    pub(super) fn watch(&self, files: &Arc<RaftParts>) {
        *self.files() = Arc::downgrade(files);
    }

    /// The available space, as last measured.
    pub(crate) fn free_bytes(&self) -> u64 {
        self.free_bytes.load(Ordering::Acquire)
    }

    pub(crate) fn reserve_bytes(&self) -> u64 {
        self.disk.reserve_bytes()
    }

    /// Whether writes that add data must be refused, as last measured.
    pub(crate) fn is_full(&self) -> bool {
        self.full.load(Ordering::Acquire)
    }

    /// How much more space a full disk needs in order to accept writes again.
    pub(crate) fn missing_bytes(&self) -> u64 {
        self.missing_bytes.load(Ordering::Acquire)
    }

    /// [`SpaceBudget::low_headroom_bytes`], as last measured.
    pub(crate) fn low_headroom_bytes(&self) -> Option<u64> {
        Some(self.low_headroom_bytes.load(Ordering::Acquire)).filter(|bytes| *bytes < u64::MAX)
    }

    /// Delays a write of `bytes` until [`Self::is_full`] reflects enough of the earlier ones. Keep the
    /// result until the write is applied.
    pub(crate) async fn start_write(&self, bytes: u64) -> Write<'_> {
        self.allowance.start(bytes).await
    }

    /// Whether half of the reserve and the space for the next snapshot are free now.
    pub(crate) fn has_half_reserve(&self) -> bool {
        self.budget().is_some_and(|budget| budget.spare_bytes() >= self.reserve_bytes() / 2)
    }

    /// Whether only reopening the files can free space. See [`SpaceBudget::is_deadlocked`].
    pub(crate) fn is_deadlocked(&self) -> bool {
        self.deadlocked_for.load(Ordering::Relaxed) > SETTLING_MEASUREMENTS
    }

    /// Whether there is enough space to flush the state machine. The storage engine must never hit
    /// a full disk, because it keeps failing after space is freed.
    pub(super) fn has_room_for_state(&self) -> bool {
        let needed_bytes = self.reserve_bytes() / FLUSH_RESERVE_DIVISOR;
        // If the free space cannot be read, flush anyway: the write reports a more useful error.
        self.disk.free_bytes().map_or(true, |free| free >= needed_bytes)
    }

    /// The space that the storage engine may take for copies while it compacts its files.
    pub(super) fn room_for_copies(&self) -> u64 {
        self.disk.free_bytes().unwrap_or(0).saturating_sub(self.reserve_bytes() / 2)
    }

    fn budget(&self) -> Option<SpaceBudget> {
        let files = self.files().upgrade()?;
        SpaceBudget::measure(&files.log, &files.state, &files.snapshots).ok()
    }

    /// The space that the next snapshot and the next flush will take. A flush copies the pages that
    /// it changes.
    fn upcoming_bytes(&self) -> u64 {
        let files = self.files().upgrade();
        files.map_or(0, |it| it.state.live_bytes() + 2 * it.state.overlay_bytes() as u64)
    }

    fn files(&self) -> MutexGuard<'_, Weak<RaftParts>> {
        self.files.lock().expect("no code panics while it holds this")
    }

    fn measure(&self) {
        self.allowance.renew(|| {
            let unflushed_bytes = self.files().upgrade().map_or(0, |it| it.state.overlay_bytes());
            self.disk.forget_usage();
            // A full disk refuses writes, so none needs to wait.
            let Some(spare_bytes) = self.update().filter(|_| !self.is_full()) else {
                return u64::MAX;
            };
            let kept_bytes = self.reserve_bytes() / 4 * 3 + unflushed_bytes as u64;
            spare_bytes.saturating_sub(kept_bytes) / SPACE_PER_WRITTEN_BYTE
        });
    }

    /// Decides whether the disk is full. Returns the [spare space](SpaceBudget::spare_bytes), unless
    /// it cannot be read.
    fn update(&self) -> Option<u64> {
        let free_bytes = match self.disk.free_bytes() {
            Ok(free_bytes) => free_bytes,
            Err(error) => {
                tracing::warn!(%error, "the free space of the disk cannot be read");
                return None;
            }
        };
        self.free_bytes.store(free_bytes, Ordering::Release);
        metrics::gauge!("conclave_disk_free_bytes").set(free_bytes as f64);
        let (budget, reserve_bytes, was_full) =
            (self.budget(), self.reserve_bytes(), self.is_full());
        let spare_bytes = budget.map_or(free_bytes, |budget| budget.spare_bytes());
        let is_reclaiming = self.observe(budget) && !was_full && free_bytes >= reserve_bytes / 2;
        let full = derive_full(was_full, spare_bytes, reserve_bytes) && !is_reclaiming;
        metrics::gauge!("conclave_disk_full").set(f64::from(u8::from(full)));
        let missing_bytes = derive_missing(free_bytes, self.upcoming_bytes(), reserve_bytes);
        self.missing_bytes.store(missing_bytes, Ordering::Release);
        let low_bytes = budget.and_then(|budget| budget.low_headroom_bytes());
        self.low_headroom_bytes.store(low_bytes.unwrap_or(u64::MAX), Ordering::Release);
        self.full.store(full, Ordering::Release);
        match (was_full, full) {
            (false, true) => tracing::error!(
                free_bytes,
                reserve_bytes,
                missing_bytes,
                "the disk is full: it must have space for the reserve and the next snapshot, so this node rejects writes and avoids leadership; delete data and purge the trash, free space or raise storage.raft.data_bytes_max"
            ),
            (true, false) => tracing::info!(free_bytes, "the disk has space again"),
            _ => {}
        }
        Some(spare_bytes)
    }

    /// Counts a measurement, and returns whether compaction is freeing space.
    fn observe(&self, budget: Option<SpaceBudget>) -> bool {
        let deadlocked_for = match budget {
            Some(it) if it.is_deadlocked() => self.deadlocked_for.load(Ordering::Relaxed) + 1,
            _ => 0,
        };
        self.deadlocked_for.store(deadlocked_for, Ordering::Relaxed);
        let reclaiming_for = match budget {
            Some(it) if it.can_reclaim() => SETTLING_MEASUREMENTS,
            _ => self.reclaiming_for.load(Ordering::Relaxed).saturating_sub(1),
        };
        self.reclaiming_for.store(reclaiming_for, Ordering::Relaxed);
        reclaiming_for > 0 && budget.is_some_and(|it| it.can_reclaim() || it.snapshot_fits())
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

fn derive_full(was_full: bool, free_bytes: u64, reserve_bytes: u64) -> bool {
    free_bytes < if was_full { recovery_bytes(reserve_bytes) } else { reserve_bytes }
}

/// How much more space ends the full condition. It errs upwards, because an eighth of any new
/// capacity may go to the reserve, and a sixteenth to the next log segment.
fn derive_missing(free_bytes: u64, upcoming_bytes: u64, reserve_bytes: u64) -> u64 {
    let needed_bytes = upcoming_bytes + recovery_bytes(reserve_bytes) + GROWTH_STEP_BYTES;
    needed_bytes.saturating_sub(free_bytes) / 4 * 5
}

/// A full disk stays full until 1.25 times the reserve is free. Without this hysteresis, leadership
/// could move whenever a file is deleted.
fn recovery_bytes(reserve_bytes: u64) -> u64 {
    reserve_bytes.saturating_add(reserve_bytes / 4)
}

const MEASURE_INTERVAL: Duration = Duration::from_millis(250);
/// Files are deleted in the background, so freed space can take this long to show.
const SETTLING_MEASUREMENTS: u32 = 6;
/// A write takes space in the log, the state and the next snapshot. The rest is for their padding.
const SPACE_PER_WRITTEN_BYTE: u64 = 4;
/// The log grows by at least this much at a time.
const GROWTH_STEP_BYTES: u64 = 1 << 20;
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
    fn growing_a_full_disk_by_the_missing_space_makes_it_writable() {
        let reserve = |size| derive_reserve(128 << 20, size);
        for size in (25..40).map(|power| 1_u64 << power) {
            for (free, live) in (0..400).map(|n| (size / 40 * (n % 20), size / 40 * (n / 20))) {
                let added = derive_missing(free, live, reserve(size));
                let spare = (free + added).saturating_sub(live);
                assert!(!derive_full(true, spare, reserve(size + added)), "{size} {free} {live}");
            }
        }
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
