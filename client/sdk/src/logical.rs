//! Any operation on any path, as HTTP can do it.

use std::collections::BTreeMap;
use std::time::Instant;

use bytes::Bytes;
use conclave_proto::ErrorCode;
use conclave_proto::v1::logical_client::LogicalClient;
use conclave_proto::v1::{self, LogicalRequest};
use serde_json::Value;
use tonic::metadata::{Ascii, MetadataValue};
use tonic::transport::Channel;

use crate::client::{ANSWER_BYTES_MAX, Client};
use crate::config::ReadLevel;
use crate::error::{ERROR_DATA_BYTES_MAX, Error};
use crate::runtime;

/// What to do with a path.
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
    /// HTTP `SCAN`: a `LIST` of everything below.
    Scan,
}

impl Operation {
    fn is_read(self) -> bool {
        matches!(self, Self::Read | Self::List | Self::Scan)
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

/// An answer to [`Logical::call`].
#[derive(Clone, PartialEq, Eq)]
pub struct LogicalResponse {
    /// JSON of `data`; empty where the operation has nothing to say.
    pub data: Bytes,
    /// Hints.
    pub warnings: Vec<String>,
    /// For looking the request up in an audit log.
    pub request_id: String,
    /// The revision that was read at or written.
    pub revision: u64,
    /// JSON of `auth`: a token that was made or renewed.
    pub auth: Option<Bytes>,
    /// For how long the data may be kept, in seconds; 0 where nothing is said.
    pub lease_duration_s: u64,
    /// JSON of `wrap_info`: what opens the answer, where it was to be wrapped.
    pub wrap_info: Option<Bytes>,
    /// What the data is lent by: renew or revoke it by this. Empty where the data is the caller's.
    pub lease_id: String,
    /// Whether that lease can be renewed.
    pub renewable: bool,
    /// What was asked for goes on behind this answer.
    pub goes_on: bool,
    /// HTTP answers this with the data alone, outside its envelope.
    pub bare: bool,
    /// When it was asked for. What it lends lives from a later moment on.
    pub asked: Instant,
}

impl LogicalResponse {
    /// The data, parsed; `null` where there is none.
    pub fn value(&self) -> Result<Value, Error> {
        if self.data.is_empty() {
            return Ok(Value::Null);
        }
        crate::kv::parse(&self.data)
    }
}

/// Made by [`Client::logical`].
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
        let (read_level, wrap_ttl, pass_codes) = (ReadLevel::default(), None, Vec::new());
        Self { client, read_level, wrap_ttl, pass_codes }
    }

    /// Reads at this level from now on.
    pub fn with_read_level(mut self, level: ReadLevel) -> Self {
        self.read_level = level;
        self
    }

    /// From now on answers are wrapped for so long, `60` or `5m`: in their place comes a token that opens
    /// them once, by a write of `{"token": …}` to `sys/wrapping/unwrap`.
    pub fn with_wrap_ttl(mut self, ttl: &str) -> Result<Self, Error> {
        let ttl = ttl.parse().map_err(|_| Error::Argument {
            message: "the wrap TTL is no duration; write it as 60 or 5m".to_owned(),
        })?;
        self.wrap_ttl = Some(ttl);
        Ok(self)
    }

    /// Brings along codes of second factors, for a login: each behind the id or the name of its method,
    /// `phone:123456`.
    pub fn with_pass_codes(mut self, codes: &[String]) -> Result<Self, Error> {
        let value = |code: &String| -> Result<MetadataValue<Ascii>, Error> {
            let value = code.parse::<MetadataValue<Ascii>>().ok().filter(|_| code.contains(':'));
            let mut value = value.ok_or_else(|| Error::Argument {
                message: "a code of a second factor is written as METHOD:CODE".to_owned(),
            })?;
            value.set_sensitive(true);
            Ok(value)
        };
        self.pass_codes = codes.iter().map(value).collect::<Result<_, _>>()?;
        Ok(self)
    }

    fn request(&self, message: LogicalRequest) -> tonic::Request<LogicalRequest> {
        let mut request = self.client.request(message);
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

    /// Does `operation` on `path`, which has no leading `/v1/`, with a JSON object as body.
    pub async fn call(
        &self,
        operation: Operation,
        path: &str,
        body: Option<&Value>,
    ) -> Result<LogicalResponse, Error> {
        self.call_with_query(operation, path, &BTreeMap::new(), body).await
    }

    /// Reads what is lent for a while: a user of a database, say. Unlike another read, it is sent again
    /// only where that cannot lend twice. A [`Keeper`](crate::Keeper) holds it.
    pub async fn borrow(&self, path: &str) -> Result<LogicalResponse, Error> {
        self.send(Operation::Read, path, &BTreeMap::new(), None, false).await
    }

    /// The same as [`Self::call`] with query parameters.
    pub async fn call_with_query(
        &self,
        operation: Operation,
        path: &str,
        query: &BTreeMap<String, String>,
        body: Option<&Value>,
    ) -> Result<LogicalResponse, Error> {
        self.call_with_text(operation, path, query, body.map(Value::to_string)).await
    }

    /// The same with a body that is JSON already, and is sent as it is: numbers keep all their digits.
    pub async fn call_with_text(
        &self,
        operation: Operation,
        path: &str,
        query: &BTreeMap<String, String>,
        body: Option<String>,
    ) -> Result<LogicalResponse, Error> {
        self.send(operation, path, query, body, operation.is_read()).await
    }

    /// `free`: doing it twice does no harm.
    async fn send(
        &self,
        operation: Operation,
        path: &str,
        query: &BTreeMap<String, String>,
        body: Option<String>,
        free: bool,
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
        let sent = if free {
            self.client
                .read(|channel| {
                    let request = self.request(message.clone());
                    async move { service(channel).call(request).await }
                })
                .await
        } else {
            self.client
                .write(|channel, request_id| {
                    let message = LogicalRequest { request_id, ..message.clone() };
                    let request = self.request(message);
                    async move { service(channel).call(request).await }
                })
                .await
        };
        sent.map(|reply| LogicalResponse {
            data: reply.data,
            warnings: reply.warnings,
            request_id: reply.request_id,
            revision: reply.revision,
            auth: Some(reply.auth).filter(|auth| !auth.is_empty()),
            lease_duration_s: reply.lease_duration_s,
            wrap_info: Some(reply.wrap_info).filter(|info| !info.is_empty()),
            lease_id: reply.lease_id,
            renewable: reply.renewable,
            goes_on: reply.goes_on,
            bare: reply.bare,
            asked,
        })
    }
}

fn service(channel: Channel) -> LogicalClient<Channel> {
    LogicalClient::new(channel).max_decoding_message_size(ANSWER_BYTES_MAX)
}
