//! The join handshake: the cluster proves knowledge of the secret first, then the joining node.
//!
//! ```text
//! joiner                                              member (TLS 1.3, both pins known)
//!   Hello { token id, nonce }            ──→
//!                                        ←──  Challenge { cluster proof, nonce }
//!   verifies, or stops here
//!   Join { token id, node proof, CSR, … } ──→  verifies, and that the CSR's key is the session's
//!                                        ←──  JoinReply { id, certificate, authority, members }
//! ```
//!
//! An impostor at a member's address therefore never receives a proof.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use conclave_ports::Ports;
use conclave_proto::v1;
use conclave_proto::v1::join_client::JoinClient;
use conclave_proto::v1::join_server::Join;
use conclave_system::{Address, ApiAddr, NodeName};
use conclave_tls::{CaCertificate, Expect, NodeIdentity, SpkiPin, request_pin};
use conclave_topology::Labels;
use rustls::pki_types::CertificateDer;
use tonic::transport::Channel;
use tonic::{Code, Request, Response, Status};
use zeroize::Zeroizing;

use crate::access::Caller;
use crate::connect::{HELLO_TIMEOUT, dial, single_channel};
use crate::proof::{EXPORTER_BYTES, EXPORTER_LABEL, Nonce, Session};
use crate::seal_challenge::{SEAL_ANSWER_ID, into_reply};
use crate::service::caller_of;
use crate::token::TOKEN_ID_BYTES_MAX;
use crate::{JoinRefusal, PeerHandler, metadata};

/// A join request with a valid proof, from a connection that uses the key in its CSR.
pub struct VerifiedJoin {
    request: v1::JoinRequest,
    pin: SpkiPin,
    labels: Labels,
}

impl VerifiedJoin {
    /// The request, with its names, addresses and CSR validated.
    #[must_use]
    pub fn request(&self) -> &v1::JoinRequest {
        &self.request
    }

    /// The joining node's labels.
    #[must_use]
    pub fn labels(&self) -> &Labels {
        &self.labels
    }

    /// The pin of the key in the CSR.
    #[must_use]
    pub fn pin(&self) -> SpkiPin {
        self.pin
    }
}

/// The server side of the join handshake, which runs on cluster members.
pub(crate) struct JoinService {
    pub(crate) handler: Arc<dyn PeerHandler>,
    pub(crate) pin: SpkiPin,
    /// The key for [`Session::derive_cluster_nonce`].
    pub(crate) process_key: [u8; 32],
}

#[tonic::async_trait]
impl Join for JoinService {
    async fn show_seal(
        &self,
        request: Request<v1::ShowSealRequest>,
    ) -> Result<Response<v1::ShowSealReply>, Status> {
        // A node that is misconfigured would decrypt the root key before its join is refused.
        if metadata::decode_show_seal(&request)
            .is_some_and(|name| self.handler.expects_tiebreaker(&name))
        {
            return Err(Status::permission_denied(JoinRefusal::EXPECTS_TIEBREAKER));
        }
        let record = self.handler.show_seal().map_err(refusal_status)?;
        Ok(Response::new(into_reply(record)))
    }

    async fn hello(
        &self,
        request: Request<v1::JoinHello>,
    ) -> Result<Response<v1::JoinChallenge>, Status> {
        let session = self.session(&caller_of(&request)?);
        let hello = request.into_inner();
        let nonce = nonce_of(&hello.nonce)?;
        let secret = self.secret(&hello.token_id).await?;
        Ok(Response::new(v1::JoinChallenge {
            proof: session.cluster_proof(&secret, &nonce).to_vec().into(),
            nonce: self.cluster_nonce(&session, &hello.token_id, &nonce).to_vec().into(),
        }))
    }

