//! Records each peer's high-water mark: the furthest durable progress observed for it.
//!
//! The start-up handshake returns the mark to a restarted peer, which uses it to detect a
//! rolled-back disk (see [`crate::handshake`]). A mark therefore has only values that never
//! decrease on a sound disk: the number of starts (boot counter), the term of a synced vote, and an
//! entry that is both synced and committed.

use std::cmp::min_by_key;
use std::sync::Arc;
use std::time::Duration;

use conclave_proto::v1;
use conclave_proto::v1::LogId;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::{AsyncRuntime, ServerState};

use crate::blocking;
use crate::convert::encode;
use crate::node::Node;

/// The interval at which the marks are written to disk.
const SAVE_INTERVAL: Duration = Duration::from_secs(1);

/// Records followers' progress at every heartbeat interval, and saves the marks every second.
/// Recording is frequent because a crashed follower can be back within a second.
pub(crate) async fn run<R: AsyncRuntime>(node: Arc<Node<R>>) {
    let clock = node.ports.clock.clone();
    let worker = blocking::Worker::start("peer-progress", &*node.ports.spawn);
    let mut save_at = clock.monotonic() + SAVE_INTERVAL;
    while !node.flags.stopping() {
        node.pause(node.config.heartbeat).await;
        record_followers(&node);
        let now = clock.monotonic();
        if now < save_at {
            continue;
        }
        save_at = now + SAVE_INTERVAL;
        let seen = node.seen.clone();
        // A failed save only weakens the peers' rollback detection. The log writer decides whether a
        // disk error is fatal.
        if let Err(error) = worker.run(move || seen.save()).await {
            tracing::warn!(%error, "failed to save the peer progress file");
        }
    }
}

/// On the leader, records the last committed entry that each follower has acknowledged.
fn record_followers<R: AsyncRuntime>(node: &Node<R>) {
    let metrics = node.metrics.borrow_watched();
    if metrics.state != ServerState::Leader {
        return;
    }
    let (Some(replication), Some(committed)) = (&metrics.replication, metrics.local_committed)
    else {
        return;
    };
    let others = replication.iter().filter(|(id, _)| **id != node.config.node_id);
    for (node_id, matched) in others {
        let Some(matched) = matched else { continue };
        let durable = min_by_key(*matched, committed, |id| id.index);
        node.seen.observe(&v1::Seen {
            node_id: *node_id,
            durable: Some(encode::log_id(&durable)),
            ..v1::Seen::default()
        });
    }
}

impl<R: AsyncRuntime> Node<R> {
    /// Records the high-water mark that a peer reported in its status.
    pub(crate) fn record_peer(&self, node_id: u64, status: &v1::StatusReply) {
        if let Some(own) = status.own.filter(|own| own.node_id == node_id) {
            self.seen.observe(&own);
        }
    }

    /// This node's own high-water mark, for its peers to record.
    pub(crate) fn high_water_mark(&self) -> v1::Seen {
        v1::Seen {
            node_id: self.config.node_id,
            boot_counter: self.boot_counter,
            vote_term: self.vote_saved.get(),
            durable: self.durable(),
        }
    }

    /// The latest entry that is both synced locally and known to be committed, if any.
    fn durable(&self) -> Option<LogId> {
        let committed = self.metrics.borrow_watched().local_committed;
        let committed = encode::log_id_option(committed.as_ref())?;
        Some(min_by_key(committed, self.log.synced()?, |id| id.index))
    }
}
