//! The joining node's side of a join. [`crate::membership`] is the cluster's side.
//!
//! A node authenticates with a join token, with the shared join secret, or by decrypting the
//! cluster's root key (`by_seal.rs`).

mod by_seal;
mod targets;

use std::sync::{Arc, Mutex};
use std::time::Duration;

use conclave_core::{Error, ErrorCode, FEATURE_LEVEL};
use conclave_gateway::JoinRequest;
use conclave_proto::v1;
use conclave_store::identity::Identity;
use futures::future::join_all;
use serde_json::json;
use zeroize::Zeroizing;

use crate::audit::fields;
use crate::auditor::Auditor;
use crate::base::{Base, Transition};
use crate::data_dir::layout::TOKEN_FILE;
use crate::errors::internal;
use crate::peer::{JoinError, JoinOptions, JoinToken, PeerStatus, join_cluster, peer_status};
use crate::phase::Phase;
use crate::replica::Replica;
use crate::unseal::Unsealer;
use by_seal::PendingJoin;
use targets::JoinTargets;

/// Joins this node to an existing cluster, on request or as the configuration specifies.
pub(crate) struct Joiner {
    base: Arc<Base>,
    replica: Arc<Replica>,
    unsealer: Arc<Unsealer>,
    auditor: Arc<Auditor>,
    join_secret: Option<Zeroizing<Vec<u8>>>,
    pending: Mutex<Option<PendingJoin>>,
}

/// The members to contact, and the secret that authenticates this node to them.
struct Credential {
    addresses: Vec<String>,
    token_id: Vec<u8>,
    secret: Zeroizing<Vec<u8>>,
}

/// The source of a join request, which decides whether its addresses are trusted.
#[derive(Clone, Copy)]
enum Origin {
    /// An unauthenticated client.
    Api,
    /// The configuration or the data directory.
    Files,
}

impl Joiner {
    pub(crate) fn new(
        base: &Arc<Base>,
        replica: &Arc<Replica>,
        unsealer: &Arc<Unsealer>,
        auditor: &Arc<Auditor>,
        join_secret: Option<Zeroizing<Vec<u8>>>,
    ) -> Arc<Self> {
        Arc::new(Self {
            base: base.clone(),
            replica: replica.clone(),
            unsealer: unsealer.clone(),
            auditor: auditor.clone(),
            join_secret,
            pending: Mutex::default(),
        })
    }

    /// Spawns a task that tries a stored join token, and then the `retry_join` peers, until this
    /// node belongs to a cluster.
    pub(crate) fn spawn(self: &Arc<Self>) {
        let this = self.clone();
        let joining = async move {
            this.join_with_stored_token().await;
            if this.peer_addresses().is_empty() {
                return;
            }
            match this.join_secret {
                Some(_) => this.retry_with_join_secret().await,
                None => this.retry_by_seal().await,
            }
        };
        self.base.ports.spawn.spawn("join", Box::pin(joining));
    }

    /// Serves `sys/storage/raft/join`.
    pub(crate) async fn join_on_request(&self, request: JoinRequest) -> Result<(), Error> {
        // None of the request's strings is audited, because a secret may be in the wrong field.
        let by = if request.token.is_some() { "join token" } else { "join secret" };
        let logged = json!({"by": by, "non_voter": request.non_voter});
        let audit = self.auditor.begin("sys/storage/raft/join", logged).await?;
        let joined = self.join_cluster(request, Origin::Api).await;
        audit.end(joined.as_ref().map(|()| fields(json!({"joined": true})))).await;
        joined
    }

