//! The cluster under test: forming it, healing it and checking that it converges.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use conclave_barrier::{NewBarrier, NewRecipient, SealKey};
use conclave_core::{Core, Operation};
use conclave_memory::SecretKey;
use conclave_ports::Clock;
use conclave_proto::v1;
use conclave_raft::Readiness;
use futures::future::Either;

use crate::InjectedBug;
use crate::invariants::{History, LIVENESS, Violation};
use crate::node::{CLUSTER_ID, Keys, Machine, POLL, Running, StartStatus};
use crate::request::ClientRequest;
use crate::workload::LEASE_MOUNT;
use crate::world::{Network, World, lock};

mod members;
mod observer;

use observer::Observer;

/// The first [`MEMBERS`] machines form the cluster. The others are spares that may join.
const MACHINES: u64 = 6;
/// The initial number of members.
pub(crate) const MEMBERS: u64 = 3;
/// The time limit for forming a cluster on a healthy network.
const FORM_TIMEOUT: Duration = Duration::from_secs(30);
/// The time limit from the last fault until all nodes have converged.
pub(crate) const HEAL_TIMEOUT: Duration = Duration::from_secs(60);
/// The mounts that the workload uses: KV, and the engine that issues leases.
const MOUNTS: [(&str, &str); 2] = [
    ("secret", r#"{"type":"kv","options":{"version":"2"}}"#),
    (LEASE_MOUNT, r#"{"type":"lender"}"#),
];

/// A cluster under test.
pub(crate) struct Cluster {
    pub(crate) world: Arc<World>,
    pub(crate) network: Network,
    history: Mutex<History>,
    pub(crate) bug: Option<InjectedBug>,
    pub(crate) machines: Vec<Arc<Machine>>,
    /// Held while changing the membership or destroying a member's disk. These faults must not
    /// overlap, or they could lose the quorum by themselves.
    pub(crate) membership_lock: tokio::sync::Mutex<()>,
    /// How many clients have been started after the first healing.
    pub(crate) late_clients: AtomicU64,
    /// The numbers of the machines that should be voters.
    desired: Mutex<BTreeSet<u64>>,
    /// The machines whose history a forced promotion discards. Their state is not checked.
    discarded: Mutex<BTreeSet<u64>>,
    keys: Arc<OnceLock<Keys>>,
    observer: Mutex<Observer>,
}

impl Cluster {
    /// Creates the machines without starting them.
    pub(crate) fn new(world: Arc<World>, seed: u64, bug: Option<InjectedBug>) -> Self {
        let network = Network::new(world.clone(), seed);
        let keys = Arc::new(OnceLock::new());
        let machines = (1..=MACHINES)
            .map(|number| Machine::new(number, seed, (&world, &network), &keys, bug))
            .collect();
        Self {
            world,
            network,
            history: Mutex::default(),
            bug,
            machines,
            membership_lock: tokio::sync::Mutex::new(()),
            late_clients: AtomicU64::default(),
            desired: Mutex::new((1..=MEMBERS).collect()),
            discarded: Mutex::default(),
            keys,
            observer: Mutex::default(),
        }
    }

    /// Forms and unseals a cluster of the first [`MEMBERS`] machines.
    pub(crate) async fn form(&self) -> Result<(), Violation> {
        let failed = |what: String| Violation::new("a cluster forms", what);
        let founder = &self.machines[0];
        founder.assign_identity(v1::JoinReply { node_id: 1, ..v1::JoinReply::default() });
        founder.start();
        if !self.eventually(FORM_TIMEOUT, || founder.running().is_some()).await {
            return Err(failed("the founder does not start".to_owned()));
        }
        let member = founder.member(1);
        let initialized = founder.run(|running| initialize(running, member)).await;
        let keys = initialized.unwrap_or(Err("the founder died".to_owned())).map_err(failed)?;
        drop(self.keys.set(keys));
        for machine in self.members().iter().skip(1) {
            self.admit(machine).await.map_err(failed)?;
        }
        let formed = self.eventually(FORM_TIMEOUT, || self.has_converged()).await;
        if formed { Ok(()) } else { Err(failed(self.describe())) }
    }

    /// Whether no invariant has been violated yet.
    pub(crate) fn has_no_violation(&self) -> bool {
        self.world.violation().is_none()
    }

    /// The history of client responses.
    pub(crate) fn history(&self) -> MutexGuard<'_, History> {
        lock(&self.history)
    }

    /// The root token.
    pub(crate) fn token(&self) -> String {
        self.keys.get().map(|keys| keys.token.clone()).unwrap_or_default()
    }

    /// The machines that should be members, including those that have not joined yet.
    pub(crate) fn members(&self) -> Vec<Arc<Machine>> {
        let desired = lock(&self.desired);
        self.machines.iter().filter(|machine| desired.contains(&machine.number)).cloned().collect()
    }

    /// The machines that should not be members.
    pub(crate) fn spares(&self) -> Vec<Arc<Machine>> {
        let desired = lock(&self.desired);
        self.machines.iter().filter(|machine| !desired.contains(&machine.number)).cloned().collect()
    }

    /// Replaces the machines whose history is discarded.
    pub(crate) fn set_discarded(&self, machines: &[Arc<Machine>]) {
        *lock(&self.discarded) = machines.iter().map(|machine| machine.number).collect();
    }

    /// The machine that claims leadership in the highest term.
    pub(crate) fn leader(&self) -> Option<Arc<Machine>> {
        let leading = self.machines.iter().filter_map(|machine| {
            let status = machine.running()?.raft.status();
            status.is_leader.then_some((status.term, machine))
        });
        leading.max_by_key(|(term, _)| *term).map(|(_, machine)| machine.clone())
    }

    /// Runs `future` with a timeout in virtual time.
    pub(crate) async fn within<T>(
        &self,
        limit: Duration,
        future: impl Future<Output = T>,
    ) -> Option<T> {
        let future = std::pin::pin!(future);
        match futures::future::select(future, self.world.clock.sleep(limit)).await {
            Either::Left((value, _)) => Some(value),
            Either::Right(_) => None,
        }
    }

    /// Clears all faults and waits until the cluster has converged.
    pub(crate) async fn heal(&self) {
        self.world.power.disarm();
        self.network.set_links(BTreeMap::new());
        for machine in &self.machines {
            machine.heal();
        }
        self.restart_members();
        if self.has_lost_quorum() {
            return;
        }
        if !self.wait_for_convergence().await && self.has_no_violation() {
            self.world.report(Violation::new(LIVENESS, self.describe()));
        }
    }

    /// Restarts stopped members and lets them unseal. A machine that is being removed runs until it
    /// is no longer a voter, because stopping it earlier could cost the quorum.
    fn restart_members(&self) {
        for machine in self.members() {
            machine.start();
            if let Some(running) = machine.running() {
                running.allow_unseal();
            }
        }
        for machine in self.spares() {
            if self.is_voter(&machine) { machine.start() } else { machine.shut_down() }
        }
    }

    /// Whether any running member lists `machine` as a voter.
    fn is_voter(&self, machine: &Machine) -> bool {
        let Some(node_id) = machine.node_id() else { return false };
        let members = self.members();
        let mut running = members.iter().filter_map(|member| member.running());
        running.any(|it| {
            let members = it.raft.status().members;
            members.iter().any(|view| view.voter && view.member.node_id == node_id)
        })
    }

    async fn wait_for_convergence(&self) -> bool {
        let deadline = self.world.clock.elapsed() + HEAL_TIMEOUT;
        while self.world.clock.elapsed() < deadline && self.has_no_violation() {
            if self.has_converged() {
                // Stop the machines that were removed in the meantime.
                self.restart_members();
                return true;
            }
            if self.world.clock.elapsed() + HEAL_TIMEOUT / 2 > deadline {
                self.wipe_stuck_members();
            }
            self.restart_members();
            let reconciled =
                self.bug == Some(InjectedBug::SkippedFsync) || self.reconcile_step().await;
            let pause = if reconciled { POLL } else { POLL * 10 };
            self.world.clock.sleep(pause).await;
            self.observe();
        }
        false
    }

    /// Wipes members that still have not started while the cluster has a leader, as an operator
    /// would. A node whose known peers were all replaced waits for its handshake forever.
    fn wipe_stuck_members(&self) {
        if self.leader().is_none() {
            return;
        }
        for machine in self.members() {
            if machine.running().is_none() && machine.node_id().is_some() {
                machine.wipe();
            }
        }
    }

    /// The machines whose nodes are running, including spares.
    pub(crate) fn serving(&self) -> Vec<(Arc<Machine>, Arc<Running>)> {
        let running = self.machines.iter().map(|machine| (machine.clone(), machine.running()));
        running.filter_map(|(machine, running)| Some((machine, running?))).collect()
    }

    /// Whether [`InjectedBug::SkippedFsync`] has broken so many disks that no quorum is left.
    pub(crate) fn has_lost_quorum(&self) -> bool {
        let members = self.members();
        let broken = members
            .iter()
            .filter(|machine| machine.start_status() == StartStatus::OpenFailed)
            .count();
        self.bug == Some(InjectedBug::SkippedFsync) && broken * 2 >= members.len()
    }

    /// Whether the desired members are exactly the voters, follow one leader, are unsealed and have
    /// applied its whole log to equal states.
    pub(crate) fn has_converged(&self) -> bool {
        let members = self.members();
        let serving: Vec<_> = members.iter().filter_map(|machine| machine.running()).collect();
        let healthy =
            members.iter().filter(|machine| machine.start_status() == StartStatus::Healthy).count();
        let statuses: Vec<_> = serving.iter().map(|running| running.raft.status()).collect();
        let Some(leader) = statuses.iter().find(|status| status.is_leader) else { return false };
        let named: BTreeSet<_> = members.iter().map(|machine| machine.name()).collect();
        let voters = leader.members.iter().filter(|view| view.voter);
        let voters: BTreeSet<_> = voters.map(|view| view.member.name.clone()).collect();
        let hashes: Vec<_> = serving
            .iter()
            .map(|running| running.state.applied())
            .map(|applied| (applied.log_id, applied.state_hash))
            .collect();
        serving.len() == healthy
            && voters == named
            && leader.members.len() == named.len()
            && serving.iter().all(|running| running.core().is_some())
            && statuses.iter().all(|status| status.leader_id == Some(leader.node_id))
            && statuses.iter().all(|status| status.term == leader.term)
            && hashes.iter().all(|hash| *hash == hashes[0])
            && hashes[0].0.is_some_and(|id| id.index == leader.last_log_index)
    }

    /// Polls `condition` for up to `limit`, and checks the invariants meanwhile.
    pub(crate) async fn eventually(&self, limit: Duration, condition: impl Fn() -> bool) -> bool {
        let deadline = self.world.clock.elapsed() + limit;
        while self.world.clock.elapsed() < deadline && self.has_no_violation() {
            if condition() {
                return true;
            }
            self.world.clock.sleep(POLL).await;
            self.observe();
        }
        false
    }

    fn describe(&self) -> String {
        let describe = |machine: &Arc<Machine>| {
            let Some(running) = machine.running() else {
                return format!("{}: {:?}, not running", machine.name(), machine.start_status());
            };
            let status = running.raft.status();
            let members = status.members.iter().map(|view| {
                let kind = if view.voter { "" } else { "?" };
                format!("{}{kind}={}", view.member.node_id, view.member.name)
            });
            format!(
                "{} as {}: term {}, leader {:?}, last {}, committed {}, applied {}, sealed {}, \
                 members {}",
                machine.name(),
                status.node_id,
                status.term,
                status.leader_id,
                status.last_log_index,
                status.committed_index,
                status.applied_index,
                running.core().is_none(),
                members.collect::<Vec<_>>().join(" ")
            )
        };
        self.members().iter().map(describe).collect::<Vec<_>>().join("; ")
    }

    fn observer(&self) -> MutexGuard<'_, Observer> {
        lock(&self.observer)
    }
}

