//! An engine's requests and responses.

use std::collections::BTreeMap;
use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;

use bytes::Bytes;
use serde::Deserialize;
use serde::de::DeserializeOwned;

use crate::fields::{Object, lenient};
use crate::{Computed, EngineError, Login, NewLease, Page};

/// The operation of a request. The numbers are sent between nodes and are never reused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[repr(u8)]
pub enum Operation {
    /// GET.
    Read = 1,
    /// PUT or POST.
    Write = 2,
    /// LIST, or GET with `list=true`.
    List = 3,
    /// DELETE.
    Delete = 4,
    /// PATCH.
    Patch = 5,
    /// SCAN, or GET with `scan=true`: a recursive LIST.
    Scan = 6,
}

impl Operation {
    /// The operation with this wire number.
    pub fn from_wire(number: u32) -> Option<Self> {
        [Self::Read, Self::Write, Self::List, Self::Delete, Self::Patch, Self::Scan]
            .into_iter()
            .find(|operation| *operation as u32 == number)
    }

    /// The name that logs and audit use.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Read => "read",
            Self::Write => "update",
            Self::List => "list",
            Self::Delete => "delete",
            Self::Patch => "patch",
            Self::Scan => "scan",
        }
    }

    /// Whether it is a read, a LIST or a SCAN.
    pub const fn reads(self) -> bool {
        matches!(self, Self::Read | Self::List | Self::Scan)
    }

    /// Whether it is a LIST or a SCAN, whose path ends in a slash.
    pub const fn lists(self) -> bool {
        matches!(self, Self::List | Self::Scan)
    }
}

/// The caller's policies, for engines that filter a response or act on other paths than the
/// request's.
pub trait Rights: Send + Sync {
    /// Whether the caller's policies allow `operation` on `path`, relative to the mount.
    fn may(&self, operation: Operation, path: &str) -> bool;

    /// Whether the policies allow a write that creates `path`. For a write, [`Rights::may`] checks
    /// `update`.
    fn may_create(&self, path: &str) -> bool;

    /// Whether the policies allow a write to `path` whose body has exactly these fields.
    fn may_send(&self, path: &str, fields: &[(&str, &str)]) -> bool;

    /// Whether the policies deny `path` explicitly, as opposed to granting nothing on it. The
    /// engine must then not reveal its contents through another path.
    fn is_denied(&self, path: &str) -> bool;

    /// Whether the policies constrain the parameters of `path`. The engine must then not perform
    /// that operation through another path, which would bypass the constraints.
    fn are_parameters_ruled(&self, path: &str) -> bool;

    /// Whether the policies allow a purge request for the [trash](crate::trash) entries at `name`.
    fn may_purge(&self, _name: &str) -> bool {
        false
    }
}

/// The authenticated caller. At a login, only the address is set.
#[derive(Clone, Default)]
pub struct Caller {
    /// The token's accessor, which identifies the token but grants no access.
    pub accessor: String,
    /// The token's display name, such as `userpass-anna` or `root`.
    pub display_name: String,
    /// The token's entity, if any.
    pub entity_id: String,
    /// A unique ID that is stable for the token's lifetime. It reveals nothing of the token itself.
    pub token_id: String,
    /// The client's IP address.
    pub address: Option<IpAddr>,
    /// The caller's policies; `None` without a token, and in
    /// [`Engine::exists`](crate::Engine::exists).
    pub rights: Option<Arc<dyn Rights>>,
}

/// The options set when a mount was enabled or tuned, such as the `version` of a KV mount. Nothing
/// else may affect a mount's routes or which node serves them.
pub type MountOptions = BTreeMap<String, String>;

/// The mount that serves a request.
#[derive(Debug, Clone, Default)]
pub struct MountView {
    /// The mount path, with a trailing slash: `secret/`.
    pub path: String,
    /// The mount's stable identifier: `kv_1a2b3c4d`.
    pub accessor: String,
    /// The mount's options.
    pub options: MountOptions,
    /// The mount's default lease TTL, or the system's if the mount has none.
    pub default_lease_ttl_ms: u64,
    /// The maximum lease TTL.
    pub max_lease_ttl_ms: u64,
}