    async fn join(
        &self,
        request: Request<v1::JoinRequest>,
    ) -> Result<Response<v1::JoinReply>, Status> {
        let caller = caller_of(&request)?;
        let (request, labels) = metadata::decode_join(request);
        let session = self.session(&caller);
        let nonce = nonce_of(&request.nonce)?;
        if request.token_id == SEAL_ANSWER_ID
            && caller.seal_challenge_used.swap(true, Ordering::Relaxed)
        {
            return Err(Status::unauthenticated(
                "this challenge was already used; request a new one on a new connection",
            ));
        }
        let secret = self.secret(&request.token_id).await?;
        let cluster_nonce = self.cluster_nonce(&session, &request.token_id, &nonce);
        if !session.verify_node_proof(&request.proof, &secret, &nonce, &cluster_nonce) {
            tracing::warn!(remote = %caller.remote, "a node that tried to join did not know the secret");
            return Err(Status::unauthenticated("the proof is wrong; check the join secret"));
        }
        check_request(&request, caller.pin)?;
        let join = VerifiedJoin { request, pin: caller.pin, labels };
        self.handler.admit(join).await.map(Response::new).map_err(refusal_status)
    }
}

impl JoinService {
    fn session(&self, caller: &Caller) -> Session {
        Session { exporter: caller.exporter, cluster_pin: self.pin, joiner_pin: caller.pin }
    }

    fn cluster_nonce(&self, session: &Session, token_id: &[u8], joiner: &Nonce) -> Nonce {
        session.derive_cluster_nonce(&self.process_key, token_id, joiner)
    }

    async fn secret(&self, token_id: &[u8]) -> Result<Zeroizing<Vec<u8>>, Status> {
        if token_id.len() > TOKEN_ID_BYTES_MAX {
            return Err(refusal_status(JoinRefusal::UnknownToken));
        }
        self.handler.join_secret(token_id).await.map_err(refusal_status)
    }
}

/// Validates the fields of an authenticated request.
fn check_request(request: &v1::JoinRequest, pin: SpkiPin) -> Result<(), Status> {
    let invalid = |what: &str| Err(Status::invalid_argument(what.to_owned()));
    if NodeName::parse(&request.name).is_none() {
        return invalid("the node's name is not valid; use letters, digits, `-`, `_` or `.`");
    }
    check_addresses(&request.cluster_addr, &request.api_addr)?;
    match request_pin(&request.csr) {
        Ok(csr_pin) if csr_pin == pin => Ok(()),
        Ok(_) => invalid("the certificate request is for another key than the connection's"),
        Err(error) => invalid(&error.to_string()),
    }
}

/// Checks the addresses that a node advertises.
pub(crate) fn check_addresses(cluster_addr: &str, api_addr: &str) -> Result<(), Status> {
    let invalid = |what: &str| Err(Status::invalid_argument(what.to_owned()));
    if Address::parse(cluster_addr).is_none_or(|address| address.is_unspecified()) {
        return invalid("the node's cluster address is not host:port; set `cluster_addr`");
    }
    if ApiAddr::parse(api_addr).is_none() {
        return invalid("the node's API address is not a URL; set `api_addr`");
    }
    Ok(())
}

fn nonce_of(bytes: &[u8]) -> Result<Nonce, Status> {
    bytes.try_into().map_err(|_| Status::invalid_argument("a nonce must be 32 bytes long"))
}

fn refusal_status(refusal: JoinRefusal) -> Status {
    match refusal {
        JoinRefusal::NotLeader(leader) => {
            let text = "this node is not the leader; send the request to the leader";
            metadata::encode_redirect(Status::failed_precondition(text), leader)
        }
        JoinRefusal::UnknownToken => {
            Status::unauthenticated("the join token is unknown, used or expired")
        }
        JoinRefusal::NotReady(reason) => Status::unavailable(reason),
        JoinRefusal::Refused(reason) => Status::permission_denied(reason),
    }
}

/// The parameters of a joining node.
#[non_exhaustive]
pub struct JoinOptions {
    /// The node's key.
    pub identity: Arc<NodeIdentity>,
    /// The source of nonces and timers.
    pub ports: Ports,
    /// The peer listeners to try in order, as `host:port`.
    pub addresses: Vec<String>,
    /// The join token's ID, [`SEAL_ANSWER_ID`], or empty for the shared join secret.
    pub token_id: Vec<u8>,
    /// The secret to prove.
    pub secret: Zeroizing<Vec<u8>>,
    /// The node's name.
    pub name: String,
    /// The node's peer listener, as `host:port`.
    pub cluster_addr: String,
    /// The URL of the node's API listener.
    pub api_addr: String,
    /// Join as a learner that never votes.
    pub non_voter: bool,
    /// The highest feature level that the node supports.
    pub feature_level: u32,
    /// The node's region and zone.
    pub labels: Labels,
}

