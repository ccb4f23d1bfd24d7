//! Token renewal.

use conclave_kernel::endpoint::Context;
use conclave_kernel::internal::activity::{self, Event};
use conclave_kernel::tokens::{self, TokenRecord, TtlLimits};
use conclave_kernel::{Error, Response, identity, leases, login};
use conclave_mount::fields::{DurationMs, Object};
use schemars::JsonSchema;
use serde::Deserialize;

use crate::lookup::{self, AccessorBody, TokenBody};

pub(crate) async fn any(cx: &mut Context<'_>, body: TokenBody) -> Result<Response, Error> {
    let text = body.token()?;
    let found = lookup::find(cx, &text)?;
    let (hash, record) = found.ok_or_else(|| Error::invalid("token not found"))?;
    renew(cx, &text, &hash, record).await
}

pub(crate) async fn own(cx: &mut Context<'_>) -> Result<Response, Error> {
    let (text, hash) = (cx.token()?.expose().to_owned(), cx.caller()?.hash);
    let record = TokenRecord::clone(&cx.caller()?.record);
    renew(cx, &text, &hash, record).await
}

pub(crate) async fn by_accessor(
    cx: &mut Context<'_>,
    body: AccessorBody,
) -> Result<Response, Error> {
    let (hash, record) = lookup::find_accessor(cx, &body.accessor()?)?;
    renew(cx, "", &hash, record).await
}

async fn renew(
    cx: &mut Context<'_>,
    text: &str,
    hash: &[u8; 32],
    mut record: TokenRecord,
) -> Result<Response, Error> {
    if record.is_batch() {
        return Err(Error::invalid("batch tokens cannot be renewed; log in again"));
    }
    let Object(Body { increment }) = cx.request.parse()?;
    if !record.renewable {
        return Err(Error::invalid("lease is not renewable"));
    }
    let now_ms = cx.call.now_ms;
    let login_ttl_ms = login::refresh_token(cx.kernel, cx.call, cx.tx, &mut record).await?;
    // Defaults to the TTL of a new login, or else to the last granted TTL.
    let requested_ms = match (increment, login_ttl_ms) {
        (Some(DurationMs(ms @ 1..)), _) | (_, Some(ms)) => ms,
        _ if record.renewed_ms > 0 => record.expires_ms.saturating_sub(record.renewed_ms),
        _ => record.ttl_ms,
    };
    let mut warnings = Vec::new();
    let ttl_ms = bounds(&record).cap(requested_ms, record.period_ms, now_ms, &mut warnings);
    if ttl_ms == 0 {
        return Err(Error::invalid("past the max TTL, cannot renew; get a new token"));
    }
    let expires_ms = now_ms.saturating_add(ttl_ms);
    leases::update_token_expiry(cx.tx, hash, (record.expires_ms, expires_ms))?;
    record.expires_ms = expires_ms;
    record.renewed_ms = now_ms;
    tokens::put(cx.tx, hash, &record)?;
    activity::count_on_commit(cx.kernel, cx.call, &[Event::TokenRenewal]);
    let identity = identity::resolve_without_metadata(cx.tx, &record.entity_id)?;
    cx.call.token_response(text, &record, identity.as_ref(), warnings)
}

/// Limits count from the token's creation, so renewal cannot exceed them.
fn bounds(record: &TokenRecord) -> TtlLimits {
    TtlLimits {
        max_ttl_ms: record.max_ttl_ms,
        explicit_end_ms: tokens::explicit_end(record.created_ms, record.explicit_max_ttl_ms),
        end_ms: Some(record.created_ms.saturating_add(record.max_ttl_ms)),
    }
}

#[derive(Deserialize, JsonSchema)]
pub(crate) struct Body {
    /// Requested TTL, counted from now.
    increment: Option<DurationMs>,
}
