//! Starts a node: reconciles its storage, then starts openraft and the background tasks.

use std::marker::PhantomData;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use conclave_ports::Ports;
use conclave_store::internal::newest_stamp;
use futures::FutureExt;
use futures::future::BoxFuture;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::impls::TokioRuntime;
use openraft::{AsyncRuntime, Config, SnapshotPolicy};
use tokio::sync::Semaphore;

use crate::backpressure::Backpressure;
use crate::cluster_time::ClusterTime;
use crate::commit_notices::CommitNotices;
use crate::epoch::Epoch;
use crate::flags::Flags;
use crate::leadership::Leadership;
use crate::log_retention::LogRetention;
use crate::log_storage::LogStorage;
use crate::network::{Network, Retry};
use crate::node::Node;
use crate::observer;
use crate::progress::Progress;
use crate::propose::{ProposalQueue, run_proposer};
use crate::raft_metrics::MetricsReceiver;
use crate::read_barrier::{QueuedReads, Reader, RoundQueue, leader_round, run_rounds};
use crate::snapshot_partial::IncomingSnapshot;
use crate::snapshot_slot::SnapshotSlot;
use crate::state_machine::StateMachine;
use crate::types::RaftOf;
use crate::{MembershipError, Raft, RaftConfig, RaftParts};
use crate::{
    clock_skew, clock_steps, compaction, disk_watch, election_priority, failover, hash_exchange,
    heartbeat, high_water_marks, reconcile,
};

/// The capacity of openraft's queue to the state machine. With a short queue, slow applies delay
/// heartbeats, and the leader concludes that it has lost its quorum.
const APPLY_QUEUE_MAX: u64 = 65_536;
/// Election timeouts that a replication stream may wait for a response.
const STREAM_IDLE_ELECTIONS: u32 = 4;

/// Calls [`start_on`] with the tokio runtime. The future is boxed so that openraft is compiled
/// once, in this crate, rather than in every program.
///
/// # Errors
/// See [`start_on`].
pub fn start(
    config: RaftConfig,
    parts: RaftParts,
) -> BoxFuture<'static, Result<Raft, MembershipError>> {
    start_on::<TokioRuntime>(config, parts).boxed()
}

/// Calls [`reconcile_storage_on`] with the tokio runtime.
pub fn reconcile_storage(
    config: RaftConfig,
    parts: RaftParts,
) -> BoxFuture<'static, std::io::Result<()>> {
    reconcile_storage_on::<TokioRuntime>(config, parts)
}

/// The first step of [`start_on`]: makes the log continue from the state and the snapshots, which
/// may be ahead of it after a power cut. **Raft must not be running.**
pub fn reconcile_storage_on<R: AsyncRuntime>(
    config: RaftConfig,
    parts: RaftParts,
) -> BoxFuture<'static, std::io::Result<()>> {
    async move { reconcile::run::<R>(&config, &parts).await }.boxed()
}

