//! The implementation of [`Consensus`], which connects openraft, storage and the transport.
//!
//! The *cluster time* is the clock that the leader stamps into log entries.

use std::collections::BTreeSet;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use conclave_ports::{Elapsed, Ports};
use conclave_proto::v1;
use conclave_store::high_water::HighWaterStore;
use conclave_store::internal::{in_next_era, newest_stamp, time_of};
use conclave_store::log::Log;
use conclave_store::snapshot::SnapshotStore;
use conclave_store::state::State;
use futures::FutureExt;
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use openraft::AsyncRuntime;
use openraft::async_runtime::watch::WatchReceiver;
use tokio::sync::Semaphore;

use crate::backpressure::Backpressure;
use crate::cluster_time::ClusterTime;
use crate::epoch::Epoch;
use crate::flags::Flags;
use crate::leadership::Leadership;
use crate::log_retention::LogRetention;
use crate::progress::Progress;
use crate::propose::{ProposalQueue, encode_checked, frees_space, stopped};
use crate::raft_metrics::{self, MetricsReceiver};
use crate::read_barrier::{RoundQueue, confirmed};
use crate::rollback::OnDisk;
use crate::snapshot_partial::IncomingSnapshot;
use crate::snapshot_slot::SnapshotSlot;
use crate::types::RaftOf;
use crate::{
    AddMember, Consensus, MembershipError, Newcomer, PeerError, PeerTransport, PromotionCheck,
    ProposeError, Proposed, RaftConfig, RaftStatus, ReadError, Readiness, SnapshotProgress,
};

/// The longest time that [`Consensus::changed`] waits.
const CHANGED_WAIT_MAX: Duration = Duration::from_secs(1);

/// The state that a node's tasks share. The tasks exit once [`Flags::stopping`] is true.
pub(crate) struct Node<R: AsyncRuntime> {
    pub(crate) config: RaftConfig,
    pub(crate) raft: RaftOf<R>,
    pub(crate) metrics: MetricsReceiver<R>,
    pub(crate) log: Log,
    pub(crate) state: State,
    pub(crate) snapshots: SnapshotStore,
    pub(crate) seen: HighWaterStore,
    pub(crate) boot_counter: u64,
    /// The highest term for which this node's vote is on disk.
    pub(crate) vote_saved: Arc<Progress>,
    pub(crate) transport: Arc<dyn PeerTransport>,
    pub(crate) ports: Ports,
    pub(crate) flags: Arc<Flags>,
    pub(crate) time: Arc<ClusterTime>,
    /// The index of the last applied entry.
    pub(crate) applied: Arc<Progress>,
    pub(crate) epoch: Arc<Epoch>,
    /// Expires when openraft drops the state machine.
    pub(crate) machine_alive: std::sync::Weak<()>,
    /// Incremented whenever `status` may have changed.
    pub(crate) changes: Arc<Progress>,
    pub(crate) proposals: ProposalQueue,
    pub(crate) leadership: Arc<Leadership<R>>,
    /// Batches this node's leadership confirmations, for local reads and followers' reads.
    pub(crate) leader_queue: RoundQueue,
    /// Batches local reads into requests for the leader's read index.
    pub(crate) read_queue: RoundQueue,
    /// Allows one membership change at a time.
    pub(crate) membership_lock: Semaphore,
    pub(crate) promotion_check: OnceLock<PromotionCheck>,
    /// Allows one incoming snapshot transfer at a time.
    pub(crate) snapshot_slot: SnapshotSlot,
    pub(crate) incoming: IncomingSnapshot,
    /// Protects the log entries that snapshot receivers still need from being purged.
    pub(crate) retention: Arc<LogRetention>,
    pub(crate) backpressure: Arc<Backpressure>,
}

impl<R: AsyncRuntime> Node<R> {
    /// How long a quorum's last acknowledgement counts toward `has_quorum`.
    pub(crate) fn quorum_age_max(&self) -> Duration {
        self.config.election_timeout_max * 2
    }

    /// Sleeps, but wakes when the node stops, so that tasks release the data directory promptly.
    pub(crate) async fn pause(&self, duration: Duration) {
        let _ = self.ports.within(duration, self.flags.stopped()).await;
    }

    /// Enables openraft's election timer only if this node is unsealed and its disk is healthy, and
    /// signals a status change.
    pub(crate) fn update_fitness(&self) {
        self.raft.runtime_config().elect(self.flags.fit());
        self.changes.bump();
    }

