//! Start-up of a process: opens its files, spawns the tasks that write them, performs the handshake
//! and starts Raft.

use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use conclave_ports::{Ports, Spawn};
use conclave_promotion::Participant;
use conclave_proto::v1;
use conclave_raft::{Quarantined, RaftConfig, RaftParts, StartupHandshake};
use conclave_store::disk::Disk;
use conclave_store::high_water::HighWaterStore;
use conclave_store::identity::IdentityStore;
use conclave_store::log::{Log, LogConfig, LogError, LogState, LogWriter};
use conclave_store::snapshot::SnapshotStore;
use conclave_store::state::{MemoryEngine, State, StateConfig, StateEngine, StateError};
use futures::FutureExt;
use tokio::sync::{MutexGuard, Notify};

use super::{CLUSTER_ID, Keys, Running};
use crate::InjectedBug;
use crate::invariants::Violation;
use crate::world::{
    CrashPoint, DiskActivity, DiskFaults, Network, NodeRuntime, Prng, Process, SimEngine, World,
    lock,
};

pub(crate) const HEARTBEAT: Duration = Duration::from_millis(100);
const ELECTION_MIN: Duration = Duration::from_millis(400);
const ELECTION_MAX: Duration = Duration::from_millis(800);
/// Small, so that snapshots, purges and segment rolls are frequent.
const SNAPSHOT_ENTRIES: u64 = 50;
const KEEP_ENTRIES: u64 = 10;
pub(super) const SEGMENT_BYTES: u64 = 32 << 10;
const LOG_CACHE_BYTES_MAX: usize = 64 << 10;
const OVERLAY_BYTES_MAX: usize = 1 << 20;
const UNDO_BYTES_MAX: usize = 1 << 20;
/// Small, so that replicas compare their state hashes within a run.
const CHECKPOINT_ENTRIES: u64 = 32;
const WAITING_COMMANDS_MAX: usize = 256;
const FLUSH_INTERVAL: Duration = Duration::from_millis(15);
const POLL: Duration = Duration::from_millis(20);
/// The interval at which the log writer retries on a full disk.
const SPACE_POLL: Duration = Duration::from_millis(100);

/// Why a process did not start.
pub(crate) struct OpenError(pub(crate) String);

/// Why a process that opened its files did not start Raft.
pub(crate) enum StartError {
    Failed(OpenError),
    /// The start-up handshake excluded the node.
    Excluded(Quarantined),
}

/// The environment in which a process starts.
#[derive(Clone)]
pub(crate) struct ProcessParts {
    pub(crate) world: Arc<World>,
    pub(crate) network: Network,
    pub(crate) keys: Arc<OnceLock<Keys>>,
    pub(crate) bug: Option<InjectedBug>,
    pub(crate) disk: Arc<dyn Disk>,
    pub(crate) engine: Arc<MemoryEngine>,
    pub(crate) disk_faults: Arc<DiskFaults>,
    pub(crate) activity: Arc<DiskActivity>,
    pub(crate) boot_id: [u8; 16],
    pub(crate) process: Process,
    pub(crate) ports: Ports,
    pub(crate) rng: Prng,
}

/// A process with its files open.
pub(crate) struct Opened {
    pub(super) parts: ProcessParts,
    pub(super) files: Files,
    pub(crate) handshake: StartupHandshake,
    raft_parts: RaftParts,
    pub(super) promotion: Participant,
    /// Held while Raft starts or stops.
    pub(super) transition: tokio::sync::Mutex<()>,
}

impl Opened {
    /// Opens the files, and spawns the log writer and the state flusher.
    pub(crate) fn open(parts: ProcessParts) -> Result<Self, OpenError> {
        let files = Files::open(&parts)?;
        parts.activity.mark_started();
        spawn_writer(&parts, &files);
        spawn_flush(&parts, files.state.clone());
        let raft_parts = RaftParts {
            log: files.log.clone(),
            state: files.state.clone(),
            snapshots: files.snapshots.clone(),
            seen: files.high_water.clone(),
            boot_counter: files.boot_counter,
            joined: files.joined.clone(),
            transport: parts.network.transport(files.node_id, parts.process.clone()),
            ports: parts.ports.clone(),
        };
        let handshake = StartupHandshake::new(&raft_config(&files), &raft_parts);
        let (identities, network) = (files.identities.clone(), Arc::new(parts.network.clone()));
        let promotion =
            Participant::open(raft_config(&files), raft_parts.clone(), identities, network)
                .map_err(|error| open_error("the promotions", error))?;
        Ok(Self { parts, files, handshake, raft_parts, promotion, transition: Default::default() })
    }

