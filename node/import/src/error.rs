//! Why an object, or a whole snapshot, was not imported.

use conclave_mount::{EngineError, ErrorCode, StorageError};

pub(crate) type Result<T = (), E = Error> = std::result::Result<T, E>;

/// Ends an import. The message names the cause, and contains no secret.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct ImportError(String);

impl ImportError {
    pub(crate) fn new(message: impl Into<String>) -> Self {
        Self(message.into())
    }
}

impl From<Error> for ImportError {
    fn from(error: Error) -> Self {
        Self(error.to_string())
    }
}

/// Ends the import of one object. A message never contains a secret.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    /// Nothing needs the object. The report counts it under this plural noun: `expired tokens`.
    #[error("{0}")]
    Discarded(&'static str),
    /// Conclave has no equivalent. The message ends with what to do instead.
    #[error("{0}")]
    Manual(String),
    /// The record is malformed, or Conclave refuses it.
    #[error("{0}")]
    Failed(String),
    /// The whole import ends, for example because the disk is full.
    #[error("{0}")]
    Fatal(String),
}

impl Error {
    pub(crate) fn manual(message: impl Into<String>) -> Self {
        Self::Manual(message.into())
    }

    pub(crate) fn failed(message: impl Into<String>) -> Self {
        Self::Failed(message.into())
    }
}

impl From<EngineError> for Error {
    fn from(error: EngineError) -> Self {
        use ErrorCode::{DiskFull, NoLeader, NotFound, OutcomeUnknown, Quarantined, Unavailable};
        let message = error.internal.unwrap_or(error.message);
        match error.code {
            DiskFull | NoLeader | OutcomeUnknown | Quarantined | Unavailable => {
                Self::Fatal(message)
            }
            NotFound if message.is_empty() => Self::failed("an object that it needs is missing"),
            _ => Self::Failed(message),
        }
    }
}

impl From<StorageError> for Error {
    fn from(error: StorageError) -> Self {
        EngineError::from(error).into()
    }
}
