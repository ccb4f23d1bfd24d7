//! A simulated machine: its disk, state engine and clocks, and the process that runs on them.
//!
//! A machine is not a node. After a wipe, it rejoins under the same name with a new node ID.

use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};
use std::time::Duration;

use conclave_ports::Spawn;
use conclave_proto::v1;
use conclave_raft::Quarantined;
use conclave_store::disk::MemoryDisk;
use conclave_store::identity::{Identity, IdentityStore, QuarantineReason};
use conclave_store::log::LogWriter;
use conclave_store::state::{Loss, MemoryEngine};
use futures::FutureExt;

use crate::InjectedBug;
use crate::invariants::{READ_BACK, Violation};
use crate::world::{
    BootTime, Damage, DiskActivity, DiskFaults, Network, Prng, Process, SimDisk, World, copy_of,
    lock,
};

mod bugs;
mod host;
mod recovery;
mod running;
mod startup;

pub(crate) use host::NodeHost;
pub(crate) use running::{RESERVE_BYTES, Running, SEALED};
use startup::{OpenError, Opened, ProcessParts, StartError};

pub(crate) const CLUSTER_ID: [u8; 16] = *b"simulated cluste";
/// The upper bound of a machine's monotonic clock at boot.
const MONOTONIC_US_MAX: u64 = 40 * 86_400 * 1_000_000;

/// The secrets of an initialized cluster.
pub(crate) struct Keys {
    pub(crate) root_key: [u8; 32],
    pub(crate) token: String,
}

/// A simulated machine.
pub(crate) struct Machine {
    /// Starts at 1. It determines the machine's name and is its network address.
    pub(crate) number: u64,
    pub(crate) disk_faults: Arc<DiskFaults>,
    world: Arc<World>,
    network: Network,
    keys: Arc<OnceLock<Keys>>,
    bug: Option<InjectedBug>,
    wall_offset_ms: Arc<AtomicI64>,
    inner: Mutex<Inner>,
}

struct Inner {
    rng: Prng,
    disk: MemoryDisk,
    engine: Arc<MemoryEngine>,
    /// Counts reboots of the machine. A process restart does not change it.
    boot: u64,
    boot_time: BootTime,
    /// How often the disk was replaced.
    wipes: u64,
    /// The node ID stored on the disk.
    node_id: Option<u64>,
    instance: Option<Instance>,
    start_status: StartStatus,
    /// Prevents a start while a fault injector works on the disk.
    held_down: bool,
    /// The disk was damaged or rolled back, so the node may fail to open it or be excluded.
    corrupted: bool,
    /// The last log index on the disk after a rollback.
    rolled_back_to: Option<u64>,
    /// The node is being, or was, removed from the cluster.
    removed: bool,
    /// An earlier copy of the disk, and its last log index.
    disk_copy: Option<(MemoryDisk, u64)>,
}

/// The process that a machine currently runs, and the handles needed to observe and crash it.
struct Instance {
    process: Process,
    started_at: Duration,
    /// The wall clock's highest offset from the true time since the process started.
    offset_ms_max: i64,
    writer: Arc<Mutex<LogWriter>>,
    running: Arc<OnceLock<Arc<Running>>>,
}

/// The result of a machine's last start.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum StartStatus {
    /// Nothing prevents the node from participating.
    Healthy,
    /// The node's files failed to open.
    OpenFailed,
    /// The start-up handshake excluded the node.
    Excluded,
}

/// How a process is stopped.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum StopKind {
    /// Only the process dies. Unsynced writes survive in the page cache.
    Crash,
    /// The machine reboots and may lose unsynced writes.
    PowerCut,
}