/// Bootstraps and initializes the cluster as `sys/init` does, and creates the [`MOUNTS`].
async fn initialize(running: Arc<Running>, founder: v1::Member) -> Result<Keys, String> {
    let raft = running.raft.clone();
    raft.bootstrap(founder).await.map_err(|error| error.to_string())?;
    raft.set_readiness(Readiness::Ready);
    while !raft.status().is_leader {
        raft.changed().await;
    }
    let ports = running.ports.clone();
    let recipient = NewRecipient {
        kind: "static".to_owned(),
        shares: 0,
        threshold: 0,
        key: SealKey::new(SecretKey::fill_with(|key| ports.rng.fill(key))),
    };
    let new = NewBarrier::make(
        running.ledger.clone(),
        ports.clone(),
        CLUSTER_ID,
        "simulated",
        vec![recipient],
    )
    .map_err(|error| error.to_string())?;
    let initialized = Core::initialise(new, &ports, Vec::new()).await;
    let (barrier, token) = initialized.map_err(|error| error.to_string())?;
    let root_key = *barrier.root_key().danger_expose();
    running.unseal_with(barrier).map_err(|error| error.to_string())?;
    for (path, mount) in MOUNTS {
        mount_at(&running, &token, path, mount).await.map_err(|error| error.to_string())?;
    }
    Ok(Keys { root_key, token: token.to_string() })
}

async fn mount_at(
    running: &Running,
    token: &str,
    path: &str,
    mount: &'static str,
) -> Result<(), conclave_core::Error> {
    let request = ClientRequest {
        operation: Operation::Write,
        path: format!("sys/mounts/{path}"),
        body: Bytes::from_static(mount.as_bytes()),
        version: None,
        token: token.to_owned(),
        idempotency: None,
        wrap: false,
    };
    let core = running.core().expect("a node that was just unsealed serves");
    core.execute(&request.to_core_request()).await.map(drop)
}
