//! Log compaction: decides when to build a snapshot and how far to purge the log.
//!
//! openraft's own policy builds a snapshot after a fixed number of entries and purges at once. That
//! would rewrite a large state every few seconds. It would also purge entries that a follower needs
//! after its snapshot transfer (see [`crate::log_retention`]). This task therefore triggers both
//! steps. openraft never purges entries that no stored snapshot covers.

use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures::future::select;
use openraft::AsyncRuntime;
use openraft::async_runtime::watch::WatchReceiver;

use crate::log_retention::{LAGGING_ENTRIES, LogStatus};
use crate::node::Node;
use crate::{Readiness, blocking, snapshot};

/// A snapshot up to this size is cheap, so only the entry count decides when it is rebuilt.
const SMALL_SNAPSHOT_BYTES: u64 = 4 * 1024 * 1024;
/// The minimum log growth before a large snapshot is rebuilt. The log must also grow by at least
/// the snapshot's size, which bounds write amplification for any size of state.
const LOG_BYTES_MIN: u64 = 64 * 1024 * 1024;
/// The log may grow to this multiple of the snapshot's size, up to [`EXPANDED_LOG_BYTES_MAX`]. See
/// D. Ongaro, *Consensus: Bridging Theory and Practice*, §5.1.2.
const EXPANSION_FACTOR: u64 = 4;
const EXPANDED_LOG_BYTES_MAX: u64 = 1024 * 1024 * 1024;
/// A large snapshot is also due after this multiple of the configured entry count
/// (`snapshot_entries`), however small the entries are. This bounds the log replay when the state
/// is rebuilt.
const ENTRIES_FACTOR_MAX: u64 = 64;
/// Importing this many snapshot bytes takes about as long as applying one entry. A very large
/// snapshot raises the entry limit by this ratio.
const BYTES_PER_ENTRY: u64 = 4 * 1024;
/// Under [`Urgency::Deferred`], a large snapshot's byte and entry thresholds grow by this factor.
const DEFERRAL_FACTOR: u64 = 4;
/// The pause after a failed attempt to replace a corrupt snapshot.
const REPAIR_INTERVAL: Duration = Duration::from_secs(30);

/// Checks at every heartbeat interval whether to build a snapshot or purge the log.
pub(crate) async fn run<R: AsyncRuntime>(node: Arc<Node<R>>) {
    let mut schedule = SnapshotSchedule {
        entries_min: node.config.snapshot_entries,
        ..SnapshotSchedule::default()
    };
    select(pin!(node.flags.stopped()), pin!(verify_snapshot(&node))).await;
    let mut requested = None;
    while !node.flags.stopping() {
        node.pause(node.config.heartbeat).await;
        build_if_due(&node, &mut schedule).await;
        purge(&node, &mut requested).await;
    }
}

/// Returns once a verified snapshot covers the one that openraft started with. Start-up does not
/// wait for a large one to be verified, but no entry may be purged before it is.
async fn verify_snapshot<R: AsyncRuntime>(node: &Node<R>) {
    let Some(index) = node.metrics.borrow_watched().snapshot.map(|id| id.index) else { return };
    while let Err(error) = replace_if_corrupt(node, index).await {
        tracing::warn!(%error, "a damaged snapshot cannot be replaced yet");
        node.pause(REPAIR_INTERVAL).await;
    }
}

async fn replace_if_corrupt<R: AsyncRuntime>(node: &Node<R>, index: u64) -> io::Result<()> {
    let snapshots = node.snapshots.clone();
    let intact = blocking::run::<R, _>(move || snapshots.latest()).await?.ok().flatten();
    if intact.and_then(|reader| reader.header().last_log_id).is_some_and(|id| id.index >= index) {
        return Ok(());
    }
    let export = node.state.export().map_err(io::Error::other)?;
    let (snapshots, cluster_id) = (node.snapshots.clone(), node.config.cluster_id.clone());
    blocking::run::<R, _>(move || snapshot::save(&snapshots, export, &cluster_id)).await?.map(drop)
}

async fn build_if_due<R: AsyncRuntime>(node: &Node<R>, schedule: &mut SnapshotSchedule) {
    // Both must come from one reading. `node.applied` includes an imported snapshot before the
    // metrics do, which would make all of its entries look new.
    let (snapshot, applied) = {
        let metrics = node.metrics.borrow_watched();
        (metrics.snapshot.map(|id| id.index), metrics.last_applied.map_or(0, |id| id.index))
    };
    if snapshot != schedule.snapshot_index {
        (schedule.snapshot_index, schedule.snapshot_bytes) = (snapshot, newest_bytes(node).await);
    }
    let log_bytes = node.log.bytes_of(snapshot.map_or(0, |last| last + 1)..applied + 1);
    let is_due = |urgency| schedule.is_due(applied, log_bytes, urgency);
    let is_due = is_due(urgency(node))
        || is_due(Urgency::Full) && free_bytes(node).await < schedule.space_needed(log_bytes);
    // A snapshot cannot be built while a backup is being restored, because it would omit the
    // backup's records, which are not yet part of the live state.
    if is_due && !node.state.is_restoring() {
        // This is a no-op during a build. It fails only if Raft has stopped, which is reported
        // elsewhere.
        drop(node.raft.trigger().snapshot().await);
    }
}