impl Machine {
    pub(crate) fn new(
        number: u64,
        seed: u64,
        (world, network): (&Arc<World>, &Network),
        keys: &Arc<OnceLock<Keys>>,
        bug: Option<InjectedBug>,
    ) -> Arc<Self> {
        let mut rng = Prng::new(seed, 100 + number);
        let boot_time =
            BootTime { at: Duration::ZERO, monotonic: rng.duration(0, MONOTONIC_US_MAX) };
        let inner = Inner {
            rng,
            disk: MemoryDisk::new(),
            engine: Arc::new(MemoryEngine::new()),
            boot: 1,
            boot_time,
            wipes: 0,
            node_id: None,
            instance: None,
            start_status: StartStatus::Healthy,
            held_down: false,
            corrupted: false,
            rolled_back_to: None,
            removed: false,
            disk_copy: None,
        };
        Arc::new(Self {
            number,
            disk_faults: Arc::default(),
            world: world.clone(),
            network: network.clone(),
            keys: keys.clone(),
            bug,
            wall_offset_ms: Arc::default(),
            inner: Mutex::new(inner),
        })
    }

    pub(crate) fn name(&self) -> String {
        format!("node-{}", self.number)
    }

    /// The node ID stored on the disk, whether or not the process is running.
    pub(crate) fn node_id(&self) -> Option<u64> {
        self.lock().node_id
    }

    /// The membership record of this machine as node `node_id`.
    pub(crate) fn member(&self, node_id: u64) -> v1::Member {
        let mut pin = [0; 32];
        pin[..8].copy_from_slice(&self.number.to_le_bytes());
        pin[8..16].copy_from_slice(&self.lock().wipes.to_le_bytes());
        v1::Member {
            node_id,
            name: self.name(),
            cluster_addr: format!("{}:8201", self.name()),
            api_addr: format!("https://{}:8200", self.name()),
            spki_pin: pin.to_vec().into(),
            voter_wanted: true,
            approved: true,
        }
    }

    /// The node, if its process is alive and has started Raft.
    pub(crate) fn running(&self) -> Option<Arc<Running>> {
        let inner = self.lock();
        let instance = inner.instance.as_ref().filter(|instance| !instance.process.has_exited())?;
        instance.running.get().cloned()
    }

    pub(crate) fn start_status(&self) -> StartStatus {
        self.lock().start_status
    }

    /// Whether a failure of this node is expected: its disk has an injected fault, or it was
    /// removed.
    pub(crate) fn may_fail(&self) -> bool {
        let inner = self.lock();
        inner.corrupted || inner.removed || self.disk_faults.is_failing()
    }

    /// When the process started, or `Duration::MAX` if there is none.
    pub(crate) fn started_at(&self) -> Duration {
        let inner = self.lock();
        inner.instance.as_ref().map_or(Duration::MAX, |instance| instance.started_at)
    }

    /// The wall clock's highest offset from the true time since the process started.
    pub(crate) fn highest_offset_ms(&self) -> i64 {
        let now = self.wall_offset_ms.load(Ordering::Relaxed);
        self.lock().instance.as_ref().map_or(now, |instance| now.max(instance.offset_ms_max))
    }

    /// Clears all transient faults. A corrupted disk stays corrupted.
    pub(crate) fn heal(&self) {
        if !self.is_corrupted() {
            self.disk_faults.clear();
        }
        // After a full restart, a cluster correctly refuses writes until a majority of clocks
        // agree.
        self.correct_clock();
        let mut inner = self.lock();
        inner.held_down = false;
        inner.disk.fail_syncs(false);
        inner.disk.set_space_bytes_max(None);
    }

    /// Stops the process of a machine that is not a member.
    pub(crate) fn shut_down(&self) {
        self.kill_process();
    }

    /// Makes every later sync succeed without persisting anything.
    pub(crate) fn inject_skipped_fsync(&self) {
        self.lock().disk.skip_fsync(true);
    }

    /// A handle to the disk, for injecting faults.
    pub(crate) fn disk(&self) -> MemoryDisk {
        self.lock().disk.clone()
    }

    /// Saves the identity from a join reply to an empty disk.
    pub(crate) fn assign_identity(&self, reply: v1::JoinReply) {
        let identities = IdentityStore::open(Arc::new(self.disk())).expect("a new disk opens");
        let identity = Identity {
            cluster_id: CLUSTER_ID.to_vec().into(),
            node_id: reply.node_id,
            node_name: self.name(),
            joined: reply.membership,
            recovery: reply.recovery,
            ..Identity::default()
        };
        identities.save(&identity).expect("a new disk accepts an identity");
        self.lock().node_id = Some(reply.node_id);
    }

