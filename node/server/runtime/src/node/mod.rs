//! One node of a cluster: its phases, and the services that move it between them.
//!
//! [`Node`] has no mutable state of its own. It builds the services (`assemble.rs`), starts their
//! tasks, and delegates to them the traits of the gateway (`client_api.rs`), the peer listener
//! (`peer_api.rs`) and the core (`operator_api.rs`, `diagnostics.rs`).
//!
//! # Phases
//!
//! ```text
//!                                +-------------------------------+
//! Uninitialized -- init, join -->|          - unseal ->          |
//!                                |  Sealed              Unsealed |
//! Starting ------- handshake --->|          <- seal ---          |
//!  |     ^                       +-------+--------------+--------+
//!  |     |                               | write failed | diverged or removed
//!  |     +--- space freed --- Halted <---+              v
//!  +--------- handshake failed ------------------> Quarantined
//! ```
//!
//! A node without an identity opens as `Uninitialized`, and a member as `Starting` or `Quarantined`.
//! Each phase owns what it needs (`phase.rs`): `Starting` the store, `Sealed` also Raft, and only
//! `Unsealed` a core. Sealing drops the core, and with it the keys once the requests in progress
//! have ended. No code checks a "sealed" flag before it uses a key.
//!
//! A forced promotion takes a survivor back to `Starting`, and a node that missed it from
//! `Quarantined` to `Uninitialized`.
//!
//! # Services
//!
//! A service keeps its state in private fields. It holds the `Base` (configuration, ports and
//! phase) and handles to services further down this table, but never the node.
//!
//! | Module | Job | State |
//! |---|---|---|
//! | `promotion` | Forced promotion; the return of the nodes that missed it | Submitted shares; the last survey |
//! | `housekeeping` | Automatic phase changes; lease expiry | When the store was last reopened |
//! | `problems` | Runs this node's checks; collects the members' findings | When each problem was first seen; the leader's list |
//! | `scaling` | Follows the size of Kubernetes StatefulSets | Whether this node has left |
//! | `status` | `sys/seal-status`, `sys/health` | When this node became leader |
//! | `init` | Creates a cluster, unless one has existed | Why it refuses to |
//! | `join` | Joins a cluster | The join that waits for key shares |
//! | `unseal` | Unseals and seals | Submitted shares; a retained root key; auto-unseal status |
//! | `core_launcher` | Starts the core | Engines and worker threads |
//! | `announce` | Exchanges addresses; checks that members can use new seals | |
//! | `autopilot` | Removes dead members, places voters and the leader | The members' health |
//! | `backups` | Saves, restores and schedules | Temporary files; concurrency limits |
//! | `certificates` | Renews and reloads the API certificates | The certificates; a temporary CA |
//! | `history` | Sends the access history to the leader, and compacts it there | |
//! | `kept_rekey` | Deletes a rekey's kept response | Which shares were last used |
//! | `key_ceremonies` | Rekeys; generates root tokens | The attempts in progress |
//! | `member_settings` | Compares the shared settings with the other members' | This node's, as started and as reloaded |
//! | `membership` | Admits and removes members | The names being admitted |
//! | `peer_unseal` | Passes the root key between members | The ephemeral key; who received the root key |
//! | `plugin_check` | Verifies the files of registered plugins | |
//! | `tickets` | Redeems the tickets in the data directory | |
//! | `auditor` | Audits init, unseal and join; commits log hashes | The audit devices |
//! | `contacts` | Tracks which members are reachable, and where | The saved addresses |
//! | `forwarding` | Runs requests here or on the leader | The request scheduler |
//! | `health` | Decides whether the node serves, and why not | When it last led, caught up or called the leader |
//! | `local_reads` | Decides whether a read may use stale state | The state's age; unapplied writes |
//! | `readiness` | Gives up leadership when out of space | The last report to Raft |
//! | `replica` | Opens the store; starts and stops Raft | The data directory |
//! | `seal_migration` | Re-wraps the root key for new seals | Operator approval; the new seal keys |
//! | `topology` | Stores regions, zones and standbys | The members' labels |
//!
//! The core calls back into the node through [`conclave_core::Operator`], so an unsealed node keeps
//! itself alive. Periodic tasks hold their service weakly, and end once it is dropped.
//!
//! # Locks
//!
//! The transition lock in `Base` serializes changes of phase. It is asynchronous, is held across
//! I/O, and is taken before any other lock. A function with a `Transition` parameter runs under it.
//!
//! The other locks are held briefly and never across an `await`, except for the backup permits and
//! the lock of scheduled backups. Only `join` calls another service while it holds one: it locks its
//! pending join, and then the shares in `unseal`.

