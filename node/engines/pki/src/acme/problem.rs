//! ACME errors (RFC 8555, section 6.7).

use conclave_mount::{EngineError, ErrorCode};
use prost::Message;
use serde::Serialize;

pub(super) type Outcome<T> = Result<T, Failure>;

pub(super) enum Failure {
    /// The client gets a problem document.
    Client(Problem),
    /// The request fails as a whole, and nothing is committed.
    Server(EngineError),
}

#[derive(Clone, Message, Serialize)]
pub(super) struct Problem {
    #[prost(string, tag = "1")]
    #[serde(rename = "type")]
    kind: String,
    #[prost(string, tag = "2")]
    detail: String,
    #[prost(uint32, tag = "3")]
    pub(super) status: u32,
}

#[derive(Clone, Copy, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) enum Kind {
    AccountDoesNotExist,
    AlreadyRevoked,
    #[serde(rename = "badCSR")]
    BadCsr,
    BadNonce,
    BadPublicKey,
    BadRevocationReason,
    BadSignatureAlgorithm,
    Connection,
    Dns,
    ExternalAccountRequired,
    IncorrectResponse,
    InvalidContact,
    Malformed,
    OrderNotReady,
    RejectedIdentifier,
    Unauthorized,
    UnsupportedIdentifier,
}

impl Kind {
    pub(super) fn because(self, detail: impl ToString) -> Problem {
        let name = serde_json::json!(self);
        let kind = format!("urn:ietf:params:acme:error:{}", name.as_str().unwrap_or_default());
        let status = match self {
            Self::ExternalAccountRequired | Self::Unauthorized => 401,
            Self::OrderNotReady => 403,
            _ => 400,
        };
        Problem { kind, detail: detail.to_string(), status }
    }

    pub(super) fn unless(self, condition: bool, detail: &str) -> Result<(), Problem> {
        if condition { Ok(()) } else { Err(self.because(detail)) }
    }

    /// Converts an error of the rest of the engine.
    pub(super) fn wrap(self, error: EngineError) -> Failure {
        match error.code {
            ErrorCode::InvalidRequest => self.because(error).into(),
            _ => Failure::Server(error),
        }
    }
}

impl Problem {
    pub(super) fn not_found(detail: &str) -> Self {
        Self { status: 404, ..Kind::Malformed.because(detail) }
    }

    pub(super) fn conflict(detail: &str) -> Self {
        Self { status: 409, ..Kind::Malformed.because(detail) }
    }
}

impl From<Problem> for Failure {
    fn from(problem: Problem) -> Self {
        Self::Client(problem)
    }
}

impl From<EngineError> for Failure {
    fn from(error: EngineError) -> Self {
        Kind::Malformed.wrap(error)
    }
}
