//! Creates a cluster with this node as its first member, for `sys/init` or the `initialize` blocks.

mod earlier_cluster;
mod first_start;
mod sources;
mod token;

use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwapOption;
use conclave_barrier::{NewBarrier, NewRecipient, RootKey, make_recipient};
use conclave_core::internal::safeguards;
use conclave_core::{BACKUP_PUBLIC_KEY, Core, Error, ErrorCode};
use conclave_gateway::{InitRequest, InitResponse};
use conclave_proto::v1;
use conclave_raft::Readiness;
use conclave_seal::{SealError, Seals, Share, make_shamir};
use serde_json::json;

use crate::audit::fields;
use crate::auditor::Auditor;
use crate::backup::BackupKey;
use crate::backups::{BACKUP_SEED, BackupScheduler};
use crate::base::Base;
use crate::certificates::Certificates;
use crate::cluster_ca;
use crate::errors::{already_initialized, from_barrier, internal};
use crate::forwarding::Forwarder;
use crate::join::Joiner;
use crate::kubernetes::ClusterRecord;
use crate::membership::feature_level;
use crate::phase::Phase;
use crate::replica::Replica;
use crate::running::{FIRST_NODE_ID, Running};
use crate::tls::ClusterCa;
use crate::unseal::Unsealer;
pub(crate) use token::read_token;

/// Takes the node from [`Phase::Uninitialized`] to [`Phase::Unsealed`] as the only member.
pub(crate) struct Initializer {
    base: Arc<Base>,
    seals: Arc<Seals>,
    replica: Arc<Replica>,
    unsealer: Arc<Unsealer>,
    joiner: Arc<Joiner>,
    auditor: Arc<Auditor>,
    forwarder: Arc<Forwarder>,
    certificates: Arc<Certificates>,
    schedules: Arc<BackupScheduler>,
    /// Only in a pod of the chart.
    record: Option<ClusterRecord>,
    /// Why the `initialize` blocks do not run, while an earlier cluster is the cause.
    pub(crate) blocked_by: ArcSwapOption<String>,
}

/// How a new cluster starts.
#[derive(Clone, Copy, Default)]
struct Start {
    stays_sealed: bool,
    has_safeguards: bool,
}

impl Initializer {
    #[expect(clippy::too_many_arguments, reason = "one for each service that it uses")]
    pub(crate) fn new(
        base: &Arc<Base>,
        seals: &Arc<Seals>,
        replica: &Arc<Replica>,
        unsealer: &Arc<Unsealer>,
        joiner: &Arc<Joiner>,
        auditor: &Arc<Auditor>,
        forwarder: &Arc<Forwarder>,
        certificates: &Arc<Certificates>,
        schedules: &Arc<BackupScheduler>,
        record: Option<ClusterRecord>,
    ) -> Arc<Self> {
        Arc::new(Self {
            base: base.clone(),
            seals: seals.clone(),
            replica: replica.clone(),
            unsealer: unsealer.clone(),
            joiner: joiner.clone(),
            auditor: auditor.clone(),
            forwarder: forwarder.clone(),
            certificates: certificates.clone(),
            schedules: schedules.clone(),
            record,
            blocked_by: ArcSwapOption::empty(),
        })
    }

    /// Whether this node has no cluster, and will neither create nor join one by itself.
    pub(crate) fn awaits_operator(&self) -> bool {
        let config = &self.base.config;
        self.replica.is_new()
            && self.replica.successor().is_none()
            && config.initialize.is_empty()
            && config.storage.retry_join.is_empty()
    }

    /// Creates the cluster, and unseals this node.
    pub(crate) async fn initialize(&self, request: InitRequest) -> Result<InitResponse, Error> {
        self.create_audited(request, Start::default()).await
    }

    /// Serves `sys/init`. With `emulate_vault`, a node without auto-unseal stays sealed.
    pub(crate) async fn serve(&self, request: InitRequest) -> Result<InitResponse, Error> {
        let config = &self.base.config;
        let start = Start {
            stays_sealed: config.emulate_vault && !self.seals.is_automatic(),
            has_safeguards: config.init_rules.safeguards,
        };
        self.create_audited(request, start).await
    }

    /// Checks that `sys/init` may create a cluster on this uninitialized node. `replaces` is the
    /// caller's confirmation that an earlier cluster is lost.
    pub(crate) async fn check_may_create(&self, replaces: bool) -> Result<(), Error> {
        let config = &self.base.config;
        let has_token = config.init_rules.token_file.is_some();
        if config.initialize.is_empty() {
            // Without these keys, scripts that restore into a new cluster need no confirmation.
            let is_guarded = has_token || config.init_rules.cluster_id.is_some();
            if is_guarded
                && !replaces
                && let Some(evidence) = self.find_earlier_cluster().await?
            {
                return Err(Error::invalid(self.refusal(&evidence)));
            }
            return Ok(());
        }
        // Only a caller with the token may make the node look for an earlier cluster.
        let refusal = match has_token {
            true => self.find_earlier_cluster().await?.map(|evidence| self.refusal(&evidence)),
            false => self.blocked_by.load_full().as_deref().cloned(),
        };
        match refusal {
            Some(_) if replaces && has_token => Ok(()),
            Some(refusal) => Err(Error::invalid(refusal)),
            None => Err(Error::invalid(INITIALIZES_ITSELF)),
        }
    }

    /// These audit records are the first in the configured logs.
    async fn create_audited(
        &self,
        request: InitRequest,
        start: Start,
    ) -> Result<InitResponse, Error> {
        let logged =
            json!({"secret_shares": request.shares, "secret_threshold": request.threshold});
        let audit = self.auditor.begin("sys/init", logged).await?;
        let created = self.create_cluster(request, start).await;
        audit
            .end(created.as_ref().map(|created| fields(json!({"keys": created.keys.len()}))))
            .await;
        created
    }

