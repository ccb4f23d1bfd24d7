//! When a snapshot is built, and how far the log is cut behind it.
//!
//! openraft would build one after so many entries and cut the log at once. A large state would be
//! written anew every few seconds then, and a receiver of a snapshot would find the log cut before
//! it is done ([`crate::log_retention`]). So this task decides both, and openraft does what it is asked:
//! it never cuts what no stored snapshot holds.

use std::sync::Arc;

use openraft::AsyncRuntime;
use openraft::async_runtime::watch::WatchReceiver;

use crate::log_retention::{LAGGING_ENTRIES, Look};
use crate::node::Node;
use crate::{Readiness, blocking};

/// A snapshot up to this size is written in an instant.
const SMALL_SNAPSHOT_BYTES: u64 = 4 * 1024 * 1024;
/// A larger one waits until the log has grown by as much as it has itself, and by this at least: what
/// snapshots cost a write is bounded then, whatever the size of the state.
const LOG_BYTES_MIN: u64 = 64 * 1024 * 1024;
/// As far as a log of [`LOG_BYTES_CHEAP`] allows, it waits for so many times as much: the expansion factor of
/// D. Ongaro, *Consensus: Bridging Theory and Practice*, §5.1.2.
const EXPANSION_FACTOR: u64 = 4;
const LOG_BYTES_CHEAP: u64 = 1024 * 1024 * 1024;
/// The log may hold this many times the configured entries since the last snapshot, where they are
/// small beside a large one. More would make it long to rebuild the state.
const ENTRIES_FACTOR_MAX: u64 = 64;
/// Or an entry for so much of the snapshot: it takes about as long to import as the entry to apply.
const BYTES_PER_ENTRY: u64 = 4 * 1024;
/// A large snapshot that is put off waits for this many times as much log, and no longer.
const PUT_OFF_FACTOR: u64 = 4;

/// Runs until the node stops.
pub(crate) async fn run<R: AsyncRuntime>(node: Arc<Node<R>>) {
    let mut pace = Pace { every: node.config.snapshot_entries, ..Pace::default() };
    let mut asked = None;
    while !node.flags.stopping() {
        node.pause(node.config.heartbeat).await;
        build_where_due(&node, &mut pace).await;
        cut(&node, &mut asked).await;
    }
}

async fn build_where_due<R: AsyncRuntime>(node: &Node<R>, pace: &mut Pace) {
    let snapshot = node.metrics.borrow_watched().snapshot.map(|id| id.index);
    if snapshot != pace.last {
        (pace.last, pace.last_bytes) = (snapshot, newest_bytes(node).await);
    }
    let applied = node.applied.get();
    let log_bytes = node.log.bytes_of(snapshot.map_or(0, |last| last + 1)..applied + 1);
    let is_due = |urgency| pace.is_due(applied, log_bytes, urgency);
    let is_due = is_due(urgency(node))
        || is_due(Urgency::Full) && free_bytes(node).await < pace.space_needed(log_bytes);
    // While a restore is staged none can be built.
    if is_due && !node.state.is_restoring() {
        // Without effect while one is being built. A Raft that has ended is noticed elsewhere.
        drop(node.raft.trigger().snapshot().await);
    }
}

fn urgency<R: AsyncRuntime>(node: &Node<R>) -> Urgency {
    if node.flags.readiness() == Readiness::Full {
        Urgency::Full
    } else if lags(node) || node.holds.are_any() {
        Urgency::PutOff
    } else {
        Urgency::Usual
    }
}

/// Whether the cluster is far ahead of this node, by what its leader says.
fn lags<R: AsyncRuntime>(node: &Node<R>) -> bool {
    let committed = node.metrics.borrow_watched().cluster_committed.map_or(0, |id| id.index);
    committed.saturating_sub(node.applied.get()) > LAGGING_ENTRIES
}

async fn newest_bytes<R: AsyncRuntime>(node: &Node<R>) -> u64 {
    let snapshots = node.snapshots.clone();
    let newest = blocking::run::<R, _>(move || snapshots.latest()).await;
    // Whoever reads it reports what is wrong with it.
    let reader = newest.ok().and_then(Result::ok).flatten();
    reader.and_then(|reader| reader.file_bytes().ok()).unwrap_or(0)
}

async fn free_bytes<R: AsyncRuntime>(node: &Node<R>) -> u64 {
    let snapshots = node.snapshots.clone();
    let free = blocking::run::<R, _>(move || snapshots.free_bytes()).await;
    // A disk that cannot even be asked tells its other users more.
    free.ok().and_then(Result::ok).unwrap_or(u64::MAX)
}

/// `asked`: the last entry that openraft was asked to cut; it may do so later.
async fn cut<R: AsyncRuntime>(node: &Node<R>, asked: &mut Option<u64>) {
    let Some(through) = cut_through(node) else { return };
    if asked.is_none_or(|before| before < through) {
        *asked = Some(through);
        // As above.
        drop(node.raft.trigger().purge_log(through).await);
    }
}

/// The last entry that nobody needs any more.
fn cut_through<R: AsyncRuntime>(node: &Node<R>) -> Option<u64> {
    let metrics = node.metrics.borrow_watched();
    let through = metrics.snapshot?.index.checked_sub(node.config.keep_entries)?;
    let followers = metrics.replication.as_ref();
    let matched =
        followers.map(|all| move |id| all.get(&id).map(|matched| matched.map(|id| id.index)));
    let held = node.holds.cut_through(&Look {
        now: node.ports.clock.monotonic(),
        written: node.log.figures().bytes,
        full: node.flags.readiness() == Readiness::Full,
        through,
        last: metrics.last_log_index.unwrap_or(through),
        matched: matched.as_ref().map(|matched| matched as &dyn Fn(u64) -> Option<Option<u64>>),
    });
    let through = held.map_or(through, |held| through.min(held));
    metrics.purged.is_none_or(|purged| purged.index < through).then_some(through)
}

