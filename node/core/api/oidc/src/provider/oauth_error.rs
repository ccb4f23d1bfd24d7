//! OAuth 2.0 error responses.

use conclave_kernel::{Error, ErrorCode};
use serde_json::json;

/// An error of the token or userinfo endpoint (RFC 6749 §5.2, RFC 6750 §3.1). The description is
/// audited unhashed, so it must not echo the request.
pub(super) fn oauth_error(error: &'static str, description: impl Into<String>) -> Error {
    let code = match error {
        INVALID_CLIENT | INVALID_TOKEN | ACCESS_DENIED => ErrorCode::PermissionDenied,
        _ => ErrorCode::InvalidRequest,
    };
    let description = description.into();
    let body = json!({"error": error, "error_description": description});
    Error::new(code, description).with_data(body.to_string().into())
}

/// An error of the authorization endpoint, with the caller's `state` (OpenID Connect Core §3.1.2.6).
pub(super) fn authorization_error(
    error: &'static str,
    description: &'static str,
    state: &str,
) -> Error {
    let body = json!({"error": error, "error_description": description, "state": state});
    Error::invalid(description).with_data(body.to_string().into())
}

pub(super) const ACCESS_DENIED: &str = "access_denied";
pub(super) const INVALID_CLIENT: &str = "invalid_client";
pub(super) const INVALID_GRANT: &str = "invalid_grant";
pub(super) const INVALID_REQUEST: &str = "invalid_request";
pub(super) const INVALID_TOKEN: &str = "invalid_token";
pub(super) const UNAUTHORIZED_CLIENT: &str = "unauthorized_client";
pub(super) const UNSUPPORTED_GRANT_TYPE: &str = "unsupported_grant_type";
pub(super) const UNSUPPORTED_RESPONSE_TYPE: &str = "unsupported_response_type";
