//! The lifetime of an orphan token for which nobody has chosen one.
//!
//! A child token ends with its parent, so it needs no limit of its own.

use conclave_kernel::endpoint::Context;
use conclave_kernel::internal::safeguards::{self, TOKEN_LIFETIME_MS};
use conclave_kernel::mounts::MountRecord;
use conclave_kernel::policy_store::ROOT_POLICY;
use conclave_kernel::tokens::{Kind, NewToken};
use conclave_kernel::{Error, Settings};

/// Limits an orphan that would get the built-in default TTL. Without `safeguards`, it returns a
/// warning instead. `mount` is the token store's.
pub(crate) fn limit(
    cx: &mut Context<'_>,
    mount: &MountRecord,
    new: &mut NewToken,
) -> Result<Option<String>, Error> {
    let is_chosen = new.ttl_ms > 0 || new.period_ms > 0 || new.explicit_max_ttl_ms > 0;
    if !new.parent.is_empty() || is_chosen || new.policies.iter().any(|it| it == ROOT_POLICY) {
        return Ok(None);
    }
    let default_ms = mount.default_ttl_ms(&cx.kernel.settings);
    if mount.default_lease_ttl_ms > 0 || default_ms != Settings::default().default_ttl_ms() {
        return Ok(None);
    }
    if !safeguards::is_on(cx.tx)? {
        return Ok(Some(format!(
            "this orphan token outlives its creator's session, and lasts {} hours; set a 'ttl'",
            default_ms / 3_600_000
        )));
    }
    new.ttl_ms = TOKEN_LIFETIME_MS;
    // A batch token cannot be renewed.
    if new.kind != Kind::Batch {
        new.explicit_max_ttl_ms = TOKEN_LIFETIME_MS;
    }
    Ok(None)
}