/// Starts a Raft node on the async runtime `R`.
///
/// The node starts as [`crate::Readiness::Sealed`]: it votes and replicates, but accepts commands
/// only after [`crate::Consensus::set_readiness`].
///
/// If the node needs a peer's snapshot, this waits indefinitely, and is safe to cancel meanwhile.
///
/// # Errors
/// [`MembershipError::Refused`] if the data directory cannot be reconciled or the configuration is
/// invalid. No task is left running.
pub async fn start_on<R: AsyncRuntime>(
    config: RaftConfig,
    parts: RaftParts,
) -> Result<Raft, MembershipError> {
    reconcile::run::<R>(&config, &parts).await.map_err(refused)?;
    let applied_state = parts.state.applied();
    let clock = parts.ports.clock.clone();
    let time = Arc::new(ClusterTime::new(clock.clone(), newest_stamp(&parts.state)));
    let applied = Arc::new(Progress::at(applied_state.log_id.map_or(0, |id| id.index)));
    let epoch = Epoch::at_start(config.recovery, &parts.state, &parts.log).map_err(refused)?;
    let epoch = Arc::new(epoch);
    let machine = StateMachine {
        state: parts.state.clone(),
        snapshots: parts.snapshots.clone(),
        log: parts.log.clone(),
        cluster_id: config.cluster_id.clone(),
        applied: applied.clone(),
        epoch: epoch.clone(),
        time: time.clone(),
        clock: clock.clone(),
        slowest: Duration::ZERO,
        alive: Arc::default(),
        runtime: PhantomData,
    };
    let machine_alive = Arc::downgrade(&machine.alive);
    let (retention, notices) = (Arc::<LogRetention>::default(), Arc::<CommitNotices>::default());
    let network =
        network(&config, &parts, time.clone(), epoch.clone(), retention.clone(), notices.clone());
    let log = LogStorage::new(parts.log.clone());
    let vote_saved = log.vote_saved();
    let raft = RaftOf::<R>::new(config.node_id, openraft_config(&config)?, network, log, machine);
    let raft = raft.await.map_err(refused)?;
    let mut metrics = raft.metrics();
    // openraft's first metrics are placeholders. Wait for real ones, so that `status` is accurate.
    metrics.changed().await.map_err(refused)?;

    let leadership = leadership::<R>(&config, &parts, &metrics, &vote_saved, &time, notices);
    let (proposals, proposed) = ProposalQueue::new(config.waiting_commands_max);
    let (leader_queue, leader_reads) = RoundQueue::new();
    let (read_queue, local_reads) = RoundQueue::new();
    let node = Arc::new(Node::<R> {
        metrics,
        raft,
        log: parts.log,
        state: parts.state,
        incoming: IncomingSnapshot::new(parts.snapshots.clone(), clock.clone()),
        snapshots: parts.snapshots,
        seen: parts.seen,
        boot_counter: parts.boot_counter,
        vote_saved,
        transport: parts.transport,
        flags: Arc::new(Flags::new(clock.monotonic())),
        ports: parts.ports,
        time,
        applied,
        epoch,
        machine_alive,
        changes: Arc::new(Progress::default()),
        proposals,
        leadership,
        leader_queue,
        read_queue,
        membership_lock: Semaphore::new(1),
        promotion_check: std::sync::OnceLock::new(),
        snapshot_slot: SnapshotSlot::new(),
        retention,
        backpressure: Backpressure::new(clock, config.election_timeout_min),
        config,
    });
    let proposer = run_proposer::<R>(node.raft.clone(), proposed, node.ports.clone());
    spawn(&node.ports, "raft proposer", proposer);
    spawn_rounds(&node, leader_reads, local_reads);
    spawn_background_tasks(&node);
    Ok(node)
}

/// Spawns the monitoring and maintenance tasks.
fn spawn_background_tasks<R: AsyncRuntime>(node: &Arc<Node<R>>) {
    let ports = &node.ports;
    spawn(ports, "raft observer", observer::run(node.clone()));
    spawn(ports, "raft clock steps", clock_steps::run(node.clone()));
    spawn(ports, "raft clock skew", clock_skew::run(node.clone()));
    spawn(ports, "raft election priority", election_priority::run(node.clone()));
    spawn(ports, "raft heartbeat", heartbeat::run(node.clone()));
    spawn(ports, "raft failover", failover::run(node.clone()));
    spawn(ports, "raft members", election_priority::run_membership_changes(node.clone()));
    spawn(ports, "raft compaction", compaction::run(node.clone()));
    spawn(ports, "raft disk watch", disk_watch::run(node.clone()));
    spawn(ports, "raft hash exchange", hash_exchange::run(node.clone()));
    spawn(ports, "raft high-water marks", high_water_marks::run(node.clone()));
}

fn spawn(ports: &Ports, name: &'static str, task: impl Future<Output = ()> + Send + 'static) {
    ports.spawn.spawn(name, task.boxed());
}

fn refused(why: impl ToString) -> MembershipError {
    MembershipError::Refused(why.to_string())
}

fn network(
    config: &RaftConfig,
    parts: &RaftParts,
    time: Arc<ClusterTime>,
    epoch: Arc<Epoch>,
    retention: Arc<LogRetention>,
    notices: Arc<CommitNotices>,
) -> Network {
    Network {
        from: config.node_id,
        transport: parts.transport.clone(),
        log: parts.log.clone(),
        snapshots: parts.snapshots.clone(),
        retention,
        ports: parts.ports.clone(),
        time,
        epoch,
        commit_notices: notices,
        retry: Retry { first: config.heartbeat / 2, max: config.election_timeout_max },
        idle_timeout: config.election_timeout_max * STREAM_IDLE_ELECTIONS,
    }
}

