//! How this node joins a cluster that exists.

use std::sync::Arc;
use std::time::Duration;

use conclave_core::{Error, ErrorCode};
use conclave_gateway::JoinRequest;
use conclave_proto::v1;
use conclave_store::identity::Identity;
use serde_json::json;
use zeroize::Zeroizing;

use super::Node;
use super::ceremony_log::{fields, join_fields};
use super::join_bound::JoinBound;
use super::phase::Phase;
use super::seal::from_disk_error;
use crate::commands::rejoin::TOKEN_FILE;
use crate::peer::{JoinParams, JoinToken, PeerStatus, join, peer_status};

/// Where to join and what proves that this node may.
pub(super) struct Invitation {
    pub(super) addresses: Vec<String>,
    pub(super) token_id: Vec<u8>,
    pub(super) secret: Zeroizing<Vec<u8>>,
}

/// Whose word a request to join is.
#[derive(Clone, Copy)]
enum Origin {
    /// Anybody's: no token is asked for.
    Api,
    /// That of whoever may write this node's files.
    Files,
}

impl Node {
    /// Joins as a client asks for it.
    pub(super) async fn join_by_request(&self, request: JoinRequest) -> Result<(), Error> {
        let trail = self.begin_ceremony("sys/storage/raft/join", join_fields(&request)).await?;
        let joined = self.join_cluster(request, Origin::Api).await;
        trail.end(joined.as_ref().map(|()| fields(json!({"joined": true})))).await;
        joined
    }

    /// Joins by the token of `request`, or by the join secret of the configuration; without either,
    /// learns what seals the cluster, and joins once that opens: to its static key, or to shares.
    async fn join_cluster(&self, request: JoinRequest, origin: Origin) -> Result<(), Error> {
        let _one = self.transition.lock().await;
        if !matches!(self.phase(), Phase::Alone) {
            return self.join_again();
        }
        let Some(invitation) = self.invitation(&request, origin)? else {
            self.be_invited_by(self.addresses_for(&request)?, request.non_voter).await?;
            // A node that cannot join there is not to wait for that cluster, and refuse to found another.
            return self.answer_by_itself().await.inspect_err(|_| self.forget_invitation());
        };
        let reply = join(&self.join_params(invitation, request.non_voter)).await;
        let refusal = |error| self.join_bound().refusal(&error, ErrorCode::InvalidRequest);
        self.become_member(reply.map_err(refusal)?).await
    }

    /// A repeated join succeeds and changes nothing, as provisioning scripts expect. A node that was
    /// initialized as a cluster of its own has joined nothing, and is told so.
    fn join_again(&self) -> Result<(), Error> {
        let phase = self.phase();
        if let Phase::Out(outside) = &phase {
            return Err(outside.refusal());
        }
        let has_joined = self.identities.load().is_some_and(|identity| identity.joined.is_some());
        if has_joined || phase.running().is_some_and(|one| one.raft.status().members.len() > 1) {
            return Ok(());
        }
        Err(Error::invalid(
            "this node belongs to a cluster already: it was initialized as a cluster of its own; to join another cluster, start it with an empty data directory",
        ))
    }

    /// Joins by the token that `conclaved rejoin --token` left, for as long as it may be good for.
    async fn join_by_left_token(&self) {
        let path = self.config.storage.path.join(TOKEN_FILE);
        let Ok(token) = std::fs::read_to_string(&path).map(Zeroizing::new) else { return };
        while matches!(self.phase(), Phase::Alone) && self.identities.load().is_none() {
            let request = JoinRequest { token: Some((*token).clone()), ..JoinRequest::default() };
            match self.join_cluster(request, Origin::Files).await {
                Ok(()) => break,
                Err(error) if error.code == ErrorCode::PermissionDenied => {
                    tracing::error!(%error, "the stored join token was rejected");
                    break;
                }
                Err(error) => tracing::warn!(%error, "not joined yet"),
            }
            self.ports.clock.sleep(TOKEN_RETRY_INTERVAL).await;
        }
        if let Err(error) = std::fs::remove_file(&path) {
            tracing::warn!(%error, "cannot remove the used join token");
        }
    }

    /// Keeps trying the configured peers until this node belongs to a cluster.
    pub(super) async fn join_configured_peers(&self) {
        self.join_by_left_token().await;
        if self.config.storage.retry_join.is_empty() {
            return;
        }
        if self.join_secret.is_none() {
            self.wait_for_the_seal().await;
            return;
        }
        let mut report_at = self.ports.clock.monotonic() + REPORT_INTERVAL;
        while matches!(self.phase(), Phase::Alone) && self.identities.load().is_none() {
            let request = JoinRequest {
                non_voter: self.config.storage.join_as_non_voter,
                ..JoinRequest::default()
            };
            if let Err(error) = self.join_cluster(request, Origin::Files).await {
                let now = self.ports.clock.monotonic();
                if now < report_at {
                    tracing::debug!(%error, "not joined yet");
                } else {
                    report_at = now + REPORT_INTERVAL;
                    tracing::warn!(%error, "not joined yet; retrying");
                }
            }
            self.ports.clock.sleep(RETRY_INTERVAL).await;
        }
    }

