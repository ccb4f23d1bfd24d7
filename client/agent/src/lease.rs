//! Leases that the agent did not receive from the SDK: forwarded ones, and those of an earlier run.

use bytes::Bytes;
use conclave_sdk::{Client, Error, ErrorCode, Keeper, LogicalResponse};
use serde_json::json;
use tokio::time::Instant;

/// A response with only a renewable lease.
pub(crate) fn response(id: &str, duration_s: u64, requested_at: Instant) -> LogicalResponse {
    LogicalResponse {
        lease_id: id.to_owned(),
        lease_duration_s: duration_s,
        renewable: true,
        asked: requested_at.into_std(),
        data: Bytes::new(),
        warnings: Vec::new(),
        request_id: String::new(),
        revision: 0,
        auth: None,
        wrap_info: None,
        goes_on: false,
        bare: false,
    }
}

/// Renews a lease of unknown age at once, which also proves that it was not revoked.
pub(crate) async fn resume(client: &Client, id: &str, duration_s: u64) -> Result<Keeper, Error> {
    let body = json!({"lease_id": id, "increment": duration_s});
    let renewed = Box::pin(client.write("sys/leases/renew", &body)).await?;
    let is_capped = renewed.lease_duration_s < duration_s - duration_s / 10;
    let renewable = renewed.renewable && !is_capped;
    client.keep(&LogicalResponse { lease_id: id.to_owned(), renewable, ..renewed })
}

/// Checks a lease that cannot be renewed. One that the token may not look up counts as valid.
pub(crate) async fn is_revoked(client: &Client, id: &str) -> Result<bool, Error> {
    match Box::pin(client.write("sys/leases/lookup", &json!({"lease_id": id}))).await {
        Err(error) if is_refusal(&error) => Ok(error.code() != Some(ErrorCode::PermissionDenied)),
        outcome => outcome.map(|_| false),
    }
}

/// Whether the cluster rejected a request, as opposed to being unable to serve it.
pub(crate) fn is_refusal(error: &Error) -> bool {
    error.code().is_some_and(|code| code.http_status() < 429)
}
