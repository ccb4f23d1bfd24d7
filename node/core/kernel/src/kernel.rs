//! The state that all requests on an unsealed node share.

use std::any::{Any, TypeId};
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, AtomicUsize};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::Duration;

use conclave_barrier::ledger::LedgerError;
use conclave_barrier::{Barrier, NamespaceId, ScanCursor, Transaction};
use conclave_budget::ReportSlots;
use conclave_mount::{MountKey, RowCache, Services, Workers};
use conclave_ports::Ports;
use futures::future::BoxFuture;
use zeroize::Zeroizing;

use crate::acl_cache::AclCache;
use crate::activity::Activity;
use crate::audit_devices::client::ClientIds;
use crate::audit_devices::{AuditDevices, AuditSinks};
use crate::call_journal::CallJournal;
use crate::ceremony_state::{CeremonyLimiter, Recipients};
use crate::drill_guard::DrillGuard;
use crate::locks::{JobLocks, MountHolds, PathLocks};
use crate::mounts::{EngineRegistry, MountCache, MountRecord};
use crate::namespaces::Namespaces;
use crate::observer::Observer;
use crate::operator::Operator;
use crate::outside_calls::{Hold, OutsideCalls};
use crate::plugins::{Backend, PluginMounts};
use crate::system_route::SystemRoute;
use crate::tokens::{self, CreatedToken, NewToken, TokenCache, TokenForm};
use crate::undo_period::UndoPeriodCache;
use crate::wall_time::WallTime;
use crate::{Error, ErrorCode, Settings, errors};

/// The most mounts that one trim of the engine cache looks up.
const TRIMMED_MOUNTS_MAX: usize = 128;

const FLUSH_TIME_MAX: Duration = Duration::from_secs(2);

/// The dependencies from which a [`Kernel`] is built.
pub struct CoreParts {
    /// The unsealed barrier.
    pub barrier: Arc<Barrier>,
    /// The engines that can be mounted.
    pub engines: EngineRegistry,
    /// Operations on the node and its cluster.
    pub operator: Arc<dyn Operator>,
    /// Opens the audit devices.
    pub audit_places: Arc<dyn AuditSinks>,
    /// Time, randomness and tasks.
    pub ports: Ports,
    /// Threads for CPU-heavy work.
    pub workers: Arc<dyn Workers>,
}

/// The services and caches that all requests share. It exists only while the node is unsealed.
pub struct Kernel {
    /// Encrypted storage.
    pub barrier: Arc<Barrier>,
    /// The engines that can be mounted.
    pub engines: EngineRegistry,
    /// The routes of the system API.
    pub routes: Vec<SystemRoute>,
    /// Acts on the node and the cluster.
    pub operator: Arc<dyn Operator>,
    /// Clock, randomness and tasks.
    pub ports: Ports,
    /// Threads for CPU-heavy work.
    pub workers: Arc<dyn Workers>,
    /// The settings from the node's configuration.
    pub settings: Settings,
    pub(crate) services: Services,
    pub(crate) workload_token: WorkloadTokenSigner,
    /// Sees every successful request, once it is set.
    pub observer: OnceLock<Arc<dyn Observer>>,
    /// Checks whether the lost writes of a forced promotion have yet to arrive, once it is set.
    #[doc(hidden)]
    pub awaits_lost_writes: OnceLock<StateCheck>,
    /// Set if this node can run external secrets engines and auth methods.
    pub external_mounts: OnceLock<Arc<dyn PluginMounts>>,

