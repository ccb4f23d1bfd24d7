//! Common errors.

use std::panic::AssertUnwindSafe;

use conclave_barrier::ledger::LedgerError;
use conclave_mount::Reason;
use futures::FutureExt;

use crate::{Error, ErrorCode};

pub use conclave_records::errors::{from_barrier, from_ledger};
pub(crate) use conclave_records::errors::{
    into_storage_error, lost_too_many_races, outcome_unknown,
};
pub use conclave_state::errors::permission_denied;

/// Whether other background work can still succeed, unlike after a loss of leadership or quorum.
pub(crate) fn affects_one_step(error: &Error) -> bool {
    use ErrorCode::{Busy, DiskFull, Internal, InvalidRequest, TooLarge};
    matches!(error.code, Busy | DiskFull | Internal | InvalidRequest | TooLarge)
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
    let reason = Reason::MissingRoute;
    Error::new(reason.code(), format!("{reason} \"{path}\". route entry not found."))
}

/// [`no_handler`] with an explanation, if the path belongs to a feature that only Vault has.
pub(crate) fn unsupported_feature(path: &str) -> Option<Error> {
    const FEATURES: [(&str, &str); 6] = [
        ("identity/mfa/method/duo", "Duo is not supported; use TOTP"),
        ("identity/mfa/method/okta", "Okta is not supported; use TOTP"),
        ("identity/mfa/method/pingid", "PingID is not supported; use TOTP"),
        ("sys/mfa/method", "Step-up MFA is not supported; use identity/mfa/method/totp"),
        ("sys/policies/egp", "Sentinel is not supported; use conditions in ACL policies"),
        ("sys/policies/rgp", "Sentinel is not supported; use conditions in ACL policies"),
    ];
    let (_, advice) = FEATURES.iter().find(|(prefix, _)| path.starts_with(prefix))?;
    let missing = no_handler(path);
    Some(Error::new(missing.code, format!("{} {advice}.", missing.message)))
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

/// Turns a retryable error into `OutcomeUnknown`, for a request that has already committed a write.
pub fn after_commit(error: Error) -> Error {
    use ErrorCode::{Busy, DiskFull, NoLeader, Sealed, Unavailable};
    match error.code {
        Busy | DiskFull | NoLeader | Sealed | Unavailable => outcome_unknown(),
        _ => error,
    }
}

/// Keeps nodes and clients from repeating a request whose outside call has started.
pub(crate) fn after_call(computed: &conclave_mount::Computed, error: Error) -> Error {
    match error.code {
        // An exceeded quota keeps its status. Any credential has been revoked.
        code if code == ErrorCode::Busy || !computed.has_acted() => error,
        // The external system's failure stays visible.
        ErrorCode::Unavailable | ErrorCode::DeadlineExceeded
            if error.message != from_ledger(LedgerError::Unavailable).message =>
        {
            Error { code: ErrorCode::OutcomeUnknown, ..error }
        }
        _ => after_commit(error),
    }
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