impl JoinOptions {
    /// Creates the options of a voter without labels. The caller must set the name and addresses.
    pub fn new(
        identity: Arc<NodeIdentity>,
        ports: Ports,
        secret: Zeroizing<Vec<u8>>,
        feature_level: u32,
    ) -> Self {
        Self {
            identity,
            ports,
            addresses: Vec::new(),
            token_id: Vec::new(),
            secret,
            name: String::new(),
            cluster_addr: String::new(),
            api_addr: String::new(),
            non_voter: false,
            feature_level,
            labels: Labels::default(),
        }
    }
}

/// Why a node could not join.
#[derive(Debug, thiserror::Error)]
pub enum JoinError {
    /// A join token cannot be read.
    #[error(
        "the join token is not usable: {0}; create a new one with `conclave operator join-token`"
    )]
    Token(&'static str),
    /// The join secret cannot be read.
    #[error(
        "the join secret in {path} is not usable ({reason}); it must hold at least 256 random bits in hex or base64"
    )]
    SecretFile {
        /// The file.
        path: PathBuf,
        /// The cause.
        reason: String,
    },
    /// No address was given.
    #[error("there is no address to join; give one, or set `retry_join`")]
    NoAddress,
    /// The peer did not respond.
    #[error(
        "{address} cannot be reached ({reason}); check the address, and that its node is running"
    )]
    Unreachable {
        /// The peer's address.
        address: String,
        /// The cause.
        reason: String,
    },
    /// The peer did not prove that it knows the secret.
    #[error(
        "the node at {address} does not know this join secret; check that both have the same, and that the address is a member's"
    )]
    NotTheCluster {
        /// The peer's address.
        address: String,
    },
    /// The peer rejected the secret or token.
    #[error(
        "the node at {address} did not accept this node ({reason}); create a new join token, or check the join secret"
    )]
    NotAccepted {
        /// The peer's address.
        address: String,
        /// The peer's message.
        reason: String,
    },
    /// The peer refused permanently.
    #[error("the node at {address} refused this node: {reason}")]
    Refused {
        /// The peer's address.
        address: String,
        /// The peer's message.
        reason: String,
    },
    /// The peer is temporarily unable to admit nodes.
    #[error("the node at {address} cannot admit nodes now ({reason}); try again")]
    NotReady {
        /// The peer's address.
        address: String,
        /// The peer's message.
        reason: String,
    },
    /// The leader could not be found.
    #[error("{address} is not the leader, and no leader was found; try again once one is elected")]
    NoLeader {
        /// The last address tried.
        address: String,
    },
    /// The response is invalid.
    #[error(
        "the node at {address} sent an invalid response ({reason}); check that it runs the same version"
    )]
    BadAnswer {
        /// The peer's address.
        address: String,
        /// The cause.
        reason: String,
    },
    /// This node could not create its CSR.
    #[error(
        "this node's certificate request could not be made ({0}); check the files in its `tls` directory"
    )]
    OwnKey(String),
}

/// Tries each address, follows redirects to the leader and validates its reply. The caller stores
/// the reply, installs the certificate and starts Raft.
///
/// # Errors
/// The most informative error, if all addresses fail.
pub async fn join_cluster(options: &JoinOptions) -> Result<v1::JoinReply, JoinError> {
    let mut errors = Vec::new();
    for address in &options.addresses {
        match join_through(options, address).await {
            Ok(reply) => return Ok(reply),
            Err(error) => errors.push(error),
        }
    }
    Err(most_informative(errors).unwrap_or(JoinError::NoAddress))
}

/// Selects the first of the most informative errors from several peers.
#[must_use]
pub fn most_informative(errors: Vec<JoinError>) -> Option<JoinError> {
    errors.into_iter().min_by_key(ErrorRank::of)
}

/// Error classes, most informative first.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum ErrorRank {
    Permanent,
    Temporary,
    Unreachable,
    /// The peer is uninitialized. That is common, since the configured peers may include this node.
    NoMember,
}

