//! A running node: Raft, the barrier and the core, assembled as in the server but with tasks
//! instead of threads.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use conclave_auth::{AppRole, Userpass};
use conclave_barrier::ledger::Ledger;
use conclave_barrier::{Barrier, BarrierError, RootKey};
use conclave_core::{Access, Core, CoreParts, EngineRegistry, ErrorCode};
use conclave_engines::{Cubbyhole, Kv};
use conclave_memory::SecretKey;
use conclave_mount::testing::{Inline, LeasingEngine};
use conclave_ports::{Ports, Spawn};
use conclave_raft::{Raft, Readiness};
use conclave_runtime::ledger::RaftLedger;
use conclave_store::disk::Disk;
use conclave_store::high_water::HighWaterStore;
use conclave_store::identity::IdentityStore;
use conclave_store::log::{Log, LogWriter};
use conclave_store::state::State;
use futures::FutureExt;

use super::Keys;
use super::bugs::{BuggyLedger, Requests, stamp_with};
use super::startup::{Files, ProcessParts};
use crate::InjectedBug;
use crate::invariants::{NO_INTERNAL_FAILURE, Violation};
use crate::operator::SimOperator;
use crate::request::{ClientError, ClientRequest, ClientResult, TIME_LIMIT};
use crate::world::{DiskFaults, Network, Origin, Process, World, lock};

const HOUSEKEEPING_INTERVAL: Duration = Duration::from_millis(250);
const SPACE_INTERVAL: Duration = Duration::from_millis(200);
const LEADER_POLL: Duration = Duration::from_millis(50);
/// A node rejects writes below this much free space. It covers what is written between two checks.
pub(crate) const RESERVE_BYTES: u64 = 512 << 10;

/// A node that has started Raft.
pub(crate) struct Running {
    pub(crate) node_id: u64,
    pub(crate) raft: Raft,
    pub(crate) state: State,
    pub(crate) log: Log,
    pub(crate) high_water: HighWaterStore,
    pub(crate) ledger: Arc<dyn Ledger>,
    pub(crate) ports: Ports,
    world: Arc<World>,
    network: Network,
    keys: Arc<OnceLock<Keys>>,
    bug: Option<InjectedBug>,
    disk_faults: Arc<DiskFaults>,
    process: Process,
    identities: IdentityStore,
    disk: Arc<dyn Disk>,
    writer: Arc<Mutex<LogWriter>>,
    /// Whether free space is below the reserve.
    full: AtomicBool,
    /// None while sealed.
    core: Mutex<Option<Arc<Core>>>,
}

impl Running {
    /// Assembles the node and spawns its background tasks.
    pub(super) fn start(raft: Raft, parts: ProcessParts, files: Files) -> Arc<Self> {
        let ledger = RaftLedger::new(raft.clone(), files.state.clone());
        let ledger: Arc<dyn Ledger> = match parts.bug {
            Some(bug @ (InjectedBug::StaleFollowerRead | InjectedBug::UncheckedCondition)) => {
                Arc::new(BuggyLedger { ledger, raft: raft.clone(), bug })
            }
            _ => Arc::new(ledger),
        };
        let running = Arc::new(Self {
            node_id: files.node_id,
            raft,
            state: files.state,
            log: files.log,
            high_water: files.high_water,
            ledger,
            ports: parts.ports,
            world: parts.world,
            network: parts.network,
            keys: parts.keys,
            bug: parts.bug,
            disk_faults: parts.disk_faults,
            process: parts.process.clone(),
            identities: files.identities,
            disk: parts.disk,
            writer: files.writer,
            full: AtomicBool::new(false),
            core: Mutex::new(None),
        });
        parts.process.spawn("housekeeping", running.clone().run_housekeeping().boxed());
        parts.process.spawn("space", running.clone().watch_space().boxed());
        running
    }

