//! Request and response bodies outside the JSON envelope: DER, PEM, OCSP and ACME.
//!
//! Between the gateway and the engine, such a body is a JSON object with the bytes in
//! `http_raw_body`. Forwarding, auditing, wrapping and gRPC therefore need no special case.

use std::borrow::Cow;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::{EngineError, IntoResponse, Request, Response};

/// An HTTP response that is sent as it is. Whatever its status, the handler's writes are committed.
#[derive(Clone, PartialEq, Eq)]
#[must_use]
#[non_exhaustive]
pub struct Raw {
    /// The HTTP status.
    pub status: u16,
    /// Lower-case names from [`Raw::HEADERS`], with their values.
    pub headers: Vec<(String, String)>,
    /// The body.
    pub body: Bytes,
}

#[derive(Serialize, Deserialize)]
struct Encoded<'a> {
    #[serde(borrow)]
    http_raw_body: Cow<'a, str>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    http_headers: Vec<(String, String)>,
}

impl Raw {
    /// The response headers that an engine may set.
    pub const HEADERS: &[&str] = &[
        "cache-control",
        "content-disposition",
        "content-type",
        "etag",
        "expires",
        "last-modified",
        "link",
        "location",
        "replay-nonce",
        "retry-after",
    ];

    /// The request media types whose bodies need not be JSON. See [`Request::raw_body`].
    pub const REQUEST_TYPES: &[&str] = &["application/ocsp-request", "application/pkcs10"];

    /// A 200 response.
    pub fn new(content_type: &str, body: impl Into<Bytes>) -> Self {
        Self { body: body.into(), ..Self::empty(200) }.with_header("content-type", content_type)
    }

    /// A response without a body.
    pub fn empty(status: u16) -> Self {
        Self { status, headers: Vec::new(), body: Bytes::new() }
    }

    /// A 200 response with a JSON document.
    ///
    /// # Errors
    /// The value cannot be serialised.
    pub fn json(content_type: &str, value: &impl Serialize) -> Result<Self, EngineError> {
        Ok(Self::new(content_type, Response::json(value)?.data.unwrap_or_default()))
    }

    /// Sets the status.
    pub fn with_status(self, status: u16) -> Self {
        Self { status, ..self }
    }

    /// Appends a header.
    pub fn with_header(mut self, name: &str, value: impl Into<String>) -> Self {
        self.headers.push((name.to_ascii_lowercase(), value.into()));
        self
    }

    /// The first value of a header.
    pub fn header(&self, name: &str) -> Option<&str> {
        let header = self.headers.iter().find(|(known, _)| known.eq_ignore_ascii_case(name));
        header.map(|(_, value)| value.as_str())
    }

    /// The raw response that `response` holds, if any.
    pub fn of(response: &Response) -> Option<Self> {
        Self::decode(response.status, response.data.as_deref())
    }

    /// Like [`Raw::of`], given a response's status and data. It requires a status, which a stored
    /// secret never has, so a user cannot forge a raw response by storing one.
    pub fn decode(status: Option<u16>, data: Option<&[u8]>) -> Option<Self> {
        let status = status?;
        let encoded: Encoded<'_> = serde_json::from_slice(data?).ok()?;
        Some(Self { status, body: encoded.body()?, headers: encoded.http_headers })
    }

    /// Converts it to a response, even if it has other headers than [`Raw::HEADERS`].
    ///
    /// # Errors
    /// It cannot be serialised.
    pub fn into_unchecked_response(self) -> Result<Response, EngineError> {
        let response = Response::json(&Encoded::new(&self.body, self.headers))?;
        Ok(Response { status: Some(self.status), ..response })
    }

    /// Encodes a binary body as the JSON object that [`Request::body`] holds.
    pub fn request_body(body: &[u8]) -> Bytes {
        serde_json::to_vec(&Encoded::new(body, Vec::new())).unwrap_or_default().into()
    }
}

impl IntoResponse for Raw {
    fn into_response(self) -> Result<Response, EngineError> {
        for (name, value) in &self.headers {
            if !Self::HEADERS.contains(&name.as_str()) || value.contains(char::is_control) {
                return Err(EngineError::internal(format!("invalid response header {name}")));
            }
        }
        self.into_unchecked_response()
    }
}

/// Omits the body, which may be secret.
impl std::fmt::Debug for Raw {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Raw").field("status", &self.status).finish_non_exhaustive()
    }
}

impl Request {
    /// The body as the client sent it. Only [`Raw::REQUEST_TYPES`] may be other than a JSON object.
    pub fn raw_body(&self) -> Bytes {
        let encoded = serde_json::from_slice::<Encoded<'_>>(&self.body).ok();
        encoded.and_then(|encoded| encoded.body()).unwrap_or_else(|| self.body.clone())
    }
}

impl Encoded<'_> {
    fn new(body: &[u8], http_headers: Vec<(String, String)>) -> Self {
        Self { http_raw_body: BASE64_STANDARD.encode(body).into(), http_headers }
    }

    fn body(&self) -> Option<Bytes> {
        BASE64_STANDARD.decode(&*self.http_raw_body).ok().map(Bytes::from)
    }
}