    pub(crate) fn node_id(&self) -> u64 {
        self.files.node_id
    }

    /// The log writer, so that a crash can flush one last batch without syncing it.
    pub(crate) fn writer(&self) -> Arc<Mutex<LogWriter>> {
        self.files.writer.clone()
    }

    /// Performs the start-up handshake and starts Raft. The caller publishes the node before it
    /// releases the guard.
    pub(crate) async fn start_raft(
        &self,
    ) -> Result<(Arc<Running>, MutexGuard<'_, ()>), StartError> {
        let transition = loop {
            // This bug skips the handshake, which would notice that the ID had another disk before.
            if self.parts.bug != Some(InjectedBug::ReusedId) {
                self.promotion.handshake(&self.handshake).await.map_err(StartError::Excluded)?;
            }
            let transition = self.transition.lock().await;
            if !self.promotion.is_pending() {
                break transition;
            }
        };
        self.parts.world.event(format_args!("node {} completed its handshake", self.files.node_id));
        let config = self.promotion.raft_config();
        let raft = conclave_raft::start_on::<NodeRuntime>(config, self.raft_parts.clone())
            .await
            .map_err(|error| StartError::Failed(open_error("consensus", error)))?;
        Ok((Running::start(raft, self.parts.clone(), self.files.clone()), transition))
    }
}

/// The open files of a process.
#[derive(Clone)]
pub(super) struct Files {
    pub(super) node_id: u64,
    pub(super) boot_counter: u64,
    joined: v1::Membership,
    recovery: Option<v1::LogId>,
    pub(super) identities: IdentityStore,
    pub(super) log: Log,
    pub(super) writer: Arc<Mutex<LogWriter>>,
    snapshots: SnapshotStore,
    pub(super) high_water: HighWaterStore,
    pub(super) state: State,
}

impl Files {
    fn open(parts: &ProcessParts) -> Result<Self, OpenError> {
        let identities =
            IdentityStore::open(parts.disk.clone()).map_err(|e| open_error("the identity", e))?;
        let identity = identities.load().ok_or_else(|| OpenError("no identity".to_owned()))?;
        let boot_counter =
            identities.begin_boot().map_err(|e| open_error("the boot counter", e))?;
        let (log, writer) = open_log(parts).map_err(|e| open_error("the log", e))?;
        let snapshots =
            SnapshotStore::open(parts.disk.clone()).map_err(|e| open_error("the snapshots", e))?;
        let high_water = HighWaterStore::open(parts.disk.clone())
            .map_err(|e| open_error("the peer progress file", e))?;
        let state = open_state(parts).map_err(|e| open_error("the state", e))?;
        Ok(Self {
            node_id: identity.node_id,
            boot_counter,
            joined: identity.joined.unwrap_or_default(),
            recovery: identity.recovery,
            identities,
            log,
            writer: Arc::new(Mutex::new(writer)),
            snapshots,
            high_water,
            state,
        })
    }
}

fn open_error(what: &str, error: impl std::fmt::Display) -> OpenError {
    OpenError(format!("{what} does not open: {error}"))
}

fn raft_config(files: &Files) -> RaftConfig {
    RaftConfig {
        node_id: files.node_id,
        cluster_id: CLUSTER_ID.to_vec(),
        recovery: files.recovery,
        heartbeat: HEARTBEAT,
        election_timeout_min: ELECTION_MIN,
        election_timeout_max: ELECTION_MAX,
        // Only odd nodes linger, so that each run covers both settings.
        read_linger: Duration::from_millis(files.node_id % 2),
        snapshot_entries: SNAPSHOT_ENTRIES,
        keep_entries: KEEP_ENTRIES,
        waiting_commands_max: WAITING_COMMANDS_MAX,
    }
}

pub(super) fn open_log(parts: &ProcessParts) -> Result<(Log, LogWriter), LogError> {
    let config = LogConfig {
        segment_bytes: SEGMENT_BYTES,
        cache_bytes_max: LOG_CACHE_BYTES_MAX,
        boot_id: parts.boot_id,
    };
    Log::open(parts.disk.clone(), config)
}