fn urgency<R: AsyncRuntime>(node: &Node<R>) -> Urgency {
    if node.flags.readiness() == Readiness::Full {
        Urgency::Full
    } else if is_lagging(node) || node.retention.is_active() {
        Urgency::Deferred
    } else {
        Urgency::Normal
    }
}

/// Whether this node's applied index is far behind the leader's commit index.
fn is_lagging<R: AsyncRuntime>(node: &Node<R>) -> bool {
    let committed = node.metrics.borrow_watched().cluster_committed.map_or(0, |id| id.index);
    committed.saturating_sub(node.applied.get()) > LAGGING_ENTRIES
}

async fn newest_bytes<R: AsyncRuntime>(node: &Node<R>) -> u64 {
    let snapshots = node.snapshots.clone();
    let newest = blocking::run::<R, _>(move || snapshots.latest()).await;
    // An unreadable snapshot counts as empty. The code that needs its contents reports the error.
    let reader = newest.ok().and_then(Result::ok).flatten();
    reader.and_then(|reader| reader.file_bytes().ok()).unwrap_or(0)
}

async fn free_bytes<R: AsyncRuntime>(node: &Node<R>) -> u64 {
    let snapshots = node.snapshots.clone();
    let free = blocking::run::<R, _>(move || snapshots.free_bytes()).await;
    // If the query fails, assume enough space. The disk's writers report real failures.
    free.ok().and_then(Result::ok).unwrap_or(u64::MAX)
}

/// Triggers a log purge. `requested` is the last index passed to openraft, which may purge later.
async fn purge<R: AsyncRuntime>(node: &Node<R>, requested: &mut Option<u64>) {
    let Some(through) = purge_limit(node) else { return };
    if requested.is_none_or(|before| before < through) {
        *requested = Some(through);
        // This fails only if Raft has stopped, which is reported elsewhere.
        drop(node.raft.trigger().purge_log(through).await);
    }
}

/// The last index that can be purged, or `None` if there is nothing new to purge.
fn purge_limit<R: AsyncRuntime>(node: &Node<R>) -> Option<u64> {
    let metrics = node.metrics.borrow_watched();
    let through = metrics.snapshot?.index.checked_sub(node.config.keep_entries)?;
    let followers = metrics.replication.as_ref();
    let matched =
        followers.map(|all| move |id| all.get(&id).map(|matched| matched.map(|id| id.index)));
    let retained = node.retention.purge_limit(&LogStatus {
        now: node.ports.clock.monotonic(),
        log_bytes_written: node.log.metrics().bytes,
        disk_full: node.flags.readiness() == Readiness::Full,
        purge_through: through,
        last_log_index: metrics.last_log_index.unwrap_or(through),
        matched: matched.as_ref().map(|matched| matched as &dyn Fn(u64) -> Option<Option<u64>>),
    });
    let through = retained.map_or(through, |retained| through.min(retained));
    metrics.purged.is_none_or(|purged| purged.index < through).then_some(through)
}

/// Selects how much the log must grow before a large snapshot is rebuilt.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Urgency {
    /// The disk is full or nearly so. A new snapshot replaces an old one and frees the log.
    Full,
    Normal,
    /// This node is catching up, or a snapshot transfer prevents purging anyway.
    Deferred,
}

/// Decides when a snapshot is due, by weighing its cost against the size of the log.
#[derive(Debug, Default)]
struct SnapshotSchedule {
    /// The minimum number of entries between snapshots.
    entries_min: u64,
    /// The last log index in the latest snapshot.
    snapshot_index: Option<u64>,
    snapshot_bytes: u64,
}

impl SnapshotSchedule {
    /// The free space below which the next snapshot is urgent: once it no longer fits, the log can
    /// never be purged. It can be as large as the last snapshot plus the log, and writes continue
    /// during the build.
    fn space_needed(&self, log_bytes: u64) -> u64 {
        self.snapshot_bytes.saturating_mul(2).saturating_add(log_bytes)
    }

