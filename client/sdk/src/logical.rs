//! Requests to any API path, with the operations of the HTTP API.

use std::collections::BTreeMap;
use std::time::Instant;

use bytes::Bytes;
use conclave_proto::v1::logical_client::LogicalClient;
use conclave_proto::v1::{self, LogicalRequest};
use conclave_proto::{ErrorCode, Notice};
use conclave_routes::{Call, Method, ResponseData, UNEXPECTED};
use serde::de::DeserializeOwned;
use serde_json::Value;
use tonic::metadata::{Ascii, MetadataValue};

use crate::channel::Channel;
use crate::client::{Client, RESPONSE_BYTES_MAX};
use crate::config::ReadLevel;
use crate::error::{ERROR_DATA_BYTES_MAX, Error, ErrorData};
use crate::mount::{is_built_in, issues_nothing};
use crate::retry::Replay;
use crate::runtime;
use crate::value::{deserialize, zeroize_on_drop};

/// The operation of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Operation {
    /// HTTP `GET`.
    Read,
    /// HTTP `POST` and `PUT`.
    Write,
    /// HTTP `LIST`.
    List,
    /// HTTP `DELETE`.
    Delete,
    /// HTTP `PATCH`.
    Patch,
    /// HTTP `SCAN`: a recursive `LIST`.
    Scan,
}

impl Operation {
    fn is_read(self) -> bool {
        matches!(self, Self::Read | Self::List | Self::Scan)
    }

    /// The operation of a typed route.
    #[doc(hidden)]
    pub fn of(method: Method) -> Self {
        match method {
            Method::Get => Self::Read,
            Method::List => Self::List,
            Method::Post => Self::Write,
            Method::Patch => Self::Patch,
            Method::Delete => Self::Delete,
        }
    }

    fn into_wire(self) -> v1::Operation {
        match self {
            Self::Read => v1::Operation::Read,
            Self::Write => v1::Operation::Write,
            Self::List => v1::Operation::List,
            Self::Delete => v1::Operation::Delete,
            Self::Patch => v1::Operation::Patch,
            Self::Scan => v1::Operation::Scan,
        }
    }
}

/// The response to [`Logical::call`].
#[derive(Clone, PartialEq, Eq)]
pub struct LogicalResponse {
    /// The `data` field as JSON; empty if there is none.
    pub data: Bytes,
    /// Warnings from the server.
    pub warnings: Vec<String>,
    /// The request's ID in the audit log.
    pub request_id: String,
    /// The cluster revision that was read or written.
    pub revision: u64,
    /// The `auth` field as JSON, for a created or renewed token.
    pub auth: Option<Bytes>,
    /// The lease duration or refresh interval in seconds; 0 if there is none.
    pub lease_duration_s: u64,
    /// The `wrap_info` field as JSON, for a wrapped response.
    pub wrap_info: Option<Bytes>,
    /// The ID for renewing or revoking the lease; empty if there is no lease.
    pub lease_id: String,
    /// Whether that lease can be renewed.
    pub renewable: bool,
    /// Whether the operation continues in the background (HTTP 202).
    pub goes_on: bool,
    /// Whether the HTTP API returns this data without the response envelope.
    pub bare: bool,
    /// When the request was sent. A lease starts no earlier than this.
    pub asked: Instant,
}

impl LogicalResponse {
    /// Parses the data; `null` if there is none.
    pub fn value(&self) -> Result<Value, Error> {
        if self.data.is_empty() {
            return Ok(Value::Null);
        }
        crate::kv::parse(&self.data)
    }

    /// Deserializes the data.
    pub fn parse<T: DeserializeOwned>(&self) -> Result<T, Error> {
        deserialize(&self.data)
    }
}

/// Sends requests to any API path. Returned by [`Client::logical`].
///
/// ```no_run
/// # async fn example(client: conclave_sdk::Client) -> Result<(), conclave_sdk::Error> {
/// use conclave_sdk::Operation;
///
/// let health = client.logical().call(Operation::Read, "sys/health", None).await?;
/// println!("{}", health.value()?);
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone)]
pub struct Logical {
    client: Client,
    read_level: ReadLevel,
    wrap_ttl: Option<MetadataValue<Ascii>>,
    pass_codes: Vec<MetadataValue<Ascii>>,
}

impl Logical {
    pub(crate) fn new(client: Client) -> Self {
        let (read_level, wrap_ttl, pass_codes) = (client.read_level(), None, Vec::new());
        Self { client, read_level, wrap_ttl, pass_codes }
    }

    /// Sets the consistency level of reads.
    pub fn with_read_level(mut self, level: ReadLevel) -> Self {
        self.read_level = level;
        self
    }

    /// Requests response wrapping with this TTL, such as `60` or `5m`. Each response is replaced by
    /// a single-use token; unwrap it by writing `{"token": …}` to `sys/wrapping/unwrap`.
    pub fn with_wrap_ttl(mut self, ttl: &str) -> Result<Self, Error> {
        let ttl = ttl.parse().map_err(|_| Error::Argument {
            message: "the wrap TTL must be a duration, such as 60 or 5m".to_owned(),
        })?;
        self.wrap_ttl = Some(ttl);
        Ok(self)
    }

    /// Adds MFA passcodes to a login, each as `METHOD:CODE` with the method's name or ID.
    pub fn with_pass_codes(mut self, codes: &[String]) -> Result<Self, Error> {
        let value = |code: &String| -> Result<MetadataValue<Ascii>, Error> {
            let value = code.parse::<MetadataValue<Ascii>>().ok().filter(|_| code.contains(':'));
            let mut value = value.ok_or_else(|| Error::Argument {
                message: "an MFA passcode must have the form METHOD:CODE".to_owned(),
            })?;
            value.set_sensitive(true);
            Ok(value)
        };
        self.pass_codes = codes.iter().map(value).collect::<Result<_, _>>()?;
        Ok(self)
    }

