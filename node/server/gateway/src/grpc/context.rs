//! Builds a core request from a gRPC call's metadata and message.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use conclave_proto::v1;
use http::HeaderMap;
use serde::Deserialize;
use tonic::Status;

use super::{CallState, Handlers};
use crate::admission::Permit;
use crate::client::{self, Certificates};
use crate::consistency::{Consistency, StateAge};
use crate::core::{
    self, CanonicalPath, Idempotency, Operation, PassCodes, RateLimitStatus, ReadLevel,
    RequestNumber, Token, Wrap,
};
use crate::error::ApiError;
use crate::{head, json, rate_limit};

/// The parts of a request that come from the call's metadata and connection.
pub(super) struct Context {
    token: Option<Token>,
    namespace: String,
    client: Option<IpAddr>,
    port: u16,
    pub(super) headers: HeaderMap,
    certificates: Option<Certificates>,
    age: Option<StateAge>,
    wrap: Option<Wrap>,
    codes: PassCodes,
    time_limit: Option<Duration>,
    quota_status: Arc<OnceLock<RateLimitStatus>>,
    pub(super) permit: Arc<Permit>,
}

/// The parts of a request that come from the call's message.
pub(super) struct CoreCall {
    pub(super) operation: Operation,
    pub(super) path: String,
    pub(super) body: Bytes,
    pub(super) query: BTreeMap<String, String>,
    pub(super) request_id: Option<v1::RequestTag>,
    pub(super) read_level: Option<v1::ReadLevel>,
    /// Whether the response message can carry a wrapped response.
    pub(super) supports_wrapping: bool,
    /// The path prefix that must be a KV version 2 mount; see [`core::Request::kv_mount`].
    pub(super) kv_mount: String,
}

impl CoreCall {
    pub(super) fn new(operation: Operation, path: String) -> Self {
        Self {
            operation,
            path,
            body: Bytes::new(),
            query: BTreeMap::new(),
            request_id: None,
            read_level: None,
            supports_wrapping: false,
            kv_mount: String::new(),
        }
    }

    /// Sets a JSON body that the gateway has built.
    pub(super) fn with_body(mut self, body: impl Into<Bytes>) -> Self {
        self.body = body.into();
        self
    }
}

/// The core's response and the ID of its request.
pub(super) struct CoreReply {
    pub(super) id: String,
    pub(super) response: core::Response,
}

impl CoreReply {
    /// Deserializes the response's data.
    pub(super) fn parse<'a, T: Deserialize<'a>>(&'a self) -> Result<T, ApiError> {
        parse_data(self.response.data.as_ref())
    }
}

/// Deserializes a response's data. The core produced it, so a mismatch is an internal error.
pub(super) fn parse_data<'a, T: Deserialize<'a>>(data: Option<&'a Bytes>) -> Result<T, ApiError> {
    let data: &[u8] = data.map_or(b"{}", |data| data.as_ref());
    serde_json::from_slice(data)
        .map_err(|_| ApiError::internal("the core's response lacks a field that gRPC requires"))
}

/// Splits a call into its context and its message.
pub(super) fn split<T>(request: tonic::Request<T>) -> Result<(Context, T), Status> {
    let (metadata, mut extensions, message) = request.into_parts();
    let state = extensions
        .remove::<CallState>()
        .ok_or_else(|| ApiError::internal("a gRPC call has no request context"))?;
    let headers = metadata.into_headers();
    let context = Context {
        token: head::token(&headers)?,
        namespace: head::namespace(&headers)?.to_owned(),
        client: Some(state.peer.address),
        port: state.peer.port,
        wrap: head::wrapping(&headers)?,
        codes: head::pass_codes(&headers)?,
        time_limit: headers.get("grpc-timeout").and_then(|value| parse_timeout(value.as_bytes())),
        quota_status: state.quota_status,
        permit: state.permit,
        certificates: extensions.remove(),
        age: extensions.remove(),
        headers,
    };
    Ok((context, message))
}

impl Handlers {
    /// Sends `call` to the core.
    pub(super) async fn call(
        &self,
        context: Context,
        call: CoreCall,
    ) -> Result<CoreReply, ApiError> {
        let level = call.read_level.and_then(|level| level.kind);
        let level = level.map_or_else(ReadLevel::default, read_level);
        let allows_stale = level != ReadLevel::Linearizable;
        let consistency =
            Consistency::parse(&context.headers, level, allows_stale, context.age.as_ref())?;
        let (request, permit) = self.request(context, call)?;
        let id = request.id.clone();
        let response = self.dispatcher.call(request, consistency, permit, None).await?.response;
        Ok(CoreReply { id, response })
    }

