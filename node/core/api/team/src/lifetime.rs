//! The maximum lifetime of the tokens of a new person or application.

use conclave_kernel::Error;
use conclave_kernel::endpoint::Context;
use conclave_kernel::internal::safeguards;
use serde_json::Value;

/// Adds a `token_max_ttl` to the fields of the new user or role at `path`, below the auth method
/// `mount`. Without `safeguards`, it returns a warning instead. It does neither if the mount's own
/// maximum is short enough.
pub(crate) fn limit(
    cx: &mut Context<'_>,
    mount: &str,
    path: &str,
    fields: &mut Value,
) -> Result<Option<String>, Error> {
    let (settings, table) = (&cx.kernel.settings, cx.kernel.mounts.at(cx.tx)?);
    let max_ms = table.get(mount).map_or(settings.max_ttl_ms(), |it| it.max_ttl_ms(settings));
    if max_ms <= safeguards::TOKEN_LIFETIME_MS {
        return Ok(None);
    }
    let seconds = safeguards::TOKEN_LIFETIME_MS / 1000;
    if safeguards::is_on(cx.tx)? {
        if let Some(fields) = fields.as_object_mut() {
            fields.insert("token_max_ttl".into(), seconds.into());
        }
        return Ok(None);
    }
    Ok(Some(format!(
        "without `safeguards`, the tokens of this login can be renewed for {} hours; limit them with `conclave \
         write {path} token_max_ttl={}h`",
        max_ms / 3_600_000,
        seconds / 3600,
    )))
}
