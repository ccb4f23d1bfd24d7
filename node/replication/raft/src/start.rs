//! Starting a node: once state and log are in step, start openraft and the tasks.

use std::marker::PhantomData;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use conclave_ports::Ports;
use futures::FutureExt;
use futures::future::BoxFuture;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::impls::TokioRuntime;
use openraft::{AsyncRuntime, Config, SnapshotPolicy};
use tokio::sync::Semaphore;

use crate::cluster_time::ClusterTime;
use crate::commit_notices::Told;
use crate::epoch::Epoch;
use crate::flags::Flags;
use crate::leadership::Leadership;
use crate::log_retention::Holds;
use crate::log_storage::LogStorage;
use crate::network::{Network, Retry};
use crate::node::Node;
use crate::observer;
use crate::progress::Progress;
use crate::propose::{ProposalQueue, run_proposer};
use crate::raft_metrics::MetricsReceiver;
use crate::read_barrier::{Reader, Rounds, Waiting, leader_round, run_rounds};
use crate::snapshot_slot::Receiving;
use crate::state_machine::StateMachine;
use crate::types::RaftOf;
use crate::{MembershipError, Raft, RaftConfig, RaftParts};
use crate::{
    clock_agreement, clock_skew, compaction, disk_watch, election_priority, failover,
    hash_exchange, high_water_marks, reconcile,
};

/// openraft's queue to the state machine. Where it is short, slow applies hold up heartbeats and
/// the leader believes that it lost its quorum.
const APPLY_QUEUE_MAX: u64 = 65_536;
/// A replication stream that owes an answer for this many election timeouts is given up.
const STREAM_IDLE_ELECTIONS: u32 = 4;

/// Starts consensus on tokio, as [`start_on`] does. Boxed, so that it is compiled here once and not again
/// with every program.
///
/// # Errors
/// As [`start_on`].
pub fn start(
    config: RaftConfig,
    parts: RaftParts,
) -> BoxFuture<'static, Result<Raft, MembershipError>> {
    start_on::<TokioRuntime>(config, parts).boxed()
}

/// Starts consensus on runtime `R`.
///
/// The node begins as [`crate::Readiness::Sealed`]: it votes and replicates, and takes commands
/// only after [`crate::Consensus::set_readiness`].
///
/// # Errors
/// [`MembershipError::Refused`] with the reason, where the data directory cannot be brought into
/// step or the configuration contradicts itself. Nothing runs then. Where only a peer can help, it
/// waits for one, and may be dropped meanwhile.
pub async fn start_on<R: AsyncRuntime>(
    config: RaftConfig,
    parts: RaftParts,
) -> Result<Raft, MembershipError> {
    reconcile::run::<R>(&config, &parts).await.map_err(refused)?;
    let applied_state = parts.state.applied();
    let clock = parts.ports.clock.clone();
    let time = Arc::new(ClusterTime::new(clock.clone(), applied_state.stamped_ms));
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
        life: Arc::default(),
        runtime: PhantomData,
    };
    let holds = Arc::<Holds>::default();
    let told = Arc::<Told>::default();
    let network =
        network::<R>(&config, &parts, time.clone(), epoch.clone(), holds.clone(), told.clone());
    let log = LogStorage::new(parts.log.clone());
    let vote_saved = log.vote_saved();
    let raft = RaftOf::<R>::new(config.node_id, openraft_config(&config)?, network, log, machine);
    let raft = raft.await.map_err(refused)?;
    let mut metrics = raft.metrics();
    // The first metrics are placeholders; from here on `status` tells what is on disk.
    metrics.changed().await.map_err(refused)?;

    let leadership = leadership::<R>(&config, &parts, &metrics, &vote_saved, &time, told);
    let (proposals, proposed) = ProposalQueue::new(config.waiting_commands_max);
    let (leading, leader_waiting) = Rounds::new();
    let (reading, reader_waiting) = Rounds::new();
    let node = Arc::new(Node::<R> {
        metrics,
        raft,
        log: parts.log,
        state: parts.state,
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
        changes: Arc::new(Progress::default()),
        proposals,
        leadership,
        leading,
        reading,
        changing: Semaphore::new(1),
        promotion_check: std::sync::OnceLock::new(),
        receiving: Receiving::new(),
        holds,
        config,
    });
    spawn(
        &node.ports,
        "raft proposer",
        run_proposer::<R>(node.raft.clone(), proposed, node.ports.clone()),
    );
    spawn_rounds(&node, leader_waiting, reader_waiting);
    watch(&node);
    Ok(node)
}

/// What goes on beside the requests.
fn watch<R: AsyncRuntime>(node: &Arc<Node<R>>) {
    let ports = &node.ports;
    spawn(ports, "raft observer", observer::run(node.clone()));
    spawn(ports, "raft clocks", clock_agreement::run(node.clone()));
    spawn(ports, "raft clock skew", clock_skew::run(node.clone()));
    spawn(ports, "raft caretaker", election_priority::run(node.clone()));
    spawn(ports, "raft vacancy", failover::run(node.clone()));
    spawn(ports, "raft members", election_priority::tend(node.clone()));
    spawn(ports, "raft compaction", compaction::run(node.clone()));
    spawn(ports, "raft disk watch", disk_watch::run(node.clone()));
    spawn(ports, "raft hash exchange", hash_exchange::run(node.clone()));
    spawn(ports, "raft witness", high_water_marks::run(node.clone()));
}