fn leadership<R: AsyncRuntime>(
    config: &RaftConfig,
    parts: &RaftParts,
    metrics: &MetricsReceiver<R>,
    vote_saved: &Arc<Progress>,
    time: &Arc<ClusterTime>,
    notices: Arc<CommitNotices>,
) -> Arc<Leadership<R>> {
    Arc::new(Leadership {
        node_id: config.node_id,
        metrics: metrics.clone(),
        vote_saved: vote_saved.clone(),
        state: parts.state.clone(),
        commit_notices: notices,
        time: time.clone(),
        transport: parts.transport.clone(),
        ports: parts.ports.clone(),
        response_timeout: config.round_trip_max(),
        unconfirmed: Mutex::default(),
    })
}

/// The timeout of one ReadIndex round. A follower's round includes one on the leader, and may wait
/// for another.
fn round_timeout(config: &RaftConfig) -> Duration {
    config.election_timeout_max.min(config.round_trip_max() * 3)
}

fn spawn_rounds<R: AsyncRuntime>(
    node: &Node<R>,
    leader_reads: QueuedReads,
    local_reads: QueuedReads,
) {
    let (ports, linger) = (&node.ports, node.config.read_linger);
    // The leader's rounds do not linger, because reads do that on the node that received them.
    let task = run_rounds(leader_reads, leader_rounds(node), ports.clock.clone(), Duration::ZERO);
    spawn(ports, "raft leader rounds", task);
    let task = run_rounds(local_reads, reader_rounds(node), ports.clock.clone(), linger);
    spawn(ports, "raft read rounds", task);
}

fn leader_rounds<R: AsyncRuntime>(
    node: &Node<R>,
) -> impl Fn() -> BoxFuture<'static, crate::read_barrier::Round> + Send + use<R> {
    let (raft, leadership) = (node.raft.clone(), node.leadership.clone());
    let round_timeout = round_timeout(&node.config);
    move || leader_round::<R>(raft.clone(), leadership.clone(), round_timeout).boxed()
}

fn reader_rounds<R: AsyncRuntime>(
    node: &Node<R>,
) -> impl Fn() -> BoxFuture<'static, crate::read_barrier::Round> + Send + use<R> {
    let reader = Arc::new(Reader::<R> {
        leadership: node.leadership.clone(),
        leader_queue: node.leader_queue.clone(),
        round_timeout: round_timeout(&node.config),
    });
    move || reader.clone().round().boxed()
}

fn openraft_config(config: &RaftConfig) -> Result<Arc<Config>, MembershipError> {
    let openraft_config = Config {
        cluster_name: "conclave".to_owned(),
        // The `heartbeat` task sends the heartbeats, so this is only their timeout.
        heartbeat_interval: millis(config.round_trip_max()),
        enable_heartbeat: false,
        // Skip the heartbeat to a peer that has just acknowledged an append. Keep this short: the
        // next heartbeat is a full interval later, and a leader no longer assumes that it has a
        // quorum after two intervals without a response.
        heartbeat_min_interval: Some(millis(config.heartbeat / 4)),
        election_timeout_min: millis(config.election_timeout_min),
        election_timeout_max: millis(config.election_timeout_max),
        // The node starts sealed (without keys), so it should lead only if no other node does. The
        // `election_priority` task starts its elections.
        enable_elect: false,
        enable_pre_vote: Some(true),
        // A restarted leader is sealed, so it should not campaign at once.
        enable_leader_restore: Some(false),
        // The start-up handshake stops nodes with rolled-back disks. A learner can still lose
        // entries that only the leader recorded, so let the leader resend them.
        allow_log_reversion: Some(true),
        quorum_loss_probe_interval: Some(millis(config.election_timeout_max) * 2),
        state_machine_channel_size: Some(APPLY_QUEUE_MAX),
        // The `compaction` task decides when to build snapshots and purge the log.
        snapshot_policy: SnapshotPolicy::Never,
        max_in_snapshot_log_to_keep: u64::MAX,
        // A peer that lags by more entries than the log retains gets a snapshot.
        replication_lag_threshold: config.keep_entries.max(config.snapshot_entries),
        ..Config::default()
    };
    openraft_config.validate().map(Arc::new).map_err(refused)
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