    /// Starts the process from the disk. It starts Raft after the start-up handshake. A failure to
    /// open the disk is a violation, unless a fault explains it.
    pub(crate) fn start(self: &Arc<Self>) {
        if !self.may_start() {
            return;
        }
        let process = Process::start(&self.world);
        let opened = Opened::open(self.parts(&process));
        if process.has_exited() {
            // The power failed while the files were being opened.
            return process.reap();
        }
        let opened = match opened {
            Ok(opened) => opened,
            Err(OpenError(reason)) => {
                process.reap();
                return self.record_open_failure(&reason);
            }
        };
        let host = NodeHost { machine: self.clone(), opened: Arc::new(opened) };
        process.spawn("promotion", host.clone().resolve_promotions().boxed());
        host.launch();
    }

    async fn start_raft(self: Arc<Self>, opened: Arc<Opened>) {
        let peer_mark = self.network.peer_high_water_mark(opened.node_id());
        match opened.start_raft().await {
            Ok((running, _transition)) => self.mark_running(running, peer_mark),
            Err(StartError::Failed(OpenError(reason))) => {
                self.kill_process();
                self.record_open_failure(&reason);
            }
            Err(StartError::Excluded(out)) => {
                self.kill_process();
                self.record_exclusion(&out);
            }
        }
    }

    /// Publishes the running node. `peer_mark` is its peers' high-water mark from before the
    /// handshake. If the disk was rolled back below it and those peers are still up, the handshake
    /// should have excluded this node.
    fn mark_running(&self, running: Arc<Running>, peer_mark: Option<(u64, Vec<Process>)>) {
        self.world.event(format_args!("{} starts as {}", self.name(), running.node_id));
        let inner = self.lock();
        let missed_rollback = peer_mark
            .filter(|(_, peers)| peers.iter().all(|peer| !peer.has_exited()))
            .and_then(|(index, _)| Some(inner.rolled_back_to? < index));
        if missed_rollback == Some(true) {
            let detail = format!("{} participates", self.name());
            self.world.report(Violation::new("a disk rollback is detected", detail));
        }
        if let Some(instance) = &inner.instance {
            // Only this task sets it.
            drop(instance.running.set(running));
        }
    }

    /// Stops the process abruptly, possibly in the middle of a log write.
    pub(crate) fn stop(&self, kind: StopKind) {
        if self.lock().instance.is_some() {
            self.world.event(format_args!("{} ends: {kind:?}", self.name()));
            let count = match kind {
                StopKind::Crash => |coverage: &mut crate::Coverage| coverage.crashes += 1,
                StopKind::PowerCut => |coverage: &mut crate::Coverage| coverage.power_cuts += 1,
            };
            self.world.count(count);
        }
        self.write_last_batch_unsynced();
        self.kill_process();
        let mut inner = self.lock();
        let now = self.world.clock.elapsed();
        let Inner { rng, boot, boot_time, disk, engine, .. } = &mut *inner;
        match kind {
            StopKind::Crash => engine.crash(Loss::Suffix, &mut || rng.next_u64()),
            StopKind::PowerCut => {
                *boot += 1;
                *boot_time = BootTime { at: now, monotonic: rng.duration(0, MONOTONIC_US_MAX) };
                disk.power_cut(|| rng.next_u64());
                let loss = *rng.pick(&[Loss::All, Loss::Suffix, Loss::Torn]);
                engine.crash(loss, &mut || rng.next_u64());
            }
        }
        self.forget_vote(&mut inner);
    }

    /// In half of the cases, writes the log's pending batch without syncing it.
    fn write_last_batch_unsynced(&self) {
        let mut inner = self.lock();
        let writes = inner.rng.chance(500);
        let Some(instance) = &inner.instance else { return };
        if !writes || instance.process.has_exited() || self.disk_faults.is_hung() {
            return;
        }
        inner.disk.fail_syncs(true);
        lock(&instance.writer).drain();
        inner.disk.fail_syncs(false);
    }

    fn kill_process(&self) {
        self.network.detach(self.number);
        let Some(instance) = self.lock().instance.take() else { return };
        instance.process.kill();
        self.lock().disk.crash();
        instance.process.reap();
    }

