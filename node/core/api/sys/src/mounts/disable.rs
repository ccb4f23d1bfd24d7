//! Disables a mount. Its rows become unreachable at once, and are deleted after its leases are
//! revoked and it has left the trash. An auth mount's tokens are revoked.

use conclave_kernel::endpoint::Context;
use conclave_kernel::mounts::disabled;
use conclave_kernel::tokens::auth_mount;
use conclave_kernel::{Error, Response, leases, quotas};
use conclave_routes::consequences::{Consequence, Kind};

use super::extras::Extras;
use super::path_to_change;
use crate::{key_notices, trash};

pub(crate) fn disable(cx: &mut Context<'_>) -> Result<Response, Error> {
    let path = path_to_change(cx)?;
    let table = cx.kernel.mounts.at(cx.tx)?;
    let mut warnings = Vec::new();
    // Disabling is idempotent.
    if let Some(mount) = table.get(&path) {
        let is_kept = trash::mount::keep(cx, mount, &mut warnings)?;
        if !is_kept && cx.is_plan() {
            let message = format!("the trash is off, so the data of {path} is erased for good");
            cx.state(Consequence::new(Kind::Erased, message));
        }
        if let Some(notice) = key_notices::of_mount(cx.kernel, cx.tx.namespace(), mount) {
            cx.state(Consequence::new(Kind::RemovedKey, notice).asking(false));
        }
        leases::revoke_mount(cx.tx, mount, &cx.call.unique, cx.call.now_ms)?;
        disabled::add(cx.tx, mount)?;
        Extras::default().store(cx.tx, &mount.accessor)?;
        super::emit_for_mount(cx, "mount/disable", &path)?;
        table.rewrite(cx.tx, |mounts| mounts.retain(|mount| mount.path != path))?;
        quotas::follow_mount(cx.tx, &cx.call.location.full_path(&path), None)?;
        if mount.is_auth() {
            auth_mount::revoke_all(cx.tx, mount)?;
            match is_kept {
                true => conclave_identity_api::note_suspended(cx.tx, &mount.accessor)?,
                false => conclave_identity_api::note_disabled(cx.tx, &mount.accessor)?,
            }
        }
    }
    Ok(Response { warnings, ..Response::empty() })
}
