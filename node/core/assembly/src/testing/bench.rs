//! A test cluster: its cores, clocks, background work and injected faults.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use conclave_barrier::ledger::{LedgerError, ReadPoint};
use conclave_barrier::{Barrier, Transaction};
use conclave_engines::{Cubbyhole, Kv};
use conclave_kernel::audit_devices::NoAuditSinks;
use conclave_kernel::kernel::CoreParts;
use conclave_kernel::mounts::EngineRegistry;
use conclave_kernel::testing::{MemoryLedger, World, finish, new_barrier};
use conclave_kernel::{Kernel, Request, Settings};
use conclave_mount::testing::Counted;
use conclave_mount::{Class, Engine};
use conclave_ports::Ports;
use serde_json::json;
use zeroize::Zeroizing;

use super::FakeNode;
use crate::Core;

/// An initialized cluster on an in-memory ledger, with KV version 2 mounted at `secret/`.
pub struct Bench {
    /// The node that receives the bench's requests.
    pub core: Arc<Core>,
    /// The engines that every core has besides KV and cubbyhole.
    engines: Vec<Arc<dyn Engine>>,
    /// The barrier that all cores share.
    pub barrier: Arc<Barrier>,
    /// The cluster's state.
    pub ledger: Arc<MemoryLedger>,
    /// The clocks, randomness and tasks behind `ports`.
    pub world: Arc<World>,
    /// The operator of all cores.
    pub node: Arc<FakeNode>,
    /// The ports of all cores.
    pub ports: Ports,
    /// Counts the CPU-heavy jobs of all cores.
    pub workers: Arc<Counted>,
    /// The token that requests carry by default.
    pub root_token: String,
    /// The settings of cores that are opened later.
    pub settings: Settings,
    /// The last shared write of each promotion in its history.
    pub(super) forks: Vec<ReadPoint>,
    /// The epoch that each of them began, and its first revision.
    pub(super) promotions: Vec<(u64, ReadPoint)>,
}

impl Bench {
    /// Initializes a cluster whose cluster secret `ca` is `ca key`.
    pub fn new() -> Self {
        let ledger = Arc::new(MemoryLedger::new());
        let world = Arc::new(World::following(&ledger));
        let ports = world.ports();
        let new = new_barrier(&ledger, &ports);
        let secrets = vec![("ca".to_owned(), Zeroizing::new(b"ca key".to_vec()))];
        let initialized = finish(Core::initialise(new, &ports, secrets));
        let (barrier, root_token) = initialized.unwrap_or_else(|error| panic!("{error}"));
        // Otherwise a test's first write would need a second log entry, for the encryption count.
        finish(barrier.maintain()).unwrap();
        let node = Arc::new(FakeNode::default());
        let workers = Arc::new(Counted::default());
        let kv = Arc::new(Kv::new());
        let core = open_core(&barrier, &node, &ports, &workers, vec![kv], Settings::default());
        let bench = Self {
            core,
            engines: Vec::new(),
            barrier,
            ledger,
            world,
            node,
            ports,
            workers,
            root_token: root_token.to_string(),
            settings: Settings::default(),
            forks: Vec::new(),
            promotions: Vec::new(),
        };
        let mount = json!({"type": "kv", "options": {"version": "2"}});
        bench.write("sys/mounts/secret", &mount).unwrap();
        bench
    }

    /// Adds a secrets engine or an auth method to this node and to all later ones.
    pub fn with_engine(mut self, engine: Arc<dyn Engine>) -> Self {
        self.engines.push(engine);
        self.restarted()
    }

    /// Restarts the node with these settings.
    pub fn with_settings(self, settings: Settings) -> Self {
        Self { settings, ..self }.restarted()
    }

    /// An independent cluster with the state so far, like a node that receives no more entries.
    pub fn freeze(&self) -> Self {
        let ledger = Arc::new(self.ledger.copy());
        let world = Arc::new(self.world.diverging(&ledger));
        let barrier = Barrier::open(ledger.clone(), world.ports(), self.barrier.root_key());
        let copy = Self {
            core: self.core.clone(),
            engines: self.engines.clone(),
            barrier: Arc::new(barrier.unwrap()),
            ledger,
            ports: world.ports(),
            world,
            node: Arc::default(),
            workers: Arc::default(),
            root_token: self.root_token.clone(),
            settings: self.settings.clone(),
            forks: self.forks.clone(),
            promotions: self.promotions.clone(),
        };
        copy.restarted()
    }

    /// Reopens the core, and keeps an engine that replaced KV.
    fn restarted(self) -> Self {
        let kv = self.kernel().engines.get(Class::Secret, "kv").expect("every core has KV").clone();
        Self { core: self.core_with(kv), ..self }
    }

    /// Opens another node of the cluster. It has its own caches and locks.
    pub fn peer(&self) -> Arc<Core> {
        self.core_with(Arc::new(Kv::new()))
    }

