//! Which epoch this node is in, and whom it hears after a recovery.
//!
//! A recovery makes one node the whole cluster. The others may go on as the old one and admit nodes
//! that the survivor never heard of. The same authority signed those, so they look like members that
//! it has yet to hear of; did it listen to one, it would follow the old cluster and drop what it
//! acknowledged since. So whatever can depose a leader or change a log names the newest recovery that
//! its sender knows of, and who names another one than this node would, or none, is heard only as a
//! member.
//!
//! The number of an epoch would not do: a restore begins one, too. The old cluster may have restored a
//! backup, and a node of this one may lag behind a restore.
//!
//! A node that joins is told of the recovery with its id. The old cluster may have admitted it, too, in an
//! answer that was lost, and what it applied of that one's entries would stay in its state.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use arc_swap::ArcSwapOption;
use conclave_proto::v1::cluster_change::Kind;
use conclave_proto::v1::entry::Payload;
use conclave_proto::v1::epoch_change::Cause;
use conclave_proto::v1::{Command, Entry, LogId};
use conclave_store::log::Log;
use conclave_store::state::State;
use openraft::AsyncRuntime;
use openraft::async_runtime::watch::WatchReceiver;
use prost::Message;

use crate::convert::decode::Malformed;
use crate::node::Node;
use crate::raft_metrics::MetricsReceiver;

/// Where this node stands among the cluster's epochs.
#[derive(Default)]
pub(crate) struct Epoch {
    applied: AtomicU64,
    /// The entry of the newest recovery, where there was one. Looked at for every message.
    recovery: ArcSwapOption<LogId>,
}

impl Epoch {
    /// A recovery in the log is in force before it is applied: its survivor must not follow the old
    /// cluster until it leads again. So is the one that this node was `told` of when it joined.
    pub(crate) fn at_start(told: Option<LogId>, state: &State, log: &Log) -> io::Result<Self> {
        let mut recovery = newer(told, newest_recovery(state)?);
        let from = state.applied_id().map_or(0, |id| id.index + 1);
        log.for_each_from(from, |entry| recovery = newer(recovery, recovered(entry)))?;
        let (_, applied) = state.moment();
        Ok(Self { applied: applied.into(), recovery: ArcSwapOption::from_pointee(recovery) })
    }

    /// The epoch of what was applied.
    pub(crate) fn applied(&self) -> u64 {
        self.applied.load(Ordering::Acquire)
    }

    /// The entry of the newest recovery, where there was one.
    pub(crate) fn recovery(&self) -> Option<LogId> {
        self.recovery.load().as_deref().copied()
    }

    /// Takes note of what was applied. A later recovery that this node knew of stays in force.
    pub(crate) fn note_applied(&self, epoch: u64, state: &State) -> io::Result<()> {
        if epoch <= self.applied() {
            return Ok(());
        }
        let recovery = newer(self.recovery(), newest_recovery(state)?);
        self.recovery.store(recovery.map(Arc::new));
        self.applied.store(epoch, Ordering::Release);
        Ok(())
    }
}

/// A survivor may have less than what was recovered before it, but never an earlier term.
fn newer(one: Option<LogId>, other: Option<LogId>) -> Option<LogId> {
    one.into_iter().chain(other).max_by_key(|id| (id.term, id.index))
}

/// Among the epochs that the state remembers.
fn newest_recovery(state: &State) -> io::Result<Option<LogId>> {
    let epochs = state.epochs().map_err(io::Error::other)?;
    let newest = epochs.iter().rfind(|change| change.cause() == Cause::Recovered);
    Ok(newest.and_then(|change| change.log_id))
}

/// The entry's id, if a recovery wrote it.
fn recovered(entry: Entry) -> Option<LogId> {
    let Some(Payload::Command(command)) = entry.payload else { return None };
    let Kind::Recovered(_) = Command::decode(command).ok()?.cluster?.kind? else { return None };
    entry.id
}

/// Judges senders.
pub(crate) struct Gate<R: AsyncRuntime> {
    epoch: Arc<Epoch>,
    metrics: MetricsReceiver<R>,
}

/// Why a message is not heard.
#[derive(Debug, Clone, Copy, thiserror::Error)]
pub(crate) enum Unheard {
    #[error(transparent)]
    Malformed(#[from] Malformed),
    #[error(
        "the sender is not a member: it belongs to the cluster from before the recovery. Run \
         `conclaved rejoin --config FILE` on it to move its data aside and join again"
    )]
    OldCluster,
}

impl<R: AsyncRuntime> Gate<R> {
    pub(crate) fn of(node: &Node<R>) -> Self {
        Self { epoch: node.epoch.clone(), metrics: node.metrics.clone() }
    }

    /// Lets a message pass. Members are looked up only where the sender names another recovery.
    pub(crate) fn check(&self, from: u64, recovery: Option<LogId>) -> Result<(), Unheard> {
        let own = self.epoch.recovery();
        if own.is_none() || own == recovery || self.is_member(from) {
            return Ok(());
        }
        Err(Unheard::OldCluster)
    }

    /// By the newest membership in the log: right after a recovery the applied one is still that of the
    /// old cluster.
    fn is_member(&self, node_id: u64) -> bool {
        let metrics = self.metrics.borrow_watched();
        metrics.membership_config.membership().get_node(&node_id).is_some()
    }
}
