//! Client requests and responses, in a form that can be cloned for retries and forwarding.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use conclave_core::{
    Error, ErrorCode, Idempotency, Operation, PassCodes, ReadLevel, Request, Response, Token, Wrap,
    WrapFormat,
};

/// How long a node may work on a request.
pub(crate) const TIME_LIMIT: Duration = Duration::from_secs(2);

/// The TTL of a wrapped response, which is longer than any run.
const WRAP_TTL_MS: u64 = 3_600_000;

/// A client's request.
#[derive(Clone)]
pub(crate) struct ClientRequest {
    pub(crate) operation: Operation,
    pub(crate) path: String,
    pub(crate) body: Bytes,
    pub(crate) version: Option<u64>,
    pub(crate) token: String,
    pub(crate) idempotency: Option<Idempotency>,
    /// Whether to wrap the response.
    pub(crate) wrap: bool,
}

/// A node's response to a request.
pub(crate) type ClientResult = Result<Reply, ClientError>;

/// A successful response.
#[derive(Debug, Clone)]
pub(crate) struct Reply {
    pub(crate) data: Option<Bytes>,
    pub(crate) wrap_info: Option<Bytes>,
    /// Empty if no lease was issued.
    pub(crate) lease_id: String,
    pub(crate) revision: u64,
}

/// An error response.
#[derive(Debug, Clone)]
pub(crate) struct ClientError {
    pub(crate) code: ErrorCode,
    pub(crate) message: String,
    pub(crate) data: Option<Bytes>,
}

impl ClientRequest {
    /// Converts to the core's request type.
    pub(crate) fn to_core_request(&self) -> Request {
        let version = self.version.map(|version| ("version".to_owned(), version.to_string()));
        Request {
            id: String::new(),
            operation: self.operation,
            path: self.path.clone(),
            namespace: String::new(),
            token: Some(Token::new(self.token.clone())),
            body: self.body.clone(),
            query: version.into_iter().collect::<BTreeMap<_, _>>(),
            client: None,
            headers: BTreeMap::new(),
            forwarded_from: String::new(),
            idempotency: self.idempotency.clone(),
            read_level: ReadLevel::Linearizable,
            wrap: self.wrap.then_some(Wrap { ttl_ms: WRAP_TTL_MS, format: WrapFormat::Token }),
            codes: PassCodes::default(),
            kv_mount: String::new(),
            time_limit: TIME_LIMIT,
        }
    }
}

impl From<Response> for Reply {
    fn from(response: Response) -> Self {
        let Response { data, wrap_info, lease_id, revision, .. } = response;
        Self { data, wrap_info, lease_id, revision }
    }
}

impl From<Error> for ClientError {
    fn from(error: Error) -> Self {
        Self { code: error.code, message: error.message, data: error.data }
    }
}

impl ClientError {
    pub(crate) fn new(code: ErrorCode, message: &str) -> Self {
        Self { code, message: message.to_owned(), data: None }
    }
}