    /// Opens another node that has this engine instead of KV.
    pub fn core_with(&self, engine: Arc<dyn Engine>) -> Arc<Core> {
        let engines = self.engines.iter().cloned().chain([engine]).collect();
        let settings = self.settings.clone();
        open_core(&self.barrier, &self.node, &self.ports, &self.workers, engines, settings)
    }

    /// Replaces the node with a new [`Self::peer`], as a leader change would.
    pub fn fail_over(&mut self) {
        self.core = self.peer();
    }

    /// The node's kernel.
    pub fn kernel(&self) -> &Arc<Kernel> {
        self.core.kernel()
    }

    /// Starts a transaction on the newest state.
    pub fn transaction(&self) -> Transaction {
        self.kernel().transaction()
    }

    /// Simulates a member that supports only this feature level.
    pub fn set_feature_level(&self, level: u32) {
        *self.node.feature_level.lock().unwrap() = Some(level);
    }

    /// The cluster time.
    pub fn now_ms(&self) -> u64 {
        self.ledger.now_ms.load(Ordering::Relaxed)
    }

    /// Advances the cluster time, but not the monotonic clock.
    pub fn advance_clock_ms(&self, ms: u64) {
        self.ledger.now_ms.fetch_add(ms, Ordering::Relaxed);
    }

    /// [`Self::advance_clock_ms`] in seconds.
    pub fn advance_clock_s(&self, seconds: u64) {
        self.advance_clock_ms(seconds * 1000);
    }

    /// Steps all wall clocks. The cluster time follows them forward, with a hold after a far step.
    pub fn step_wall_clock_ms(&self, ms: i64) {
        let wall_ms = self.ports.clock.wall_ms().saturating_add_signed(ms);
        self.ledger.step_time(wall_ms);
        self.world.wall_behind_ms.store(self.now_ms() - wall_ms, Ordering::Relaxed);
    }

    /// Advances the cluster time and the monotonic clock.
    pub fn wait_ms(&self, ms: u64) {
        self.advance_clock_ms(ms);
        self.world.monotonic_ms.fetch_add(ms, Ordering::Relaxed);
    }

    /// Runs rounds of the leader's key rotation and storage cleanup.
    pub fn maintain(&self, rounds: usize) {
        (0..rounds).for_each(|_| finish(self.core.maintain()).unwrap());
    }

    /// Runs all lease revocations and engine jobs that are due.
    pub fn tend(&self) {
        for _ in 0..200 {
            let has_more = finish(self.core.tend_leases()).unwrap();
            if !self.world.run_tasks() && !has_more {
                return;
            }
        }
        panic!("lease expiry does not finish");
    }

    /// Waits, then runs what has become due.
    pub fn tend_after(&self, seconds: u64) {
        self.wait_ms(seconds * 1000);
        self.tend();
    }

    /// The number of log entries so far, including those whose conditions failed.
    pub fn commits(&self) -> u64 {
        self.ledger.commits.load(Ordering::Relaxed)
    }

    /// The number of read barriers so far.
    pub fn read_barriers(&self) -> u64 {
        self.ledger.barriers.load(Ordering::Relaxed)
    }

    /// Fails the next commit without applying it.
    pub fn fail_next_commit(&self, error: LedgerError) {
        self.ledger.faults.lock().unwrap().commit = Some(error);
    }

    /// Applies the next commit, but reports its outcome as unknown.
    pub fn lose_next_reply(&self) {
        self.ledger.faults.lock().unwrap().lose_reply = true;
    }

    /// Calls `hook` before each commit is applied, except for the hook's own commits.
    pub fn before_commit(&self, hook: impl FnMut() + Send + 'static) {
        *self.ledger.before_commit.lock().unwrap() = Some(Box::new(hook));
    }

    /// Removes the hook of [`Self::before_commit`].
    pub fn clear_before_commit(&self) {
        *self.ledger.before_commit.lock().unwrap() = None;
    }

    /// Makes another node serve one of `requests` just before each of the next commits.
    pub fn race(&self, requests: Vec<Request>) {
        let (peer, mut requests) = (self.peer(), requests.into_iter());
        self.before_commit(move || {
            if let Some(request) = requests.next() {
                finish(peer.execute(&request)).unwrap();
            }
        });
    }
}

fn open_core(
    barrier: &Arc<Barrier>,
    node: &Arc<FakeNode>,
    ports: &Ports,
    workers: &Arc<Counted>,
    mut engines: Vec<Arc<dyn Engine>>,
    settings: Settings,
) -> Arc<Core> {
    engines.push(Arc::new(Cubbyhole::new()));
    let parts = CoreParts {
        barrier: barrier.clone(),
        engines: EngineRegistry::new(engines),
        operator: node.clone(),
        audit_places: Arc::new(NoAuditSinks),
        ports: ports.clone(),
        workers: workers.clone(),
    };
    Arc::new(Core::new(parts, settings.into()).unwrap_or_else(|error| panic!("{error}")))
}
