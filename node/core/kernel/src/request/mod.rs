//! Requests and responses, independent of HTTP and gRPC.

mod exchange;
mod local;
pub mod packed;
mod pass_codes;
mod wrap;

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use conclave_mount::{Computed, Page};

use crate::{Error, Operation};

pub use conclave_state::Token;
pub use exchange::{ClientRequest, ErrorReply, Reply, Served};
pub use local::LocalRead;
pub use pass_codes::PassCodes;
pub(crate) use wrap::WrapInfo;
pub use wrap::{Wrap, WrapFormat};

/// The consistency level of a read. Only a node with local reads goes below linearizable.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum ReadLevel {
    /// Sees every write that was acknowledged before the request.
    #[default]
    Linearizable,
    /// Sees at least this revision.
    AtRevision(u64),
    /// Allows stale data.
    Stale,
}

/// Identifies a request across retries.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Idempotency {
    /// A sequence number in a session.
    Numbered(RequestNumber),
    /// A key for one request. It is stored only for writes.
    Keyed(IdempotencyKey),
}

/// A request's sequence number in a session.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RequestNumber {
    /// The session that the client opened.
    pub session: Bytes,
    /// The request's sequence number within the session.
    pub sequence: u64,
    /// The lowest sequence number that the client may still retry.
    pub low_water: u64,
}

/// An API request, independent of its transport.
pub struct Request {
    /// A unique ID for logs and audit records.
    pub id: String,
    /// The requested operation.
    pub operation: Operation,
    /// The path as sent, percent-decoded once and without `/v1/`. The pipeline canonicalizes it.
    pub path: String,
    /// The namespace as the client sent it; empty for the root namespace.
    pub namespace: String,
    /// The client token, if one was sent.
    pub token: Option<Token>,
    /// A JSON object that the gateway has validated, or empty.
    pub body: Bytes,
    /// Query parameters, percent-decoded.
    pub query: BTreeMap<String, String>,
    /// The client's address.
    pub client: Option<IpAddr>,
    /// The headers for the audit log and for plugins, by lower-case name.
    pub headers: BTreeMap<String, Vec<String>>,
    /// The node that forwarded the request, or empty.
    pub forwarded_from: String,
    /// The idempotency key or sequence number, if the client may retry the request.
    pub idempotency: Option<Idempotency>,
    /// The requested consistency level.
    pub read_level: ReadLevel,
    /// Set if the response must be wrapped.
    pub wrap: Option<Wrap>,
    /// The MFA codes of a login.
    pub codes: PassCodes,
    /// For a typed gRPC KV call, the prefix of `path` that must be a KV version 2 mount, with its
    /// trailing slash. Empty for other requests.
    pub kv_mount: String,
    /// How long the request may take, from its arrival.
    pub time_limit: Duration,
}

impl Request {
    /// The body and query that policies and handlers see. One is always empty, so that a request
    /// cannot satisfy a rule with one and act on the other.
    pub(crate) fn parameters(&self) -> (Bytes, BTreeMap<String, String>) {
        if self.has_parameters_in_body() {
            (self.body.clone(), BTreeMap::new())
        } else {
            (Bytes::new(), self.query.clone())
        }
    }

    /// The parameters of a read that have several values. A query has one value for each name, so
    /// they are in the body. Only plugins accept them.
    pub fn query_lists(&self) -> serde_json::Map<String, serde_json::Value> {
        let mut lists = serde_json::Map::new();
        if !self.body.is_empty() && !self.has_parameters_in_body() {
            lists = serde_json::from_slice(&self.body).unwrap_or_default();
            lists.retain(|name, value| value.is_array() && !self.query.contains_key(name));
        }
        lists
    }

    pub(crate) fn is_help(&self) -> bool {
        let value = self.query.get("help");
        self.operation == Operation::Read && value.is_some_and(|value| !value.is_empty())
    }

    pub(crate) fn has_parameters_in_body(&self) -> bool {
        match self.operation {
            Operation::Write | Operation::Patch => true,
            Operation::Delete => !self.body.is_empty(),
            Operation::Read | Operation::List | Operation::Scan => false,
        }
    }
}

