//! The errors that engines return.

use bytes::Bytes;
use conclave_codes::ErrorCode;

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