    async fn create_cluster(
        &self,
        request: InitRequest,
        start: Start,
    ) -> Result<InitResponse, Error> {
        self.base.check_may_hold_keys()?;
        let ports = &self.base.ports;
        self.base.wait_for_handshake().await;
        // Limit the wait: if the client timed out, nobody would receive the new keys.
        let transition = ports.within(LOCK_WAIT_MAX, self.base.lock_transition()).await;
        let transition = transition.map_err(|_| {
            Error::new(
                ErrorCode::Unavailable,
                "this node is busy joining its configured peers; try again",
            )
        })?;
        let (share_key, shares) = self.make_shares(request)?;
        let half_initialized = match self.base.phase() {
            Phase::Uninitialized => None,
            Phase::Sealed(running) if running.is_half_initialized() => Some(running),
            _ => return Err(already_initialized()),
        };
        self.joiner.check_no_cluster_to_join().await?;
        // The request is unauthenticated, so call the KMS only after the checks above have passed.
        let seal_keys = self.seals.make_keys().await.map_err(invalid)?;
        let running = match half_initialized {
            Some(running) => running,
            None => {
                let identity = self.replica.new_identity(ports.random(), FIRST_NODE_ID);
                self.replica.start_new(&transition, identity).await?
            }
        };
        self.become_leader(&running).await?;
        let (cluster_id, name) = (running.cluster_id, &self.base.config.cluster_name);
        let ca = ClusterCa::make(&cluster_id).map_err(internal)?;
        let (ledger, rng) = (running.ledger.clone(), &*ports.rng);
        let root_key = RootKey::make(rng);
        let for_shares = share_key.map(|key| make_recipient(&root_key, &cluster_id, &key, rng));
        let recipients = seal_keys.wrap(&root_key, &cluster_id, for_shares, rng);
        let new = NewBarrier::with_root_key(
            ledger,
            ports.clone(),
            cluster_id,
            name,
            root_key,
            recipients,
        )
        .map_err(from_barrier)?;
        let backup_seed = BackupKey::make_seed(ports);
        let backup_key = BackupKey::from_seed(&backup_seed).expect("a seed has 32 bytes");
        let mut secrets = Vec::from(cluster_ca::secrets(&ca));
        secrets.extend([
            (BACKUP_SEED.to_owned(), backup_seed),
            feature_level::record(conclave_core::FEATURE_LEVEL),
            conclave_core::default_trash_retention(),
            (BACKUP_PUBLIC_KEY.to_owned(), backup_key.public().as_bytes().to_vec().into()),
        ]);
        secrets.extend(self.certificates.initial_secret()?);
        secrets.extend(start.has_safeguards.then(|| (safeguards::RECORD.into(), vec![1].into())));
        // Issue the certificate first: after the commit, an error would lose the shares and root
        // token.
        self.replica.issue_certificate(&ca, &running)?;
        let (barrier, root_token) = Core::initialise(new, ports, secrets).await?;
        if start.stays_sealed {
            self.unsealer.seal(&transition, running, "initialized with `emulate_vault`");
        } else {
            self.unsealer.start_serving(&transition, &running, barrier)?;
        }
        Ok(InitResponse { keys: shares, root_token })
    }

    fn make_shares(
        &self,
        request: InitRequest,
    ) -> Result<(Option<NewRecipient>, Vec<Share>), Error> {
        if request.shares == 0 && request.threshold == 0 && self.seals.is_automatic() {
            return Ok((None, Vec::new()));
        }
        let made = make_shamir(self.base.ports.rng.as_ref(), request.shares, request.threshold);
        made.map(|(key, shares)| (Some(key), shares)).map_err(invalid)
    }

    /// Makes this node the only voter, unless it already is, and waits until it leads.
    async fn become_leader(&self, running: &Running) -> Result<(), Error> {
        if running.raft.status().members.is_empty() {
            running.raft.bootstrap(self.first_member()).await.map_err(internal)?;
        }
        running.raft.set_readiness(Readiness::Ready);
        let elected = async {
            while !running.raft.status().is_leader {
                running.raft.changed().await;
            }
        };
        self.base.ports.within(FIRST_ELECTION_MAX, elected).await.map_err(|_| {
            Error::new(
                ErrorCode::Unavailable,
                "the new cluster elected no leader; see the server log",
            )
        })
    }

    fn first_member(&self) -> v1::Member {
        v1::Member {
            node_id: FIRST_NODE_ID,
            name: self.base.node_name().to_owned(),
            cluster_addr: self.base.config.cluster_addr.to_string(),
            api_addr: self.base.config.api_addr.to_string(),
            spki_pin: self.replica.tls().pin().as_bytes().to_vec().into(),
            voter_wanted: true,
            approved: true,
        }
    }
}

fn invalid(error: SealError) -> Error {
    Error::invalid(error.to_string())
}

pub(crate) const SETUP_ADVICE: &str = "This node is not initialized. If it has lost its data, \
    add it to its cluster again or restore a backup; see `conclave help runbooks`. If it is new, \
    stop it and run `conclaved setup`, which sets up TLS, the console and an administrator. To keep \
    this configuration instead, run `conclave operator init`.";
const INITIALIZES_ITSELF: &str = "this cluster initializes itself from its `initialize` blocks";
const LOCK_WAIT_MAX: Duration = Duration::from_secs(5);
const FIRST_ELECTION_MAX: Duration = Duration::from_secs(10);
