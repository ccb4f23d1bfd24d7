//! Prolonging tokens.

use conclave_mount::fields::{DurationMs, Object};
use conclave_mount::{BodyFields, word};
use futures::future::BoxFuture;
use serde::Deserialize;

use super::{lookup, view};
use crate::routes::Ask;
use crate::token::{self, Bounds, TokenRecord};
use crate::{Error, Response, identity, leases};

/// The token in the body.
pub(super) fn any<'a>(ask: &'a mut Ask<'_>) -> BoxFuture<'a, Result<Response, Error>> {
    Box::pin(async {
        let text = lookup::token_in_body(ask)?;
        let found = lookup::find(ask, &text)?;
        let (hash, record) = found.ok_or_else(|| Error::invalid("token not found"))?;
        renew(ask, &text, &hash, record).await
    })
}

/// The caller's own.
pub(super) fn own<'a>(ask: &'a mut Ask<'_>) -> BoxFuture<'a, Result<Response, Error>> {
    Box::pin(async {
        let (text, hash) = (ask.token.expose().to_owned(), ask.caller.hash);
        let record = TokenRecord::clone(&ask.caller.record);
        renew(ask, &text, &hash, record).await
    })
}

/// The token of the accessor in the body.
pub(super) fn by_accessor<'a>(ask: &'a mut Ask<'_>) -> BoxFuture<'a, Result<Response, Error>> {
    Box::pin(async {
        let (hash, record) = lookup::find_accessor_in_body(ask)?;
        renew(ask, "", &hash, record).await
    })
}

async fn renew(
    ask: &mut Ask<'_>,
    text: &str,
    hash: &[u8; 32],
    mut record: TokenRecord,
) -> Result<Response, Error> {
    if record.is_batch() {
        return Err(Error::invalid("batch tokens cannot be renewed; log in again"));
    }
    let Object(Body { increment }) = ask.request.parse()?;
    if !record.renewable {
        return Err(Error::invalid("lease is not renewable"));
    }
    let now_ms = ask.call.now_ms;
    let login_ttl_ms = token::refresh(ask.core, ask.call, ask.tx, &mut record).await?;
    // Where nobody says: what a login would give now, or else what it was given last.
    let asked_ms = match (increment, login_ttl_ms) {
        (Some(DurationMs(ms @ 1..)), _) | (_, Some(ms)) => ms,
        _ if record.renewed_ms > 0 => record.expires_ms.saturating_sub(record.renewed_ms),
        _ => record.ttl_ms,
    };
    let mut warnings = Vec::new();
    let ttl_ms = bounds(&record).cap(asked_ms, record.period_ms, now_ms, &mut warnings);
    if ttl_ms == 0 {
        return Err(Error::invalid("past the max TTL, cannot renew; get a new token"));
    }
    let ends_ms = now_ms.saturating_add(ttl_ms);
    leases::note_new_end(ask.tx, hash, (record.expires_ms, ends_ms))?;
    record.expires_ms = ends_ms;
    record.renewed_ms = now_ms;
    token::put(ask.tx, hash, &record)?;
    let holder = identity::untold_holder(ask.tx, &record.entity_id)?;
    view::granted(text, &record, holder.as_ref(), warnings, now_ms)
}

/// From its making on: a renewal never reaches beyond what a new token could have had.
fn bounds(record: &TokenRecord) -> Bounds {
    Bounds {
        max_ttl_ms: record.max_ttl_ms,
        explicit_end_ms: token::explicit_end(record.created_ms, record.explicit_max_ttl_ms),
        end_ms: Some(record.created_ms.saturating_add(record.max_ttl_ms)),
    }
}

pub(super) const RENEW: BodyFields =
    BodyFields::of::<Body>(&[word("increment", "Requested TTL, counted from now.")]);

#[derive(Deserialize)]
struct Body {
    increment: Option<DurationMs>,
}
