//! The errors of the SDK.

use std::fmt;

use conclave_proto::{ErrorCode, Reason};

/// Why a call failed. Neither `Display` nor `Debug` ever shows a token or a secret.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The configuration is invalid; nothing was sent.
    #[error("{message}")]
    Config {
        /// The problem and how to fix it.
        message: String,
    },
    /// An argument is invalid; nothing was sent.
    #[error("{message}")]
    Argument {
        /// A description of the problem.
        message: String,
    },
    /// A node returned an error. Nothing was executed, unless the code is `Internal`, in which case
    /// the outcome is unknown.
    #[error("{message}")]
    Refused {
        /// The error code, which is the same over HTTP and gRPC.
        code: ErrorCode,
        /// The node's error message.
        message: String,
        /// JSON data that accompanies the error.
        data: Option<ErrorData>,
    },
    /// The request may or may not have been executed, and it cannot be retried safely.
    #[error(
        "the request may or may not have been executed: {message}; {}",
        advice_for(ErrorCode::OutcomeUnknown)
    )]
    OutcomeUnknown {
        /// The cause of the last attempt's failure.
        message: String,
    },
    /// No node could be reached in time; nothing was executed.
    #[error("cannot reach the cluster{}: {message}", after(*.attempts))]
    Unreachable {
        /// The number of attempts.
        attempts: u32,
        /// The cause of the last attempt's failure.
        message: String,
    },
    /// A policy holds the request until other people approve it; nothing was executed.
    #[error("the request has not run, because it needs approval; its accessor is {accessor}")]
    Held {
        /// Identifies the request to its approvers.
        accessor: String,
        /// The `wrap_info` field. After the approval, unwrapping its `token` runs the request.
        wrap_info: ErrorData,
    },
    /// A response could not be parsed.
    #[error("cannot parse the response: {message}; check the client and server versions")]
    Answer {
        /// A description of the problem.
        message: String,
    },
    /// The data of a successful response does not fit the requested type.
    #[error("cannot deserialize the data as {expected}: {message}")]
    Type {
        /// The type's name.
        expected: &'static str,
        /// The missing field, or the position of the mismatch.
        message: String,
    },
}

/// JSON that accompanies an error, such as the metadata of a deleted version or an OAuth error. Its
/// `Debug` output hides the content.
#[derive(Clone, PartialEq, Eq)]
pub struct ErrorData(pub(crate) Box<[u8]>);

impl ErrorData {
    /// The JSON, as text.
    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }
}

impl fmt::Debug for ErrorData {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ErrorData").finish_non_exhaustive()
    }
}

impl Error {
    /// The JSON that accompanies a node's error, if any.
    pub fn data(&self) -> Option<&[u8]> {
        let Self::Refused { data, .. } = self else { return None };
        data.as_ref().map(ErrorData::as_bytes)
    }

    /// The error code, if the error has one.
    pub fn code(&self) -> Option<ErrorCode> {
        match self {
            Self::Config { .. } | Self::Answer { .. } | Self::Type { .. } | Self::Held { .. } => {
                None
            }
            Self::Argument { .. } => Some(ErrorCode::InvalidRequest),
            Self::Refused { code, .. } => Some(*code),
            Self::OutcomeUnknown { .. } => Some(ErrorCode::OutcomeUnknown),
            Self::Unreachable { .. } => Some(ErrorCode::Unavailable),
        }
    }

    /// The specific cause of a node's error, if its code has several that matter to callers.
    pub fn reason(&self) -> Option<Reason> {
        let (Self::Refused { message, .. } | Self::OutcomeUnknown { message }) = self else {
            return None;
        };
        Reason::from_wire(self.code()?.to_engine(), message)
    }

    /// A general hint at what to do next.
    pub fn advice(&self) -> &'static str {
        match self.code() {
            Some(code) => advice_for(code),
            None if matches!(self, Self::Held { .. }) => "get approval, then unwrap the token",
            None => "correct the configuration and try again",
        }
    }

    /// Whether the error arose from contacting a node, rather than from local input.
    pub fn is_remote(&self) -> bool {
        !matches!(self, Self::Config { .. } | Self::Argument { .. })
    }
}

fn after(attempts: u32) -> String {
    if attempts > 1 { format!(" after {attempts} attempts") } else { String::new() }
}

fn advice_for(code: ErrorCode) -> &'static str {
    match code {
        ErrorCode::InvalidRequest => "correct the request",
        ErrorCode::CasMismatch => "read the current version and retry",
        ErrorCode::PermissionDenied => "check the token and its policies",
        ErrorCode::NotFound => "check the path",
        ErrorCode::UnsupportedOperation => "use an operation that the path supports",
        ErrorCode::Conflict => "use a new request ID for each request",
        ErrorCode::TooLarge => "reduce the size of the request",
        ErrorCode::UnsupportedMediaType => "send JSON",
        ErrorCode::Busy => "retry later or reduce the request rate",
        ErrorCode::NotInitialized => "run `conclave operator init`",
        ErrorCode::Sealed => "run `conclave operator unseal` on the node",
        ErrorCode::NoLeader | ErrorCode::Unavailable | ErrorCode::DeadlineExceeded => {
            "check that a majority of the nodes are running and reachable"
        }
        ErrorCode::OutcomeUnknown => "check whether it took effect before retrying",
        ErrorCode::Quarantined => "check the node's log and use another node",
        ErrorCode::Internal => "check the node's log",
        ErrorCode::SessionUnknown => {
            "open a new session, and check whether the request took effect before retrying"
        }
        ErrorCode::DiskFull => "free disk space on the voting nodes",
    }
}

/// The largest [`ErrorData`] that the client requests. A secret's custom metadata is at most 40
/// KiB, and twice that as JSON.
pub(crate) const ERROR_DATA_BYTES_MAX: u32 = 96 << 10;