    /// Serves a request like the server's dispatcher: reads run locally, and writes on the leader.
    /// It waits for an election, but never retries a request that may have been executed.
    pub(crate) async fn serve(
        self: Arc<Self>,
        request: ClientRequest,
        origin: Origin,
    ) -> ClientResult {
        let core = self.core().ok_or_else(sealed)?;
        let core_request = request.to_core_request();
        if origin == Origin::Forwarded || core.access(&core_request) == Access::Read {
            return to_client_result(core.execute(&core_request).await);
        }
        let clock = self.ports.clock.clone();
        let deadline = clock.monotonic() + TIME_LIMIT;
        loop {
            let status = self.raft.status();
            let attempt = match status.leader_id {
                _ if status.is_leader => to_client_result(core.execute(&core_request).await),
                Some(leader) if leader != self.node_id => self.forward(leader, &request).await,
                _ => Err(ClientError::new(ErrorCode::NoLeader, "no leader is known")),
            };
            match attempt {
                Err(error) if error.code == ErrorCode::NoLeader && clock.monotonic() < deadline => {
                    let _ = self.ports.within(LEADER_POLL, self.raft.changed()).await;
                }
                result => return result,
            }
        }
    }

    /// The core, or `None` while sealed.
    pub(crate) fn core(&self) -> Option<Arc<Core>> {
        lock(&self.core).clone()
    }

    /// Opens the core on `barrier` and starts serving requests.
    pub(crate) fn unseal_with(&self, barrier: Arc<Barrier>) -> Result<(), conclave_core::Error> {
        let parts = CoreParts {
            barrier,
            engines: EngineRegistry::new(vec![
                Arc::new(Kv::new()),
                Arc::new(Cubbyhole::new()),
                Arc::new(AppRole::new()),
                Arc::new(LeasingEngine {
                    kind: "lender",
                    outside: Some(self.world.external.clone()),
                }),
                Arc::new(Userpass::new(Arc::new(Inline))),
            ]),
            operator: Arc::new(SimOperator),
            audit_places: Arc::new(conclave_core::NoAuditSinks),
            ports: self.ports.clone(),
            workers: Arc::new(Inline),
        };
        let core = Core::new(parts, conclave_core::CoreOptions::default())?;
        *lock(&self.core) = Some(Arc::new(core));
        self.publish_readiness();
        self.world.event(format_args!("node {} is unsealed", self.node_id));
        self.world.count(|coverage| coverage.unseals += 1);
        Ok(())
    }

    /// Seals this node and keeps it sealed across restarts.
    pub(crate) async fn seal(self: Arc<Self>) {
        if self.core().is_none() || self.identities.set_sealed_on_purpose(true).is_err() {
            return;
        }
        if self.raft.status().is_leader {
            // If the transfer fails, the node stays leader while sealed.
            let _ = self.raft.transfer_leadership().await;
        }
        *lock(&self.core) = None;
        self.publish_readiness();
        self.world.event(format_args!("node {} is sealed", self.node_id));
        self.world.count(|coverage| coverage.seals += 1);
    }

    /// Clears the flag that keeps this node sealed.
    pub(crate) fn allow_unseal(&self) {
        if let Err(error) = self.identities.set_sealed_on_purpose(false)
            && !(self.may_fail() || self.disk_faults.is_full())
        {
            let detail = format!("node {}: {error}", self.node_id);
            self.world.report(Violation::new("a healthy disk accepts writes", detail));
        }
    }

    /// Applies [`InjectedBug::ClockInApply`], if it is selected, to the leader's append requests.
    pub(crate) fn intercept_appends(&self, requests: Requests) -> Requests {
        if self.bug == Some(InjectedBug::ClockInApply) {
            stamp_with(self.ports.clock.clone(), requests)
        } else {
            requests
        }
    }

    async fn forward(&self, leader: u64, request: &ClientRequest) -> ClientResult {
        let forwarding = self.network.forward(self.node_id, leader, request.clone());
        match self.ports.within(TIME_LIMIT, forwarding).await {
            Ok(Some(response)) => response,
            _ => Err(ClientError::new(ErrorCode::OutcomeUnknown, "the leader did not respond")),
        }
    }

