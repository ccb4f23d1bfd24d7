//! The errors that engines return.

use bytes::Bytes;

/// The kind of an error. The gateway maps it to an HTTP or gRPC status.
///
/// The numbers are those of `conclave_proto::ErrorCode`, without 8, which only the gateway returns.
/// They are stored with idempotent responses and are never reused.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u32)]
pub enum ErrorCode {
    /// The request is malformed, or contains a non-canonical name.
    InvalidRequest = 1,
    /// A check-and-set condition does not hold.
    CasMismatch = 2,
    /// The token is missing, invalid or lacks the capability.
    PermissionDenied = 3,
    /// No such route, object or version.
    NotFound = 4,
    /// The path exists, the operation does not.
    UnsupportedOperation = 5,
    /// The idempotency ID was already used for a different request.
    Conflict = 6,
    /// A size limit is exceeded.
    TooLarge = 7,
    /// A quota is exceeded, a queue is full, or the request had too many write conflicts.
    Busy = 9,
    /// The cluster was never initialised.
    NotInitialized = 10,
    /// This node is sealed.
    Sealed = 11,
    /// No leader could be reached; nothing was executed.
    NoLeader = 12,
    /// No quorum could be reached; nothing was executed.
    Unavailable = 13,
    /// The request may or may not have been executed.
    OutcomeUnknown = 14,
    /// The request timed out before anything was executed.
    DeadlineExceeded = 15,
    /// This node's state differs from its peers'.
    Quarantined = 16,
    /// An internal server error.
    Internal = 17,
    /// The client's idempotency session is unknown or expired; this attempt was not executed.
    SessionUnknown = 18,
    /// No node that could lead has disk space left. Nothing was executed; reads still work.
    DiskFull = 19,
}

/// An error with separate messages for the caller and for the log.
#[derive(Debug, Clone, thiserror::Error)]
#[error("{message}")]
pub struct EngineError {
    /// The kind.
    pub code: ErrorCode,
    /// The message for the caller. It is in lower case, contains no secret, and ends with what to
    /// do next. It is empty where Vault returns an empty `errors` list, as for a plain 404.
    pub message: String,
    /// JSON that accompanies the error. KV v2 returns a deleted version's metadata with its 404.
    pub data: Option<Bytes>,
    /// The message for the log. It is never shown to the caller, and contains no secret.
    pub internal: Option<String>,
    /// A fixed label for an error that an operator should investigate. It is written to the audit
    /// log and counted, but never shown to the caller.
    pub alarm: Option<&'static str>,
}

impl EngineError {
    /// An error of this kind with a message for the caller.
    pub fn new(code: ErrorCode, message: impl Into<String>) -> Self {
        Self { code, message: message.into(), data: None, internal: None, alarm: None }
    }

    /// A malformed request.
    pub fn invalid(message: impl Into<String>) -> Self {
        Self::new(ErrorCode::InvalidRequest, message)
    }

    /// An error for a body that cannot be parsed. It gives the position and the category, but not
    /// serde's message, which can quote a secret value.
    pub fn from_json(error: &serde_json::Error) -> Self {
        use serde_json::error::Category;
        let kind = match error.classify() {
            Category::Data => "the body is not an object of the expected fields",
            Category::Eof => "the body is truncated",
            Category::Syntax | Category::Io => "the body is not valid JSON",
        };
        Self::invalid(format!(
            "failed to parse JSON input: {kind} (line {}, column {})",
            error.line(),
            error.column()
        ))
    }

    /// A 404 with an empty list of errors, as Vault's clients expect for a missing object.
    pub fn not_found() -> Self {
        Self::new(ErrorCode::NotFound, "")
    }

    /// An internal error. Only the log gets `detail`.
    pub fn internal(detail: impl Into<String>) -> Self {
        Self {
            code: ErrorCode::Internal,
            message: "internal error; see the server log".into(),
            data: None,
            internal: Some(detail.into()),
            alarm: None,
        }
    }

    /// Sets [`EngineError::alarm`].
    #[must_use]
    pub fn alarming(mut self, alarm: &'static str) -> Self {
        self.alarm = Some(alarm);
        self
    }

    /// Sets [`EngineError::data`].
    #[must_use]
    pub fn with_data(mut self, data: Bytes) -> Self {
        self.data = Some(data);
        self
    }
}