    /// Two clusters must not grow where one was meant.
    pub(super) async fn refuse_if_a_peer_is_initialised(&self) -> Result<(), Error> {
        if let Some(name) = self.cluster_waited_for() {
            return Err(Error::invalid(format!(
                "this node is waiting to join the cluster {name}: unseal it with that cluster's shares, or restart it without retry_join to initialize a new cluster"
            )));
        }
        for address in self.retry_join_addresses() {
            match peer_status(&self.tls, &self.ports, &address).await {
                PeerStatus::Alone => {}
                PeerStatus::Initialised => {
                    return Err(Error::invalid(format!(
                        "the configured peer {address} is already initialized: join its cluster instead of initializing a new one"
                    )));
                }
                // The founder of a cluster is often the first to start.
                PeerStatus::Silent => tracing::warn!(
                    address,
                    "a configured peer does not respond: if it is already initialized, this creates a second cluster"
                ),
            }
        }
        Ok(())
    }

    pub(super) fn retry_join_addresses(&self) -> Vec<String> {
        let peers = &self.config.storage.retry_join;
        peers.iter().map(|peer| peer.leader_cluster_addr.to_string()).collect()
    }

    pub(super) fn join_bound(&self) -> JoinBound {
        JoinBound::of(self.retry_join_addresses())
    }

    /// None where only the seal's answer can let this node in.
    fn invitation(
        &self,
        request: &JoinRequest,
        origin: Origin,
    ) -> Result<Option<Invitation>, Error> {
        if let Some(text) = &request.token {
            let token = JoinToken::decode(text).map_err(|e| Error::invalid(e.to_string()))?;
            let named = match &request.leader_cluster_addr {
                Some(address) => vec![address.clone()],
                None => token.addresses,
            };
            let addresses = match origin {
                Origin::Api => self.join_bound().addresses(named)?,
                Origin::Files => named,
            };
            return Ok(Some(Invitation { addresses, token_id: token.id, secret: token.secret }));
        }
        let Some(secret) = self.join_secret.clone() else { return Ok(None) };
        let addresses = self.addresses_for(request)?;
        Ok(Some(Invitation { addresses, token_id: Vec::new(), secret }))
    }

    /// Whom to ask where no token says so.
    fn addresses_for(&self, request: &JoinRequest) -> Result<Vec<String>, Error> {
        self.join_bound().addresses(Vec::from_iter(request.leader_cluster_addr.clone()))
    }

    pub(super) fn join_params(&self, invitation: Invitation, non_voter: bool) -> JoinParams {
        JoinParams {
            identity: self.tls.clone(),
            ports: self.ports.clone(),
            addresses: invitation.addresses,
            token_id: invitation.token_id,
            secret: invitation.secret,
            name: self.config.storage.node_name.as_str().to_owned(),
            cluster_addr: self.config.cluster_addr.to_string(),
            api_addr: self.config.api_addr.to_string(),
            non_voter,
        }
    }

    /// Keeps what the cluster answered and begins to take part. The caller holds the transition lock.
    pub(super) async fn become_member(&self, reply: v1::JoinReply) -> Result<(), Error> {
        self.check_not_initializing()?;
        let cluster_id: [u8; 16] = reply
            .cluster_id
            .as_ref()
            .try_into()
            .map_err(|_| Error::internal("the join response has a malformed cluster id"))?;
        self.tls
            .install(&reply.certificate, &reply.ca_certificate)
            .map_err(|error| Error::internal(error.to_string()))?;
        let joined = reply.membership.unwrap_or_default();
        self.known_members.store(Arc::new(joined.members.clone()));
        let identity = Identity {
            joined: Some(joined),
            recovery: reply.recovery,
            ..self.make_identity(cluster_id, reply.node_id)
        };
        self.identities.save(&identity).map_err(from_disk_error)?;
        let running = self.start_new(identity).await.map_err(|e| self.end_for(&e))?;
        self.set_phase(Phase::Sealed(running));
        self.forget_invitation();
        tracing::info!(node_id = reply.node_id, "this node has joined a cluster");
        Ok(())
    }
}

/// Between two lines in the log that say why this node has not joined.
const REPORT_INTERVAL: Duration = Duration::from_secs(10);
const RETRY_INTERVAL: Duration = Duration::from_millis(250);
const TOKEN_RETRY_INTERVAL: Duration = Duration::from_secs(2);