    /// Stops openraft and this node's background tasks.
    pub(crate) async fn stop(&self) {
        self.flags.stop();
        // This fails only if openraft's core panicked, which `status` already reports.
        drop(self.raft.shutdown().await);
        self.changes.bump();
    }

    /// This node's durable state, read from storage rather than from openraft.
    pub(crate) fn on_disk(&self) -> OnDisk<'_> {
        OnDisk {
            boot_counter: self.boot_counter,
            log: &self.log,
            state: &self.state,
            snapshots: &self.snapshots,
        }
    }

    pub(crate) fn stop_reason(&self) -> Option<&'static str> {
        if self.flags.quarantined() {
            Some("its state differs from its peers'; run `conclaved rejoin`")
        } else if self.flags.fenced() {
            Some("this node is no longer a member; run `conclaved rejoin`")
        } else if self.flags.rolled_back() {
            Some("its data directory was rolled back; run `conclaved rejoin`")
        } else if self.flags.stopping() {
            Some("it was shut down")
        } else {
            None
        }
    }

    async fn propose_timed(
        &self,
        mut command: v1::Command,
        uses_reserve: bool,
        back_to_ms: Option<u64>,
    ) -> Result<Proposed, ProposeError> {
        self.backpressure.wait().await;
        if let Some(why) = self.stop_reason() {
            return Err(stopped(why));
        }
        match self.flags.readiness() {
            Readiness::Ready => {}
            // A sealed leader keeps the cluster running, but has no keys to audit clients'
            // commands.
            Readiness::Sealed => return Err(ProposeError::NotLeader),
            Readiness::Full if !self.is_leader() => return Err(ProposeError::NotLeader),
            Readiness::Full if uses_reserve || frees_space(&command) => {}
            Readiness::Full => return Err(ProposeError::Full),
        }
        command.stamped_ms = self.stamp().await?;
        if let Some(time_ms) = back_to_ms {
            command.stamped_ms = in_next_era(command.stamped_ms, time_ms);
        }
        let command = encode_checked(command)?;
        let started = self.ports.clock.monotonic();
        let elapsed = || self.ports.clock.monotonic().saturating_sub(started);
        let mut result = self.proposals.propose(command.clone()).await;
        // A new leader rejects proposals until a quorum has responded, which takes one round trip.
        while matches!(result, Err(ProposeError::NotLeader))
            && self.is_leader()
            && elapsed() < self.config.heartbeat * 2
        {
            self.ports.clock.sleep(self.config.heartbeat / 8).await;
            result = self.proposals.propose(command.clone()).await;
        }
        let took = elapsed();
        self.proposals.seconds.record(took.as_secs_f64());
        result
    }

    /// The cluster time for a command's timestamp. After a full cluster restart, the new leader
    /// first waits briefly for the time to be established.
    async fn stamp(&self) -> Result<u64, ProposeError> {
        if let Some(now_ms) = self.time.now() {
            return Ok(now_ms);
        }
        if self.is_leader() {
            // After a timeout, the time is still unknown and the check below fails.
            let _ = self.ports.within(self.config.heartbeat * 2, self.time.known()).await;
        }
        self.time.now().ok_or(ProposeError::NotLeader)
    }

    async fn read_point(&self) -> Result<v1::ReadPoint, ReadError> {
        if let Some(why) = self.stop_reason() {
            return Err(ReadError::Stopped(why.to_owned()));
        }
        // A sole voter is its own quorum and needs no ReadIndex round.
        let own = self.leadership.point(&[]).filter(|point| point.index <= self.applied.get());
        if let Some(point) = own {
            return Ok(point);
        }
        let election = self.config.election_timeout_max;
        let confirming =
            confirmed(|| self.queue_for_reads(), &self.ports, self.config.heartbeat / 4);
        let point = self.ports.within(election * CONFIRM_ELECTIONS, confirming).await;
        let point = point.map_err(|Elapsed| ReadError::Unavailable)??;
        let mut waits = 1..LEADER_LAG_ELECTIONS;
        while self.applied.get() < point.index {
            let reached = self.ports.within(election, self.applied.reached(point.index)).await;
            if reached.is_err() && (!self.is_leader() || waits.next().is_none()) {
                return Err(ReadError::Unavailable);
            }
        }
        Ok(point)
    }

    /// The leader's reads join its confirmations directly, unless they should linger first.
    fn queue_for_reads(&self) -> &RoundQueue {
        let is_direct = self.config.read_linger.is_zero() && self.is_leader();
        if is_direct { &self.leader_queue } else { &self.read_queue }
    }
}

