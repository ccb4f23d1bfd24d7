//! The gRPC services, implemented on the HTTP API over HTTP/1.1.
//!
//! Each call becomes the request under `/v1/` that any client of Vault's API would send, so the path
//! rules of a reverse proxy apply to it. The generated gRPC servers run in this process and do the
//! framing, which keeps the rest of the SDK independent of the transport.

mod forward;
mod operator;
mod recovery;
mod reply;
mod secrets;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use conclave_proto::ErrorCode;
use conclave_proto::v1::backup_server::{self, BackupServer};
use conclave_proto::v1::kv_server::{self, KvServer};
use conclave_proto::v1::logical_server::LogicalServer;
use conclave_proto::v1::operator_server::{self, OperatorServer};
use conclave_proto::v1::recovery_server::{self, RecoveryServer};
use conclave_proto::v1::session_server::{self, SessionServer};
use conclave_proto::v1::{LogicalResponse, ReadLevel, RequestTag, read_level};
use http::header::{AUTHORIZATION, CONTENT_TYPE, PROXY_AUTHORIZATION, TE, USER_AGENT};
use http::{HeaderMap, HeaderValue, Method, Request, Response};
use http_body_util::Full;
use hyper::body::Incoming;
use hyper_util::client::legacy::Client;
use hyper_util::rt::{TokioExecutor, TokioTimer};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::Value;
use tonic::Status;
use tonic::body::Body;
use tonic::metadata::MetadataMap;
use tower_service::Service;

use crate::connect::{Connector, NotSent, describe};
use crate::consistency::{CONSISTENCY, observe_age};
use crate::{ConnectOptions, SeenEpoch};

/// A pool of HTTP/1.1 connections to one node.
#[derive(Clone)]
pub(crate) struct Rest {
    pool: Arc<Pool>,
    /// Whether the node may be in an older epoch, because the caller has selected it.
    pub(crate) allows_older_epoch: bool,
}

struct Pool {
    client: Client<Connector, Body>,
    connector: Connector,
    epoch: SeenEpoch,
}

impl Rest {
    pub(crate) fn new(connector: Connector, options: &ConnectOptions) -> Self {
        let client = Client::builder(TokioExecutor::new())
            .pool_timer(TokioTimer::new())
            .pool_idle_timeout(IDLE_TIME)
            .pool_max_idle_per_host(if options.closes_connections { 0 } else { usize::MAX })
            .build(connector.clone());
        let epoch = options.seen_epoch.clone().unwrap_or_default();
        Self { pool: Arc::new(Pool { client, connector, epoch }), allows_older_epoch: false }
    }

    pub(crate) fn epoch(&self) -> &SeenEpoch {
        &self.pool.epoch
    }

    pub(crate) fn add_epoch(&self, request: &mut HeaderMap) {
        if !self.allows_older_epoch {
            self.pool.epoch.add_to(request);
        }
    }

    /// Serves a gRPC request by calling the HTTP API.
    pub(crate) async fn translate(self, request: Request<Body>) -> Response<Body> {
        let any = usize::MAX;
        let response = match request.uri().path().split('/').nth(1) {
            Some(kv_server::SERVICE_NAME) => {
                KvServer::new(self).max_decoding_message_size(any).call(request)
            }
            Some(backup_server::SERVICE_NAME) => BackupServer::new(self).call(request),
            Some(operator_server::SERVICE_NAME) => OperatorServer::new(self).call(request),
            Some(recovery_server::SERVICE_NAME) => RecoveryServer::new(self).call(request),
            Some(session_server::SERVICE_NAME) => SessionServer::new(self).call(request),
            _ => LogicalServer::new(self).max_decoding_message_size(any).call(request),
        };
        let Ok(response) = response.await;
        response
    }

    /// Sends a request and parses its JSON response.
    async fn json(&self, call: Call) -> Result<LogicalResponse, Status> {
        reply::parse(self.send(call).await?).await
    }

    /// Sends a request and returns the response if it is a success.
    pub(crate) async fn send(&self, call: Call) -> Result<Response<Incoming>, Status> {
        let target = format!("/v1/{}", call.target()?);
        let response = self.exchange(call.method, &target, call.headers, call.body).await?;
        // `sys/health` reports the node's state in its status code.
        let is_health = call.path == "sys/health" && reply::is_node_state(&response);
        if response.status().is_success() || is_health {
            return Ok(response);
        }
        Err(reply::error(&self.pool.connector.address, response).await)
    }