    /// Injects [`InjectedBug::ForgottenVote`], if it is selected.
    fn forget_vote(&self, inner: &mut Inner) {
        if self.bug == Some(InjectedBug::ForgottenVote) && inner.rng.chance(500) {
            let forgotten = bugs::forget_vote(&inner.disk, boot_id(inner.boot, self.number));
            if forgotten.is_some() {
                self.world.event(format_args!("{} forgets a vote", self.name()));
            }
        }
    }

    /// Sets the wall clock forward or back.
    pub(crate) fn jump_clock(&self, by: i64) {
        self.world.count(|coverage| coverage.clock_jumps += 1);
        self.world.event(format_args!("{}'s clock jumps by {by} ms", self.name()));
        let offset_ms = self.wall_offset_ms.fetch_add(by, Ordering::Relaxed) + by;
        if let Some(instance) = &mut self.lock().instance {
            instance.offset_ms_max = instance.offset_ms_max.max(offset_ms);
        }
    }

    /// Resets the wall clock to the true time.
    pub(crate) fn correct_clock(&self) {
        if self.wall_offset_ms.swap(0, Ordering::Relaxed) != 0 {
            self.world.event(format_args!("{}'s clock is corrected", self.name()));
        }
    }

    /// Runs `act` as a task of this node's process. Returns `None` if the node is down or dies
    /// first.
    pub(crate) async fn run<T, F>(&self, act: impl FnOnce(Arc<Running>) -> F) -> Option<T>
    where
        T: Send + 'static,
        F: Future<Output = T> + Send + 'static,
    {
        let running = self.running()?;
        let process = self.lock().instance.as_ref()?.process.clone();
        process.run(act(running)).await
    }

    /// Prevents or allows starts.
    pub(crate) fn hold_down(&self, held_down: bool) {
        self.lock().held_down = held_down;
    }

    pub(crate) fn set_removed(&self, removed: bool) {
        self.lock().removed = removed;
    }

    /// Saves a copy of the disk for a later rollback.
    pub(crate) fn save_disk_copy(&self) {
        let last = self.running().and_then(|running| running.log.state().last);
        let mut inner = self.lock();
        inner.disk_copy = Some((copy_of(&inner.disk), last.map_or(u64::MAX, |id| id.index)));
    }

    /// Whether a copy of the current disk exists.
    pub(crate) fn has_disk_copy(&self) -> bool {
        self.lock().disk_copy.is_some()
    }

    /// Stops expecting disk errors, unless the disk is corrupted.
    pub(crate) fn clear_disk_failure(&self) {
        if !self.is_corrupted() {
            self.disk_faults.failing.store(false, Ordering::Relaxed);
        }
    }

    /// Whether a fault has damaged or rolled back the disk.
    pub(crate) fn is_corrupted(&self) -> bool {
        self.lock().corrupted
    }

    /// Damages one file, and sometimes the state engine. The process must be stopped.
    pub(crate) fn damage(&self, damage: Damage) {
        let mut inner = self.lock();
        let Inner { disk, disk_copy, rng, engine, corrupted, .. } = &mut *inner;
        let damaged = damage.apply(disk, disk_copy.as_ref().map(|(disk, _)| disk), rng);
        let engine_too = rng.chance(200) && engine.damage(&mut || rng.next_u64());
        if damaged.is_none() && !engine_too {
            return;
        }
        *corrupted = true;
        drop(inner);
        self.disk_faults.failing.store(true, Ordering::Relaxed);
        self.world.count(|coverage| coverage.damages += 1);
        let what = damaged.unwrap_or_default();
        self.world.event(format_args!("{}: {damage:?} of {what:?}", self.name()));
    }

    /// Replaces the disk with its copy. The node must then be excluded if all of its peers have
    /// recorded a later log index.
    pub(crate) fn roll_back(&self) {
        let mut inner = self.lock();
        let Some((disk_copy, last)) = inner.disk_copy.take() else { return };
        inner.disk = disk_copy;
        inner.engine = Arc::new(MemoryEngine::new());
        inner.corrupted = true;
        inner.rolled_back_to = Some(last);
        drop(inner);
        self.disk_faults.failing.store(true, Ordering::Relaxed);
        self.world.count(|coverage| coverage.rollbacks += 1);
        self.world.event(format_args!("{}'s disk is rolled back", self.name()));
    }