/// An authorised request, with its path relative to the mount. It has no `Debug`: its body is
/// secret.
pub struct Request {
    /// The operation.
    pub operation: Operation,
    /// Canonical, without a leading slash; the path of a LIST or SCAN ends in a slash or is empty.
    pub path: String,
    /// A JSON object, or empty.
    pub body: Bytes,
    /// Query parameters, percent-decoded.
    pub query: BTreeMap<String, String>,
    /// The requested page of a LIST or SCAN, after the limits in the caller's policies are applied.
    pub page: Page,
    /// The cluster time in Unix milliseconds. Engines use it for the timestamps in their records.
    pub now_ms: u64,
    /// Random bytes from which an engine derives new IDs. They are unique to the request, and stay
    /// the same if it is retried after a write conflict.
    pub unique: [u8; 16],
    /// Expensive results, kept in case the request is retried after a write conflict.
    pub computed: Computed,
    /// The caller.
    pub caller: Caller,
    /// The mount that serves the request.
    pub mount: Arc<MountView>,
}

impl Request {
    /// Parses the body into `T`, which may borrow from it. An empty body reads as `{}`.
    ///
    /// # Errors
    /// `InvalidRequest`, naming the field but never echoing a value.
    pub fn parse<'a, T: Deserialize<'a>>(&'a self) -> Result<T, EngineError> {
        let body: &[u8] = if self.body.is_empty() { b"{}" } else { &self.body };
        lenient::parse(body)
    }

    /// Parses the body, or the query if there is no body.
    pub(crate) fn parameters<T: DeserializeOwned>(&self) -> Result<T, EngineError> {
        let query;
        let body: &[u8] = match (self.body.is_empty(), self.query.is_empty()) {
            (false, _) => &self.body,
            (true, true) => b"{}",
            (true, false) => {
                query = serde_json::to_vec(&self.query).unwrap_or_default();
                &query
            }
        };
        lenient::parse(body).map(|Object(parameters)| parameters)
    }

    /// The same request with another body.
    pub(crate) fn with_body(&self, body: Bytes) -> Self {
        Self {
            body,
            path: self.path.clone(),
            query: self.query.clone(),
            page: self.page.clone(),
            computed: self.computed.clone(),
            caller: self.caller.clone(),
            mount: self.mount.clone(),
            ..*self
        }
    }

    /// The request that a job or lease hook sees. No client sent it.
    pub fn internal(path: &str, now_ms: u64, mount: Arc<MountView>) -> Self {
        Self {
            operation: Operation::Write,
            path: path.to_owned(),
            body: Bytes::new(),
            query: BTreeMap::new(),
            page: Page::default(),
            now_ms,
            unique: [0; 16],
            computed: Computed::default(),
            caller: Caller::default(),
            mount,
        }
    }
}

/// An engine's response.
#[derive(Default)]
pub struct Response {
    /// The JSON of `data`; `None` for HTTP 204.
    pub data: Option<Bytes>,
    /// Warnings for the caller.
    pub warnings: Vec<String>,
    /// Whether a list continues after its last name.
    pub has_more: bool,
    /// How long the caller may cache the data: the `lease_duration` of a response without a lease.
    pub keep_ms: u64,
    /// A successful login, for which the core issues a token.
    pub login: Option<Box<Login>>,
    /// A lease on the data, which the core creates.
    pub lease: Option<Box<NewLease>>,
    /// An HTTP status other than 200 for a response with data, such as a partly failed batch.
    pub status: Option<u16>,
}

impl Response {
    /// A response without data.
    pub fn empty() -> Self {
        Self::default()
    }

    /// A response whose `data` is `value`.
    ///
    /// # Errors
    /// `Internal` if `value` cannot be serialised.
    pub fn json(value: &impl serde::Serialize) -> Result<Self, EngineError> {
        let data = serde_json::to_vec(value)
            .map_err(|_| EngineError::internal("a response cannot be written as JSON"))?;
        Ok(Self { data: Some(data.into()), ..Self::default() })
    }

    /// Attaches a lease.
    #[must_use]
    pub fn with_lease(self, lease: NewLease) -> Self {
        Self { lease: Some(Box::new(lease)), ..self }
    }
}

/// Shows only the size of the data, which is secret.
impl fmt::Debug for Response {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let data_bytes = self.data.as_ref().map(Bytes::len);
        f.debug_struct("Response")
            .field("data_bytes", &data_bytes)
            .field("warnings", &self.warnings)
            .field("lease", &self.lease)
            .finish()
    }
}
