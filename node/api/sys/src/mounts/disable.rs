//! Disabling a mount. Its rows can be reached no more from that moment on, since no mount ever has
//! its id again. What it lent is taken back first; then they are swept. The tokens of an auth method end
//! with it.

use super::path_to_change;
use crate::routes::Ask;
use crate::{Error, Response, identity, leases, quotas, sweep, token};

pub(in crate::sys) fn disable(ask: &mut Ask<'_>) -> Result<Response, Error> {
    let path = path_to_change(ask)?;
    let table = ask.core.mounts.at(ask.tx)?;
    // One that is not there is what the caller asked for.
    if let Some(mount) = table.get(&path) {
        leases::end_below_mount(ask.tx, mount, &ask.call.unique, ask.call.now_ms)?;
        sweep::note(ask.tx, mount)?;
        crate::watch::emit_for_mount(ask, "mount/disable", &path)?;
        table.rewrite(ask.tx, |mounts| mounts.retain(|mount| mount.path != path))?;
        quotas::follow_mount(ask.tx, &ask.call.place.whole(&path), None)?;
        if mount.is_auth() {
            token::method::end(ask.tx, mount)?;
            identity::note_disabled(ask.tx, &mount.accessor)?;
        }
    }
    Ok(Response::empty())
}
