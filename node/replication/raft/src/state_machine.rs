//! Implements openraft's state machine on [`State`].

use std::io;
use std::marker::PhantomData;
use std::sync::Arc;
use std::time::Duration;

use conclave_ports::Clock;
use conclave_proto::v1;
use conclave_store::log::Log;
use conclave_store::snapshot::{Newest, SnapshotStore};
use conclave_store::state::{Outcome, State};
use futures::{Stream, StreamExt};
use openraft::storage::{EntryResponder, RaftStateMachine};
use openraft::{AsyncRuntime, OptionalSend};

use crate::blocking;
use crate::cluster_time::ClusterTime;
use crate::convert::{decode, encode};
use crate::epoch::Epoch;
use crate::log_storage::READ_BYTES;
use crate::progress::Progress;
use crate::snapshot::{Snapshot, SnapshotBuilder, StoredSnapshot, current, import, save};
use crate::types::{Applied, LogId, Payload, SnapshotMeta, StoredMembership, TypeConfig};

/// The pause after each entry while the storage engine has a large write backlog.
const CONGESTED_PAUSE: Duration = Duration::from_millis(1);

/// Applies committed entries and publishes the applied index.
pub(crate) struct StateMachine<R> {
    pub(crate) state: State,
    pub(crate) snapshots: SnapshotStore,
    pub(crate) log: Log,
    pub(crate) cluster_id: Vec<u8>,
    /// The applied index, on which reads wait.
    pub(crate) applied: Arc<Progress>,
    pub(crate) epoch: Arc<Epoch>,
    pub(crate) time: Arc<ClusterTime>,
    pub(crate) clock: Arc<dyn Clock>,
    /// The longest time that applying one entry has taken, including waits.
    pub(crate) slowest: Duration,
    /// Dropped when the node stops. Snapshot builders detect that through a weak reference.
    pub(crate) alive: Arc<()>,
    pub(crate) runtime: PhantomData<fn() -> R>,
}

impl<R: AsyncRuntime> StateMachine<R> {
    /// Applies the log up to and including `entry`, and responds to its proposer. openraft passes
    /// only some entries, and none of their commands (see [`crate::log_storage`]).
    async fn apply_through(
        &mut self,
        (entry, responder): EntryResponder<TypeConfig<R>>,
    ) -> io::Result<()> {
        let index = entry.log_id.index;
        self.replay_before(index).await?;
        let stored = match entry.payload {
            Payload::Normal(_) => self.log.read(index..index + 1, 1)?.pop(),
            Payload::Blank | Payload::Membership(_) => Some(encode::entry(&entry)),
        };
        let stored =
            stored.ok_or_else(|| io::Error::other(format!("entry {index} is not in the log")))?;
        let outcome = self.apply_one(&stored)?;
        if let Some(responder) = responder {
            responder.send(Applied(outcome));
        }
        self.pause().await
    }

    /// Applies the entries before `end` that the state lacks, one bounded read at a time. It stops
    /// at a missing entry, and the state then rejects the one at `end`.
    async fn replay_before(&mut self, end: u64) -> io::Result<()> {
        loop {
            let next = self.state.applied_id().map_or(0, |id| id.index + 1);
            let entries = if next < end { self.log.read(next..end, READ_BYTES)? } else { vec![] };
            if entries.is_empty() {
                return Ok(());
            }
            for entry in entries {
                self.apply_one(&entry)?;
                self.pause().await?;
            }
        }
    }

    fn apply_one(&mut self, entry: &v1::Entry) -> io::Result<Outcome> {
        let began = self.clock.monotonic();
        let outcome = self.state.apply(entry).map_err(io::Error::other)?;
        let took = self.clock.monotonic().saturating_sub(began);
        if took > self.slowest {
            self.slowest = took;
            metrics::gauge!("conclave_raft_apply_seconds_max").set(took.as_secs_f64());
        }
        Ok(outcome)
    }