/// The response to a request.
#[derive(Clone, Default)]
pub struct Response {
    /// JSON of `data`; `None` for an empty response (HTTP 204).
    pub data: Option<Bytes>,
    /// Warnings for the caller.
    pub warnings: Vec<String>,
    /// Whether a list was truncated. The pipeline turns this into a warning.
    pub has_more: bool,
    /// JSON of `auth`, if a token was created or renewed.
    pub auth: Option<Bytes>,
    /// JSON of `wrap_info`, if the response is wrapped.
    pub wrap_info: Option<Bytes>,
    /// The lease ID, or empty if there is no lease.
    pub lease_id: String,
    /// Whether the lease can be renewed.
    pub renewable: bool,
    /// The lease duration in seconds; 0 if unspecified.
    pub lease_duration_s: u64,
    /// Whether the operation continues in the background.
    pub goes_on: bool,
    /// An HTTP status other than 200 for a response with data, such as a partly failed batch.
    pub status: Option<u16>,
    /// The type of the mount that responded, or empty if the node did.
    pub mount_type: Cow<'static, str>,
    /// The revision that the request read or wrote.
    pub revision: u64,
}

impl Response {
    /// A response without content.
    pub fn empty() -> Self {
        Self::default()
    }

    /// A response whose `data` is `value`.
    pub fn json(value: &impl serde::Serialize) -> Result<Self, Error> {
        conclave_mount::Response::json(value).map(Self::from)
    }

    /// Whether the response has no content.
    pub fn is_empty(&self) -> bool {
        let Self { data, warnings, auth, wrap_info, lease_id, .. } = self;
        let has_no_data = data.is_none() && warnings.is_empty() && lease_id.is_empty();
        has_no_data && auth.is_none() && wrap_info.is_none()
    }

    /// Sets the revision.
    pub fn at(self, revision: u64) -> Self {
        Self { revision, ..self }
    }
}

/// Drops the login and the lease, which the pipeline handles separately.
impl From<conclave_mount::Response> for Response {
    fn from(response: conclave_mount::Response) -> Self {
        Self {
            data: response.data,
            status: response.status,
            warnings: response.warnings,
            has_more: response.has_more,
            lease_duration_s: response.keep_ms / 1000,
            ..Self::default()
        }
    }
}

/// Prints only the size of the data, which is secret.
impl fmt::Debug for Response {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let data_bytes = self.data.as_ref().map(Bytes::len);
        f.debug_struct("Response")
            .field("data_bytes", &data_bytes)
            .field("warnings", &self.warnings)
            .field("has_auth", &self.auth.is_some())
            .field("is_wrapped", &self.wrap_info.is_some())
            .field("lease_id", &self.lease_id)
            .field("lease_duration_s", &self.lease_duration_s)
            .field("revision", &self.revision)
            .finish()
    }
}

/// An engine request without a caller, for existence checks.
pub(crate) fn without_caller(request: &Request, path: &str) -> conclave_mount::Request {
    let (body, query) = request.parameters();
    conclave_mount::Request { body, query, ..without_body(request.operation, path) }
}

/// An engine request with only an operation and a path.
pub fn without_body(operation: Operation, path: &str) -> conclave_mount::Request {
    conclave_mount::Request {
        operation,
        path: path.to_owned(),
        body: Bytes::new(),
        query: BTreeMap::new(),
        page: Page::default(),
        now_ms: 0,
        unique: [0; 16],
        computed: Computed::default(),
        caller: conclave_mount::Caller::default(),
        mount: Arc::default(),
    }
}

const KEY_BYTES_MAX: usize = 255;

/// A client-chosen key for one request, in visible ASCII.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct IdempotencyKey(String);

impl IdempotencyKey {
    /// Validates a key.
    ///
    /// # Errors
    /// `InvalidRequest` if it is empty, too long or not visible ASCII.
    pub fn new(text: &str) -> Result<Self, Error> {
        let fits = (1..=KEY_BYTES_MAX).contains(&text.len());
        if fits && text.bytes().all(|byte| byte.is_ascii_graphic()) {
            return Ok(Self(text.to_owned()));
        }
        Err(Error::invalid(format!(
            "an Idempotency-Key must have 1 to {KEY_BYTES_MAX} visible ASCII characters, such as \
             a UUID"
        )))
    }

    /// The key as it was sent.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}
