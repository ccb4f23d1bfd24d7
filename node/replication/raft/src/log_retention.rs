//! Retains the log entries that a follower needs after its snapshot transfer.
//!
//! A transfer can take minutes. Meanwhile, a busy leader builds newer snapshots and purges its log.
//! The follower would then need another snapshot, and might never catch up. The leader therefore
//! retains the entries after a snapshot (a *reservation*) until its receiver has caught up.
//!
//! Retention also ends if the receiver is removed, stalls or keeps falling behind, or if the disk
//! is full. That receiver then gets another snapshot.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// Retention ends if, after the transfer ends or fails, the receiver makes no progress for this
/// long.
const STALL_TIMEOUT: Duration = Duration::from_secs(60);
/// Retention ends once the log has grown by this multiple of the snapshot's size. At such a write
/// rate, the receiver would never catch up.
const RETAINED_SNAPSHOTS_MAX: u64 = 4;
/// The log may always grow by this much before retention ends, however small the snapshot is.
const RETAINED_BYTES_MIN: u64 = 512 * 1024 * 1024;
/// A node that is more than this many entries behind is lagging. A busy cluster writes them in
/// about a second.
pub(crate) const LAGGING_ENTRIES: u64 = 1_024;

/// Each snapshot receiver's reservation, by node ID.
#[derive(Debug, Default)]
pub(crate) struct LogRetention {
    reservations: Mutex<BTreeMap<u64, Reservation>>,
}

/// A snapshot transfer, as of its start.
#[derive(Debug, Clone, Copy)]
pub(crate) struct SnapshotTransfer {
    /// The last log index in the snapshot.
    pub(crate) last_index: u64,
    /// The size of the snapshot file.
    pub(crate) snapshot_bytes: u64,
    /// The log's total of bytes written when the transfer started.
    pub(crate) log_bytes_written: u64,
}

#[derive(Debug)]
struct Reservation {
    transfer: SnapshotTransfer,
    /// Refers to the transfer's [`TransferGuard`], and expires when the transfer ends.
    in_progress: std::sync::Weak<()>,
    /// After the transfer, the receiver's match index and when it last changed.
    last_progress: Option<(Option<u64>, Duration)>,
}

/// Marks a snapshot transfer as in progress until it is dropped.
pub(crate) struct TransferGuard {
    _in_progress: Arc<()>,
}

/// The state of log and replication that decides whether a reservation is still needed.
pub(crate) struct LogStatus<'a> {
    pub(crate) now: Duration,
    /// The log's total of bytes written.
    pub(crate) log_bytes_written: u64,
    /// Whether the disk is full, which ends all reservations.
    pub(crate) disk_full: bool,
    /// The last index that would be purged without any reservation.
    pub(crate) purge_through: u64,
    /// The index of the last log entry.
    pub(crate) last_log_index: u64,
    /// On the leader, looks up a follower's match index. It returns `None` for a non-member, and
    /// `Some(None)` if no entry has matched yet.
    pub(crate) matched: Option<&'a dyn Fn(u64) -> Option<Option<u64>>>,
}

impl LogRetention {
    /// Reserves the entries after a snapshot. Replaces any earlier reservation for the same node.
    pub(crate) fn begin(&self, node_id: u64, transfer: SnapshotTransfer) -> TransferGuard {
        let in_progress = Arc::new(());
        let reservation = Reservation {
            transfer,
            in_progress: Arc::downgrade(&in_progress),
            last_progress: None,
        };
        self.reservations().insert(node_id, reservation);
        TransferGuard { _in_progress: in_progress }
    }

    /// Drops expired reservations. Returns the last index that may be purged, or `None` if no
    /// reservation remains.
    pub(crate) fn purge_limit(&self, log: &LogStatus<'_>) -> Option<u64> {
        let mut reservations = self.reservations();
        reservations.retain(|node_id, reservation| reservation.is_needed(*node_id, log));
        reservations.values().map(|reservation| reservation.transfer.last_index).min()
    }

    /// Whether any reservation exists. An expired one counts until [`Self::purge_limit`] drops it.
    pub(crate) fn is_active(&self) -> bool {
        !self.reservations().is_empty()
    }