    /// The namespace table and namespace keys.
    pub namespaces: Namespaces,
    /// The mount table of each namespace.
    pub mounts: MountCache,
    /// Compiled policies.
    pub policies: AclCache,
    pub(crate) tokens: TokenCache,
    pub(crate) undo_period: UndoPeriodCache,
    /// The open audit devices.
    pub audit_devices: AuditDevices,
    /// Serializes writes to one path.
    pub path_locks: PathLocks,
    /// The queue of access reviews, history queries and leak reports.
    pub report_slots: ReportSlots,
    /// The running calls to external systems.
    pub outside_calls: OutsideCalls,
    /// The stored records of calls to plugins.
    pub call_journal: CallJournal,
    pub(crate) mount_holds: MountHolds,
    pub(crate) jobs: JobLocks,
    /// The last count of leases, by epoch and quota path.
    pub(crate) lease_counts: Mutex<BTreeMap<(u64, String), LeaseCount>>,
    /// The mount at which the next trim of the engine cache continues.
    trim_cursor: Mutex<MountKey>,
    /// Where the search for due jobs continues during a clock hold.
    pub(crate) job_cursor: Mutex<Option<ScanCursor>>,
    /// The position among the deleted namespaces at which their cleanup continues.
    pub(crate) erase_cursor: AtomicUsize,
    /// Encoded lockout buckets with the logins that failed while this node was cut off.
    pub(crate) local_lockouts: Mutex<BTreeMap<u16, Vec<u8>>>,
    pub(crate) client_ids: ClientIds,
    pub(crate) activity: Arc<Activity>,
    /// Rate-limits unauthenticated root token generation and rekey requests.
    pub ceremony_limiter: CeremonyLimiter,
    /// The PGP keys of the key ceremonies in progress.
    pub recipients: Recipients,
    /// Caches the epoch in which the feature level allows events. Only a restore lowers the level.
    pub(crate) events_epoch: AtomicU64,
    /// What the handlers' crates keep in memory, by its type.
    pub(crate) attachments: Mutex<BTreeMap<TypeId, Arc<dyn Any + Send + Sync>>>,
}

type StateCheck = fn(&mut Transaction) -> Result<bool, Error>;

/// The number of leases below a quota's path at one revision.
#[derive(Clone, Copy)]
pub(crate) struct LeaseCount {
    pub(crate) leases: u64,
    pub(crate) revision: u64,
    /// Until this monotonic time, a full quota is not counted again.
    pub(crate) rests_until: Duration,
}

/// Signs a workload identity token for a mount, with an audience and a TTL.
pub type WorkloadTokenSigner = for<'a> fn(
    &'a Kernel,
    NamespaceId,
    &'a MountRecord,
    &'a str,
    Duration,
) -> BoxFuture<'a, Result<Zeroizing<String>, Error>>;

impl Kernel {
    pub(crate) fn new(
        parts: CoreParts,
        settings: Settings,
        routes: Vec<SystemRoute>,
        workload_token: WorkloadTokenSigner,
    ) -> Result<Self, Error> {
        let CoreParts { barrier, mut engines, operator, audit_places, ports, workers } = parts;
        engines.network = DrillGuard::around(engines.network, barrier.ledger());
        Ok(Self {
            services: Services {
                ports: ports.clone(),
                network: engines.network.clone(),
                workers: engines.key_workers.clone().unwrap_or_else(|| workers.clone()),
                cache: RowCache::default(),
            },
            observer: OnceLock::new(),
            awaits_lost_writes: OnceLock::new(),
            external_mounts: OnceLock::new(),
            namespaces: Namespaces::default(),
            mounts: MountCache::open(&barrier, settings.clone())?,
            policies: AclCache::default(),
            tokens: TokenCache::default(),
            audit_devices: AuditDevices::new(barrier.clone(), ports.clone(), audit_places),
            path_locks: PathLocks::default(),
            report_slots: ReportSlots::default(),
            outside_calls: OutsideCalls::new(&barrier, ports.clone()),
            call_journal: CallJournal::new(barrier.clone(), operator.clone(), ports.clone()),
            mount_holds: MountHolds::default(),
            jobs: JobLocks::default(),
            lease_counts: Mutex::default(),
            trim_cursor: Mutex::default(),
            job_cursor: Mutex::default(),
            undo_period: UndoPeriodCache::default(),
            erase_cursor: AtomicUsize::default(),
            local_lockouts: Mutex::default(),
            client_ids: ClientIds::default(),
            activity: Arc::new(Activity::new(operator.emulates_vault())),
            ceremony_limiter: CeremonyLimiter::default(),
            recipients: Recipients::default(),
            events_epoch: AtomicU64::default(),
            attachments: Mutex::default(),
            barrier,
            engines,
            routes,
            operator,
            ports,
            workers,
            settings,
            workload_token,
        })
    }

    /// Whether the node's configuration sets `emulate_vault`.
    pub fn emulates_vault(&self) -> bool {
        self.operator.emulates_vault()
    }

    /// Writes the rows of a new token, in the form that this node issues.
    pub fn create_token(
        &self,
        tx: &mut Transaction,
        new: NewToken,
        now_ms: u64,
    ) -> Result<CreatedToken, Error> {
        let form = if self.emulates_vault() { TokenForm::Long } else { TokenForm::Short };
        tokens::create_as(form, &self.barrier, &self.ports, tx, new, now_ms)
    }

    /// A transaction on this node's newest state, without a read barrier.
    pub fn transaction(&self) -> Transaction {
        self.barrier.transaction(self.barrier.ledger().view())
    }

