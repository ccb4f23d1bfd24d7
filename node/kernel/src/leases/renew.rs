//! Prolonging a lease.

use std::time::Duration;

use conclave_barrier::Transaction;
use conclave_mount::Request;
use conclave_ports::Elapsed;

use super::record::LeaseRecord;
use super::{LeaseId, store, take_back};
use crate::host::MountHost;
use crate::token::Bounds;
use crate::{Core, Error, ErrorCode};

/// How long an engine may take.
const RENEW_TIME_MAX: Duration = Duration::from_secs(10);

/// Gives a living lease another end, at most as far as it may live at all: how long it lives from now
/// on. `asked_ms` 0: as long as at first.
pub(crate) async fn renew(
    core: &Core,
    tx: &mut Transaction,
    id: &LeaseId,
    lease: LeaseRecord,
    asked_ms: u64,
    now_ms: u64,
    warnings: &mut Vec<String>,
) -> Result<u64, Error> {
    let lender = take_back::lender(core, tx, id, &lease)?;
    let lender = lender.ok_or_else(|| Error::internal("a lease's engine is unavailable"))?;
    let explicit_end_ms = Some(lease.latest_ms);
    // The maximum may have been lowered since the lease was issued.
    let end_ms = Some(lease.issued_ms.saturating_add(lender.mount.max_ttl_ms(&core.settings)));
    let bounds = Bounds { max_ttl_ms: u64::MAX, explicit_end_ms, end_ms };
    let asked_ms = if asked_ms == 0 { lease.ttl_ms } else { asked_ms };
    let ttl_ms = bounds.cap(asked_ms, 0, now_ms, warnings);
    if ttl_ms == 0 {
        return Err(Error::invalid("past the max TTL, cannot renew"));
    }
    let expires_ms = now_ms.saturating_add(ttl_ms);
    let view = store::view_for(
        core,
        id,
        &LeaseRecord { expires_ms, ..lease.clone() },
        &lender.mount,
        now_ms,
    );
    let request = Request::internal(&view.path, now_ms, view.mount.clone());
    let mut host = MountHost::new(core, tx, &lender.mount, now_ms);
    let renewal = lender.engine.renew_lease(host.context(&request), &view);
    match core.ports.within(RENEW_TIME_MAX, renewal).await {
        Ok(outcome) => outcome?,
        Err(Elapsed) => {
            return Err(Error::new(
                ErrorCode::Unavailable,
                "the renewal timed out; retry before the lease expires",
            ));
        }
    }
    store::prolong(tx, id, LeaseRecord { renewed_ms: now_ms, ..lease }, expires_ms)?;
    Ok(ttl_ms)
}
