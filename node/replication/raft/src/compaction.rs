//! Log compaction: decides when to build a snapshot and how far to purge the log.
//!
//! openraft's own policy builds a snapshot after a fixed number of entries and purges at once. That
//! would rewrite a large state every few seconds. It would also purge entries that a follower needs
//! after its snapshot transfer (see [`crate::log_retention`]). This task therefore triggers both
//! steps. openraft never purges entries that no stored snapshot covers.
//!
//! The log is bounded in bytes as well as entries, and the [`SpaceBudget`] lowers those bounds as the
//! disk fills.

use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use conclave_store::space::SpaceBudget;
use futures::future::select;
use openraft::AsyncRuntime;
use openraft::async_runtime::watch::WatchReceiver;

use crate::log_retention::{LAGGING_ENTRIES, LogStatus};
use crate::node::Node;
use crate::{Readiness, blocking, snapshot};

/// A snapshot up to this size is cheap, so the configured entry count is enough to rebuild it.
const SMALL_SNAPSHOT_BYTES: u64 = 4 * 1024 * 1024;
/// The log growth that makes a snapshot due, in any number of entries. It is raised to at least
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
/// While snapshots are deferred, a large snapshot's byte and entry thresholds grow by this factor.
const DEFERRAL_FACTOR: u64 = 4;
/// The pause after a failed attempt to replace a corrupt snapshot.
const REPAIR_INTERVAL: Duration = Duration::from_secs(30);
/// Bounds what is written between two checks, however long the heartbeat interval is.
const CHECK_INTERVAL_MAX: Duration = Duration::from_millis(200);

/// Checks at every heartbeat interval whether to build a snapshot or purge the log.
pub(crate) async fn run<R: AsyncRuntime>(node: Arc<Node<R>>) {
    select(pin!(node.flags.stopped()), pin!(verify_snapshot(&node))).await;
    let worker = blocking::Worker::start("space-budget", &*node.ports.spawn);
    let mut requested = None;
    while !node.flags.stopping() {
        node.pause(node.config.heartbeat.min(CHECK_INTERVAL_MAX)).await;
        // The disk's writers report its failures.
        let budget = measure(&node, &worker).await.ok();
        node.backpressure.set(budget.is_some_and(|it| it.room_bytes() == 0 && it.can_reclaim()));
        if let Some(budget) = budget {
            build_if_due(&node, &budget).await;
            purge(&node, &budget, &mut requested).await;
        }
    }
}