    /// Whether to build a snapshot. `log_bytes` is the size of the entries from the last snapshot
    /// to `applied`. A counter of written bytes would not work: it resets at start-up, and a node
    /// with a full disk restarts often.
    fn is_due(&self, applied: u64, log_bytes: u64, urgency: Urgency) -> bool {
        let entries = applied.saturating_sub(self.snapshot_index.unwrap_or(0));
        if self.snapshot_bytes <= SMALL_SNAPSHOT_BYTES {
            return entries >= self.entries_min;
        }
        let expanded = self.snapshot_bytes.saturating_mul(EXPANSION_FACTOR);
        let log_bytes_normal =
            expanded.clamp(LOG_BYTES_MIN, EXPANDED_LOG_BYTES_MAX).max(self.snapshot_bytes);
        let (log_bytes_min, factor) = match urgency {
            Urgency::Full => (self.snapshot_bytes / 2, 1),
            Urgency::Normal => (log_bytes_normal, 1),
            Urgency::Deferred => {
                (log_bytes_normal.saturating_mul(DEFERRAL_FACTOR), DEFERRAL_FACTOR)
            }
        };
        let entries_max = self.entries_min.saturating_mul(ENTRIES_FACTOR_MAX);
        let entries_max = entries_max.max(self.snapshot_bytes / BYTES_PER_ENTRY);
        entries >= self.entries_min
            && (log_bytes >= log_bytes_min || entries >= entries_max.saturating_mul(factor))
    }
}

#[cfg(test)]
mod tests {
    use super::Urgency::{Deferred, Full, Normal};
    use super::*;

    /// A snapshot so large that its own size is the log threshold.
    const LARGE_BYTES: u64 = 2 * EXPANDED_LOG_BYTES_MAX;
    const LARGE_ENTRIES: u64 = LARGE_BYTES / BYTES_PER_ENTRY;

    /// The schedule after a snapshot of the first 100 entries.
    fn after(snapshot_bytes: u64) -> SnapshotSchedule {
        SnapshotSchedule { entries_min: 100, snapshot_index: Some(100), snapshot_bytes }
    }

    #[test]
    fn a_small_snapshot_is_due_by_entry_count() {
        let first = SnapshotSchedule { entries_min: 100, ..SnapshotSchedule::default() };
        assert!(!first.is_due(99, 0, Normal));
        assert!(first.is_due(100, 0, Normal));
        let next = after(SMALL_SNAPSHOT_BYTES);
        assert!(!next.is_due(199, 0, Normal));
        assert!(next.is_due(200, 0, Normal));
    }

    #[test]
    fn a_large_snapshot_is_due_by_log_size_or_entry_limit() {
        let mut schedule = after(LARGE_BYTES);
        assert!(!schedule.is_due(99 + LARGE_ENTRIES, LARGE_BYTES - 1, Normal));
        assert!(schedule.is_due(200, LARGE_BYTES, Normal));
        assert!(schedule.is_due(100 + LARGE_ENTRIES, 0, Normal), "a rebuild must not take long");
        assert!(
            !schedule.is_due(199, 9 * LARGE_BYTES, Normal),
            "the minimum entry count still applies"
        );
        schedule.entries_min = LARGE_ENTRIES;
        assert!(!schedule.is_due(99 + 64 * LARGE_ENTRIES, 0, Normal));
        assert!(schedule.is_due(100 + 64 * LARGE_ENTRIES, 0, Normal));
    }

    #[test]
    fn a_medium_snapshot_waits_for_the_minimum_log_unless_the_disk_is_full() {
        let bytes = SMALL_SNAPSHOT_BYTES + 1;
        let schedule = after(bytes);
        assert!(!schedule.is_due(200, LOG_BYTES_MIN - 1, Normal));
        assert!(schedule.is_due(200, LOG_BYTES_MIN, Normal));
        assert!(!schedule.is_due(200, bytes / 2 - 1, Full));
        assert!(schedule.is_due(200, bytes / 2, Full));
    }

    #[test]
    fn the_log_grows_to_four_times_the_snapshot_up_to_one_gib() {
        for (snapshot_mib, log_mib) in [(32, 128), (128, 512), (512, 1024)] {
            let schedule = after(snapshot_mib << 20);
            assert!(!schedule.is_due(200, (log_mib << 20) - 1, Normal));
            assert!(schedule.is_due(200, log_mib << 20, Normal));
        }
    }

    #[test]
    fn only_large_snapshots_are_deferred_and_only_up_to_a_limit() {
        let small = after(SMALL_SNAPSHOT_BYTES);
        assert!(small.is_due(200, 0, Deferred), "a small snapshot is never deferred");
        let large = after(LARGE_BYTES);
        assert!(!large.is_due(200, 4 * LARGE_BYTES - 1, Deferred));
        assert!(large.is_due(200, 4 * LARGE_BYTES, Deferred), "the log would grow without bound");
        assert!(!large.is_due(99 + 4 * LARGE_ENTRIES, 0, Deferred));
        assert!(
            large.is_due(100 + 4 * LARGE_ENTRIES, 0, Deferred),
            "a rebuild must not take for ever"
        );
    }
}
