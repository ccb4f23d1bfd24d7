//! Lease renewal.

use std::time::Duration;

use conclave_barrier::Transaction;
use conclave_mount::Request;
use conclave_ports::Elapsed;

use super::record::LeaseRecord;
use super::{plugin, revoke, store};
use crate::call::Call;
use crate::engine_host::MountHost;
use crate::expiration::LeaseId;
use crate::pause::{Pause, Trigger};
use crate::tokens::TtlLimits;
use crate::{Error, ErrorCode, Kernel, Response};

const RENEW_TIME_MAX: Duration = Duration::from_secs(10);

/// Serves a request to renew a lease of a built-in engine or a plugin.
pub async fn renew_for(
    kernel: &Kernel,
    call: &Call<'_>,
    tx: &mut Transaction,
    id: &LeaseId,
    lease: LeaseRecord,
    requested_ms: u64,
) -> Result<Response, Error> {
    call.begin_outside_call(kernel, &lease.mount).await?;
    let table = kernel.mounts.at(tx)?;
    if let Some(mount) = table.by_id(&lease.mount).filter(|mount| mount.plugin().is_some()) {
        return Box::pin(plugin::renew(kernel, call, tx, mount, id, lease, requested_ms)).await;
    }
    let mut warnings = Vec::new();
    let ttl_ms = renew(kernel, tx, id, lease, requested_ms, call.now_ms, &mut warnings).await?;
    Ok(Response {
        lease_id: id.shown().to_owned(),
        renewable: true,
        lease_duration_s: ttl_ms / 1000,
        warnings,
        ..Response::empty()
    })
}

/// Extends a built-in engine's lease up to its maximum TTL, and returns the new TTL. A `requested_ms` of 0 means the
/// original TTL.
pub async fn renew(
    kernel: &Kernel,
    tx: &mut Transaction,
    id: &LeaseId,
    lease: LeaseRecord,
    requested_ms: u64,
    now_ms: u64,
    warnings: &mut Vec<String>,
) -> Result<u64, Error> {
    let issuer = revoke::issuer(kernel, tx, id, &lease)?;
    let issuer = issuer.ok_or_else(revoke::no_issuer)?;
    if revoke::is_held(tx, Some(&issuer), &lease, Trigger::Request)? {
        return Err(Pause::renewal_refusal());
    }
    let explicit_end_ms = Some(lease.latest_ms);
    // The maximum may have been lowered since the lease was issued.
    let end_ms = Some(lease.issued_ms.saturating_add(issuer.mount.max_ttl_ms(&kernel.settings)));
    let bounds = TtlLimits { max_ttl_ms: u64::MAX, explicit_end_ms, end_ms };
    let requested_ms = if requested_ms == 0 { lease.ttl_ms } else { requested_ms };
    let ttl_ms = bounds.cap(requested_ms, 0, now_ms, warnings);
    if ttl_ms == 0 {
        return Err(Error::invalid("past the max TTL, cannot renew"));
    }
    let expires_ms = now_ms.saturating_add(ttl_ms);
    let view = store::view_for(
        kernel,
        id,
        &LeaseRecord { expires_ms, ..lease.clone() },
        &issuer.mount,
        now_ms,
    );
    let request = Request::internal(&view.path, now_ms, view.mount.clone());
    let mut host = MountHost::new(kernel, tx, &issuer.mount, now_ms);
    let renewal = issuer.engine.renew_lease(host.context(&request), &view);
    match kernel.ports.within(kernel.hook_time_max(RENEW_TIME_MAX), renewal).await {
        Ok(outcome) => outcome?,
        Err(Elapsed) => {
            return Err(Error::new(
                ErrorCode::Unavailable,
                "the renewal timed out; retry before the lease expires",
            ));
        }
    }
    store::set_expiry(tx, id, LeaseRecord { renewed_ms: now_ms, ..lease }, expires_ms)?;
    Ok(ttl_ms)
}