impl ErrorRank {
    fn of(error: &JoinError) -> Self {
        match error {
            // A seal record request reports every refusal as `NotReady`.
            JoinError::Refused { reason, .. } | JoinError::NotReady { reason, .. }
                if reason == JoinRefusal::ALONE =>
            {
                Self::NoMember
            }
            JoinError::Unreachable { .. } => Self::Unreachable,
            JoinError::NotReady { .. } | JoinError::NoLeader { .. } => Self::Temporary,
            _ => Self::Permanent,
        }
    }
}

/// Tries one address, following leader redirects.
async fn join_through(options: &JoinOptions, address: &str) -> Result<v1::JoinReply, JoinError> {
    let (mut address, mut member) = (address.to_owned(), None);
    for _hop in 0..=HOPS_MAX {
        let attempt = Attempt::connect(options, &address).await;
        match attempt.map_err(|error| after_redirect(error, member.take()))?.run().await? {
            Outcome::Joined(reply) => return Ok(*reply),
            Outcome::Redirect(leader) => member = Some(std::mem::replace(&mut address, leader)),
        }
    }
    Err(JoinError::NoLeader { address })
}

/// Explains a failed connection to the leader that `member` has named. Relays carry only the
/// connections of members.
fn after_redirect(error: JoinError, member: Option<String>) -> JoinError {
    match (error, member) {
        (JoinError::Unreachable { address: leader, reason }, Some(address)) => {
            let rule = JoinRefusal::NO_LINK_TO_LEADER;
            JoinError::NotReady {
                address,
                reason: format!("{rule}; the leader {leader}: {reason}"),
            }
        }
        (error, _) => error,
    }
}

enum Outcome {
    Joined(Box<v1::JoinReply>),
    Redirect(String),
}

/// The handshake with one node, over one TLS session.
struct Attempt<'a> {
    options: &'a JoinOptions,
    address: &'a str,
    session: Session,
    client: JoinClient<Channel>,
}

impl<'a> Attempt<'a> {
    async fn connect(options: &'a JoinOptions, address: &'a str) -> Result<Self, JoinError> {
        let unreachable =
            |reason: String| JoinError::Unreachable { address: address.to_owned(), reason };
        let dialed = dial(&options.identity, &options.ports, address, Expect::AnyoneWhoProvesLater);
        let connection = dialed.await.map_err(|error| unreachable(error.to_string()))?;
        let session = session_of(connection.get_ref().1, options.identity.pin())
            .ok_or_else(|| unreachable("it presented no certificate".to_owned()))?;
        let client = JoinClient::new(single_channel(connection));
        Ok(Self { options, address, session, client })
    }

    async fn run(mut self) -> Result<Outcome, JoinError> {
        let nonce: Nonce = self.options.ports.random();
        let challenge = match self.hello(&nonce).await {
            Ok(challenge) => challenge,
            Err(status) => return self.handle_refusal(&status),
        };
        let cluster_nonce = self.verify(&challenge, &nonce)?;
        match self.prove(&nonce, &cluster_nonce).await? {
            Ok(reply) => self.check_reply(reply).map(|reply| Outcome::Joined(Box::new(reply))),
            Err(status) => self.handle_refusal(&status),
        }
    }

    async fn hello(&mut self, nonce: &Nonce) -> Result<v1::JoinChallenge, Status> {
        let hello = v1::JoinHello {
            token_id: self.options.token_id.clone().into(),
            nonce: nonce.to_vec().into(),
        };
        let response = self.options.ports.within(HELLO_TIMEOUT, self.client.hello(hello)).await;
        response.map_err(|_| timed_out())?.map(Response::into_inner)
    }

    /// Verifies the cluster's proof before this node sends its own.
    fn verify(&self, challenge: &v1::JoinChallenge, nonce: &Nonce) -> Result<Nonce, JoinError> {
        let known =
            self.session.verify_cluster_proof(&challenge.proof, &self.options.secret, nonce);
        match challenge.nonce.as_ref().try_into() {
            Ok(cluster_nonce) if known => Ok(cluster_nonce),
            _ => Err(JoinError::NotTheCluster { address: self.address.to_owned() }),
        }
    }

