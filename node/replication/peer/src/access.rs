//! Authorization of messages on the peer port.

use std::net::SocketAddr;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, OnceLock};

use conclave_tls::{NodeIdentity, SpkiPin, TlsError};
use rustls::pki_types::CertificateDer;
use tonic::Status;

use crate::PeerDirectory;
use crate::proof::{EXPORTER_BYTES, EXPORTER_LABEL};

/// The authenticated properties of a connection.
#[derive(Clone)]
pub(crate) struct Caller {
    /// The pin of the client's key.
    pub(crate) pin: SpkiPin,
    /// The TLS exporter value, which identifies the session at both ends.
    pub(crate) exporter: [u8; EXPORTER_BYTES],
    /// The client's address.
    pub(crate) remote: SocketAddr,
    certificate: Arc<CertificateDer<'static>>,
    /// Whether the session's single-use seal challenge has been used.
    pub(crate) seal_challenge_used: Arc<AtomicBool>,
    /// The cached node ID from the client's certificate.
    certified_id: Arc<OnceLock<Option<u64>>>,
}

/// The authorization class of a message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    /// A Raft RPC. It is also allowed from an unknown ID that the cluster CA certified, because the
    /// local membership may lag. `conclave_raft` rejects nodes that the old cluster admitted after
    /// a recovery.
    Raft,
    /// A request that is allowed only from known members.
    Member,
    /// A start-up handshake. It is allowed from any node ever admitted, so that the node can learn
    /// of its removal, unless another member has its ID.
    Handshake,
}

impl Caller {
    pub(crate) fn of_session(
        session: &rustls::ServerConnection,
        remote: SocketAddr,
    ) -> Result<Self, TlsError> {
        let certificate = session
            .peer_certificates()
            .and_then(|chain| chain.first())
            .ok_or_else(|| TlsError::Certificate("none was presented".to_owned()))?;
        let exporter = session
            .export_keying_material([0; EXPORTER_BYTES], EXPORTER_LABEL, None)
            .map_err(|error| TlsError::Configuration(error.to_string()))?;
        Ok(Self {
            pin: SpkiPin::of_certificate(certificate)?,
            exporter,
            remote,
            certificate: Arc::new(certificate.clone().into_owned()),
            seal_challenge_used: Arc::default(),
            certified_id: Arc::default(),
        })
    }
}

/// Authorizes callers against the local membership.
pub(crate) struct Access {
    directory: Arc<dyn PeerDirectory>,
    identity: Arc<NodeIdentity>,
}

impl Access {
    pub(crate) fn new(directory: Arc<dyn PeerDirectory>, identity: Arc<NodeIdentity>) -> Self {
        Self { directory, identity }
    }

    /// Whether the caller is neither a member nor a certified node that may have just been
    /// admitted.
    pub(crate) fn is_non_member(&self, caller: &Caller) -> bool {
        let is_admitted = |node_id| !self.directory.is_removed(node_id);
        self.directory.member_by_pin(&caller.pin).is_none()
            && !self.certified_id(caller).is_some_and(is_admitted)
    }

    pub(crate) fn is_member_key(&self, pin: &SpkiPin) -> bool {
        self.directory.member_by_pin(pin).is_some()
    }

    /// Checks that the connection's key belongs to the sender `from`.
    pub(crate) fn check(&self, caller: &Caller, from: u64, kind: Kind) -> Result<(), Status> {
        if self.may_send(caller, from, kind) {
            return Ok(());
        }
        metrics::counter!("conclave_peer_refused_total").increment(1);
        tracing::debug!(remote = %caller.remote, pin = %caller.pin, from, "peer message refused");
        Err(Status::permission_denied(NOT_A_MEMBER))
    }

    /// Checks that the caller is or was a member, under any ID.
    pub(crate) fn check_ever_admitted(&self, caller: &Caller) -> Result<(), Status> {
        let id = self.directory.member_by_pin(&caller.pin).or_else(|| self.certified_id(caller));
        id.map(drop).ok_or_else(|| Status::permission_denied(NOT_A_MEMBER))
    }

    /// Whether the caller's ID belongs to another member. After a recovery, the old and the new
    /// cluster can allocate the same ID.
    pub(crate) fn has_conflicting_id(&self, caller: &Caller, from: u64) -> bool {
        self.directory.is_member(from)
            && self.directory.member_by_pin(&caller.pin) != Some(from)
            && self.certified_id(caller) == Some(from)
    }

    /// Whether the caller may send as `from`. The certificate counts even if the key is known under
    /// another ID, because the node may have rejoined.
    fn may_send(&self, caller: &Caller, from: u64, kind: Kind) -> bool {
        if self.directory.member_by_pin(&caller.pin) == Some(from) {
            return true;
        }
        let is_admitted =
            || !self.directory.is_member(from) && self.certified_id(caller) == Some(from);
        match kind {
            Kind::Member => false,
            Kind::Handshake => is_admitted(),
            Kind::Raft => !self.directory.is_removed(from) && is_admitted(),
        }
    }

    /// The node ID for which the cluster CA certified the caller. It is cached per connection,
    /// because it takes a signature verification.
    fn certified_id(&self, caller: &Caller) -> Option<u64> {
        if self.directory.accepts_only_members() {
            return None;
        }
        if let Some(known) = caller.certified_id.get() {
            return *known;
        }
        // Cache nothing until the CA is known.
        self.identity.authority()?;
        *caller.certified_id.get_or_init(|| self.identity.peer_node_id(&caller.certificate))
    }
}

const NOT_A_MEMBER: &str =
    "the caller's key is not that of the member it claims to be; join the node to this cluster";
