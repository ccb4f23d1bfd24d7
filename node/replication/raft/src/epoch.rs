//! Tracks the *epoch*, a counter of restores and quorum recoveries, and rejects messages from the
//! old cluster after a recovery.
//!
//! A quorum recovery (`conclaved recover`) turns one survivor into a new single-node cluster. The
//! other nodes may keep running as the old cluster, and admit nodes that the survivor does not
//! know. The same CA signs those nodes, so they look like valid new members. If the survivor
//! followed one, it would lose the writes that it has acknowledged since the recovery.
//!
//! Every message that can depose a leader or change a log therefore carries the log ID of the
//! latest recovery that its sender knows. If the receiver knows a recovery and the ID is different
//! or missing, it accepts the message only from a current member.
//!
//! The epoch number cannot serve as this ID, because a restore also starts an epoch. The old
//! cluster may have restored a backup, and a node of the new cluster may lag behind a restore.
//!
//! A joining node receives the recovery's log ID with its node ID. It must reject the old cluster
//! from the start: that cluster may have admitted it too, in a response that was lost, and entries
//! applied from there would stay in its state.
//!
//! So does each survivor of a forced promotion. Until the new leader's entries arrive, its log still
//! lists the old cluster's members. It neither trusts them nor requests their votes.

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
use crate::convert::encode;
use crate::node::Node;
use crate::raft_metrics::MetricsReceiver;

/// This node's applied epoch and the latest quorum recovery that it knows.
#[derive(Default)]
pub(crate) struct Epoch {
    applied: AtomicU64,
    /// The log ID of the latest recovery, if any. It is read for every message.
    recovery: ArcSwapOption<LogId>,
}

impl Epoch {
    /// Finds the latest recovery in the state, the unapplied log and `at_join`, which this node
    /// received when it joined.
    ///
    /// An unapplied recovery counts, because the survivor must not follow the old cluster while it
    /// waits to be elected.
    pub(crate) fn at_start(at_join: Option<LogId>, state: &State, log: &Log) -> io::Result<Self> {
        let mut recovery = newer(at_join, newest_recovery(state)?);
        let from = state.applied_id().map_or(0, |id| id.index + 1);
        log.for_each_from(from, |entry| recovery = newer(recovery, recovery_id(entry)))?;
        let (_, applied) = state.time_and_epoch();
        Ok(Self { applied: applied.into(), recovery: ArcSwapOption::from_pointee(recovery) })
    }

    /// The epoch of the applied state.
    pub(crate) fn applied(&self) -> u64 {
        self.applied.load(Ordering::Acquire)
    }

    /// The log ID of the latest quorum recovery, if any.
    pub(crate) fn recovery(&self) -> Option<LogId> {
        self.recovery.load().as_deref().copied()
    }

    /// Whether a log that ends at `last` has nothing after the latest recovery, and so may still have
    /// the old cluster's membership.
    pub(crate) fn is_pending_at(&self, last: Option<LogId>) -> bool {
        let order = |id: LogId| (id.term, id.index);
        self.recovery().is_some_and(|recovery| last.map(order) <= Some(order(recovery)))
    }

    /// Advances to a newly applied epoch. A later recovery that is already known stays in effect.
    pub(crate) fn record_applied(&self, epoch: u64, state: &State) -> io::Result<()> {
        if epoch <= self.applied() {
            return Ok(());
        }
        let recovery = newer(self.recovery(), newest_recovery(state)?);
        self.recovery.store(recovery.map(Arc::new));
        self.applied.store(epoch, Ordering::Release);
        Ok(())
    }
}

/// The later of two recoveries. A later one can have a lower index, but never a lower term.
fn newer(one: Option<LogId>, other: Option<LogId>) -> Option<LogId> {
    one.into_iter().chain(other).max_by_key(|id| (id.term, id.index))
}

/// The latest recovery in the state machine's history of epochs.
fn newest_recovery(state: &State) -> io::Result<Option<LogId>> {
    let epochs = state.epochs().map_err(io::Error::other)?;
    let newest = epochs.iter().rfind(|change| change.cause() == Cause::Recovered);
    Ok(newest.and_then(|change| change.log_id))
}

/// The entry's log ID, if the entry records a quorum recovery.
fn recovery_id(entry: Entry) -> Option<LogId> {
    let Some(Payload::Command(command)) = entry.payload else { return None };
    let Kind::Recovered(_) = Command::decode(command).ok()?.cluster?.kind? else { return None };
    entry.id
}

/// Rejects messages from nodes of the cluster that existed before the latest quorum recovery.
pub(crate) struct RecoveryFilter<R: AsyncRuntime> {
    epoch: Arc<Epoch>,
    metrics: MetricsReceiver<R>,
}

/// Why a peer's message was rejected.
#[derive(Debug, Clone, Copy, thiserror::Error)]
pub(crate) enum Rejection {
    #[error(transparent)]
    Malformed(#[from] Malformed),
    #[error(
        "the sender is not a member: it belongs to the cluster from before the recovery. Run \
         `conclaved rejoin --config FILE` on it to move its data aside and join again"
    )]
    OldCluster,
}

impl<R: AsyncRuntime> RecoveryFilter<R> {
    pub(crate) fn of(node: &Node<R>) -> Self {
        Self { epoch: node.epoch.clone(), metrics: node.metrics.clone() }
    }

    /// Accepts a message if this node knows no recovery, the sender names the same one, or the
    /// sender is a member.
    pub(crate) fn check(&self, from: u64, recovery: Option<LogId>) -> Result<(), Rejection> {
        let own = self.epoch.recovery();
        if own.is_none() || own == recovery || (self.has_new_members() && self.is_member(from)) {
            return Ok(());
        }
        Err(Rejection::OldCluster)
    }

    /// Whether the latest membership in the log is that of the recovered cluster.
    pub(crate) fn has_new_members(&self) -> bool {
        let metrics = self.metrics.borrow_watched();
        let set_by = encode::log_id_option(metrics.membership_config.log_id().as_ref());
        set_by.map(|id| id.term) >= self.epoch.recovery().map(|id| id.term)
    }

    /// Uses the latest membership in the log. Right after a recovery, the applied membership is
    /// still the old cluster's.
    fn is_member(&self, node_id: u64) -> bool {
        let metrics = self.metrics.borrow_watched();
        metrics.membership_config.membership().get_node(&node_id).is_some()
    }
}