    /// Moves the transaction into a namespace.
    pub fn enter(&self, tx: &mut Transaction, id: NamespaceId) -> Result<(), Error> {
        self.namespaces.enter_peeking(&self.barrier, tx, id)
    }

    /// Runs `read` in another namespace, then returns the transaction to its own.
    pub fn in_namespace<T>(
        &self,
        tx: &mut Transaction,
        id: NamespaceId,
        read: impl FnOnce(&mut Transaction) -> Result<T, Error>,
    ) -> Result<T, Error> {
        let current = tx.namespace();
        if current == id {
            return read(tx);
        }
        self.enter(tx, id)?;
        let result = read(tx);
        self.enter(tx, current)?;
        result
    }

    /// Prepares a planned change of leader: holds new outside calls, and lets the running ones commit
    /// for up to `limit` and a few seconds. Keep the result until another node leads.
    pub async fn hold_outside_calls(&self, limit: Duration) -> Hold {
        let hold = self.outside_calls.drain(limit).await;
        // If this fails, the next leader lists a few calls that have finished.
        drop(self.ports.within(FLUSH_TIME_MAX, Box::pin(self.call_journal.flush())).await);
        hold
    }

    /// Raises the time limit of an engine's hook, so that it allows two calls to a database plugin.
    pub(crate) fn hook_time_max(&self, usual: Duration) -> Duration {
        let call = self.engines.plugin_host.as_ref().and_then(|host| host.database_timeout());
        call.map_or(usual, |call| usual.max(2 * call))
    }

    /// The plugins of mounts. Only the leader runs them.
    pub fn plugin_mounts(&self) -> Result<&Arc<dyn PluginMounts>, Error> {
        if self.barrier.ledger().follows() {
            return Err(errors::from_ledger(LedgerError::NotLeader));
        }
        self.external_mounts.get().ok_or_else(|| {
            let message = "the leader cannot run plugins; set 'plugin_directory' on every node";
            Error::new(ErrorCode::Unavailable, message)
        })
    }

    pub(crate) async fn plugin_backend(
        &self,
        namespace: NamespaceId,
        mount: &MountRecord,
    ) -> Result<Arc<dyn Backend>, Error> {
        self.plugin_mounts()?.backend(namespace, mount).await
    }

    /// Signs a workload identity token for a mount.
    pub async fn sign_workload_token(
        &self,
        namespace: NamespaceId,
        mount: &MountRecord,
        audience: &str,
        ttl: Duration,
    ) -> Result<Zeroizing<String>, Error> {
        (self.workload_token)(self, namespace, mount, audience, ttl).await
    }

    /// This node's wall clock, in milliseconds since the Unix epoch.
    pub fn wall_ms(&self) -> u64 {
        self.ports.clock.wall_ms()
    }

    /// The conversion to wall time for a request at this cluster time.
    pub fn wall_time(&self, cluster_ms: u64) -> WallTime {
        WallTime::new(cluster_ms, self.wall_ms())
    }

    /// Drops cached engine values that are idle, or whose mount is disabled or sealed. Finding a
    /// disabled mount takes reads, so each call looks up only the next few mounts.
    pub fn trim_engine_cache(&self) {
        let view = self.barrier.ledger().view();
        let mut cursor = self.trim_cursor.lock().unwrap_or_else(PoisonError::into_inner);
        let (start, mut seen) = (*cursor, 0);
        self.services.cache.trim(self.ports.clock.monotonic(), |key| {
            seen += usize::from(key >= start);
            if seen <= TRIMMED_MOUNTS_MAX {
                *cursor = if seen == TRIMMED_MOUNTS_MAX { key } else { MountKey::default() };
            }
            if !(1..=TRIMMED_MOUNTS_MAX).contains(&seen) {
                return self.namespaces.is_open(NamespaceId(key.namespace));
            }
            let mut tx = self.barrier.transaction(view.clone());
            self.enter(&mut tx, NamespaceId(key.namespace)).is_ok()
                && self.mounts.at(&mut tx).is_ok_and(|table| table.by_id(&key.mount).is_some())
        });
    }

    /// Checks that all members support `feature`, which was introduced at `level`.
    pub fn require_feature_level(&self, level: u32, feature: &str) -> Result<(), Error> {
        if self.operator.feature_level() >= level {
            return Ok(());
        }
        Err(Error::invalid(format!(
            "{feature} cannot be used until every member is upgraded; `conclave operator raft \
             autopilot state` lists their versions"
        )))
    }
}