    /// Fails if this node is waiting to join a cluster, or a `retry_join` peer already belongs to
    /// one. Initializing it would then create a second cluster.
    pub(crate) async fn check_no_cluster_to_join(&self) -> Result<(), Error> {
        if self.replica.successor().is_some() {
            return Err(Error::invalid("this node is rejoining its cluster after a promotion"));
        }
        if let Some(name) = self.pending_record().map(|record| record.cluster_name) {
            return Err(Error::invalid(format!(
                "this node is waiting to join the cluster {name}: unseal it with that cluster's shares, or restart it without retry_join to initialize a new cluster"
            )));
        }
        let (addresses, ports) = (self.peer_addresses(), &self.base.ports);
        let checks = addresses.iter().map(|address| {
            ports.within(PEER_CHECK_MAX, peer_status(self.replica.tls(), ports, address))
        });
        for (address, status) in addresses.iter().zip(join_all(checks).await) {
            match status.unwrap_or(PeerStatus::Silent) {
                PeerStatus::Alone => {}
                PeerStatus::Initialised => {
                    return Err(Error::invalid(format!(
                        "the configured peer {address} is already initialized: join its cluster instead of initializing a new one"
                    )));
                }
                // Only warn: the node that creates a cluster often starts before its peers.
                PeerStatus::Silent => tracing::warn!(
                    address,
                    "a configured peer does not respond: if it is already initialized, this creates a second cluster"
                ),
            }
        }
        Ok(())
    }

    /// Joins with the token that `conclaved rejoin --token` stored, until it succeeds or is rejected.
    async fn join_with_stored_token(&self) {
        let path = self.base.config.storage.path.join(TOKEN_FILE);
        let Ok(token) = std::fs::read_to_string(&path).map(Zeroizing::new) else { return };
        while self.replica.is_new() {
            let request = JoinRequest { token: Some((*token).clone()), ..JoinRequest::default() };
            match self.join_cluster(request, Origin::Files).await {
                Ok(()) => break,
                Err(error) if error.code == ErrorCode::PermissionDenied => {
                    tracing::error!(%error, "the stored join token was rejected");
                    break;
                }
                Err(error) => tracing::warn!(%error, "not joined yet"),
            }
            self.base.ports.clock.sleep(TOKEN_RETRY_INTERVAL).await;
        }
        if let Err(error) = std::fs::remove_file(&path) {
            tracing::warn!(%error, "cannot remove the used join token");
        }
    }

    async fn retry_with_join_secret(&self) {
        let (clock, non_voter) = (&self.base.ports.clock, self.joins_as_replica());
        let mut warning_due = clock.monotonic() + WARNING_INTERVAL;
        while self.replica.is_new() {
            let request = JoinRequest { non_voter, ..JoinRequest::default() };
            let attempt = async {
                // A join blocks `sys/init`, so it must not wait for peers that are not up yet.
                self.first_seal_record(&self.peer_addresses(), None).await?;
                self.join_cluster(request, Origin::Files).await
            };
            if let Err(error) = attempt.await {
                let now = clock.monotonic();
                if now < warning_due {
                    tracing::debug!(%error, "not joined yet");
                } else {
                    warning_due = now + WARNING_INTERVAL;
                    tracing::warn!(%error, "not joined yet; retrying");
                }
            }
            clock.sleep(RETRY_INTERVAL).await;
        }
    }

    /// Joins with the request's token or the join secret. Without either, fetches the cluster's
    /// seal record, and joins once its root key is decrypted.
    async fn join_cluster(&self, request: JoinRequest, origin: Origin) -> Result<(), Error> {
        let transition = self.base.lock_transition().await;
        if !matches!(self.base.phase(), Phase::Uninitialized) {
            return self.check_repeated_join();
        }
        let Some(credential) = self.credential(&request, origin)? else {
            self.fetch_seal_record(self.addresses_for(&request)?, request.non_voter).await?;
            // Clear the pending join on failure, or it would block `sys/init`.
            return self.join_by_auto_seal(&transition).await.inspect_err(|_| self.clear_pending());
        };
        let reply = self.send_join(credential, request.non_voter).await;
        let reply = reply.map_err(|error| self.targets().error(&error, ErrorCode::InvalidRequest));
        self.become_member(&transition, reply?).await
    }

    /// Handles a join request on a node that is already a member. It succeeds as a no-op, as
    /// provisioning scripts expect, unless the node was initialized as a cluster of its own.
    fn check_repeated_join(&self) -> Result<(), Error> {
        let phase = self.base.phase();
        if let Phase::Quarantined(quarantine) = &phase {
            return Err(quarantine.error());
        }
        let has_joined = self.replica.identity().is_some_and(|identity| identity.joined.is_some());
        if has_joined || phase.running().is_some_and(|one| one.raft.status().members.len() > 1) {
            return Ok(());
        }
        Err(Error::invalid(
            "this node belongs to a cluster already: it was initialized as a cluster of its own; to join another cluster, start it with an empty data directory",
        ))
    }