    /// Sends a request and returns the response, whatever its status.
    pub(crate) async fn exchange(
        &self,
        method: Method,
        target: &str,
        mut headers: HeaderMap,
        body: Body,
    ) -> Result<Response<Incoming>, Status> {
        let Pool { client, connector, epoch } = &*self.pool;
        self.add_epoch(&mut headers);
        let address = &connector.address;
        if let Some(authorization) = connector.proxy_authorization() {
            headers.insert(PROXY_AUTHORIZATION, authorization);
        }
        let uri = format!("{}{}{target}", address.origin(), address.prefix());
        let mut request = Request::new(body);
        *request.uri_mut() = uri.parse().map_err(|_| invalid("the path is too long"))?;
        (*request.method_mut(), *request.headers_mut()) = (method, headers);
        let response = client.request(request).await.inspect(|it| observe_age(it.headers()));
        let response = response.inspect(|it| epoch.observe(it.headers()));
        response.map_err(|error| match NotSent::find(&error) {
            Some(failure) if error.is_connect() => failure.into(),
            Some(NotSent { kind, message }) => {
                NotSent { kind, message: format!("{address}: {message}") }.into()
            }
            None => Status::unavailable(format!("{address}: {}", describe(&error))),
        })
    }
}

/// A request to the HTTP API.
pub(crate) struct Call {
    method: Method,
    path: String,
    pub(crate) query: BTreeMap<String, String>,
    headers: HeaderMap,
    body: Body,
}

impl Call {
    /// `metadata` has the token, the namespace and the caller's own headers.
    pub(crate) fn new(method: Method, path: impl Into<String>, metadata: MetadataMap) -> Self {
        let mut headers = metadata.into_headers();
        for name in [TE.as_str(), CONTENT_TYPE.as_str(), "grpc-timeout"] {
            headers.remove(name);
        }
        // Agents look only at Vault's own header.
        let bearer = headers.get(AUTHORIZATION).and_then(|v| v.as_bytes().strip_prefix(b"Bearer "));
        if let Some(Ok(mut token)) = bearer.map(HeaderValue::from_bytes) {
            token.set_sensitive(true);
            headers.entry("x-vault-token").or_insert(token);
        }
        // This is the default of gRPC. Over HTTP, the default is up to the node.
        headers.entry(CONSISTENCY).or_insert(HeaderValue::from_static("linearizable"));
        headers.entry(USER_AGENT).or_insert(HeaderValue::from_static(CLIENT));
        headers.insert("x-conclave-client", HeaderValue::from_static(CLIENT));
        headers.insert("x-vault-request", HeaderValue::from_static("true"));
        Self { method, path: path.into(), query: BTreeMap::new(), headers, body: Body::empty() }
    }

    fn put(path: impl Into<String>, metadata: MetadataMap, body: &Value) -> Self {
        Self::new(Method::PUT, path, metadata).with_body(body.to_string().into())
    }

    fn with_body(mut self, json: Bytes) -> Self {
        let is_patch = self.method == Method::PATCH;
        let kind = if is_patch { "application/merge-patch+json" } else { "application/json" };
        self.headers.insert(CONTENT_TYPE, HeaderValue::from_static(kind));
        self.body = Body::new(Full::new(json));
        self
    }

    fn with_header(mut self, name: &'static str, value: &str) -> Result<Self, Status> {
        let value = value.parse().map_err(|_| invalid("a header value has invalid characters"))?;
        self.headers.insert(name, value);
        Ok(self)
    }

    fn with_tag(self, tag: Option<RequestTag>) -> Result<Self, Status> {
        let Some(RequestTag { session, sequence, low_water }) = tag else { return Ok(self) };
        let key = format!("session {} {sequence} {low_water}", hex::encode(session));
        self.with_header("idempotency-key", &key)
    }

    /// The metadata already specifies whether the read may be stale.
    fn with_read_level(self, level: Option<ReadLevel>) -> Result<Self, Status> {
        match level.and_then(|level| level.kind) {
            Some(read_level::Kind::AtRevision(revision)) => {
                self.with_header("x-conclave-revision", &revision.to_string())
            }
            _ => Ok(self),
        }
    }

    /// For requests about the node itself, which belongs to no namespace.
    fn without_namespace(mut self) -> Self {
        self.headers.remove("x-vault-namespace");
        self
    }

    /// The encoded path and query. A node rejects a path that is not canonical, but a proxy would
    /// first resolve `a/../b` to another path, so it is rejected here.
    fn target(&self) -> Result<String, Status> {
        let path = self.path.strip_suffix('/').unwrap_or(&self.path);
        if path.split('/').any(|segment| matches!(segment, "" | "." | "..")) {
            return Err(invalid("the path has an empty, '.' or '..' segment"));
        }
        let encode = |text: &str| utf8_percent_encode(text, RESERVED).to_string();
        let mut target = encode(&self.path);
        for (index, (name, value)) in self.query.iter().enumerate() {
            let separator = if index == 0 { '?' } else { '&' };
            target += &format!("{separator}{}={}", encode(name), encode(value));
        }
        Ok(target)
    }
}

fn invalid(message: &str) -> Status {
    reply::status(ErrorCode::InvalidRequest, message, None)
}

const RESERVED: &AsciiSet =
    &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~').remove(b'/');

const CLIENT: &str = concat!("conclave-sdk/", env!("CARGO_PKG_VERSION"));

/// Below the idle timeout of common proxies, so that a write is not sent on a closing connection.
const IDLE_TIME: Duration = Duration::from_secs(4);