    /// Replaces the disk with an empty one, as an operator would.
    pub(crate) fn wipe(&self) {
        self.kill_process();
        self.disk_faults.clear();
        let mut inner = self.lock();
        inner.disk = MemoryDisk::new();
        inner.engine = Arc::new(MemoryEngine::new());
        inner.wipes += 1;
        inner.node_id = None;
        inner.start_status = StartStatus::Healthy;
        inner.held_down = false;
        inner.corrupted = false;
        inner.rolled_back_to = None;
        inner.removed = false;
        inner.disk_copy = None;
        drop(inner);
        self.world.count(|coverage| coverage.wipes += 1);
        self.world.event(format_args!("{} is wiped", self.name()));
    }

    /// Whether a process should be started. Also cleans up a process that has already exited.
    fn may_start(&self) -> bool {
        let inner = self.lock();
        let exited = inner.instance.as_ref().is_some_and(|instance| instance.process.has_exited());
        if inner.held_down || inner.node_id.is_none() || inner.start_status != StartStatus::Healthy
        {
            return false;
        }
        match &inner.instance {
            None => true,
            Some(_) if exited => {
                // The process exited by itself. It is not restarted on a corrupted disk.
                let corrupted = inner.corrupted;
                drop(inner);
                self.stop(StopKind::Crash);
                if corrupted {
                    self.record_open_failure("it stopped by itself");
                }
                !corrupted
            }
            Some(_) => false,
        }
    }

    fn record_open_failure(&self, reason: &str) {
        self.world.event(format_args!("{} does not start: {reason}", self.name()));
        if self.disk_faults.is_full() || (self.disk_faults.is_failing() && !self.is_corrupted()) {
            // The start is retried once the disk works again. A full disk says nothing about earlier
            // damage, which the node may have repaired.
            return;
        }
        self.lock().start_status = StartStatus::OpenFailed;
        if self.may_fail() {
            self.world.count(|coverage| coverage.refused_disks += 1);
        } else if self.bug != Some(InjectedBug::SkippedFsync) {
            let detail = format!("{}: {reason}", self.name());
            self.world.report(Violation::new(READ_BACK, detail));
        }
    }

    fn record_exclusion(&self, out: &Quarantined) {
        self.world.event(format_args!("{} is excluded: {out}", self.name()));
        self.lock().start_status = StartStatus::Excluded;
        if !self.may_fail() {
            let detail = format!("{}: {out}", self.name());
            self.world.report(Violation::new("a node with intact data participates", detail));
        }
        self.world.count(|coverage| match out.why {
            QuarantineReason::RolledBack => coverage.told_rolled_back += 1,
            QuarantineReason::Fenced => coverage.told_fenced += 1,
            QuarantineReason::Quarantined => {}
        });
    }

    fn parts(&self, process: &Process) -> ProcessParts {
        let mut inner = self.lock();
        let activity = Arc::new(DiskActivity::default());
        let clock = (self.wall_offset_ms.clone(), inner.boot_time);
        let ports = crate::world::ports(&self.world, inner.rng.next_u64(), clock, process);
        let disk = SimDisk::new(process.clone(), activity.clone(), self.bug, inner.disk.clone());
        ProcessParts {
            world: self.world.clone(),
            network: self.network.clone(),
            keys: self.keys.clone(),
            bug: self.bug,
            disk: Arc::new(disk),
            engine: inner.engine.clone(),
            disk_faults: self.disk_faults.clone(),
            activity,
            boot_id: boot_id(inner.boot, self.number),
            process: process.clone(),
            ports,
            rng: Prng::new(inner.rng.next_u64(), self.number),
        }
    }

    fn lock(&self) -> MutexGuard<'_, Inner> {
        lock(&self.inner)
    }
}

fn boot_id(boot: u64, machine: u64) -> [u8; 16] {
    let mut id = [0; 16];
    id[..8].copy_from_slice(&boot.to_le_bytes());
    id[8..].copy_from_slice(&machine.to_le_bytes());
    id
}

/// The interval at which conditions are polled.
pub(crate) const POLL: Duration = Duration::from_millis(10);