impl<R: AsyncRuntime> Consensus for Node<R> {
    fn bootstrap(&self, member: v1::Member) -> BoxFuture<'_, Result<(), MembershipError>> {
        self.bootstrap_alone(member).boxed()
    }

    fn propose(&self, command: v1::Command) -> BoxFuture<'_, Result<Proposed, ProposeError>> {
        self.propose_timed(command, false, None).boxed()
    }

    fn propose_from_reserve(
        &self,
        command: v1::Command,
    ) -> BoxFuture<'_, Result<Proposed, ProposeError>> {
        self.propose_timed(command, true, None).boxed()
    }

    fn set_time_back(
        &self,
        command: v1::Command,
        time_ms: u64,
    ) -> BoxFuture<'_, Result<Proposed, ProposeError>> {
        Box::pin(async move {
            crate::clock_steps::require_agreement(self, time_ms).await?;
            let proposed = self.propose_timed(command, true, Some(time_ms)).await?;
            // The response can precede the state machine's own report of the new time.
            self.time.observe_applied(newest_stamp(&self.state));
            Ok(proposed)
        })
    }

    fn cluster_time_ms(&self) -> Option<u64> {
        self.time.now().map(time_of)
    }

    fn wait_applied(&self, index: u64) -> BoxFuture<'_, ()> {
        Box::pin(self.applied.reached(index))
    }

    fn announce_commit(&self, index: u64) {
        self.leadership.commit_notices.read_index.raise(index);
    }

    fn read_barrier(&self) -> BoxFuture<'_, Result<v1::ReadPoint, ReadError>> {
        let plain = |it: v1::ReadPoint| v1::ReadPoint { leader_ms: time_of(it.leader_ms), ..it };
        self.read_point().map(move |point| point.map(plain)).boxed()
    }

    fn write_point(&self) -> Option<v1::ReadPoint> {
        let leads =
            raft_metrics::leads::<R>(&self.metrics.borrow_watched(), self.config.heartbeat * 2);
        if !leads || self.stop_reason().is_some() {
            return None;
        }
        Some(v1::ReadPoint { index: self.applied.get(), leader_ms: self.cluster_time_ms()? })
    }

    fn status(&self) -> RaftStatus {
        let mut status =
            raft_metrics::status::<R>(&self.metrics.borrow_watched(), self.quorum_age_max());
        status.quarantined = self.flags.quarantined();
        status.fenced = self.flags.fenced();
        status.rolled_back = self.flags.rolled_back();
        status.unfit = self.flags.unfit();
        status.epoch = self.epoch.applied();
        status.recovery = self.epoch.recovery();
        status.applied_index = status.applied_index.max(self.applied.get());
        if self.flags.died() {
            let unexplained = || "the Raft core exited unexpectedly; see the server log".to_owned();
            status.fatal = Some(status.fatal.unwrap_or_else(unexplained));
            status.is_leader = false;
        }
        if self.flags.stopping() {
            // A requested stop is not a fatal error.
            status.fatal = None;
            status.is_leader = false;
        }
        status
    }

    fn leads(&self) -> bool {
        self.is_leader() && !self.flags.died() && !self.flags.stopping()
    }

    fn has_slow_disk(&self) -> bool {
        self.flags.slow_disk()
    }

    fn last_append(&self) -> Option<Duration> {
        self.flags.last_append()
    }

    fn member_by_pin(&self, pin: &[u8]) -> Option<u64> {
        raft_metrics::member_by_pin::<R>(&self.metrics.borrow_watched(), pin)
    }

    fn changed(&self) -> BoxFuture<'_, ()> {
        // Read the counter now rather than at the first poll, so that no change in between is
        // missed.
        let seen = self.changes.get();
        async move {
            let risen = self.changes.reached(seen + 1);
            // A timeout is fine: callers must tolerate spurious wake-ups.
            let _ = self.ports.within(CHANGED_WAIT_MAX, risen).await;
        }
        .boxed()
    }

    fn add_member(&self, add: AddMember) -> BoxFuture<'_, Result<(), MembershipError>> {
        self.add(add).boxed()
    }

    fn admit_member<'a>(
        &'a self,
        newcomer: Newcomer<'a>,
    ) -> BoxFuture<'a, Result<v1::Member, MembershipError>> {
        self.admit(newcomer).boxed()
    }

    fn remove_member(&self, node_id: u64) -> BoxFuture<'_, Result<(), MembershipError>> {
        self.remove(node_id).boxed()
    }

    fn promote_member(&self, node_id: u64) -> BoxFuture<'_, Result<(), MembershipError>> {
        self.promote(node_id).boxed()
    }

    fn demote_member(&self, node_id: u64) -> BoxFuture<'_, Result<(), MembershipError>> {
        self.demote(node_id).boxed()
    }

    fn set_addresses(
        &self,
        node_id: u64,
        cluster_addr: String,
        api_addr: String,
    ) -> BoxFuture<'_, Result<(), MembershipError>> {
        self.change_addresses(node_id, cluster_addr, api_addr).boxed()
    }

    fn transfer_leadership(&self) -> BoxFuture<'_, Result<(), MembershipError>> {
        self.transfer().boxed()
    }

    fn transfer_leadership_to(&self, node_id: u64) -> BoxFuture<'_, Result<(), MembershipError>> {
        self.transfer_to_member(node_id).boxed()
    }

    fn set_voters(
        &self,
        voters: BTreeSet<u64>,
        membership_index: u64,
    ) -> BoxFuture<'_, Result<(), MembershipError>> {
        self.replace_voters(voters, membership_index).boxed()
    }

    fn set_tiebreaker(&self) {
        self.flags.set_tiebreaker();
    }

    fn set_promotion_check(&self, check: PromotionCheck) {
        self.promotion_check.get_or_init(|| check);
    }

    fn set_readiness(&self, readiness: Readiness) {
        self.flags.set_readiness(readiness);
        self.update_fitness();
    }

    fn shutdown(&self) -> BoxFuture<'_, ()> {
        self.stop().boxed()
    }

    fn is_applying(&self) -> bool {
        self.machine_alive.strong_count() > 0
    }

    fn trigger_snapshot(&self) -> BoxFuture<'_, ()> {
        // This fails only if Raft has stopped, which `status` reports.
        async { drop(self.raft.trigger().snapshot().await) }.boxed()
    }

    fn on_append(
        &self,
        requests: BoxStream<'static, v1::AppendRequest>,
    ) -> BoxStream<'static, Result<v1::AppendReply, PeerError>> {
        self.receive_appends(requests)
    }

    fn on_vote(&self, request: v1::VoteRequest) -> BoxFuture<'_, Result<v1::VoteReply, PeerError>> {
        self.receive_vote(request).boxed()
    }

    fn snapshot_progress(&self) -> Option<SnapshotProgress> {
        self.incoming.progress(self.applied.get())
    }

    fn on_snapshot_offer(&self, offer: v1::SnapshotOffer) -> Result<v1::SnapshotOffset, PeerError> {
        self.receive_snapshot_offer(offer)
    }

    fn on_snapshot(
        &self,
        parts: BoxStream<'static, v1::SnapshotPart>,
    ) -> BoxFuture<'_, Result<v1::SnapshotReply, PeerError>> {
        self.receive_snapshot(parts).boxed()
    }

    fn on_transfer(
        &self,
        request: v1::TransferRequest,
    ) -> BoxFuture<'_, Result<v1::TransferReply, PeerError>> {
        self.receive_transfer(request).boxed()
    }

    fn on_read_index(
        &self,
        request: v1::ReadIndexRequest,
    ) -> BoxFuture<'_, Result<v1::ReadIndexReply, PeerError>> {
        self.receive_read_index(request).boxed()
    }

    fn on_status(
        &self,
        request: v1::StatusRequest,
    ) -> BoxFuture<'_, Result<v1::StatusReply, PeerError>> {
        async move { self.receive_status(&request).await }.boxed()
    }
}

/// Election timeouts that a read waits for a read index. One passes before an election starts, so
/// two let a read survive a leader failure.
const CONFIRM_ELECTIONS: u32 = 2;
/// Election timeouts that a read on the leader waits for the read index to be applied. A follower
/// waits only one, because it can forward the read to the leader.
const LEADER_LAG_ELECTIONS: u32 = 6;
