//! Moves a mount. Its leases are revoked, because their IDs contain the path. An auth mount's
//! tokens stay valid.

use conclave_kernel::endpoint::Context;
use conclave_kernel::mounts::AUTH_PREFIX;
use conclave_kernel::{Error, Response, errors, leases, quotas};
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::json;

use super::{check_addressable, check_free, check_path};

/// The move is synchronous. The ID exists for clients that poll its status.
pub(crate) fn remount(cx: &mut Context<'_>, body: Body) -> Result<Response, Error> {
    let Body { from, to } = body;
    let (from, to) = (with_slash(cx, from, "from")?, with_slash(cx, to, "to")?);
    check_path(&from)?;
    check_path(&to)?;
    check_addressable(&to)?;
    check_in_this_namespace(cx, &from, "from")?;
    check_in_this_namespace(cx, &to, "to")?;
    if from.starts_with(AUTH_PREFIX) != to.starts_with(AUTH_PREFIX) {
        return Err(Error::invalid("a mount cannot move into or out of 'auth/'"));
    }
    let table = cx.kernel.mounts.at(cx.tx)?;
    let mount = table.get(&from).ok_or_else(|| {
        Error::invalid("no matching mount at 'from'; see 'sys/mounts' and 'sys/auth'")
    })?;
    leases::revoke_mount(cx.tx, mount, &cx.call.unique, cx.call.now_ms)?;
    check_free(cx, &to)?;
    let location = cx.call.location;
    quotas::follow_mount(cx.tx, &location.full_path(&from), Some(&location.full_path(&to)))?;
    super::emit_for_mount(cx, "mount/move", &from)?;
    super::emit_for_mount(cx, "mount/move", &to)?;
    super::note_changed(cx, &from);
    super::note_changed(cx, &to);
    table.rewrite(cx.tx, |mounts| {
        if let Some(mount) = mounts.iter_mut().find(|mount| mount.path == from) {
            mount.path = to;
        }
    })?;
    let id = hex::encode(cx.call.unique);
    Response::json(&json!({"migration_id": id}))
}

/// A move is one log entry, so any move that has an ID is complete.
pub(crate) fn status(cx: &mut Context<'_>) -> Result<Response, Error> {
    let id = cx.name();
    let is_id = id.len() == 32 && id.bytes().all(|byte| byte.is_ascii_hexdigit());
    if !is_id {
        return Err(Error::not_found());
    }
    Response::json(&json!({
        "migration_id": id,
        "migration_info": {"source_mount": "", "target_mount": "", "status": "success"},
    }))
}

/// A mount cannot leave its namespace, whose keys encrypt its rows.
fn check_in_this_namespace(cx: &mut Context<'_>, path: &str, field: &str) -> Result<(), Error> {
    let table = cx.kernel.namespaces.at(cx.tx)?;
    let (_, inside) = cx.call.location.follow(&table, path);
    if inside.is_empty() || inside == path {
        return Ok(());
    }
    Err(Error::invalid(format!(
        "'{field}' is in another namespace; mounts move only within the request's namespace, \
         with paths relative to it"
    )))
}

/// Accepts only `prod` or `prod/`. A policy that denies either form denies both.
fn with_slash(cx: &Context<'_>, path: Option<String>, field: &str) -> Result<String, Error> {
    let path = path.unwrap_or_default();
    let bare = path.strip_suffix('/').unwrap_or(&path);
    if bare.is_empty() {
        return Err(Error::invalid(format!("'{field}' is required")));
    }
    conclave_mount::path::check(bare)
        .map_err(|rule| Error::invalid(format!("'{field}' is not canonical: {rule}")))?;
    let slashed = [bare, "/"].concat();
    let is_forbidden = |text: &str| cx.acl().forbids(cx.call.location.path.as_str(), field, text);
    if is_forbidden(bare) || is_forbidden(&slashed) {
        return Err(errors::permission_denied());
    }
    Ok(slashed)
}

#[derive(Deserialize, JsonSchema)]
pub(crate) struct Body {
    /// The mount path.
    #[schemars(required)]
    from: Option<String>,
    /// The new mount path.
    #[schemars(required)]
    to: Option<String>,
}
