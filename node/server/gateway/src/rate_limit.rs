//! Rate quotas at the doors: asked before a body is read, let alone parsed.

use std::borrow::Cow;
use std::net::IpAddr;

use conclave_core::{Standing, Token};
use conclave_proto::ErrorCode;
use http::header::{HeaderMap, HeaderName, HeaderValue, RETRY_AFTER};

use crate::Service;
use crate::error::Refusal;

/// What a quota knows of a request.
pub(crate) struct Asked<'a> {
    pub(crate) namespace: &'a str,
    pub(crate) path: &'a str,
    /// Whether it is a LIST or a SCAN.
    pub(crate) lists: bool,
    /// Whether it asks for help, which is not what an exempt path is exempt for.
    pub(crate) helps: bool,
    /// Of body and query together; none where the head does not say.
    pub(crate) sent_bytes: &'a dyn Fn() -> Option<u64>,
    pub(crate) client: Option<IpAddr>,
    pub(crate) token: &'a dyn Fn() -> Option<Token>,
}

/// Counts a request and leaves in `standing` where its caller stands.
///
/// # Errors
/// `Busy` where it comes too soon.
pub(crate) fn check(
    service: &dyn Service,
    &Asked { namespace, path, lists, helps, sent_bytes, client, token }: &Asked<'_>,
    standing: &mut Option<Standing>,
) -> Result<(), Refusal> {
    let mut whole = Cow::Borrowed(path.trim_end_matches('/'));
    let namespace = Some(namespace.trim_matches('/')).filter(|name| !matches!(*name, "" | "root"));
    if let Some(namespace) = namespace {
        whole = [namespace, "/", &whole].concat().into();
    }
    if lists {
        whole += "/";
    }
    // What no quota counts is audited all the same, and needs no token.
    let may_be_exempt = || {
        !helps
            && sent_bytes().is_some_and(|bytes| bytes <= EXEMPT_BYTES_MAX)
            && namespace.is_none_or(|name| is_namespace(service, name))
    };
    *standing = service.within_quota(&whole, client, token, &may_be_exempt);
    if standing.is_none_or(|standing| standing.allowed) {
        return Ok(());
    }
    let message = format!("request path {path:?}: rate limit quota exceeded");
    Err(Refusal::new(ErrorCode::Busy, message))
}

/// `health` in a namespace `sys`, which there is not, is spelt as `sys/health` and is something else.
fn is_namespace(service: &dyn Service, name: &str) -> bool {
    let path = [name, "/"].concat();
    service.namespace_bytes("", &path) == path.len()
}

/// Tells the caller what it may know of where it stands.
pub(crate) fn mark(standing: &Standing, headers: &mut HeaderMap) {
    if !standing.allowed {
        headers.insert(RETRY_AFTER, HeaderValue::from(standing.retry_after_s));
    }
    if standing.shown {
        headers.insert(LIMIT, HeaderValue::from(standing.limit));
        headers.insert(REMAINING, HeaderValue::from(standing.remaining));
        headers.insert(RESET, HeaderValue::from(standing.reset_s));
    }
}

/// What a request to an exempt path may send and not be counted: a share with its nonce, many times over.
const EXEMPT_BYTES_MAX: u64 = 2048;

const LIMIT: HeaderName = HeaderName::from_static("x-ratelimit-limit");
const REMAINING: HeaderName = HeaderName::from_static("x-ratelimit-remaining");
const RESET: HeaderName = HeaderName::from_static("x-ratelimit-reset");