    async fn prove(
        &mut self,
        nonce: &Nonce,
        cluster_nonce: &Nonce,
    ) -> Result<Result<v1::JoinReply, Status>, JoinError> {
        let options = self.options;
        let csr = options
            .identity
            .make_csr(&options.name)
            .map_err(|error| JoinError::OwnKey(error.to_string()))?;
        let proof = self.session.node_proof(&options.secret, nonce, cluster_nonce);
        let request = v1::JoinRequest {
            token_id: options.token_id.clone().into(),
            proof: proof.to_vec().into(),
            nonce: nonce.to_vec().into(),
            name: options.name.clone(),
            cluster_addr: options.cluster_addr.clone(),
            api_addr: options.api_addr.clone(),
            csr: csr.into(),
            non_voter: options.non_voter,
            feature_level: options.feature_level,
        };
        let request = metadata::encode_join(request, &options.labels);
        let response = options.ports.within(JOIN_TIMEOUT, self.client.join(request)).await;
        Ok(response.unwrap_or_else(|_| Err(timed_out())).map(Response::into_inner))
    }

    /// The certificate must match this node's key and ID, and the CA in the reply.
    fn check_reply(&self, reply: v1::JoinReply) -> Result<v1::JoinReply, JoinError> {
        let bad =
            |reason: String| JoinError::BadAnswer { address: self.address.to_owned(), reason };
        let certificate = CertificateDer::from(reply.certificate.to_vec());
        let authority =
            CaCertificate::from_der(&reply.ca_certificate).map_err(|e| bad(e.to_string()))?;
        let certified_id = authority.node_id_of(&certificate).map_err(|e| bad(e.to_string()))?;
        let pin = SpkiPin::of_certificate(&certificate).map_err(|e| bad(e.to_string()))?;
        if certified_id != reply.node_id || pin != self.options.identity.pin() {
            return Err(bad("its certificate is another node's".to_owned()));
        }
        Ok(reply)
    }

    fn handle_refusal(&self, status: &Status) -> Result<Outcome, JoinError> {
        let address = self.address.to_owned();
        let reason = status.message().to_owned();
        match status.code() {
            Code::FailedPrecondition => match metadata::decode_redirect(status) {
                Some(leader) => Ok(Outcome::Redirect(leader.to_string())),
                None => Err(JoinError::NoLeader { address }),
            },
            Code::Unauthenticated => Err(JoinError::NotAccepted { address, reason }),
            Code::PermissionDenied | Code::InvalidArgument => {
                Err(JoinError::Refused { address, reason })
            }
            Code::Unavailable => Err(JoinError::NotReady { address, reason }),
            _ => Err(JoinError::Unreachable { address, reason }),
        }
    }
}

fn session_of(tls: &rustls::ClientConnection, joiner_pin: SpkiPin) -> Option<Session> {
    let certificate = tls.peer_certificates()?.first()?;
    let exporter = tls.export_keying_material([0; EXPORTER_BYTES], EXPORTER_LABEL, None).ok()?;
    Some(Session { exporter, cluster_pin: SpkiPin::of_certificate(certificate).ok()?, joiner_pin })
}

fn timed_out() -> Status {
    Status::deadline_exceeded("timed out")
}

const HOPS_MAX: usize = 3;
/// Covers two commits, for the ID and the membership change, and the time to catch up.
const JOIN_TIMEOUT: Duration = Duration::from_secs(30);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_most_informative_error_is_chosen_in_any_order() {
        let by_rank = || {
            let address = || "one:8201".to_owned();
            vec![
                JoinError::Refused { address: address(), reason: "no".to_owned() },
                JoinError::NotReady { address: address(), reason: "later".to_owned() },
                JoinError::Unreachable { address: address(), reason: "silence".to_owned() },
                JoinError::NotReady { address: address(), reason: JoinRefusal::ALONE.to_owned() },
            ]
        };
        for (rank, expected) in by_rank().iter().enumerate() {
            for rotation in 0..by_rank().len() - rank {
                let mut errors = by_rank().split_off(rank);
                errors.rotate_left(rotation);
                assert_eq!(most_informative(errors).unwrap().to_string(), expected.to_string());
            }
        }
        assert!(most_informative(Vec::new()).is_none());
    }
}
