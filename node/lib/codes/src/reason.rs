//! The causes of errors that callers must tell apart within one code.
//!
//! Vault and Conclave 0.2.0 identify them only by a fixed phrase in the message, so those phrases
//! are part of the protocol. The server builds its messages from this table, and callers decide on
//! a [`Reason`], never on a message.

use std::fmt;

use crate::ErrorCode;

/// The specific cause of an error. It displays as its fixed phrase.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Reason {
    /// The route exists, but the object does not.
    MissingObject,
    /// No mount or system route serves the path.
    MissingRoute,
    /// The token is unknown, revoked or expired, as opposed to lacking a capability.
    InvalidToken,
    /// The mount does not exist, or the token has no access to it.
    HiddenMount,
    /// The node is sealed, as opposed to starting or having a sealed namespace.
    NodeSealed,
    /// A PKI issuer has no CRL.
    MissingCrl,
    /// A node reports that it could not confirm a write, as opposed to its response being lost.
    UnconfirmedWrite,
}

impl Reason {
    const ALL: [Self; 7] = [
        Self::MissingObject,
        Self::MissingRoute,
        Self::InvalidToken,
        Self::HiddenMount,
        Self::NodeSealed,
        Self::MissingCrl,
        Self::UnconfirmedWrite,
    ];

    /// Decodes the reason of an error from a peer, which may be Vault or an older node.
    pub fn from_wire(code: ErrorCode, message: &str) -> Option<Self> {
        Self::ALL.into_iter().filter(|reason| reason.code() == code).find(|reason| match reason {
            Self::MissingObject | Self::NodeSealed => message == reason.phrase(),
            _ => message.contains(reason.phrase()),
        })
    }

    /// The code of the errors with this reason.
    pub const fn code(self) -> ErrorCode {
        self.row().0
    }

    /// The part of the message that identifies the reason. It never changes.
    pub const fn phrase(self) -> &'static str {
        self.row().1
    }

    const fn row(self) -> (ErrorCode, &'static str) {
        use ErrorCode::{Internal, NotFound, OutcomeUnknown, PermissionDenied, Sealed};
        match self {
            Self::MissingObject => (NotFound, "nothing is there"),
            Self::MissingRoute => (NotFound, "no handler for route"),
            Self::InvalidToken => (PermissionDenied, "invalid token"),
            Self::HiddenMount => (PermissionDenied, "preflight capability check"),
            Self::NodeSealed => (Sealed, "Vault is sealed"),
            Self::MissingCrl => (Internal, "unable to find CRL"),
            Self::UnconfirmedWrite => (OutcomeUnknown, "may or may not have been executed"),
        }
    }
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.phrase())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_messages_of_released_nodes_are_decoded_only_with_their_code() {
        for (message, reason) in [
            ("nothing is there", Reason::MissingObject),
            ("no handler for route \"nothing is there\".", Reason::MissingRoute),
            ("permission denied: invalid token", Reason::InvalidToken),
            ("preflight capability check returned 403", Reason::HiddenMount),
            ("Vault is sealed", Reason::NodeSealed),
            ("unable to find CRL for issuer a", Reason::MissingCrl),
            ("the request may or may not have been executed", Reason::UnconfirmedWrite),
        ] {
            assert_eq!(Reason::from_wire(reason.code(), message), Some(reason));
            assert_eq!(Reason::from_wire(ErrorCode::InvalidRequest, message), None);
        }
        assert_eq!(Reason::from_wire(ErrorCode::PermissionDenied, "permission denied"), None);
    }
}