/// Measures the disk, and deletes the older snapshots if it has no room for them.
async fn measure<R: AsyncRuntime>(
    node: &Node<R>,
    worker: &blocking::Worker,
) -> io::Result<SpaceBudget> {
    let (log, state, snapshots) = (node.log.clone(), node.state.clone(), node.snapshots.clone());
    let measured = worker.run(move || {
        let budget = SpaceBudget::measure(&log, &state, &snapshots)?;
        if budget.has_excess_snapshots() {
            snapshots.remove_older();
        }
        Ok(budget)
    });
    measured.await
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

async fn build_if_due<R: AsyncRuntime>(node: &Node<R>, budget: &SpaceBudget) {
    // Both must come from one reading. `node.applied` includes an imported snapshot before the
    // metrics do, which would make all of its entries look new.
    let (snapshot, applied) = {
        let metrics = node.metrics.borrow_watched();
        (metrics.snapshot.map(|id| id.index), metrics.last_applied.map_or(0, |id| id.index))
    };
    let schedule = SnapshotSchedule {
        entries_min: node.config.snapshot_entries,
        snapshot_bytes: budget.snapshot_bytes(),
        // A transfer prevents purging anyway.
        is_deferred: is_lagging(node) || node.retention.is_active(),
    };
    let entries = applied.saturating_sub(snapshot.unwrap_or(0));
    let log_bytes = node.log.bytes_of(snapshot.map_or(0, |last| last + 1)..applied + 1);
    let is_due = schedule.is_due(entries, log_bytes)
        || budget.needs_snapshot(node.flags.readiness() == Readiness::Full);
    // A snapshot cannot be built while a backup is being restored, because it would omit the
    // backup's records, which are not yet part of the live state.
    if is_due && budget.snapshot_fits() && !node.state.is_restoring() {
        // This is a no-op during a build. It fails only if Raft has stopped, which is reported
        // elsewhere.
        drop(node.raft.trigger().snapshot().await);
    }
}

/// Whether this node's applied index is far behind the leader's commit index.
fn is_lagging<R: AsyncRuntime>(node: &Node<R>) -> bool {
    let committed = node.metrics.borrow_watched().cluster_committed.map_or(0, |id| id.index);
    committed.saturating_sub(node.applied.get()) > LAGGING_ENTRIES
}

/// Triggers a log purge. `requested` is the last index passed to openraft, which may purge later.
async fn purge<R: AsyncRuntime>(node: &Node<R>, budget: &SpaceBudget, requested: &mut Option<u64>) {
    let Some(through) = purge_limit(node, budget) else { return };
    if requested.is_none_or(|before| before < through) {
        *requested = Some(through);
        // This fails only if Raft has stopped, which is reported elsewhere.
        drop(node.raft.trigger().purge_log(through).await);
    }
}

/// The last index that can be purged, or `None` if there is nothing new to purge.
fn purge_limit<R: AsyncRuntime>(node: &Node<R>, budget: &SpaceBudget) -> Option<u64> {
    let metrics = node.metrics.borrow_watched();
    let snapshot = metrics.snapshot?.index;
    let by_bytes = node.log.purge_index_for(snapshot, budget.trailing_bytes_max());
    let through = snapshot.checked_sub(node.config.keep_entries).max(by_bytes);
    let followers = metrics.replication.as_ref();
    let matched =
        followers.map(|all| move |id| all.get(&id).map(|matched| matched.map(|id| id.index)));
    let retained = node.retention.purge_limit(&LogStatus {
        now: node.ports.clock.monotonic(),
        log_bytes_written: node.log.metrics().bytes,
        disk_full: budget.room_bytes() == 0 && by_bytes.is_some(),
        purge_through: through.unwrap_or(0),
        last_log_index: metrics.last_log_index.unwrap_or(snapshot),
        matched: matched.as_ref().map(|matched| matched as &dyn Fn(u64) -> Option<Option<u64>>),
    });
    let through = through?.min(retained.unwrap_or(u64::MAX));
    metrics.purged.is_none_or(|purged| purged.index < through).then_some(through)
}

/// Decides when a snapshot is due on a disk with room, by weighing its cost against the size of the
/// log.
#[derive(Debug)]
struct SnapshotSchedule {
    /// The number of entries between small snapshots.
    entries_min: u64,
    /// The size of the latest snapshot.
    snapshot_bytes: u64,
    /// Whether this node is catching up or sending a snapshot.
    is_deferred: bool,
}

impl SnapshotSchedule {
    /// Whether to build a snapshot, given the applied entries since the last one and their size. A
    /// counter of written bytes would not work, because it resets at start-up.
    fn is_due(&self, entries: u64, log_bytes: u64) -> bool {
        let expanded = self.snapshot_bytes.saturating_mul(EXPANSION_FACTOR);
        let log_bytes_max =
            expanded.clamp(LOG_BYTES_MIN, EXPANDED_LOG_BYTES_MAX).max(self.snapshot_bytes);
        if self.snapshot_bytes <= SMALL_SNAPSHOT_BYTES {
            return entries >= self.entries_min || log_bytes >= log_bytes_max;
        }
        let entries_max = self.entries_min.saturating_mul(ENTRIES_FACTOR_MAX);
        let entries_max = entries_max.max(self.snapshot_bytes / BYTES_PER_ENTRY);
        let factor = if self.is_deferred { DEFERRAL_FACTOR } else { 1 };
        log_bytes / factor >= log_bytes_max || entries / factor >= entries_max
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A snapshot so large that its own size is the log threshold.
    const LARGE_BYTES: u64 = 2 * EXPANDED_LOG_BYTES_MAX;
    const LARGE_ENTRIES: u64 = LARGE_BYTES / BYTES_PER_ENTRY;

    fn after(snapshot_bytes: u64) -> SnapshotSchedule {
        SnapshotSchedule { entries_min: 100, snapshot_bytes, is_deferred: false }
    }

    #[test]
    fn a_small_snapshot_is_due_by_entry_count() {
        for schedule in [after(0), after(SMALL_SNAPSHOT_BYTES)] {
            assert!(!schedule.is_due(99, 0));
            assert!(schedule.is_due(100, 0));
        }
    }

    #[test]
    fn a_large_snapshot_is_due_before_a_rebuild_would_take_long() {
        let mut schedule = after(LARGE_BYTES);
        assert!(!schedule.is_due(LARGE_ENTRIES - 1, LARGE_BYTES - 1));
        assert!(schedule.is_due(LARGE_ENTRIES, 0));
        schedule.entries_min = LARGE_ENTRIES;
        assert!(!schedule.is_due(64 * LARGE_ENTRIES - 1, 0));
        assert!(schedule.is_due(64 * LARGE_ENTRIES, 0));
    }

    #[test]
    fn the_log_is_bounded_in_bytes_however_few_entries_it_has() {
        for (snapshot_mib, log_mib) in [(0, 64), (5, 64), (32, 128), (512, 1024), (2048, 2048)] {
            let schedule = after(snapshot_mib << 20);
            assert!(!schedule.is_due(1, (log_mib << 20) - 1));
            assert!(schedule.is_due(1, log_mib << 20));
        }
    }

    #[test]
    fn only_large_snapshots_are_deferred_and_only_up_to_a_limit() {
        let deferred = |bytes| SnapshotSchedule { is_deferred: true, ..after(bytes) };
        assert!(deferred(SMALL_SNAPSHOT_BYTES).is_due(100, 0));
        let large = deferred(LARGE_BYTES);
        assert!(!large.is_due(4 * LARGE_ENTRIES - 1, 4 * LARGE_BYTES - 1));
        assert!(large.is_due(1, 4 * LARGE_BYTES), "the log would grow without bound");
        assert!(large.is_due(4 * LARGE_ENTRIES, 0), "a rebuild must not take for ever");
    }
}
