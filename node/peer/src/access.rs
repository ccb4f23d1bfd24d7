//! Who may say what on the peer port.

use std::net::SocketAddr;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, OnceLock};

use conclave_tls::{NodeIdentity, SpkiPin, TlsError};
use rustls::pki_types::CertificateDer;
use tonic::Status;

use crate::PeerDirectory;
use crate::proof::{EXPORTER_BYTES, EXPORTER_LABEL};

/// What is known of a connection, the same for all its requests.
#[derive(Clone)]
pub(crate) struct Caller {
    /// The key that the caller proved to hold.
    pub(crate) pin: SpkiPin,
    /// Names this TLS session; the same bytes at the other end.
    pub(crate) exporter: [u8; EXPORTER_BYTES],
    /// For the log.
    pub(crate) remote: SocketAddr,
    certificate: Arc<CertificateDer<'static>>,
    /// Whether the challenge of this session was answered by the seal: it is good for one answer.
    pub(crate) seal_answered: Arc<AtomicBool>,
    /// The node id that the cluster's authority signed this certificate for, once looked at.
    signed_for: Arc<OnceLock<Option<u64>>>,
}

/// A kind of message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    /// Also from an id this node has not heard of yet: it may lag behind the membership. Whom an old
    /// cluster admitted after a recovery, `conclave_raft` refuses.
    Raft,
    /// From members that this node knows, only.
    Member,
    /// From every node that the cluster ever let in, so that one that was removed is told. Not under the
    /// id of another member, see [`Access::is_namesake`].
    Greeting,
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
            seal_answered: Arc::default(),
            signed_for: Arc::default(),
        })
    }
}

/// Decides who may speak, from what this node knows.
pub(crate) struct Access {
    directory: Arc<dyn PeerDirectory>,
    identity: Arc<NodeIdentity>,
}

impl Access {
    pub(crate) fn new(directory: Arc<dyn PeerDirectory>, identity: Arc<NodeIdentity>) -> Self {
        Self { directory, identity }
    }

    /// Whether the connection is neither a member's nor that of a node the cluster let in once.
    pub(crate) fn is_stranger(&self, caller: &Caller) -> bool {
        let let_in = |node_id| !self.directory.is_removed(node_id);
        self.directory.member_by_pin(&caller.pin).is_none()
            && !self.signed_for(caller).is_some_and(let_in)
    }

    /// Lets the message pass if its sender, `from`, is the one who holds the connection's key.
    pub(crate) fn check(&self, caller: &Caller, from: u64, kind: Kind) -> Result<(), Status> {
        if self.may_speak(caller, from, kind) {
            return Ok(());
        }
        metrics::counter!("conclave_peer_refused_total").increment(1);
        tracing::debug!(remote = %caller.remote, pin = %caller.pin, from, "peer message refused");
        Err(Status::permission_denied(NOT_A_MEMBER))
    }

    /// Whether the caller was let in under the id that another member has here. A cluster gives an id to one
    /// key only, but after a recovery the old one goes on to give out ids as well.
    pub(crate) fn is_namesake(&self, caller: &Caller, from: u64) -> bool {
        self.directory.is_member(from)
            && self.directory.member_by_pin(&caller.pin) != Some(from)
            && self.signed_for(caller) == Some(from)
    }

    /// A key that this node knows under one id may have been let in again under another since.
    fn may_speak(&self, caller: &Caller, from: u64, kind: Kind) -> bool {
        if self.directory.member_by_pin(&caller.pin) == Some(from) {
            return true;
        }
        let let_in = || !self.directory.is_member(from) && self.signed_for(caller) == Some(from);
        match kind {
            Kind::Member => false,
            Kind::Greeting => let_in(),
            Kind::Raft => !self.directory.is_removed(from) && let_in(),
        }
    }

    /// Verified once for each connection, not for each message: it is a signature check.
    fn signed_for(&self, caller: &Caller) -> Option<u64> {
        if let Some(known) = caller.signed_for.get() {
            return *known;
        }
        // Without an authority there is nothing to remember yet.
        self.identity.authority()?;
        *caller.signed_for.get_or_init(|| self.identity.fellow(&caller.certificate))
    }
}

const NOT_A_MEMBER: &str =
    "the caller's key is not that of the member it claims to be; join the node to this cluster";
