//! The errors of authentication and storage.

use conclave_mount::Reason;

use crate::{Error, ErrorCode};

pub(crate) use conclave_records::errors::{from_barrier, into_storage_error, not_initialized};

/// For a missing token, or one whose policies do not allow the request: clients compare the text.
pub fn permission_denied() -> Error {
    Error::new(ErrorCode::PermissionDenied, "permission denied")
}

/// For a token that is unknown, revoked or expired. Vault Agent and other clients log in again if a
/// 403 contains `invalid token`.
pub(crate) fn invalid_token() -> Error {
    let reason = Reason::InvalidToken;
    Error::new(reason.code(), format!("permission denied: {reason}"))
}
