//! Renews and revokes the leases of external plugins.

use conclave_barrier::Transaction;
use conclave_mount::Lease;

use super::record::LeaseRecord;
use super::store;
use crate::call::Call;
use crate::expiration::LeaseId;
use crate::mounts::{MountRecord, MountStorage};
use crate::plugins::{store_private, take_private};
use crate::tokens::{TtlLimits, tighter};
use crate::{Error, Kernel, Response};

/// Extends a lease on the plugin's terms. The plugin is called once, even if the commit conflicts.
pub(super) async fn renew(
    kernel: &Kernel,
    call: &Call<'_>,
    tx: &mut Transaction,
    mount: &MountRecord,
    id: &LeaseId,
    lease: LeaseRecord,
    requested_ms: u64,
) -> Result<Response, Error> {
    let now_ms = call.now_ms;
    let mut view = store::view_for(kernel, id, &lease, mount, now_ms);
    view.private = take_private(&mut MountStorage::new(tx, mount), view.private)?;
    let backend = kernel.plugin_backend(id.namespace(), mount).await?;
    let mut renewed = call.computed.act((), backend.renew_lease(&view, requested_ms)).await?;

    let max_ttl_ms = tighter(renewed.max_ttl_ms, view.mount.max_lease_ttl_ms);
    let end_ms = Some(lease.issued_ms.saturating_add(max_ttl_ms));
    let bounds = TtlLimits { max_ttl_ms: u64::MAX, explicit_end_ms: Some(lease.latest_ms), end_ms };
    let wanted_ms = [requested_ms, renewed.ttl_ms].into_iter().find(|ms| *ms > 0);
    let ttl_ms = bounds.cap(wanted_ms.unwrap_or(lease.ttl_ms), 0, now_ms, &mut renewed.warnings);
    if ttl_ms == 0 {
        return Err(Error::invalid("past the max TTL, cannot renew"));
    }
    let name = hex::encode(call.unique);
    let private = store_private(&mut MountStorage::new(tx, mount), &name, renewed.private)?;
    let renewable = renewed.is_renewable;
    let lease = LeaseRecord { renewed_ms: now_ms, private, renewable, ..lease };
    store::set_expiry(tx, id, lease, now_ms.saturating_add(ttl_ms))?;
    Ok(Response {
        lease_id: id.shown().to_owned(),
        renewable,
        lease_duration_s: ttl_ms / 1000,
        data: renewed.data,
        warnings: renewed.warnings,
        ..Response::empty()
    })
}

/// Revokes a lease's credential.
pub(super) async fn revoke(
    kernel: &Kernel,
    tx: &mut Transaction,
    mount: &MountRecord,
    id: &LeaseId,
    mut lease: Lease,
) -> Result<(), Error> {
    lease.private = take_private(&mut MountStorage::new(tx, mount), lease.private)?;
    kernel.plugin_backend(id.namespace(), mount).await?.revoke_lease(&lease, id.shown()).await
}