/// How much log a large snapshot waits for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Urgency {
    /// The disk has no space, or soon none for a snapshot. That takes the place of an older one, so it gives back the log.
    Full,
    Usual,
    /// This node has more urgent work, or its log is held all the same.
    PutOff,
}

/// Weighs the work of a snapshot against the length of the log.
#[derive(Debug, Default)]
struct Pace {
    /// Entries between two snapshots, at least.
    every: u64,
    /// The last snapshot's last entry.
    last: Option<u64>,
    last_bytes: u64,
}

impl Pace {
    /// With less the next snapshot must not wait: once it does not fit, nothing can cut the log. It may take as much as
    /// the last one and the log together, and writes go on meanwhile.
    fn space_needed(&self, log_bytes: u64) -> u64 {
        self.last_bytes.saturating_mul(2).saturating_add(log_bytes)
    }

    /// `log_bytes`: what the entries from the last snapshot to `applied` take. A counter of what was
    /// written would begin anew with each start, and a node whose disk is full is often started anew.
    fn is_due(&self, applied: u64, log_bytes: u64, urgency: Urgency) -> bool {
        let entries = applied.saturating_sub(self.last.unwrap_or(0));
        if self.last_bytes <= SMALL_SNAPSHOT_BYTES {
            return entries >= self.every;
        }
        let expanded = self.last_bytes.saturating_mul(EXPANSION_FACTOR);
        let as_much = expanded.clamp(LOG_BYTES_MIN, LOG_BYTES_CHEAP).max(self.last_bytes);
        let (log_bytes_min, factor) = match urgency {
            Urgency::Full => (self.last_bytes / 2, 1),
            Urgency::Usual => (as_much, 1),
            Urgency::PutOff => (as_much.saturating_mul(PUT_OFF_FACTOR), PUT_OFF_FACTOR),
        };
        let entries_max = self.every.saturating_mul(ENTRIES_FACTOR_MAX);
        let entries_max = entries_max.max(self.last_bytes / BYTES_PER_ENTRY);
        entries >= self.every
            && (log_bytes >= log_bytes_min || entries >= entries_max.saturating_mul(factor))
    }
}

#[cfg(test)]
mod tests {
    use super::Urgency::{Full, PutOff, Usual};
    use super::*;

    /// A snapshot that is weighed by its own bytes, and how many entries it stands for.
    const LARGE_BYTES: u64 = 2 * LOG_BYTES_CHEAP;
    const LARGE_ENTRIES: u64 = LARGE_BYTES / BYTES_PER_ENTRY;

    /// After a snapshot of the first hundred entries.
    fn after(last_bytes: u64) -> Pace {
        Pace { every: 100, last: Some(100), last_bytes }
    }

    #[test]
    fn small_snapshots_are_built_by_entries() {
        let first = Pace { every: 100, ..Pace::default() };
        assert!(!first.is_due(99, 0, Usual));
        assert!(first.is_due(100, 0, Usual));
        let next = after(SMALL_SNAPSHOT_BYTES);
        assert!(!next.is_due(199, 0, Usual));
        assert!(next.is_due(200, 0, Usual));
    }

    #[test]
    fn large_snapshots_wait_for_as_many_bytes_or_many_entries() {
        let mut pace = after(LARGE_BYTES);
        assert!(!pace.is_due(99 + LARGE_ENTRIES, LARGE_BYTES - 1, Usual));
        assert!(pace.is_due(200, LARGE_BYTES, Usual));
        assert!(pace.is_due(100 + LARGE_ENTRIES, 0, Usual), "a rebuild must not take long");
        assert!(!pace.is_due(199, 9 * LARGE_BYTES, Usual), "few entries are few, however large");
        pace.every = LARGE_ENTRIES;
        assert!(!pace.is_due(99 + 64 * LARGE_ENTRIES, 0, Usual));
        assert!(pace.is_due(100 + 64 * LARGE_ENTRIES, 0, Usual));
    }

    #[test]
    fn what_is_neither_waits_for_a_log_worth_cutting_unless_the_disk_is_full() {
        let bytes = SMALL_SNAPSHOT_BYTES + 1;
        let pace = after(bytes);
        assert!(!pace.is_due(200, LOG_BYTES_MIN - 1, Usual));
        assert!(pace.is_due(200, LOG_BYTES_MIN, Usual));
        assert!(!pace.is_due(200, bytes / 2 - 1, Full));
        assert!(pace.is_due(200, bytes / 2, Full));
    }

    #[test]
    fn the_log_grows_to_four_snapshots_where_that_is_little() {
        for (snapshot_mib, log_mib) in [(32, 128), (128, 512), (512, 1024)] {
            let pace = after(snapshot_mib << 20);
            assert!(!pace.is_due(200, (log_mib << 20) - 1, Usual));
            assert!(pace.is_due(200, log_mib << 20, Usual));
        }
    }

    #[test]
    fn a_large_snapshot_is_put_off_for_a_while_and_a_small_one_never() {
        let small = after(SMALL_SNAPSHOT_BYTES);
        assert!(small.is_due(200, 0, PutOff), "it is written in an instant");
        let large = after(LARGE_BYTES);
        assert!(!large.is_due(200, 4 * LARGE_BYTES - 1, PutOff));
        assert!(large.is_due(200, 4 * LARGE_BYTES, PutOff), "the log would grow without bound");
        assert!(!large.is_due(99 + 4 * LARGE_ENTRIES, 0, PutOff));
        assert!(
            large.is_due(100 + 4 * LARGE_ENTRIES, 0, PutOff),
            "a rebuild must not take for ever"
        );
    }
}
