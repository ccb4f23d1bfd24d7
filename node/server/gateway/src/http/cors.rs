//! Cross-origin resource sharing (CORS).
//!
//! A request from a disallowed origin is rejected before it reaches a handler. If CORS is not
//! configured, this module changes no response.

use bytes::Bytes;
use http::header::{
    ACCESS_CONTROL_ALLOW_HEADERS, ACCESS_CONTROL_ALLOW_METHODS, ACCESS_CONTROL_ALLOW_ORIGIN,
    ACCESS_CONTROL_MAX_AGE, ACCESS_CONTROL_REQUEST_METHOD, HeaderMap, HeaderValue, ORIGIN, VARY,
};
use http::{Method, Request, Response, StatusCode};

use super::json_response;
use crate::Service;
use crate::error::ApiError;

/// The result of checking a request's `Origin`.
pub(super) enum Origin {
    /// CORS is not configured, or the request is not cross-origin.
    Unchecked,
    Denied,
    Allowed(HeaderValue),
}

impl Origin {
    /// Checks the `Origin` header. An empty value is ignored, and a repeated one matches no rule.
    pub(super) fn of(service: &dyn Service, headers: &HeaderMap) -> Self {
        let mut origins = headers.get_all(ORIGIN).iter().filter(|origin| !origin.is_empty());
        let Some(origin) = origins.next() else { return Self::Unchecked };
        if is_same_origin(origin, headers) {
            return Self::Unchecked;
        }
        let text = origin.to_str().ok().filter(|_| origins.next().is_none());
        match (service.allows_origin(text.unwrap_or_default()), text) {
            (None, _) => Self::Unchecked,
            (Some(true), Some(_)) => Self::Allowed(origin.clone()),
            (Some(_), _) => Self::Denied,
        }
    }

    /// Rejects a disallowed origin, and responds to a preflight. `None` if the request continues.
    pub(super) fn admit<B>(
        &self,
        service: &dyn Service,
        request: &Request<B>,
    ) -> Result<Option<Response<Bytes>>, ApiError> {
        match self {
            Self::Unchecked => Ok(None),
            // Vault clients compare this message.
            Self::Denied => Err(ApiError::denied("origin not allowed")),
            Self::Allowed(_) if request.method() == Method::OPTIONS => {
                let method = request.headers().get(ACCESS_CONTROL_REQUEST_METHOD);
                if !method.is_some_and(|method| METHODS.iter().any(|known| method == known)) {
                    return Err(ApiError::unsupported());
                }
                preflight(&service.allowed_headers()).map(Some)
            }
            Self::Allowed(_) => Ok(None),
        }
    }

    /// Adds the CORS headers to a response.
    pub(super) fn add_headers(&self, headers: &mut HeaderMap) {
        if let Self::Allowed(origin) = self {
            headers.insert(ACCESS_CONTROL_ALLOW_ORIGIN, origin.clone());
        }
        if !matches!(self, Self::Unchecked) {
            headers.insert(VARY, HeaderValue::from_static("Origin"));
        }
    }
}

/// Whether the request is from this server's own console. Browsers send `Sec-Fetch-Site` only over
/// HTTPS and to loopback.
fn is_same_origin(origin: &HeaderValue, headers: &HeaderMap) -> bool {
    match (headers.get("sec-fetch-site"), headers.get(http::header::HOST)) {
        (Some(site), _) => site == "same-origin",
        (None, Some(host)) => origin.as_bytes().strip_prefix(b"http://") == Some(host.as_bytes()),
        (None, None) => false,
    }
}

/// The response to a preflight request.
fn preflight(allowed_headers: &[String]) -> Result<Response<Bytes>, ApiError> {
    let names = HeaderValue::try_from(allowed_headers.join(","))
        .map_err(|_| ApiError::internal("the CORS configuration has an invalid header name"))?;
    let methods = HeaderValue::try_from(METHODS.join(","))
        .map_err(|_| ApiError::internal("a CORS method name is invalid"))?;
    let mut response = json_response(StatusCode::NO_CONTENT, Bytes::new());
    let headers = response.headers_mut();
    headers.insert(ACCESS_CONTROL_ALLOW_METHODS, methods);
    headers.insert(ACCESS_CONTROL_ALLOW_HEADERS, names);
    headers.insert(ACCESS_CONTROL_MAX_AGE, HeaderValue::from_static("300"));
    Ok(response)
}

/// The methods allowed in cross-origin requests.
const METHODS: [&str; 8] = ["DELETE", "GET", "OPTIONS", "POST", "PUT", "LIST", "PATCH", "SCAN"];