    /// Lets other tasks run after an entry.
    async fn pause(&self) -> io::Result<()> {
        if self.state.is_congested() {
            // Apply backpressure with short async sleeps, before the storage engine blocks the
            // thread.
            self.publish()?;
            R::sleep(CONGESTED_PAUSE).await;
        } else {
            // Catching up can take seconds, so yield to let the node respond to heartbeats.
            tokio::task::coop::consume_budget().await;
        }
        Ok(())
    }

    /// Publishes the applied index, the leader's latest timestamp and the epoch (which counts
    /// restores and quorum recoveries). Called after each run of entries and before a pause.
    fn publish(&self) -> io::Result<()> {
        let (_, epoch) = self.state.time_and_epoch();
        self.time.observe_applied(conclave_store::internal::newest_stamp(&self.state));
        self.epoch.record_applied(epoch, &self.state)?;
        self.applied.raise(self.state.applied_id().map_or(0, |id| id.index));
        Ok(())
    }

    fn builder(&self) -> SnapshotBuilder<R> {
        let (snapshots, cluster_id) = (self.snapshots.clone(), self.cluster_id.clone());
        SnapshotBuilder::new(&self.state, snapshots, cluster_id, Arc::downgrade(&self.alive))
    }
}

impl<R: AsyncRuntime> RaftStateMachine<TypeConfig<R>> for StateMachine<R> {
    type SnapshotData = StoredSnapshot;
    type SnapshotBuilder = SnapshotBuilder<R>;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembership)> {
        let applied = self.state.applied();
        let membership =
            decode::stored_membership(applied.membership.as_ref()).map_err(io::Error::other)?;
        Ok((decode::log_id_option(applied.log_id.as_ref()), membership))
    }

    /// An entry that cannot be applied stops the node, because skipping it would diverge the
    /// replica.
    async fn apply<S>(&mut self, mut entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<TypeConfig<R>>>> + Unpin + OptionalSend,
    {
        let mut result: io::Result<()> = Ok(());
        while result.is_ok()
            && let Some(item) = entries.next().await
        {
            result = match item {
                Ok(item) => self.apply_through(item).await,
                Err(error) => Err(error),
            };
        }
        let published = self.publish();
        result.and(published)
    }

    /// Declines while a backup is being restored, because a snapshot would omit the records
    /// received so far, which later entries need. openraft tries again after more entries.
    async fn try_create_snapshot_builder(&mut self, force: bool) -> Option<SnapshotBuilder<R>> {
        (force || !self.state.is_restoring()).then(|| self.builder())
    }

    async fn get_snapshot_builder(&mut self) -> SnapshotBuilder<R> {
        self.builder()
    }

    async fn install_snapshot(
        &mut self,
        _meta: &SnapshotMeta,
        snapshot: StoredSnapshot,
    ) -> io::Result<()> {
        let state = self.state.clone();
        blocking::run::<R, _>(move || import(&state, snapshot.0)).await??;
        self.publish()
    }

    /// Returns a snapshot that covers the purged entries, and builds one if those on disk are
    /// corrupt. openraft would resend an older snapshot forever, and would stop if there were none.
    async fn get_current_snapshot(&mut self) -> io::Result<Option<Snapshot>> {
        let newest = current::<R>(&self.snapshots, &self.state).await?;
        let purged = self.log.state().purged.map_or(0, |id| id.index);
        match newest {
            Newest::Snapshot(reader)
                if reader.header().last_log_id.is_some_and(|id| id.index >= purged) =>
            {
                StoredSnapshot::into_snapshot(reader).map(Some)
            }
            Newest::Snapshot(_) | Newest::Damaged(_) if !self.state.is_restoring() => {
                let export = self.state.export().map_err(io::Error::other)?;
                let (snapshots, cluster_id) = (self.snapshots.clone(), self.cluster_id.clone());
                let saved = blocking::run::<R, _>(move || save(&snapshots, export, &cluster_id));
                StoredSnapshot::into_snapshot(saved.await??).map(Some)
            }
            Newest::None | Newest::Snapshot(_) | Newest::Damaged(_) => Ok(None),
        }
    }
}
