//! Failed operations, and the result codes of RFC 4511, appendix A.

use std::fmt;

use conclave_mount::{EngineError, ErrorCode};

/// Why an operation failed.
#[derive(Debug)]
pub(crate) struct Error {
    /// The server's result code. Without one, the operation may have been applied.
    pub(crate) code: Option<usize>,
    pub(crate) message: String,
}

impl Error {
    pub(crate) const PROTOCOL: usize = 2;
    pub(crate) const SIZE_LIMIT: usize = 4;
    pub(crate) const STRONGER_AUTH_REQUIRED: usize = 8;
    pub(crate) const REFERRAL: usize = 10;
    pub(crate) const TLS_REQUIRED: usize = 13;
    pub(crate) const NO_SUCH_ATTRIBUTE: usize = 16;
    pub(crate) const VALUE_EXISTS: usize = 20;
    pub(crate) const NO_SUCH_OBJECT: usize = 32;
    pub(crate) const INVALID_CREDENTIALS: usize = 49;
    pub(crate) const INSUFFICIENT_ACCESS: usize = 50;
    pub(crate) const BUSY: usize = 51;
    pub(crate) const UNAVAILABLE: usize = 52;
    pub(crate) const UNWILLING: usize = 53;
    pub(crate) const ENTRY_EXISTS: usize = 68;

    pub(crate) fn other(message: impl ToString) -> Self {
        Self { code: None, message: message.to_string() }
    }

    pub(super) fn malformed() -> Self {
        Self::other("the response is not valid LDAP")
    }

    pub(super) fn too_large() -> Self {
        Self::other("the response is too large")
    }

    pub(crate) fn is(&self, codes: &[usize]) -> bool {
        self.code.is_some_and(|code| codes.contains(&code))
    }

    /// Whether the server rejected the operation, and would reject it again.
    pub(crate) fn is_refusal(&self) -> bool {
        self.code.is_some() && !self.is(&[Self::BUSY, Self::UNAVAILABLE])
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Some(code) = self.code else { return f.write_str(&self.message) };
        let name = match code {
            Self::SIZE_LIMIT => " (size limit exceeded)",
            Self::NO_SUCH_OBJECT => " (no such object)",
            Self::INVALID_CREDENTIALS => " (invalid credentials)",
            Self::INSUFFICIENT_ACCESS => " (insufficient access)",
            Self::ENTRY_EXISTS => " (entry already exists)",
            _ => "",
        };
        let separator = if self.message.is_empty() { "" } else { ": " };
        write!(f, "result code {code}{name}{separator}{:.300}", self.message)
    }
}

impl From<std::io::Error> for Error {
    fn from(error: std::io::Error) -> Self {
        Self::other(error)
    }
}

/// Only a refusal becomes `InvalidRequest`, after which a rotation discards its new password.
impl From<Error> for EngineError {
    fn from(error: Error) -> Self {
        let code = if error.is_refusal() { ErrorCode::InvalidRequest } else { ErrorCode::Internal };
        Self::new(code, format!("ldap operation failed: {error}"))
    }
}
