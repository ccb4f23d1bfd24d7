//! Classifies failed calls by whether the peer may have executed them.

use std::error::Error as _;
use std::io;

use conclave_raft::PeerError;
use tonic::{Code, ConnectError, Status};

/// A forwarded request got no response.
#[derive(Debug, Clone, thiserror::Error)]
pub enum ForwardError {
    /// The connection failed, so the request was not sent.
    #[error("cannot connect to node {node_id}: {reason}")]
    NotSent {
        /// The peer's ID.
        node_id: u64,
        /// The cause, for the log.
        reason: String,
    },
    /// The peer cannot serve now. Nothing was executed.
    #[error("node {node_id} refused: {reason}")]
    Refused {
        /// The peer's ID.
        node_id: u64,
        /// The cause, for the log.
        reason: String,
    },
    /// The peer does not consider this node a member. Nothing was executed.
    #[error("node {node_id} does not know this node: {reason}")]
    Stranger {
        /// The peer's ID.
        node_id: u64,
        /// The cause, for the log.
        reason: String,
    },
    /// The request may or may not have been executed.
    #[error("node {node_id} did not respond: {reason}")]
    Lost {
        /// The peer's ID.
        node_id: u64,
        /// The cause, for the log.
        reason: String,
    },
}

/// A failed call.
pub(crate) enum Failure {
    /// This node knows no key for the peer.
    NoPin,
    /// A remote or local gRPC status.
    Status(Status),
    /// The call timed out.
    TimedOut,
}

impl Failure {
    /// Whether TCP setup failed because nothing listens on the peer's port.
    pub(crate) fn is_connection_refused(&self) -> bool {
        let Self::Status(status) = self else { return false };
        let causes = std::iter::successors(status.source(), |&error| error.source());
        causes
            .filter_map(|error| error.downcast_ref::<io::Error>())
            .any(|error| error.kind() == io::ErrorKind::ConnectionRefused)
    }

    pub(crate) fn into_peer_error(self, node_id: u64) -> PeerError {
        match self {
            Self::Status(status) if is_refusal(&status) => {
                PeerError::Refused { node_id, reason: status.message().to_owned() }
            }
            Self::Status(status) => PeerError::Unreachable { node_id, reason: reason_of(&status) },
            Self::NoPin => PeerError::Refused { node_id, reason: NO_PIN.to_owned() },
            Self::TimedOut => PeerError::Unreachable { node_id, reason: TIMED_OUT.to_owned() },
        }
    }

    pub(crate) fn into_forward_error(self, node_id: u64) -> ForwardError {
        match self {
            Self::Status(status) if is_non_member_refusal(&status) => {
                ForwardError::Stranger { node_id, reason: status.message().to_owned() }
            }
            Self::Status(status) if is_refusal(&status) => {
                ForwardError::Refused { node_id, reason: status.message().to_owned() }
            }
            Self::Status(status) if is_unconnected(&status) => {
                ForwardError::NotSent { node_id, reason: reason_of(&status) }
            }
            Self::Status(status) => ForwardError::Lost { node_id, reason: reason_of(&status) },
            Self::NoPin => ForwardError::NotSent { node_id, reason: NO_PIN.to_owned() },
            Self::TimedOut => ForwardError::Lost { node_id, reason: TIMED_OUT.to_owned() },
        }
    }
}

/// Whether the peer refused the call. A status from the peer has no source error, unlike one from
/// the local transport.
fn is_refusal(status: &Status) -> bool {
    let refused = matches!(
        status.code(),
        Code::Unavailable
            | Code::PermissionDenied
            | Code::FailedPrecondition
            | Code::ResourceExhausted
            | Code::Unimplemented
            | Code::InvalidArgument
    );
    refused && status.source().is_none()
}

/// Whether the peer rejected this node as a non-member.
fn is_non_member_refusal(status: &Status) -> bool {
    status.code() == Code::PermissionDenied && status.source().is_none()
}

/// Whether TCP or TLS setup failed. Any failure on an established connection is excluded.
fn is_unconnected(status: &Status) -> bool {
    let mut cause = status.source();
    while let Some(error) = cause {
        if error.is::<ConnectError>() {
            return true;
        }
        cause = error.source();
    }
    false
}

/// The message with its causes, because tonic's own is only "transport error".
fn reason_of(status: &Status) -> String {
    let mut reason = status.message().to_owned();
    let mut cause = status.source();
    while let Some(error) = cause {
        let text = error.to_string();
        if !reason.contains(&text) {
            reason = format!("{reason}: {text}");
        }
        cause = error.source();
    }
    reason
}

const NO_PIN: &str = "the membership has no key for it";
const TIMED_OUT: &str = "timed out";