fn spawn(ports: &Ports, name: &'static str, task: impl Future<Output = ()> + Send + 'static) {
    ports.spawn.spawn(name, task.boxed());
}

fn refused(why: impl ToString) -> MembershipError {
    MembershipError::Refused(why.to_string())
}

fn network<R>(
    config: &RaftConfig,
    parts: &RaftParts,
    time: Arc<ClusterTime>,
    epoch: Arc<Epoch>,
    holds: Arc<Holds>,
    told: Arc<Told>,
) -> Network<R> {
    Network {
        from: config.node_id,
        transport: parts.transport.clone(),
        log: parts.log.clone(),
        snapshots: parts.snapshots.clone(),
        holds,
        ports: parts.ports.clone(),
        time,
        epoch,
        told,
        retry: Retry { first: config.heartbeat / 2, max: config.election_timeout_max },
        idle_max: config.election_timeout_max * STREAM_IDLE_ELECTIONS,
        runtime: PhantomData,
    }
}

fn leadership<R: AsyncRuntime>(
    config: &RaftConfig,
    parts: &RaftParts,
    metrics: &MetricsReceiver<R>,
    vote_saved: &Arc<Progress>,
    time: &Arc<ClusterTime>,
    told: Arc<Told>,
) -> Arc<Leadership<R>> {
    Arc::new(Leadership {
        node_id: config.node_id,
        metrics: metrics.clone(),
        vote_saved: vote_saved.clone(),
        state: parts.state.clone(),
        told,
        time: time.clone(),
        transport: parts.transport.clone(),
        ports: parts.ports.clone(),
        answer_max: config.heartbeat,
        silent: Mutex::default(),
    })
}

/// How long one read round may take.
fn round_max(config: &RaftConfig) -> Duration {
    config.heartbeat * 2
}

fn spawn_rounds<R: AsyncRuntime>(node: &Node<R>, leading: Waiting, reading: Waiting) {
    let (ports, linger) = (&node.ports, node.config.read_linger);
    // Who joins a leader's round has lingered already.
    let leading = run_rounds(leading, leader_rounds(node), ports.clock.clone(), Duration::ZERO);
    spawn(ports, "raft leader rounds", leading);
    let reading = run_rounds(reading, reader_rounds(node), ports.clock.clone(), linger);
    spawn(ports, "raft read rounds", reading);
}

fn leader_rounds<R: AsyncRuntime>(
    node: &Node<R>,
) -> impl Fn() -> BoxFuture<'static, crate::read_barrier::Round> + Send + use<R> {
    let (raft, leadership) = (node.raft.clone(), node.leadership.clone());
    let round_max = round_max(&node.config);
    move || leader_round::<R>(raft.clone(), leadership.clone(), round_max).boxed()
}

fn reader_rounds<R: AsyncRuntime>(
    node: &Node<R>,
) -> impl Fn() -> BoxFuture<'static, crate::read_barrier::Round> + Send + use<R> {
    let reader = Arc::new(Reader::<R> {
        leadership: node.leadership.clone(),
        leading: node.leading.clone(),
        round_max: round_max(&node.config),
    });
    move || reader.clone().round().boxed()
}

fn openraft_config(config: &RaftConfig) -> Result<Arc<Config>, MembershipError> {
    let openraft_config = Config {
        cluster_name: "conclave".to_owned(),
        heartbeat_interval: millis(config.heartbeat),
        // Who has just answered an append needs none. The next is due a heartbeat later, so this must be
        // short: a leader that nobody answered for two of them doubts that it leads.
        heartbeat_min_interval: Some(millis(config.heartbeat / 4)),
        election_timeout_min: millis(config.election_timeout_min),
        election_timeout_max: millis(config.election_timeout_max),
        // The node starts sealed; its caretaker decides when to campaign.
        enable_elect: false,
        enable_pre_vote: Some(true),
        // A leader that restarts is sealed, so it must not resume without an election.
        enable_leader_restore: Some(false),
        // Who has less on its disk than its peers saw is kept out by the greeting. What the leader
        // alone saw of a node that does not vote may be gone all the same: it is sent again.
        allow_log_reversion: Some(true),
        quorum_loss_probe_interval: Some(millis(config.election_timeout_max) * 2),
        state_machine_channel_size: Some(APPLY_QUEUE_MAX),
        // When a snapshot is built and the log is cut is decided here, see `compaction`.
        snapshot_policy: SnapshotPolicy::Never,
        max_in_snapshot_log_to_keep: u64::MAX,
        // A peer further behind than what is kept gets a snapshot.
        replication_lag_threshold: config.keep_entries.max(config.snapshot_entries),
        ..Config::default()
    };
    openraft_config.validate().map(Arc::new).map_err(refused)
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
