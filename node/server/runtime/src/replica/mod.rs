//! This node's replica: opens its store, and starts and stops Raft. Before Raft starts, the
//! *start-up handshake* checks with the peers that this node's disk has not lost data.

mod directory;
mod quarantine;
mod returning;
mod split_host;

use std::sync::Arc;
use std::time::Duration;

use arc_swap::{ArcSwap, ArcSwapOption};
use conclave_core::{Core, Error};
use conclave_promotion::{Lineage, SplitMonitor};
use conclave_proto::v1;
use conclave_raft::{Quarantined, SnapshotParts};
use conclave_store::identity::Identity;
use tonic::Status;

use crate::base::{Base, Transition};
use crate::cluster_ca;
use crate::contacts::Contacts;
use crate::data_dir::{DataDir, MemberStore, OnDamage, Space, StoreParts, damage_marker, layout};
use crate::errors::{from_identity, internal};
use crate::files::write_private;
use crate::peer::TonicTransport;
use crate::phase::{Phase, Quarantine};
use crate::running::Running;
use crate::tls::{ClusterCa, NodeIdentity};

/// Owns the data directory, and starts the node up to [`Phase::Sealed`].
pub(crate) struct Replica {
    pub(crate) split: SplitMonitor,
    base: Arc<Base>,
    directory: DataDir,
    transport: Arc<TonicTransport>,
    contacts: Arc<Contacts>,
    /// The members listed in the join response. They are used until this node's own log lists it as
    /// a member.
    join_members: ArcSwap<Vec<v1::Member>>,
    /// What a quarantined node knew of its cluster.
    former: ArcSwapOption<(Lineage, Vec<v1::Member>)>,
}

impl Replica {
    pub(crate) fn new(
        base: &Arc<Base>,
        directory: &DataDir,
        transport: &Arc<TonicTransport>,
        contacts: &Arc<Contacts>,
    ) -> Arc<Self> {
        Arc::new(Self {
            split: SplitMonitor::new(directory.identities.clone()),
            base: base.clone(),
            directory: directory.clone(),
            transport: transport.clone(),
            contacts: contacts.clone(),
            join_members: ArcSwap::default(),
            former: ArcSwapOption::empty(),
        })
    }

    pub(crate) fn tls(&self) -> &Arc<NodeIdentity> {
        &self.directory.tls
    }

    pub(crate) fn space(&self) -> &Space {
        &self.directory.space
    }

    /// The stored identity, which exists once this node has created or joined a cluster.
    pub(crate) fn identity(&self) -> Option<Identity> {
        self.directory.identities.load()
    }

    /// Whether this node can still create or join a cluster. The phase is not enough: a member
    /// whose start fails or is cancelled is also `Uninitialized`, but has a stored identity.
    pub(crate) fn is_new(&self) -> bool {
        matches!(self.base.phase(), Phase::Uninitialized) && self.identity().is_none()
    }

    /// Sets the initial phase: `Starting` or `Quarantined` for a member. A new node stays
    /// `Uninitialized`.
    pub(crate) fn open(&self) -> anyhow::Result<()> {
        let Some(identity) = self.identity() else { return Ok(()) };
        self.split.load()?;
        // A quarantined node may rejoin by itself, so its role must not change either.
        self.check_role()?;
        if let Some((reason, message)) = self.directory.identities.quarantine() {
            let cluster_id = identity.cluster_id.as_ref().try_into().unwrap_or_default();
            let node_id = identity.node_id;
            self.enter_quarantine(Quarantine { cluster_id, node_id, reason, message, seal: None });
            return Ok(());
        }
        let store = self.open_store(identity)?;
        store.check_certificate(self.tls()).inspect_err(|_| store.close())?;
        self.base.set_phase(Phase::Starting(store));
        Ok(())
    }

    pub(crate) fn open_store(&self, identity: Identity) -> anyhow::Result<Arc<MemberStore>> {
        MemberStore::open(StoreParts {
            directory: &self.directory,
            identity,
            timing: self.base.config.raft,
            storage: &self.base.config.storage,
            transport: self.transport.clone(),
            ports: self.base.ports.clone(),
            on_damage: self.on_damage(),
        })
    }

    /// Runs the start-up handshake without a time limit, and then starts Raft or quarantines the
    /// node. Returns false if the node was not starting, or was closed meanwhile.
    pub(crate) async fn run_handshake(&self) -> bool {
        let Phase::Starting(store) = self.base.phase() else { return false };
        let (outcome, transition) = loop {
            // A store cannot be reopened while this task holds it.
            let outcome = tokio::select! {
                outcome = store.promotion.handshake(&store.handshake) => outcome,
                () = self.base.wait_for_phase(|phase| phase.store().is_none()) => return false,
            };
            let transition = self.base.lock_transition().await;
            if !store.promotion.is_pending() {
                break (outcome, transition);
            }
        };
        let early = self.base.phase().running().filter(|it| it.awaits_handshake()).cloned();
        if let Some(running) = early.filter(|it| Arc::ptr_eq(&it.store, &store)) {
            match outcome {
                Ok(()) => running.set_awaits_handshake(false),
                Err(Quarantined { why, text }) => {
                    self.quarantine(&transition, &store, why, &text);
                    running.stop().await;
                }
            }
            return false;
        }
        if !matches!(self.base.phase(), Phase::Starting(now) if Arc::ptr_eq(&now, &store)) {
            return false;
        }
        match outcome {
            Ok(()) => match Running::start(store).await {
                Ok(running) => self.base.set_phase(Phase::Sealed(running)),
                Err(error) => self.base.fail(format!("{error:#}")),
            },
            Err(Quarantined { why, text }) => {
                self.quarantine(&transition, &store, why, &text);
                store.close();
            }
        }
        true
    }