    fn request(&self, message: LogicalRequest) -> tonic::Request<LogicalRequest> {
        let mut request = self.client.request_at(self.read_level, message);
        let data_bytes_max = MetadataValue::<Ascii>::from(ERROR_DATA_BYTES_MAX);
        request.metadata_mut().insert(ErrorCode::DATA_BYTES_MAX_KEY, data_bytes_max);
        if let Some(ttl) = &self.wrap_ttl {
            request.metadata_mut().insert("x-vault-wrap-ttl", ttl.clone());
        }
        for code in &self.pass_codes {
            request.metadata_mut().append("x-vault-mfa", code.clone());
        }
        request
    }

    /// Sends `operation` to `path`, which has no leading `/v1/`, with an optional JSON object as
    /// the body.
    pub async fn call(
        &self,
        operation: Operation,
        path: &str,
        body: Option<&Value>,
    ) -> Result<LogicalResponse, Error> {
        self.call_with_query(operation, path, &BTreeMap::new(), body).await
    }

    /// Reads leased credentials, such as a database user. Unlike a plain read, it carries a
    /// request ID, so a retry recovers a lost response. Renew the lease with a [`Keeper`](crate::Keeper).
    pub async fn borrow(&self, path: &str) -> Result<LogicalResponse, Error> {
        self.send(Operation::Read, path, &BTreeMap::new(), None, Replay::Tagged).await
    }

    /// Like [`Self::call`], with query parameters.
    pub async fn call_with_query(
        &self,
        operation: Operation,
        path: &str,
        query: &BTreeMap<String, String>,
        body: Option<&Value>,
    ) -> Result<LogicalResponse, Error> {
        self.call_with_text(operation, path, query, body.map(Value::to_string)).await
    }

    /// Like [`Self::call_with_query`], with a serialized JSON body that is sent unchanged, so
    /// numbers keep all their digits.
    pub async fn call_with_text(
        &self,
        operation: Operation,
        path: &str,
        query: &BTreeMap<String, String>,
        body: Option<String>,
    ) -> Result<LogicalResponse, Error> {
        let replay = match operation {
            Operation::Read if !is_built_in(path) => Replay::Once,
            _ if operation.is_read() => Replay::Free,
            _ => Replay::Tagged,
        };
        self.send(operation, path, query, body, replay).await
    }

    /// Sends a request to a typed route.
    pub(crate) async fn call_typed<T: ResponseData>(&self, call: &Call<T>) -> Result<T, Error> {
        let (operation, query) = (Operation::of(call.method), call.query());
        let response = self.call_with_query(operation, &call.path, &query, call.body()).await?;
        T::parse(&response.value()?).ok_or_else(|| Error::Answer { message: UNEXPECTED.into() })
    }

    pub(crate) async fn send(
        &self,
        operation: Operation,
        path: &str,
        query: &BTreeMap<String, String>,
        body: Option<String>,
        replay: Replay,
    ) -> Result<LogicalResponse, Error> {
        let message = LogicalRequest {
            operation: operation.into_wire().into(),
            path: path.to_owned(),
            namespace: self.client.namespace().to_owned(),
            body: body.map(Bytes::from).unwrap_or_default(),
            query: query.clone().into_iter().collect(),
            request_id: None,
            read_level: self.read_level.into_wire(),
        };
        let asked = runtime::now();
        let attempt = |channel, request_id| {
            let request = self.request(LogicalRequest { request_id, ..message.clone() });
            async move { service(channel).call(request).await }
        };
        let (client, untagged) = (&self.client, |channel| attempt(channel, None));
        let sent = match replay {
            Replay::Free => client.send_read(untagged).await,
            Replay::Once => client.send_read_once(untagged, || issues_nothing(client, path)).await,
            Replay::Tagged => {
                client.send_write(|it: &v1::LogicalResponse| it.revision, &attempt).await
            }
        };
        let reply = sent?;
        if self.is_held(path, &reply) {
            let info = crate::kv::parse(&reply.wrap_info)?;
            let accessor = info["accessor"].as_str().unwrap_or_default().to_owned();
            return Err(Error::Held { accessor, wrap_info: ErrorData(reply.wrap_info[..].into()) });
        }
        Ok(LogicalResponse {
            data: zeroize_on_drop(reply.data),
            warnings: reply.warnings,
            request_id: reply.request_id,
            revision: reply.revision,
            auth: Some(reply.auth).filter(|auth| !auth.is_empty()).map(zeroize_on_drop),
            lease_duration_s: reply.lease_duration_s,
            wrap_info: Some(reply.wrap_info).filter(|info| !info.is_empty()).map(zeroize_on_drop),
            lease_id: reply.lease_id,
            renewable: reply.renewable,
            goes_on: reply.goes_on,
            bare: reply.bare,
            asked,
        })
    }

    /// A held request returns a wrapping token. Where one is expected anyway, only the node's
    /// warning tells the two apart.
    fn is_held(&self, path: &str, reply: &v1::LogicalResponse) -> bool {
        let is_expected = || self.wrap_ttl.is_some() || path.contains("sys/wrapping/");
        let warns = || Notice::AwaitsApproval.is_in(&reply.warnings);
        !reply.wrap_info.is_empty() && (warns() || !is_expected())
    }
}

fn service(channel: Channel) -> LogicalClient<Channel> {
    LogicalClient::new(channel).max_decoding_message_size(RESPONSE_BYTES_MAX)
}
