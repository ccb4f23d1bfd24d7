//! Revokes one lease.

use conclave_kernel::endpoint::Context;
use conclave_kernel::expiration::LeaseId;
use conclave_kernel::internal::activity::{self, Event};
use conclave_kernel::internal::clock;
use conclave_kernel::{Error, Response, leases};
use conclave_mount::fields::Boolean;
use schemars::JsonSchema;
use serde::Deserialize;

use super::{accepted, lease_id, tokens};

/// Invalidates the lease, and revokes its credential: in the background if `sync` is false. An
/// unknown lease is not an error. A token is revoked with its children.
pub(super) async fn revoke(cx: &mut Context<'_>, body: SyncBody) -> Result<Response, Error> {
    let waits = body.waits();
    let done = || if waits { Response::empty() } else { accepted() };
    let (id, now_ms) = (lease_id(cx)?, cx.call.now_ms);
    activity::count_on_commit(cx.kernel, cx.call, &[Event::Revocation]);
    let erasure_ms = clock::erasure_ms_at(cx.tx, now_ms)?;
    if let Some((hash, token)) = tokens::find_by_lease(cx.kernel, cx.tx, &id, erasure_ms)? {
        conclave_kernel::tokens::delete(&cx.kernel.barrier, cx.tx, &hash, &token)?;
        return Ok(done());
    }
    let Some(id) = LeaseId::named(cx.tx.namespace(), &id) else { return Ok(done()) };
    match (leases::load(cx.tx, &id)?, waits) {
        (Some(lease), false) => leases::end_at(cx.tx, &id, lease, false, now_ms)?,
        (Some(lease), true) => {
            cx.call.begin_outside_call(cx.kernel, &lease.mount).await?;
            cx.progress.begin();
            leases::revoke_now(cx.kernel, cx.tx, &id, &lease, now_ms).await?;
        }
        (None, false) => {}
        (None, true) => {
            if let Some(outgoing) = leases::load_ended(cx.kernel, cx.tx, &id)? {
                cx.call.begin_outside_call(cx.kernel, &outgoing.lease.mount).await?;
                leases::try_now(cx.kernel, &id, &outgoing.lease).await?;
            }
        }
    }
    Ok(done())
}

#[derive(Deserialize, JsonSchema)]
pub(super) struct SyncBody {
    /// Wait for the revocation before responding. Defaults to true.
    sync: Option<Boolean>,
}

impl SyncBody {
    pub(super) fn waits(&self) -> bool {
        self.sync.is_none_or(|Boolean(sync)| sync)
    }
}