mod assemble;
mod client_api;
mod diagnostics;
pub mod offline;
mod operator_api;
mod peer_api;

use std::sync::Arc;
use std::time::Duration;

use conclave_ports::Ports;

use crate::announce::Announcer;
use crate::auditor::Auditor;
use crate::autopilot::Autopilot;
use crate::backups::{BackupScheduler, Backups};
use crate::base::Base;
use crate::certificates::Certificates;
use crate::config::{NodeConfig, SpaceLimits};
use crate::forwarding::Forwarder;
use crate::health::HealthCheck;
use crate::history::HistoryWriter;
use crate::housekeeping::Housekeeper;
use crate::init::Initializer;
use crate::join::Joiner;
use crate::key_ceremonies::Ceremonies;
use crate::local_reads::LocalReads;
use crate::member_settings::MemberSettings;
use crate::membership::Membership;
use crate::metrics::Metrics;
use crate::peer_unseal::PeerUnsealer;
use crate::plugins::{Console, Plugins};
use crate::problems::ProblemReporter;
use crate::promotion::{Promoter, Rejoiner};
use crate::replica::Replica;
use crate::scaling::Scaler;
use crate::seal_migration::SealMigrator;
use crate::status::StatusReporter;
use crate::system;
use crate::tickets::Tickets;
use crate::tls::NodeIdentity;
use crate::topology::Topology;
use crate::unseal::Unsealer;

#[doc(hidden)]
pub use crate::deprecated::{recovery, restore};

/// One node of a cluster.
pub struct Node {
    base: Arc<Base>,
    metrics: Metrics,
    console: Option<Console>,
    promoter: Arc<Promoter>,
    rejoiner: Arc<Rejoiner>,
    housekeeper: Arc<Housekeeper>,
    /// Only in a Kubernetes StatefulSet.
    scaler: Option<Arc<Scaler>>,
    status: Arc<StatusReporter>,
    problems: Arc<ProblemReporter>,
    /// The same service, in the type that the core expects.
    problem_host: Arc<dyn conclave_core::internal::problems::Host>,
    initializer: Arc<Initializer>,
    joiner: Arc<Joiner>,
    unsealer: Arc<Unsealer>,
    announcer: Arc<Announcer>,
    autopilot: Arc<Autopilot>,
    schedules: Arc<BackupScheduler>,
    proofs: conclave_core::internal::RecoverabilityHost,
    backups: Arc<Backups>,
    pub(crate) certificates: Arc<Certificates>,
    health: Arc<HealthCheck>,
    history: Arc<HistoryWriter>,
    ceremonies: Arc<Ceremonies>,
    membership: Arc<Membership>,
    pub(crate) settings: Arc<MemberSettings>,
    peer_unsealer: Arc<PeerUnsealer>,
    tickets: Arc<Tickets>,
    auditor: Arc<Auditor>,
    forwarder: Arc<Forwarder>,
    local_reads: Option<Arc<LocalReads>>,
    replica: Arc<Replica>,
    migrator: Arc<SealMigrator>,
    topology: Arc<Topology>,
}

/// The options of [`Node::new`].
#[non_exhaustive]
pub struct NodeOptions {
    /// The node's configuration.
    pub config: NodeConfig,
    /// The metrics of this process.
    pub metrics: Metrics,
    /// The clock, randomness and task spawner.
    pub ports: Ports,
    /// Identifies the current boot of the machine.
    pub boot_id: [u8; 16],
    /// The engines and the other parts that the program supplies.
    pub plugins: Plugins,
}

impl NodeOptions {
    /// Creates options with the system's ports and boot ID, and the default plug-ins.
    pub fn new(config: NodeConfig, metrics: Metrics) -> Self {
        let (ports, boot_id) = (system::ports(), system::boot_id());
        Self { config, metrics, ports, boot_id, plugins: Plugins::default() }
    }
}