    /// The credential for a join request; `None` if there is neither a token nor a join secret.
    fn credential(
        &self,
        request: &JoinRequest,
        origin: Origin,
    ) -> Result<Option<Credential>, Error> {
        if let Some(encoded) = &request.token {
            let token = JoinToken::decode(encoded).map_err(|e| Error::invalid(e.to_string()))?;
            let requested = match &request.leader_cluster_addr {
                Some(address) => vec![address.clone()],
                None => token.addresses,
            };
            let addresses = match origin {
                Origin::Api => self.targets().addresses(requested)?,
                Origin::Files => requested,
            };
            return Ok(Some(Credential { addresses, token_id: token.id, secret: token.secret }));
        }
        let Some(secret) = self.join_secret.clone() else { return Ok(None) };
        let addresses = self.addresses_for(request)?;
        Ok(Some(Credential { addresses, token_id: Vec::new(), secret }))
    }

    /// The members to contact for a request without a token.
    fn addresses_for(&self, request: &JoinRequest) -> Result<Vec<String>, Error> {
        self.targets().addresses(Vec::from_iter(request.leader_cluster_addr.clone()))
    }

    /// The `retry_join` peers, or the promoted cluster's members for a node that returns to it.
    fn peer_addresses(&self) -> Vec<String> {
        self.replica.successor().map_or_else(|| self.base.retry_join_addresses(), |it| it.addresses)
    }

    /// A region that has just failed does not get its votes back by itself.
    fn joins_as_replica(&self) -> bool {
        self.base.config.storage.join_as_non_voter
            || (self.replica.successor().is_some() && !self.base.is_tiebreaker())
    }

    fn targets(&self) -> JoinTargets {
        JoinTargets::new(self.peer_addresses())
    }

    async fn send_join(
        &self,
        credential: Credential,
        non_voter: bool,
    ) -> Result<v1::JoinReply, JoinError> {
        let (identity, ports) = (self.replica.tls().clone(), self.base.ports.clone());
        let mut options = JoinOptions::new(identity, ports, credential.secret, FEATURE_LEVEL);
        options.addresses = credential.addresses;
        options.token_id = credential.token_id;
        options.name = self.base.node_name().to_owned();
        options.cluster_addr = self.base.config.cluster_addr.to_string();
        options.api_addr = self.base.config.api_addr.to_string();
        options.non_voter = non_voter;
        options.labels = self.base.config.labels.clone();
        join_cluster(&options).await
    }

    /// Stores the certificate and identity from the leader's reply, and starts Raft.
    async fn become_member(
        &self,
        transition: &Transition<'_>,
        reply: v1::JoinReply,
    ) -> Result<(), Error> {
        self.base.check_not_initializing()?;
        let cluster_id: [u8; 16] = reply
            .cluster_id
            .as_ref()
            .try_into()
            .map_err(|_| Error::internal("the join response has a malformed cluster id"))?;
        self.replica.tls().install(&reply.certificate, &reply.ca_certificate).map_err(internal)?;
        let joined = reply.membership.unwrap_or_default();
        self.replica.set_join_members(joined.members.clone());
        let identity = Identity {
            joined: Some(joined),
            recovery: reply.recovery,
            ..self.replica.new_identity(cluster_id, reply.node_id)
        };
        self.replica.start_new(transition, identity).await?;
        self.clear_pending();
        tracing::info!(node_id = reply.node_id, "this node has joined a cluster");
        Ok(())
    }
}

/// The time between warnings that this node has not joined.
const WARNING_INTERVAL: Duration = Duration::from_secs(10);
/// Short enough that the client of `sys/init` still waits for the response with the keys.
const PEER_CHECK_MAX: Duration = Duration::from_secs(3);
const RETRY_INTERVAL: Duration = Duration::from_millis(250);
const TOKEN_RETRY_INTERVAL: Duration = Duration::from_secs(2);
