//! What the SDK needs beyond Vault's API when it cannot use gRPC. Only requests that carry
//! [`CLIENT`] get these additions.

use conclave_routes::status::Node;
use http::{HeaderMap, HeaderName};

use crate::NodeStatus;
use crate::core::{Idempotency, RequestNumber};
use crate::error::ApiError;

pub(super) fn is_client(headers: &HeaderMap) -> bool {
    headers.contains_key(CLIENT)
}

/// The error for a path outside `/v1/`, which the SDK must not mistake for a missing secret.
pub(super) fn outside_api(headers: &HeaderMap) -> ApiError {
    if !is_client(headers) {
        return ApiError::not_found();
    }
    ApiError::invalid("the path does not start with /v1/; check the path prefix of the address")
}

/// Parses `Idempotency-Key: session HEX SEQUENCE LOW_WATER`. An ordinary key cannot contain spaces,
/// so a node that lacks this form rejects it instead of executing a retry twice.
pub(super) fn request_number(headers: &HeaderMap) -> Option<Idempotency> {
    let key = headers.get("idempotency-key").filter(|_| is_client(headers))?.to_str().ok()?;
    let mut parts = key.strip_prefix("session ")?.splitn(3, ' ');
    let session = hex::decode(parts.next()?).ok().filter(|id| !id.is_empty())?.into();
    let (sequence, low_water) = (parts.next()?.parse().ok()?, parts.next()?.parse().ok()?);
    Some(Idempotency::Numbered(RequestNumber { session, sequence, low_water }))
}

/// The mount that must be a KV version 2 engine, hex-encoded because a header holds only ASCII.
pub(super) fn kv_mount(headers: &HeaderMap) -> String {
    let mount = headers.get("x-conclave-kv-mount").and_then(|mount| hex::decode(mount).ok());
    mount.and_then(|mount| String::from_utf8(mount).ok()).unwrap_or_default()
}

/// The fields of the gRPC status that the SDK gets in the body of `sys/seal-status`.
pub(super) fn node_status(status: &NodeStatus) -> Node {
    Node {
        version: Some(status.own_version().into()),
        node_id: status.node_id,
        node_name: status.node_name.clone(),
        leader_id: status.leader_id,
        leader_api_addr: status.leader_api_addr.clone(),
        leader_cluster_addr: status.leader_cluster_addr.clone(),
        term: status.term,
        committed_index: status.committed_index,
        applied_index: status.applied_index,
        member_api_addrs: status.member_api_addrs.clone(),
    }
}

const CLIENT: HeaderName = HeaderName::from_static("x-conclave-client");

/// Carries the number of the error code, which is more precise than the HTTP status.
pub(super) const ERROR_CODE: HeaderName = HeaderName::from_static("x-conclave-error");