    /// Checks the rate limit quota, validates `call` and builds its core request.
    pub(super) fn request(
        &self,
        context: Context,
        call: CoreCall,
    ) -> Result<(core::ClientRequest, Arc<Permit>), ApiError> {
        let mut quota_status = None;
        let input = rate_limit::Input {
            namespace: &context.namespace,
            path: &call.path,
            lists: call.operation.lists(),
            is_help: call.query.contains_key("help"),
            sent_bytes: &|| {
                let query = call.query.iter().map(|(name, value)| name.len() + value.len());
                u64::try_from(call.body.len() + query.sum::<usize>()).ok()
            },
            client: context.client,
            token: &|| context.token.as_ref().map(|token| Token::new(token.expose().to_owned())),
        };
        let checked = rate_limit::check(&*self.dispatcher.service, &input, &mut quota_status);
        if let Some(quota_status) = quota_status {
            // A call makes one request, so the cell is still empty.
            let _ = context.quota_status.set(quota_status);
        }
        checked?;
        CanonicalPath::new(&call.path, call.operation)?;
        if context.wrap.is_some() && !call.supports_wrapping {
            return Err(ApiError::invalid(head::WRAPPING_UNSUPPORTED));
        }
        json::check_object(&call.body, &self.dispatcher.json)?;
        let limit = self.dispatcher.time_limit;
        let certificates =
            client::chain(&call.path, &context.headers, context.certificates.as_ref())?;
        let audited = head::audited(&context.headers, self.dispatcher.service.header_selection());
        let request = core::Request {
            id: self.dispatcher.service.make_request_id(),
            operation: call.operation,
            path: call.path,
            namespace: context.namespace,
            token: context.token,
            body: call.body,
            query: call.query,
            client: context.client,
            headers: audited,
            forwarded_from: String::new(),
            idempotency: call.request_id.map(idempotency).transpose()?,
            read_level: call
                .read_level
                .and_then(|level| level.kind)
                .map_or_else(ReadLevel::default, read_level),
            wrap: context.wrap,
            codes: context.codes,
            kv_mount: call.kv_mount,
            time_limit: context.time_limit.map_or(limit, |timeout| timeout.min(limit)),
        };
        let details = core::Client { certificates, ..Default::default() };
        let mut request = core::ClientRequest::new(request, details);
        request.port = context.port;
        Ok((request, context.permit))
    }
}

impl Context {
    /// Overrides the metadata's namespace with the message's, unless that is empty.
    pub(super) fn in_namespace(mut self, namespace: String) -> Self {
        if !namespace.is_empty() {
            self.namespace = namespace;
        }
        self
    }
}

fn idempotency(tag: v1::RequestTag) -> Result<Idempotency, ApiError> {
    if tag.session.is_empty() {
        return Err(ApiError::invalid("the request ID has no session; open one first"));
    }
    let v1::RequestTag { session, sequence, low_water } = tag;
    Ok(Idempotency::Numbered(RequestNumber { session, sequence, low_water }))
}

/// A flag that is `false` selects the default level, which is linearizable.
fn read_level(kind: v1::read_level::Kind) -> ReadLevel {
    match kind {
        v1::read_level::Kind::AtRevision(revision) => ReadLevel::AtRevision(revision),
        v1::read_level::Kind::Stale(true) => ReadLevel::Stale,
        v1::read_level::Kind::Stale(false) | v1::read_level::Kind::Linearizable(_) => {
            ReadLevel::Linearizable
        }
    }
}

/// Parses `grpc-timeout`: at most eight digits and a unit. An invalid value sets no limit.
fn parse_timeout(value: &[u8]) -> Option<Duration> {
    let (unit, digits) = value.split_last()?;
    if digits.is_empty() || digits.len() > 8 || !digits.iter().all(u8::is_ascii_digit) {
        return None;
    }
    let number: u64 = std::str::from_utf8(digits).ok()?.parse().ok()?;
    match unit {
        b'H' => Some(Duration::from_secs(number * 3600)),
        b'M' => Some(Duration::from_secs(number * 60)),
        b'S' => Some(Duration::from_secs(number)),
        b'm' => Some(Duration::from_millis(number)),
        b'u' => Some(Duration::from_micros(number)),
        b'n' => Some(Duration::from_nanos(number)),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn grpc_timeout_is_parsed() {
        assert_eq!(parse_timeout(b"100m"), Some(Duration::from_millis(100)));
        assert_eq!(parse_timeout(b"2S"), Some(Duration::from_secs(2)));
        for bad in [&b""[..], b"S", b"123456789S", b"-1S", b"5x"] {
            assert_eq!(parse_timeout(bad), None);
        }
    }
}
