//! The error type of both protocols, for errors from the core and from the gateway itself.

use bytes::Bytes;
use conclave_mount::HttpHead;
use conclave_proto::{ErrorCode, Reason};

use crate::core;

/// An error response.
#[derive(Debug)]
pub(crate) struct ApiError {
    /// The error code, which `conclave-proto` maps to an HTTP and a gRPC status.
    pub(crate) code: ErrorCode,
    /// Overrides the code's HTTP status.
    pub(crate) http_status: Option<u16>,
    /// The message for the client. Empty for a plain 404.
    pub(crate) message: String,
    /// JSON data that accompanies the error.
    pub(crate) data: Option<Bytes>,
    /// The status and headers that a plugin has set.
    pub(crate) head: Option<Box<HttpHead>>,
    /// The request ID, if one was assigned before the failure.
    pub(crate) request_id: String,
    /// The redirect target.
    pub(crate) location: Option<String>,
}

impl ApiError {
    pub(crate) fn new(code: ErrorCode, message: impl Into<String>) -> Self {
        Self {
            code,
            http_status: None,
            message: message.into(),
            data: None,
            head: None,
            request_id: String::new(),
            location: None,
        }
    }

    /// An error with the code's default message.
    pub(crate) fn from_code(code: ErrorCode) -> Self {
        Self::new(code, default_message(code))
    }

    pub(crate) fn invalid(message: impl Into<String>) -> Self {
        Self::new(ErrorCode::InvalidRequest, message)
    }

    pub(crate) fn not_found() -> Self {
        Self::new(ErrorCode::NotFound, "")
    }

    pub(crate) fn denied(message: &str) -> Self {
        Self::new(ErrorCode::PermissionDenied, message)
    }

    pub(crate) fn unsupported() -> Self {
        Self::from_code(ErrorCode::UnsupportedOperation)
    }

    pub(crate) fn busy(what: &str) -> Self {
        Self::new(ErrorCode::Busy, format!("too many concurrent {what}; retry in a second"))
    }

    /// Redirects a client that has disabled request forwarding to the leader.
    pub(crate) fn redirect(location: String) -> Self {
        let message = "this request must go to the leader; follow the redirect, or omit \
                    X-Vault-No-Request-Forwarding";
        let error = Self::new(ErrorCode::NoLeader, message).with_http_status(307);
        Self { location: Some(location), ..error }
    }

    /// Redirects a path with repeated slashes to its clean form.
    pub(crate) fn unclean_path(location: String) -> Self {
        let error = Self::invalid("the path contains repeated slashes; follow the redirect");
        Self { location: Some(location), ..error.with_http_status(307) }
    }

    /// An internal error. `detail` is logged and not returned.
    pub(crate) fn internal(detail: &str) -> Self {
        tracing::error!(detail, "the gateway failed to serve a request");
        Self::from_code(ErrorCode::Internal)
    }

    /// Overrides the HTTP status.
    pub(crate) fn with_http_status(mut self, status: u16) -> Self {
        self.http_status = Some(status);
        self
    }

    pub(crate) fn http_status(&self) -> u16 {
        self.http_status.unwrap_or_else(|| self.code.http_status())
    }

    /// Whether the condition is temporary, so that the response has `Retry-After`.
    pub(crate) fn is_transient(&self) -> bool {
        matches!(self.code, ErrorCode::Busy | ErrorCode::Quarantined)
    }
}

impl From<core::Error> for ApiError {
    fn from(error: core::Error) -> Self {
        if let Some(detail) = &error.internal {
            tracing::error!(detail, code = ?error.code, "a request failed");
        }
        let code = ErrorCode::from_engine(error.code);
        let plain_404 = code == ErrorCode::NotFound;
        let message = if error.message.is_empty() && !plain_404 {
            default_message(code).to_owned()
        } else {
            error.message
        };
        Self { data: error.data, ..Self::new(code, message) }
    }
}

impl From<core::ErrorReply> for ApiError {
    fn from(reply: core::ErrorReply) -> Self {
        Self { head: reply.head, ..reply.error.into() }
    }
}

/// The message of an error that has none of its own.
fn default_message(code: ErrorCode) -> &'static str {
    match code {
        ErrorCode::InvalidRequest => "the request is malformed",
        ErrorCode::CasMismatch => "check-and-set parameter did not match the current version",
        ErrorCode::PermissionDenied => "permission denied",
        ErrorCode::NotFound => "",
        ErrorCode::UnsupportedOperation => "unsupported operation",
        ErrorCode::Conflict => "the request ID was already used for a different request",
        ErrorCode::TooLarge => "the request is too large",
        ErrorCode::UnsupportedMediaType => "unsupported content type; send JSON",
        ErrorCode::Busy => "the server is busy; retry in a second",
        ErrorCode::NotInitialized => "the cluster is not initialized",
        ErrorCode::Sealed => Reason::NodeSealed.phrase(),
        ErrorCode::NoLeader => "no leader is reachable; retry on this or another node",
        ErrorCode::Unavailable => {
            "no quorum is reachable; the request was not executed and can be retried"
        }
        ErrorCode::OutcomeUnknown => {
            "the request may or may not have been executed; check its effect before retrying"
        }
        ErrorCode::DeadlineExceeded => {
            "the request timed out before it was executed and can be retried"
        }
        ErrorCode::Quarantined => "this node is quarantined; use another node",
        ErrorCode::Internal => "internal error; see the server log",
        ErrorCode::SessionUnknown => "unknown or expired session; open a new one",
        ErrorCode::DiskFull => {
            "the disk is full on every node that could be the leader; free disk space to write"
        }
    }
}