/// Opens the state machine. A damaged one is cleared, because the snapshot and log can rebuild it.
pub(super) fn open_state(parts: &ProcessParts) -> Result<State, StateError> {
    let open = || {
        let config = StateConfig {
            overlay_bytes_max: OVERLAY_BYTES_MAX,
            undo_bytes_max: UNDO_BYTES_MAX,
            checkpoint_entries: CHECKPOINT_ENTRIES,
        };
        let (process, activity) = (parts.process.clone(), parts.activity.clone());
        let engine = SimEngine::new(process, activity, parts.engine.clone());
        State::open_in_boot(Arc::new(engine), config, parts.boot_id)
    };
    open().or_else(|_| {
        parts.world.count(|coverage| coverage.rebuilds += 1);
        parts.engine.clear()?;
        open()
    })
}

/// Replaces the log writer's thread. Queued writes are applied after a random disk latency.
fn spawn_writer(parts: &ProcessParts, files: &Files) {
    let queued = Arc::new(Notify::new());
    let wake = queued.clone();
    lock(&files.writer).set_waker(Arc::new(move || wake.notify_one()));
    let (writer, log, clock) = (files.writer.clone(), files.log.clone(), parts.ports.clock.clone());
    let (disk_faults, activity, mut rng) =
        (parts.disk_faults.clone(), parts.activity.clone(), parts.rng.clone());
    let mut tracker = LogTracker::of(&log);
    let writing = async move {
        loop {
            queued.notified().await;
            let slow = rng.chance(20);
            let delay = if slow { rng.duration(5_000, 60_000) } else { rng.duration(100, 1_500) };
            clock.sleep(delay + disk_faults.delay()).await;
            while disk_faults.is_hung() {
                clock.sleep(POLL).await;
            }
            loop {
                activity.begin_batch(tracker.changed(&log));
                let (more, full) = drain(&writer);
                activity.begin_batch(Vec::new());
                if full {
                    clock.sleep(SPACE_POLL).await;
                } else if !more {
                    break;
                }
            }
        }
    };
    parts.process.spawn("log writer", writing.boxed());
}

/// Writes one batch. Returns whether more may be queued, and whether the disk is full.
fn drain(writer: &Mutex<LogWriter>) -> (bool, bool) {
    let mut writer = lock(writer);
    (writer.drain(), writer.waits_for_space())
}

/// Tracks the log's queued state, to derive the crash points of the next batch.
struct LogTracker {
    state: LogState,
    vote: Option<v1::Vote>,
}

impl LogTracker {
    fn of(log: &Log) -> Self {
        Self { state: log.state(), vote: log.vote() }
    }

    /// The kinds of change that were queued since the last call.
    fn changed(&mut self, log: &Log) -> Vec<CrashPoint> {
        let before = std::mem::replace(self, Self::of(log));
        let index = |id: Option<v1::LogId>| id.map_or(0, |id| id.index);
        let kept = before.state.last.is_none_or(|last| {
            last.index <= index(self.state.purged)
                || log
                    .read(last.index..last.index + 1, 1)
                    .is_ok_and(|entries| entries.first().and_then(|entry| entry.id) == Some(last))
        });
        let changes = [
            (CrashPoint::Append, index(self.state.last) > index(before.state.last)),
            (CrashPoint::Vote, self.vote != before.vote),
            (CrashPoint::Truncate, !kept),
            (CrashPoint::Purge, self.state.purged != before.state.purged),
        ];
        changes.into_iter().filter_map(|(point, changed)| changed.then_some(point)).collect()
    }
}

/// Replaces the thread that flushes applied entries to the state engine.
fn spawn_flush(parts: &ProcessParts, state: State) {
    let (clock, world, process) =
        (parts.ports.clock.clone(), parts.world.clone(), parts.process.clone());
    let flushing = async move {
        loop {
            clock.sleep(FLUSH_INTERVAL).await;
            while state.flush_batch().unwrap_or_else(|error| {
                if !process.has_exited() {
                    let detail = error.to_string();
                    world.report(Violation::new("a healthy disk accepts writes", detail));
                }
                false
            }) {}
        }
    };
    parts.process.spawn("state flush", flushing.boxed());
}
