//! The space budget of a data directory, in bytes.
//!
//! The log can be purged only behind a snapshot, so a node that has no room for its next snapshot
//! cannot free space. The budget therefore sets aside the size of the live data, as well as the
//! *reserve* for deletions. When writes approach that space, the node compacts. It refuses writes
//! only if compaction has too little to gain.

use std::io;

use crate::log::Log;
use crate::snapshot::{SnapshotBytes, SnapshotStore};
use crate::state::State;

/// One measurement of how a data directory uses its disk.
#[derive(Debug, Clone, Copy, Default)]
pub struct SpaceBudget {
    /// Includes what a snapshot in progress has already taken.
    free_bytes: u64,
    reserve_bytes: u64,
    live_bytes: u64,
    snapshots: SnapshotBytes,
    /// Log segments that the newest snapshot covers. They are kept only for slow followers.
    trailing_bytes: u64,
    /// Log segments that only a new snapshot would cover.
    uncovered_bytes: u64,
    /// Whether a newer snapshot can be taken.
    can_snapshot: bool,
}

impl SpaceBudget {
    /// Measures the files of a node.
    ///
    /// # Errors
    /// Any I/O error.
    pub fn measure(log: &Log, state: &State, store: &SnapshotStore) -> io::Result<Self> {
        let snapshots = store.bytes()?;
        let applied = state.applied_id().map_or(0, |id| id.index);
        let trailing_bytes = log.bytes_freed_by_purge(snapshots.newest_index);
        Ok(Self {
            free_bytes: store.free_bytes()?.saturating_add(snapshots.unfinished),
            reserve_bytes: store.reserve_bytes(),
            live_bytes: state.live_bytes(),
            snapshots,
            trailing_bytes,
            uncovered_bytes: log.bytes_freed_by_purge(applied).saturating_sub(trailing_bytes),
            can_snapshot: applied > snapshots.newest_index && !state.is_restoring(),
        })
    }

    /// The size of the newest snapshot.
    #[must_use]
    pub fn snapshot_bytes(&self) -> u64 {
        self.snapshots.newest
    }

    /// The free space beyond what the next snapshot needs. It includes the reserve.
    #[must_use]
    pub fn spare_bytes(&self) -> u64 {
        self.free_bytes.saturating_sub(self.live_bytes)
    }

    /// The space beyond the reserve and the next snapshot, if it is less than the reserve plus a
    /// quarter of the live data. It includes what compaction can free, because a healthy node uses
    /// its spare space for the log.
    #[must_use]
    pub fn low_headroom_bytes(&self) -> Option<u64> {
        let free_bytes =
            self.free_bytes.saturating_add(self.optional_bytes() + self.snapshot_gain_bytes());
        let bytes = free_bytes.saturating_sub(self.live_bytes + self.reserve_bytes);
        (bytes < self.reserve_bytes + self.live_bytes / 4).then_some(bytes)
    }

    /// How much can be written before writes must wait for compaction.
    #[must_use]
    pub fn room_bytes(&self) -> u64 {
        self.spare_bytes().saturating_sub(self.reserve_bytes + BURST_BYTES)
    }

    /// Whether there is space for a snapshot. It may use most of the reserve.
    #[must_use]
    pub fn snapshot_fits(&self) -> bool {
        self.free_bytes >= self.snapshot_space_min()
    }

    /// Whether compaction can free enough space that writes should wait for it instead of failing.
    #[must_use]
    pub fn can_reclaim(&self) -> bool {
        self.optional_bytes() >= GAIN_BYTES_MIN || self.snapshot_fits() && self.snapshot_pays()
    }

    /// Whether to build a snapshot in order to free space: the log has used half of its room, or
    /// most of the last snapshot's data was deleted. A node that `is_full` accepts a smaller gain,
    /// because deletions would otherwise use up its reserve.
    #[must_use]
    pub fn needs_snapshot(&self, is_full: bool) -> bool {
        let gain_bytes = self.snapshot_gain_bytes();
        if is_full {
            return self.snapshot_pays()
                || gain_bytes >= GAIN_BYTES_MIN.max(self.reserve_bytes / 2);
        }
        self.snapshot_pays()
            && (gain_bytes >= self.room_bytes() || self.is_outdated(self.snapshots.newest))
    }

    /// Whether to delete all snapshots but the newest.
    #[must_use]
    pub fn has_excess_snapshots(&self) -> bool {
        let older = self.snapshots.older;
        older > self.room_bytes() / OPTIONAL_SHARE || self.is_outdated(older)
    }

    /// How much of the log to keep behind the newest snapshot.
    #[must_use]
    pub fn trailing_bytes_max(&self) -> u64 {
        (self.room_bytes() / OPTIONAL_SHARE).min(self.live_bytes.max(TRAILING_BYTES_MIN))
    }

    /// Whether a snapshot would free space, but fits only in place of the log and the last
    /// snapshot. Another program, or a version without this budget, has then filled the disk.
    #[must_use]
    pub fn is_deadlocked(&self) -> bool {
        let free_bytes = self.free_bytes.saturating_add(self.optional_bytes());
        free_bytes < self.snapshot_space_min()
            && self.snapshot_pays()
            && free_bytes + self.snapshot_gain_bytes() >= self.reserve_bytes / 2
    }

    fn snapshot_space_min(&self) -> u64 {
        self.live_bytes + self.reserve_bytes / 4
    }

    /// What can be deleted without a new snapshot.
    fn optional_bytes(&self) -> u64 {
        self.trailing_bytes + self.snapshots.older
    }

    fn snapshot_gain_bytes(&self) -> u64 {
        let replaced_bytes = self.uncovered_bytes + self.snapshots.newest;
        if self.can_snapshot { replaced_bytes.saturating_sub(self.live_bytes) } else { 0 }
    }

    fn snapshot_pays(&self) -> bool {
        self.snapshot_gain_bytes() >= GAIN_BYTES_MIN.max(self.live_bytes / AMPLIFICATION_MAX)
    }

    fn is_outdated(&self, snapshot_bytes: u64) -> bool {
        snapshot_bytes > self.live_bytes + self.live_bytes / 2 + GAIN_BYTES_MIN
    }
}

/// Covers a new log segment, and the writes between two measurements.
const BURST_BYTES: u64 = 32 << 20;
/// Less space is not worth a compaction.
const GAIN_BYTES_MIN: u64 = 1 << 20;
/// A snapshot may write this many bytes for each byte that it frees.
const AMPLIFICATION_MAX: u64 = 8;
/// The older snapshot and the trailing log may each take the room divided by this.
const OPTIONAL_SHARE: u64 = 4;
/// With enough room, this much trailing log is kept even if a snapshot would be cheaper to send.
const TRAILING_BYTES_MIN: u64 = 64 << 20;

#[cfg(test)]
mod tests;
