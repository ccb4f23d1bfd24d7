//! Checks rate limit quotas before a request's body is read or parsed.

use std::borrow::Cow;
use std::net::IpAddr;

use conclave_proto::ErrorCode;
use http::header::{HeaderMap, HeaderName, HeaderValue, RETRY_AFTER};

use crate::Service;
use crate::core::{RateLimitStatus, Token};
use crate::error::ApiError;

/// The parts of a request that a quota depends on.
pub(crate) struct Input<'a> {
    pub(crate) namespace: &'a str,
    pub(crate) path: &'a str,
    /// Whether it is a LIST or a SCAN.
    pub(crate) lists: bool,
    /// Whether it is a help request, which is never exempt.
    pub(crate) is_help: bool,
    /// The size of the body and query together; `None` if it is not declared.
    pub(crate) sent_bytes: &'a dyn Fn() -> Option<u64>,
    pub(crate) client: Option<IpAddr>,
    pub(crate) token: &'a dyn Fn() -> Option<Token>,
}

/// Counts a request against its quota, if any, and stores the result in `status`.
///
/// # Errors
/// `Busy` if the quota is exceeded.
pub(crate) fn check(
    service: &dyn Service,
    &Input { namespace, path, lists, is_help, sent_bytes, client, token }: &Input<'_>,
    status: &mut Option<RateLimitStatus>,
) -> Result<(), ApiError> {
    let mut full_path = Cow::Borrowed(path.trim_end_matches('/'));
    let namespace = Some(namespace.trim_matches('/')).filter(|name| !matches!(*name, "" | "root"));
    if let Some(namespace) = namespace {
        full_path = [namespace, "/", &full_path].concat().into();
    }
    if lists {
        full_path += "/";
    }
    // Exempt requests need no token but are still audited, so the exemption must be narrow.
    let may_be_exempt = || {
        !is_help
            && sent_bytes().is_some_and(|bytes| bytes <= EXEMPT_BYTES_MAX)
            && namespace.is_none_or(|name| is_namespace(service, name))
    };
    *status = service.within_quota(&full_path, client, token, &may_be_exempt);
    if status.is_none_or(|status| status.allowed) {
        return Ok(());
    }
    let message = format!("request path {path:?}: rate limit quota exceeded");
    Err(ApiError::new(ErrorCode::Busy, message))
}

/// Whether the namespace exists. Otherwise `health` in a made-up namespace `sys` would pass for the
/// exempt path `sys/health`.
fn is_namespace(service: &dyn Service, name: &str) -> bool {
    let path = [name, "/"].concat();
    service.namespace_bytes("", &path) == path.len()
}

/// Adds `Retry-After`, and the `X-RateLimit-*` headers if they are enabled.
pub(crate) fn add_headers(status: &RateLimitStatus, headers: &mut HeaderMap) {
    if !status.allowed {
        headers.insert(RETRY_AFTER, HeaderValue::from(status.retry_after_s));
    }
    if status.shown {
        headers.insert(LIMIT, HeaderValue::from(status.limit));
        headers.insert(REMAINING, HeaderValue::from(status.remaining));
        headers.insert(RESET, HeaderValue::from(status.reset_s));
    }
}

/// The maximum size of an exempt request, which is ample for a key share and its nonce.
const EXEMPT_BYTES_MAX: u64 = 2048;

const LIMIT: HeaderName = HeaderName::from_static("x-ratelimit-limit");
const REMAINING: HeaderName = HeaderName::from_static("x-ratelimit-remaining");
const RESET: HeaderName = HeaderName::from_static("x-ratelimit-reset");