    /// The server's periodic work: auto-unseal, keyring refresh, maintenance and lease expiry.
    async fn run_housekeeping(self: Arc<Self>) {
        loop {
            self.exit_on_fatal_error();
            match self.core() {
                _ if !self.raft.is_applying() => {}
                None if !self.identities.sealed_on_purpose() => self.try_unseal(),
                None => {}
                Some(core) => self.maintain(&core).await,
            }
            self.ports.clock.sleep(HOUSEKEEPING_INTERVAL).await;
        }
    }

    async fn maintain(&self, core: &Arc<Core>) {
        if let Err(error) = core.barrier().refresh_keys(&*self.ledger.view()) {
            self.report_unexpected("the keyring", &error);
        }
        if !self.raft.status().is_leader {
            return;
        }
        if let Err(error) = core.maintain().await
            && error.code == ErrorCode::Internal
        {
            self.report_unexpected("maintenance", &error);
        }
        if let Err(error) = core.tend_leases().await
            && error.code == ErrorCode::Internal
        {
            self.report_unexpected("the leases", &error);
        }
    }

    fn try_unseal(&self) {
        let Some(keys) = self.keys.get() else { return };
        let root_key = RootKey::new(SecretKey::fill_with(|key| *key = keys.root_key));
        let opened = Barrier::open(self.ledger.clone(), self.ports.clone(), root_key);
        match opened.map(|barrier| self.unseal_with(Arc::new(barrier))) {
            Ok(Ok(())) | Err(BarrierError::NotInitialized) => {}
            Ok(Err(error)) if error.code == ErrorCode::NotInitialized => {}
            Ok(Err(error)) => self.report_unexpected("the core", &error),
            Err(error) => self.report_unexpected("the barrier", &error),
        }
    }

    /// Tells Raft whether this node is fit to lead.
    fn publish_readiness(&self) {
        let full = self.full.load(Ordering::Relaxed);
        self.raft.set_readiness(match self.core() {
            None => Readiness::Sealed,
            Some(_) if full => Readiness::Full,
            Some(_) => Readiness::Ready,
        });
    }

    /// Replaces the server's disk space monitor.
    async fn watch_space(self: Arc<Self>) {
        loop {
            let full = self.disk.free_bytes().is_ok_and(|bytes| bytes < RESERVE_BYTES);
            if self.full.swap(full, Ordering::Relaxed) != full {
                self.world.event(format_args!("node {} is full: {full}", self.node_id));
                self.world.count(|coverage| coverage.full_disks += u64::from(full));
                self.publish_readiness();
            }
            self.ports.clock.sleep(SPACE_INTERVAL).await;
        }
    }

    /// Exits the process if Raft or the log writer has failed. An unexpected failure is a
    /// violation.
    fn exit_on_fatal_error(&self) {
        let status = self.raft.status();
        let failed = status.fatal.is_some() || lock(&self.writer).has_failed();
        if !failed {
            return;
        }
        if self.may_fail() {
            self.world.event(format_args!("node {} stops by itself", self.node_id));
            self.process.kill();
        } else {
            let fatal = status.fatal.unwrap_or_else(|| "the log's writer failed".to_owned());
            self.report_unexpected("consensus", &fatal);
        }
    }

    /// Whether a failure is expected: disk errors were injected, or the process has been killed.
    pub(crate) fn may_fail(&self) -> bool {
        self.disk_faults.is_failing() || self.process.has_exited()
    }

    fn report_unexpected(&self, what: &str, error: &dyn std::fmt::Display) {
        if self.may_fail() {
            return;
        }
        let detail = format!("node {}: {what}: {error}", self.node_id);
        self.world.report(Violation::new(NO_INTERNAL_FAILURE, detail));
    }
}

fn to_client_result(result: Result<conclave_core::Response, conclave_core::Error>) -> ClientResult {
    result.map(Into::into).map_err(Into::into)
}

fn sealed() -> ClientError {
    ClientError::new(ErrorCode::Sealed, SEALED)
}

/// The error message of a sealed node. It distinguishes this case from a core with a wrong key,
/// which returns the same code.
pub(crate) const SEALED: &str = "this node is sealed";
