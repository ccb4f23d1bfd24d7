//! Prolonging leases.

use conclave_mount::fields::{DurationMs, Object};
use conclave_mount::{BodyFields, word};
use futures::future::{BoxFuture, FutureExt};
use serde::Deserialize;

use super::lease_id;
use crate::leases::LeaseId;
use crate::routes::Ask;
use crate::{Error, Response, leases, token};

/// Clients compare both refusals: one means that the secret must be asked for anew at once, the other
/// that it must be before the lease ends.
pub(super) fn renew<'a>(ask: &'a mut Ask<'_>) -> BoxFuture<'a, Result<Response, Error>> {
    async move {
        let Object(Increment { increment }) = ask.request.parse()?;
        let not_found = || Error::invalid("lease not found");
        let (id, now_ms) = (lease_id(ask)?, ask.call.now_ms);
        if token::find_by_lease(ask.core, ask.tx, &id, now_ms)?.is_some() {
            return Err(Error::invalid("this lease is a token; renew it at 'auth/token/renew'"));
        }
        let id = LeaseId::named(ask.tx.namespace(), &id).ok_or_else(not_found)?;
        let lease = leases::find(ask.tx, &id, now_ms)?.ok_or_else(not_found)?;
        if !lease.renewable {
            return Err(Error::invalid("lease is not renewable"));
        }
        let asked_ms = increment.map_or(0, |DurationMs(ms)| ms);
        let mut warnings = Vec::new();
        let (core, tx) = (ask.core, &mut *ask.tx);
        let ttl_ms = leases::renew(core, tx, &id, lease, asked_ms, now_ms, &mut warnings).await?;
        Ok(Response {
            lease_id: id.shown().to_owned(),
            renewable: true,
            lease_duration_s: ttl_ms / 1000,
            warnings,
            ..Response::empty()
        })
    }
    .boxed()
}

pub(super) const RENEWAL: BodyFields =
    BodyFields::of::<Increment>(&[word("increment", "Requested TTL, counted from now.")]);

#[derive(Deserialize)]
struct Increment {
    increment: Option<DurationMs>,
}
