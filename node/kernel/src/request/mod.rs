//! Requests and responses, independent of HTTP and gRPC.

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
use zeroize::Zeroizing;

use crate::{Error, Operation};

pub use pass_codes::PassCodes;
pub(crate) use wrap::WrapInfo;
pub use wrap::{Wrap, WrapFormat};

/// A client token as the caller sent it. It has no `Debug` and is wiped on drop.
///
/// ```compile_fail
/// fn printable<T: std::fmt::Debug>() {}
/// printable::<conclave_kernel::request::Token>();
/// ```
/// ```compile_fail
/// fn copyable<T: Clone>() {}
/// copyable::<conclave_kernel::request::Token>();
/// ```
/// ```compile_fail
/// fn comparable<T: PartialEq>() {}
/// comparable::<conclave_kernel::request::Token>();
/// ```
pub struct Token(Zeroizing<String>);

impl Token {
    /// Takes the text of a token.
    pub fn new(text: String) -> Self {
        Self(Zeroizing::new(text))
    }

    /// The text, for hashing it and for handing the request to the leader.
    pub fn expose(&self) -> &str {
        &self.0
    }
}

/// How fresh data must be. Authority (token, policy) is always linearizable.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum ReadLevel {
    /// Sees every write that was acknowledged before the request.
    #[default]
    Linearizable,
    /// Sees at least this revision.
    AtRevision(u64),
    /// Whatever this node has.
    Stale,
}

/// How a client names a request that it may send again.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Idempotency {
    /// By a number in a session.
    Numbered(RequestNumber),
    /// By a key that stands for this request alone; only requests that change something keep it.
    Keyed(IdempotencyKey),
}

/// A request's place in a session.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RequestNumber {
    /// The session that the client opened.
    pub session: Bytes,
    /// The request's number in it.
    pub sequence: u64,
    /// The lowest number the client still asks about.
    pub low_water: u64,
}

/// One request.
pub struct Request {
    /// For logs and audit, unique.
    pub id: String,
    /// What is to be done.
    pub operation: Operation,
    /// As the client sent it, percent-decoded once, without `/v1/`. The pipeline canonicalises it.
    pub path: String,
    /// As the client sent it; empty for the root namespace.
    pub namespace: String,
    /// Absent where the client sent none.
    pub token: Option<Token>,
    /// A JSON object, or empty; the doors have checked its shape.
    pub body: Bytes,
    /// Query parameters, percent-decoded.
    pub query: BTreeMap<String, String>,
    /// Where the client connected from.
    pub client: Option<IpAddr>,
    /// Headers that the audit log may hold, by their names in lower case; see
    /// `Core::audited_headers`. Also the details of a [`Client`](conclave_mount::Client).
    pub headers: BTreeMap<String, Vec<String>>,
    /// The node that handed the request on; empty where the client asked this one.
    pub forwarded_from: String,
    /// Set by clients that may send the request again.
    pub idempotency: Option<Idempotency>,
    /// How fresh data must be.
    pub read_level: ReadLevel,
    /// Set where the answer is not to be told, but what opens it.
    pub wrap: Option<Wrap>,
    /// Of second factors: what a login brings along.
    pub codes: PassCodes,
    /// Where the path was made for a KV mount of version 2: its beginning, up to the slash behind that mount.
    /// Nothing else serves the request then. Empty where the client gave the whole path.
    pub kv_mount: String,
    /// How long the request may take, from its arrival.
    pub time_limit: Duration,
}

impl Request {
    /// Body and query as policies judge them and handlers read them. One of them is empty, whatever a door let through:
    /// else a rule could be met in the one and the other be used.
    pub(crate) fn parameters(&self) -> (Bytes, BTreeMap<String, String>) {
        let are_in_body = match self.operation {
            Operation::Write | Operation::Patch => true,
            Operation::Delete => !self.body.is_empty(),
            Operation::Read | Operation::List | Operation::Scan => false,
        };
        if are_in_body {
            (self.body.clone(), BTreeMap::new())
        } else {
            (Bytes::new(), self.query.clone())
        }
    }
}

/// The answer to a request.
#[derive(Clone, Default)]
pub struct Response {
    /// JSON of `data`; `None` where there is nothing to say (HTTP 204).
    pub data: Option<Bytes>,
    /// Hints for the caller.
    pub warnings: Vec<String>,
    /// Of a handler's list: further names follow its last. The pipeline makes a warning of it.
    pub has_more: bool,
    /// JSON of `auth`: a token that was made or renewed.
    pub auth: Option<Bytes>,
    /// JSON of `wrap_info`: what opens the answer that stands in this one's place.
    pub wrap_info: Option<Bytes>,
    /// What the data is lent by; empty where it is the caller's for good.
    pub lease_id: String,
    /// Whether that lease can be renewed.
    pub renewable: bool,
    /// For how long the caller may keep the data, in seconds; 0 where nothing is said.
    pub lease_duration_s: u64,
    /// What was asked for goes on behind this answer.
    pub goes_on: bool,
    /// An HTTP status other than 200 for a response with data, such as a partly failed batch.
    pub status: Option<u16>,
    /// The type of the mount that answered; empty where the node itself did.
    pub mount_type: Cow<'static, str>,
    /// The revision that was read at or written.
    pub revision: u64,
}

impl Response {
    /// Nothing to say.
    pub fn empty() -> Self {
        Self::default()
    }

    /// An answer whose `data` is `value`.
    pub fn json(value: &impl serde::Serialize) -> Result<Self, Error> {
        conclave_mount::Response::json(value).map(Self::from)
    }

    /// Whether there is nothing to say.
    pub fn is_empty(&self) -> bool {
        let Self { data, warnings, auth, wrap_info, lease_id, .. } = self;
        let says_nothing = data.is_none() && warnings.is_empty() && lease_id.is_empty();
        says_nothing && auth.is_none() && wrap_info.is_none()
    }

    /// The same at this revision.
    pub fn at(self, revision: u64) -> Self {
        Self { revision, ..self }
    }
}

/// An engine's answer. A login that it grants and a lease are the pipeline's business.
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

/// Tells the size of the data, which is secret.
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

/// The request with nothing said about who asks: enough to ask whether something is there.
pub(crate) fn without_caller(request: &Request, path: &str) -> conclave_mount::Request {
    let (body, query) = request.parameters();
    conclave_mount::Request { body, query, ..without_body(request.operation, path) }
}

/// A request of which no more is known than its head.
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

/// The longest key.
const KEY_BYTES_MAX: usize = 255;

/// A client's own key for one request: visible ASCII.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct IdempotencyKey(String);

impl IdempotencyKey {
    /// Takes what a client sent.
    ///
    /// # Errors
    /// `InvalidRequest` for what is empty, too long or no visible ASCII.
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

    /// The text.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}