    fn reservations(&self) -> MutexGuard<'_, BTreeMap<u64, Reservation>> {
        // Poisoning is harmless: no update leaves the map inconsistent.
        self.reservations.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Reservation {
    fn is_needed(&mut self, node_id: u64, log: &LogStatus<'_>) -> bool {
        let bytes_max = self
            .transfer
            .snapshot_bytes
            .saturating_mul(RETAINED_SNAPSHOTS_MAX)
            .max(RETAINED_BYTES_MIN);
        if log.disk_full
            || log.log_bytes_written.saturating_sub(self.transfer.log_bytes_written) > bytes_max
        {
            tracing::warn!(
                node_id,
                "the log is no longer retained for a snapshot transfer in progress"
            );
            return false;
        }
        if self.in_progress.strong_count() > 0 {
            return true;
        }
        // Release the entries if this node is no longer the leader or the receiver was removed.
        let Some(matched) = log.matched.and_then(|matched| matched(node_id)) else { return false };
        if matched.is_some_and(|index| {
            index >= log.purge_through && index + LAGGING_ENTRIES >= log.last_log_index
        }) {
            return false;
        }
        match self.last_progress {
            Some((before, since)) if before == matched => log.now - since <= STALL_TIMEOUT,
            _ => {
                self.last_progress = Some((matched, log.now));
                true
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TRANSFER: SnapshotTransfer =
        SnapshotTransfer { last_index: 100, snapshot_bytes: 1_000, log_bytes_written: 50 };

    fn limit(retention: &LogRetention, seconds: u64, matched: Option<Option<u64>>) -> Option<u64> {
        let matched = move |_| matched;
        retention.purge_limit(&LogStatus {
            now: Duration::from_secs(seconds),
            log_bytes_written: 50,
            disk_full: false,
            purge_through: 300,
            last_log_index: 400 + LAGGING_ENTRIES,
            matched: Some(&matched),
        })
    }

    #[test]
    fn entries_are_retained_until_the_receiver_catches_up() {
        let retention = LogRetention::default();
        assert_eq!(limit(&retention, 0, Some(None)), None);
        let guard = retention.begin(4, TRANSFER);
        assert_eq!(limit(&retention, 0, Some(None)), Some(100));
        assert_eq!(
            limit(&retention, 10_000, Some(None)),
            Some(100),
            "the transfer is still running"
        );
        drop(guard);
        assert_eq!(limit(&retention, 10_001, Some(Some(100))), Some(100));
        assert_eq!(limit(&retention, 10_050, Some(Some(250))), Some(100));
        assert_eq!(limit(&retention, 10_109, Some(Some(399))), Some(100));
        assert!(retention.is_active());
        assert_eq!(limit(&retention, 10_110, Some(Some(400))), None);
        assert!(!retention.is_active());
    }

    #[test]
    fn retention_ends_for_a_removed_or_stalled_receiver() {
        let retention = LogRetention::default();
        drop(retention.begin(4, TRANSFER));
        assert_eq!(limit(&retention, 0, None), None, "the receiver was removed");
        drop(retention.begin(4, TRANSFER));
        assert_eq!(limit(&retention, 1, Some(Some(100))), Some(100));
        assert_eq!(limit(&retention, 61, Some(Some(100))), Some(100));
        assert_eq!(limit(&retention, 62, Some(Some(100))), None);
    }

    #[test]
    fn a_deposed_leader_retains_entries_only_during_the_transfer() {
        let retention = LogRetention::default();
        let log = LogStatus {
            now: Duration::ZERO,
            log_bytes_written: 50,
            disk_full: false,
            purge_through: 400,
            last_log_index: 400,
            matched: None,
        };
        let guard = retention.begin(4, TRANSFER);
        assert_eq!(retention.purge_limit(&log), Some(100));
        drop(guard);
        assert_eq!(retention.purge_limit(&log), None);
    }

    #[test]
    fn a_new_transfer_replaces_the_earlier_reservation() {
        let retention = LogRetention::default();
        let first = retention.begin(4, TRANSFER);
        let second = retention.begin(4, SnapshotTransfer { last_index: 300, ..TRANSFER });
        drop(first);
        assert_eq!(limit(&retention, 0, None), Some(300));
        let _other = retention.begin(5, SnapshotTransfer { last_index: 200, ..TRANSFER });
        assert_eq!(limit(&retention, 0, None), Some(200), "the lowest reservation applies");
        drop(second);
    }

    #[test]
    fn retention_ends_at_the_byte_limit_or_on_a_full_disk() {
        let log = |log_bytes_written, disk_full| LogStatus {
            now: Duration::ZERO,
            log_bytes_written,
            disk_full,
            purge_through: 400,
            last_log_index: 400,
            matched: None,
        };
        let retention = LogRetention::default();
        let _guard = retention.begin(4, TRANSFER);
        assert_eq!(retention.purge_limit(&log(50 + RETAINED_BYTES_MIN, false)), Some(100));
        assert_eq!(retention.purge_limit(&log(51 + RETAINED_BYTES_MIN, false)), None);
        let _large =
            retention.begin(4, SnapshotTransfer { snapshot_bytes: RETAINED_BYTES_MIN, ..TRANSFER });
        assert_eq!(retention.purge_limit(&log(50 + 4 * RETAINED_BYTES_MIN, false)), Some(100));
        assert_eq!(retention.purge_limit(&log(50, true)), None);
    }
}
