//! Lease renewal.

use conclave_kernel::endpoint::Context;
use conclave_kernel::expiration::LeaseId;
use conclave_kernel::internal::activity::{self, Event};
use conclave_kernel::{Error, Response, leases};
use conclave_mount::fields::DurationMs;
use schemars::JsonSchema;
use serde::Deserialize;

use super::{lease_id, tokens};

/// Clients match the error messages to decide whether to request a new secret now or before expiry.
pub(super) async fn renew(
    cx: &mut Context<'_>,
    Increment { increment }: Increment,
) -> Result<Response, Error> {
    activity::count(cx.kernel, Event::LeaseRenewal);
    let not_found = || Error::invalid("lease not found");
    let (id, now_ms) = (lease_id(cx)?, cx.call.now_ms);
    if tokens::find_by_lease(cx.kernel, cx.tx, &id, now_ms)?.is_some() {
        return Err(Error::invalid("this lease is a token; renew it at 'auth/token/renew'"));
    }
    let id = LeaseId::named(cx.tx.namespace(), &id).ok_or_else(not_found)?;
    let lease = leases::find(cx.tx, &id, now_ms)?.ok_or_else(not_found)?;
    if !lease.renewable {
        return Err(Error::invalid("lease is not renewable"));
    }
    let requested_ms = increment.map_or(0, |DurationMs(ms)| ms);
    leases::renew_for(cx.kernel, cx.call, cx.tx, &id, lease, requested_ms).await
}

#[derive(Deserialize, JsonSchema)]
pub(super) struct Increment {
    /// Requested TTL, counted from now.
    increment: Option<DurationMs>,
}
