//! Builds the requests that a plugin receives.

use bytes::Bytes;
use conclave_kernel::plugins::PluginRequest;
use conclave_kernel::tokens::TokenRecord;
use conclave_kernel::{Error, Operation};
use conclave_mount::{Lease, Page};
use prost::Message;
use serde_json::{Map, Value};

use crate::headers;
use crate::wire::{self, Terms, Time, to_ns};

/// A request that no client has sent.
pub(crate) fn internal(operation: &str, path: &str) -> wire::Request {
    wire::Request {
        operation: operation.to_owned(),
        path: path.to_owned(),
        data: "{}".into(),
        ..Default::default()
    }
}

/// A client's request.
pub(crate) fn of_client(request: &PluginRequest<'_>) -> wire::Request {
    let PluginRequest { sent, mount, routed, .. } = request;
    let operation = match sent.operation {
        Operation::Write if request.creates => "create",
        Operation::Read if request.client.is_head => "header",
        operation => operation.name(),
    };
    wire::Request {
        id: sent.id.clone(),
        data: parameters(routed, sent.query_lists()),
        headers: headers::of_request(sent, &mount.passthrough_request_headers),
        accessor: routed.caller.accessor.clone(),
        display_name: routed.caller.display_name.clone(),
        entity_id: routed.caller.entity_id.clone(),
        wrap: sent.wrap.map(|wrap| wire::Number { value: to_ns(wrap.ttl_ms) }),
        connection: Some(connection(request)),
        ..internal(operation, &routed.path)
    }
}

/// A request to renew or revoke a lease.
pub(crate) fn of_lease(
    operation: &str,
    lease: &Lease,
    lease_id: &str,
    increment_ms: u64,
    issued: Time,
) -> Result<wire::Request, Error> {
    let wire::StoredLease { secret, data } = decode(&lease.private)?;
    let mut secret = secret.unwrap_or_default();
    secret.terms = Some(extend(secret.terms, increment_ms, issued));
    secret.lease_id = lease_id.to_owned();
    Ok(wire::Request { secret: Some(secret), data, ..internal(operation, &lease.path) })
}

/// A request to renew a token. The client's body may contain the token, so it is left out.
pub(crate) fn of_token(
    request: &PluginRequest<'_>,
    token: &TokenRecord,
    issued: Time,
) -> Result<wire::Request, Error> {
    let stored: wire::Auth = decode(&token.login_private)?;
    let body: Value = serde_json::from_slice(&request.sent.body).unwrap_or_default();
    let increment_ms =
        conclave_mount::parse_duration(body["increment"].to_string().trim_matches('"'));
    let auth = wire::Auth {
        terms: Some(extend(stored.terms, increment_ms.unwrap_or(0), issued)),
        display_name: token.display_name.clone(),
        policies: token.policies.clone(),
        token_policies: token.policies.clone(),
        metadata: token.metadata.clone(),
        accessor: token.accessor.clone(),
        entity_id: token.entity_id.clone(),
        bound_cidrs: token.bound_cidrs.clone(),
        period_ns: to_ns(token.period_ms),
        explicit_max_ttl_ns: to_ns(token.explicit_max_ttl_ms),
        ..stored
    };
    let (auth, connection) = (Some(auth), Some(connection(request)));
    Ok(wire::Request { auth, connection, ..internal("renew", &request.routed.path) })
}

fn extend(terms: Option<Terms>, increment_ms: u64, issued: Time) -> Terms {
    // An imported lease or token has no terms.
    let terms = terms.unwrap_or(Terms { is_renewable: true, ..Terms::default() });
    Terms { increment_ns: to_ns(increment_ms), issued: Some(issued), ..terms }
}

fn decode<M: Message + Default>(private: &Bytes) -> Result<M, Error> {
    M::decode(private.clone()).map_err(|_| Error::internal("cannot decode a plugin's private data"))
}

/// The body, or else the query as a JSON object. `query` has its repeated parameters.
fn parameters(request: &conclave_mount::Request, mut query: Map<String, Value>) -> Bytes {
    if !request.body.is_empty() {
        return request.body.clone();
    }
    query.extend(request.query.iter().map(|(name, value)| (name.clone(), value.as_str().into())));
    if request.operation.lists() && request.page == Page::default() {
        // A policy's list filter needs the whole listing.
        query.retain(|name, _| name != Page::AFTER && name != Page::LIMIT);
    }
    serde_json::to_vec(&query).unwrap_or_default().into()
}

fn connection(request: &PluginRequest<'_>) -> wire::Connection {
    let chain = request.client.certificates.iter().cloned();
    let certificates: Vec<_> = chain.map(|der| wire::Certificate { der: der.into() }).collect();
    wire::Connection {
        address: request.sent.client.map(|address| address.to_string()).unwrap_or_default(),
        tls: (!certificates.is_empty())
            .then_some(wire::Tls { is_complete: true, chain: Some(wire::Chain { certificates }) }),
    }
}