    pub(crate) fn new_identity(&self, cluster_id: [u8; 16], node_id: u64) -> Identity {
        Identity {
            cluster_id: cluster_id.to_vec().into(),
            node_id,
            node_name: self.base.node_name().to_owned(),
            ..Identity::default()
        }
    }

    /// Saves the identity of a new member and starts Raft. It skips the start-up handshake, because
    /// a new node ID has no earlier data that could have been lost.
    pub(crate) async fn start_new(
        &self,
        _: &Transition<'_>,
        identity: Identity,
    ) -> Result<Arc<Running>, Error> {
        self.check_role().map_err(internal)?;
        self.directory.identities.save(&identity).map_err(from_identity)?;
        let started = async { Running::start(self.open_store(identity)?).await };
        let running = started.await.map_err(|error| {
            // The identity is saved, so only a restart can continue from here.
            self.base.fail(format!("{error:#}"));
            Error::internal(format!("{error:#}"))
        })?;
        self.base.set_phase(Phase::Sealed(running.clone()));
        Ok(running)
    }

    /// Issues and installs a certificate for this node's key.
    pub(crate) fn issue_certificate(&self, ca: &ClusterCa, running: &Running) -> Result<(), Error> {
        let name = self.base.node_name();
        let csr = self.tls().make_csr(name).map_err(internal)?;
        let certificate =
            ca.sign(&csr, running.node_id, name, &running.cluster_id).map_err(internal)?;
        self.tls().install(&certificate, ca.certificate_der()).map_err(internal)
    }

    /// Reissues this node's certificate if the cluster CA has changed, as it does when another
    /// cluster's backup is restored. All members then trust the CA that signs joining nodes.
    pub(crate) fn reissue_certificate_if_ca_changed(&self, running: &Running, core: &Core) {
        let reissued = cluster_ca::load_if_changed(core, self.tls())
            .and_then(|ca| ca.map_or(Ok(()), |ca| self.issue_certificate(&ca, running)));
        if let Err(error) = reissued {
            let detail = error.internal.unwrap_or_default();
            tracing::warn!(detail, "this node has no certificate from the cluster CA");
        }
    }

    /// Responds to a peer's start-up handshake. A quarantined node refuses, because its record of
    /// the peers' progress may be as wrong as the rest of its data.
    pub(crate) fn serve_handshake(
        &self,
        request: &v1::GreetRequest,
    ) -> Result<v1::GreetReply, Status> {
        Ok(self.base.phase().store().ok_or_else(not_active)?.handshake.respond(request))
    }

    pub(crate) fn serve_snapshot(
        &self,
        request: &v1::FetchSnapshotRequest,
    ) -> Result<SnapshotParts, Status> {
        let phase = self.base.phase();
        let handshake = &phase.store().ok_or_else(not_active)?.handshake;
        let parts = handshake.on_fetch_snapshot(request);
        if parts.is_err()
            && let Some(running) = phase.running()
            && handshake.needs_new_snapshot(request)
        {
            // Build a new snapshot, unless one is already being built. The peer retries its
            // request.
            let raft = running.raft.clone();
            let build = async move { raft.trigger_snapshot().await };
            self.base.ports.spawn.spawn("snapshot for a member", Box::pin(build));
        }
        parts.map_err(|error| Status::unavailable(error.to_string()))
    }

    /// Transfers leadership before a shutdown, if another member can take it.
    pub(crate) async fn hand_over(&self) {
        let Some(running) = self.base.phase().running().cloned() else { return };
        if !running.raft.status().is_leader {
            return;
        }
        if let Err(error) = running.raft.transfer_leadership().await {
            tracing::info!(%error, "leadership was not transferred before shutdown");
            return;
        }
        // The requests in progress here can finish only if the new leader connects to this node
        // before its listener closes. The followers also forward to it until a heartbeat of the new
        // leader has reached them.
        drop(running.raft.read_barrier().await);
        let pause = HAND_OVER_PAUSE_MIN.max(self.base.config.raft.heartbeat * 2);
        self.base.ports.clock.sleep(pause).await;
    }

    /// Stops Raft and closes the store.
    pub(crate) async fn close(&self) {
        match self.base.phase() {
            Phase::Uninitialized | Phase::Quarantined(_) | Phase::Halted(_) => {}
            Phase::Starting(store) => {
                self.base.set_phase(Phase::Uninitialized);
                store.close();
            }
            Phase::Sealed(running) | Phase::Unsealed(running, _) => running.stop().await,
        }
    }

    fn check_role(&self) -> anyhow::Result<()> {
        let data_dir = &self.base.config.storage.path;
        layout::check_role(data_dir, self.identity().is_some(), self.base.is_tiebreaker())
    }

    /// The callback for a corrupt state machine. It marks the state for a rebuild at the next
    /// start, and stops the node.
    fn on_damage(&self) -> OnDamage {
        let marker = damage_marker(&self.base.config.storage.path);
        // Weak, because the phase owns the store, which owns this callback.
        let base = Arc::downgrade(&self.base);
        Arc::new(move |damage| {
            if let Err(error) = write_private(&marker, damage.as_bytes()) {
                tracing::error!(%error, "failed to write the state damage marker");
            }
            if let Some(base) = base.upgrade() {
                base.fail(format!(
                    "{damage}: restart this node to rebuild the state from snapshot and log"
                ));
            }
        })
    }
}

fn not_active() -> Status {
    Status::unavailable("this node is not an active cluster member; use another node")
}

const HAND_OVER_PAUSE_MIN: Duration = Duration::from_millis(250);