impl Node {
    /// Opens the data directory. A member contacts its peers only in [`Node::run`]. **Call it within
    /// a Tokio runtime.**
    ///
    /// # Errors
    /// The directory is in use, cannot be written, or has damage that needs an operator; or a `seal`
    /// block is invalid.
    pub fn new(options: NodeOptions) -> anyhow::Result<Arc<Self>> {
        let NodeOptions { config, metrics, ports, boot_id, plugins } = options;
        let base = Base::new(config, ports);
        if let Some(test) = plugins.process_test {
            base.process_check.start(test, &base.ports);
        }
        let node = Self::assemble(base, boot_id, metrics, &plugins)?;
        node.replica.open()?;
        Ok(node)
    }

    /// Starts the background tasks, waits for `stop`, and then transfers leadership. The node keeps
    /// serving until [`Node::close`].
    ///
    /// # Errors
    /// The node stopped by itself, because of an error that needs a restart.
    pub async fn run(self: &Arc<Self>, stop: impl Future<Output = ()>) -> anyhow::Result<()> {
        self.initializer.prepare_token()?;
        self.joiner.spawn();
        self.unsealer.spawn_credential_renewal();
        self.migrator.spawn();
        self.housekeeper.spawn_handshake();
        self.base.ports.spawn.spawn("stored seal", Box::pin(self.clone().load_stored_seal()));
        self.auditor.spawn_anchoring();
        self.announcer.spawn();
        self.autopilot.spawn();
        self.schedules.spawn();
        self.backups.spawn();
        self.initializer.spawn_first_start();
        self.housekeeper.spawn();
        self.promoter.spawn();
        self.rejoiner.spawn();
        self.health.spawn();
        self.problems.spawn();
        self.certificates.spawn();
        self.history.spawn();
        self.spawn_intervals();
        self.tickets.spawn();
        self.settings.spawn();
        self.ceremonies.kept.spawn();
        crate::plugin_check::spawn(&self.base, &self.topology);
        self.local_reads.iter().for_each(LocalReads::spawn);
        if let Some(scaler) = &self.scaler {
            scaler.spawn();
        }

        let stop = async {
            stop.await;
            if let Some(scaler) = &self.scaler {
                scaler.prepare_stop().await;
            }
            crate::hand_over::prepare(&self.base, Duration::MAX)
                .await
                .inspect(conclave_core::Hold::make_final)
        };
        let mut fatal_error = self.base.fatal_error();
        let _hold = tokio::select! {
            biased;
            hold = stop => hold,
            _ = fatal_error.wait_for(Option::is_some) => None,
        };
        self.replica.hand_over().await;
        match fatal_error.borrow().clone() {
            Some(reason) => Err(anyhow::anyhow!(reason)),
            None => Ok(()),
        }
    }

    /// Closes the audit logs, stops Raft and closes the store. No request succeeds afterwards.
    pub async fn close(&self) {
        // Block further phase changes. Wait only briefly for one that is in progress.
        let _transition = self.base.ports.within(CLOSE_WAIT_MAX, self.base.lock_transition()).await;
        futures::join!(self.history.close(), self.auditor.close());
        self.replica.close().await;
        if let Some(scaler) = &self.scaler {
            scaler.finish_stop();
        }
    }

    /// Reopens the audit logs, for log rotation. Returns the failures.
    pub async fn reopen_audit_logs(&self) -> Vec<String> {
        self.auditor.devices().reopen_all().await
    }

    /// Changes the disk limits. They take effect at the next measurement of the free space.
    pub fn set_space(&self, limits: SpaceLimits) {
        self.replica.space().set_limits(limits);
    }

    /// The node's key and certificates.
    pub fn tls(&self) -> Arc<NodeIdentity> {
        self.replica.tls().clone()
    }

    /// Runs `work` to completion, even if the client or the forwarding node stops waiting.
    fn detached<T: Send + 'static>(
        &self,
        work: impl Future<Output = T> + Send + 'static,
    ) -> futures::future::BoxFuture<'static, T> {
        Box::pin(conclave_gateway::SpawnOnDrop::new(&self.base.ports, work))
    }

    /// Waits until this node is sealed or, if `sealed` is false, unsealed.
    pub(crate) async fn wait_until_sealed(&self, sealed: bool) {
        self.base.wait_for_phase(|phase| phase.is_unsealed() != sealed).await;
    }
}

const CLOSE_WAIT_MAX: Duration = Duration::from_secs(3);
