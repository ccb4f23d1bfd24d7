//! Common errors, and the translation of storage errors for clients.

use std::panic::AssertUnwindSafe;

use conclave_barrier::BarrierError;
use conclave_barrier::ledger::LedgerError;
use conclave_mount::StorageError;
use futures::FutureExt;

use crate::{Error, ErrorCode};

/// For a missing token, or one whose policies do not allow the request: clients compare the text.
pub fn permission_denied() -> Error {
    Error::new(ErrorCode::PermissionDenied, "permission denied")
}

/// For a token that is unknown, revoked or expired. Vault Agent and other clients log in again if a
/// 403 contains `invalid token`.
pub(crate) fn invalid_token() -> Error {
    Error::new(ErrorCode::PermissionDenied, "permission denied: invalid token")
}

/// One error for a wrong password, an unknown user and a locked-out user.
pub(crate) fn invalid_credentials() -> Error {
    Error::invalid("invalid username or password")
}

/// [`permission_denied`] with a reason. The reason may quote policies, but never request data.
pub(crate) fn permission_denied_because(because: &dyn std::fmt::Display) -> Error {
    Error::new(ErrorCode::PermissionDenied, format!("permission denied: {because}"))
}

pub(crate) fn no_handler(path: &str) -> Error {
    Error::new(
        ErrorCode::NotFound,
        format!("no handler for route \"{path}\". route entry not found."),
    )
}

/// For a mount that is being upgraded. Clients compare the text.
pub(crate) fn upgrading() -> Error {
    Error::invalid(
        "Upgrading from non-versioned to versioned data. This backend will be unavailable for a brief \
         period and will resume service shortly.",
    )
}

/// For a cluster-wide route that is requested in a child namespace.
pub(crate) fn only_in_root() -> Error {
    Error::invalid("operation only available in root namespace")
}

/// The path exists, but not with this operation.
pub fn unsupported_operation() -> Error {
    Error::new(ErrorCode::UnsupportedOperation, "unsupported operation")
}

/// A streaming route was called as an ordinary request.
pub fn not_a_stream() -> Error {
    Error::new(
        ErrorCode::UnsupportedOperation,
        "a backup is a byte stream; use the HTTP endpoint, or the SaveSnapshot and \
         RestoreSnapshot RPCs",
    )
}

pub(crate) fn outcome_unknown() -> Error {
    Error::new(
        ErrorCode::OutcomeUnknown,
        "the request may or may not have been executed; read the current state before retrying",
    )
}

/// Turns a retryable error into `OutcomeUnknown`, for a request that has already committed a write.
pub fn after_commit(error: Error) -> Error {
    use ErrorCode::{Busy, DiskFull, NoLeader, Sealed, Unavailable};
    match error.code {
        Busy | DiskFull | NoLeader | Sealed | Unavailable => outcome_unknown(),
        _ => error,
    }
}

pub(crate) fn lost_too_many_races() -> Error {
    Error::new(ErrorCode::Busy, "too many concurrent changes to the same data; try again")
}

/// Translates a barrier (encrypted storage) error for the client.
pub fn from_barrier(error: BarrierError) -> Error {
    match error {
        BarrierError::Ledger(error) => from_ledger(error),
        BarrierError::NotInitialized => not_initialized(),
        BarrierError::AlreadyInitialized => {
            Error::invalid("the cluster is already initialised; unseal it instead")
        }
        BarrierError::BadName(why) => Error::invalid(why),
        BarrierError::TooLarge { bytes, bytes_max } => too_large(bytes, bytes_max),
        BarrierError::WrongKey => Error::new(
            ErrorCode::Sealed,
            "this node's root key is no longer valid; unseal the node again",
        ),
        BarrierError::Damaged(detail) => Error::internal(detail),
    }
}

/// Translates a replication error for the client.
pub fn from_ledger(error: LedgerError) -> Error {
    let (code, message) = match error {
        LedgerError::NotLeader => {
            (ErrorCode::NoLeader, "no leader could be reached and nothing was executed; try again")
        }
        LedgerError::Busy => (ErrorCode::Busy, "too many requests are waiting; try again later"),
        LedgerError::DiskFull => (
            ErrorCode::DiskFull,
            "writes are refused: every node that could lead has a full disk or failing audit \
             devices",
        ),
        LedgerError::Unavailable => (
            ErrorCode::Unavailable,
            "no quorum responded and nothing was executed; check that a majority of nodes are \
             running",
        ),
        LedgerError::ViewExpired => (ErrorCode::Busy, "too many reads at old revisions; try again"),
        LedgerError::OutcomeUnknown => return outcome_unknown(),
        LedgerError::TooLarge { bytes, bytes_max } => return too_large(bytes, bytes_max),
        LedgerError::Invalid(why) => return Error::invalid(why),
        LedgerError::Damaged(detail) => return Error::internal(detail),
    };
    Error::new(code, message)
}

/// Translates a transaction error for an engine's storage interface.
pub(crate) fn into_storage_error(error: BarrierError) -> StorageError {
    match error {
        BarrierError::Ledger(LedgerError::ViewExpired | LedgerError::Busy) => StorageError::Busy,
        BarrierError::TooLarge { bytes, bytes_max }
        | BarrierError::Ledger(LedgerError::TooLarge { bytes, bytes_max }) => {
            StorageError::TooLarge { bytes, bytes_max }
        }
        BarrierError::BadName(why) => StorageError::BadName(why),
        other => StorageError::Damaged(other.to_string()),
    }
}

pub(crate) fn not_initialized() -> Error {
    Error::new(ErrorCode::NotInitialized, "the cluster is not initialised; initialise it first")
}

fn too_large(bytes: usize, bytes_max: usize) -> Error {
    Error::new(
        ErrorCode::TooLarge,
        format!(
            "the request writes {bytes} bytes, the limit is {bytes_max}; store less in one secret"
        ),
    )
}

/// Turns a panic in `work` into an internal error. The caller must discard the transaction that
/// `work` used, as after any error. A panic in Raft, the store or the barrier stops the process first.
pub fn contain_panic<T>(
    work: impl Future<Output = Result<T, Error>>,
) -> impl Future<Output = Result<T, Error>> {
    let panicked = |_| Err(Error::internal("a handler panicked; the log has the location"));
    AssertUnwindSafe(work).catch_unwind().map(move |ended| ended.unwrap_or_else(panicked))
}

/// Logs internal errors and alarms once, so that callers need not log them.
pub(crate) fn log_internal(request_id: &str, mut error: Error) -> Error {
    if let Some(alarm) = error.alarm.take() {
        metrics::counter!("conclave_alarms_total", "alarm" => alarm).increment(1);
        tracing::warn!(request_id, alarm, "a suspicious request was refused");
    }
    if let Some(detail) = error.internal.take() {
        tracing::error!(request_id, detail, "a request failed");
    }
    error
}
