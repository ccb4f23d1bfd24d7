//! Moving a mount to another path: one row changes, whatever is in it. What it has lent ends, for
//! leases are called by the path that they were lent at. The tokens of an auth method go along.

use conclave_mount::fields::Object;
use conclave_mount::{BodyFields, word};
use serde::Deserialize;
use serde_json::json;

use super::{check_addressable, check_free, check_path};
use crate::mounts::AUTH_PREFIX;
use crate::routes::Ask;
use crate::{Error, Response, errors, leases, quotas};

/// The move is done when this answers; the id is for clients that ask how far it is.
pub(in crate::sys) fn remount(ask: &mut Ask<'_>) -> Result<Response, Error> {
    let Object(Body { from, to }) = ask.request.parse()?;
    let (from, to) = (with_slash(ask, from, "from")?, with_slash(ask, to, "to")?);
    check_path(&from)?;
    check_path(&to)?;
    check_addressable(&to)?;
    check_in_this_namespace(ask, &from, "from")?;
    check_in_this_namespace(ask, &to, "to")?;
    if from.starts_with(AUTH_PREFIX) != to.starts_with(AUTH_PREFIX) {
        return Err(Error::invalid("a mount cannot move into or out of 'auth/'"));
    }
    let table = ask.core.mounts.at(ask.tx)?;
    let mount = table.get(&from).ok_or_else(|| {
        Error::invalid("no matching mount at 'from'; see 'sys/mounts' and 'sys/auth'")
    })?;
    leases::end_below_mount(ask.tx, mount, &ask.call.unique, ask.call.now_ms)?;
    check_free(ask, &to)?;
    let place = ask.call.place;
    quotas::follow_mount(ask.tx, &place.whole(&from), Some(&place.whole(&to)))?;
    crate::watch::emit_for_mount(ask, "mount/move", &from)?;
    crate::watch::emit_for_mount(ask, "mount/move", &to)?;
    table.rewrite(ask.tx, |mounts| {
        if let Some(mount) = mounts.iter_mut().find(|mount| mount.path == from) {
            mount.path = to;
        }
    })?;
    let id = hex::encode(ask.call.unique);
    Response::json(&json!({"migration_id": id}))
}

/// A move takes one entry, so that one with an id is over.
pub(in crate::sys) fn status(ask: &mut Ask<'_>) -> Result<Response, Error> {
    let id = ask.name();
    let is_id = id.len() == 32 && id.bytes().all(|byte| byte.is_ascii_hexdigit());
    if !is_id {
        return Err(Error::not_found());
    }
    Response::json(&json!({
        "migration_id": id,
        "migration_info": {"source_mount": "", "target_mount": "", "status": "success"},
    }))
}

/// A mount's rows are sealed with the keys of its namespace, so no change of one row takes it to another.
fn check_in_this_namespace(ask: &mut Ask<'_>, path: &str, field: &str) -> Result<(), Error> {
    let table = ask.core.namespaces.at(ask.tx)?;
    let (_, inside) = ask.call.place.follow(&table, path);
    if inside.is_empty() || inside == path {
        return Ok(());
    }
    Err(Error::invalid(format!(
        "'{field}' is in another namespace; mounts move only within the request's namespace, \
         with paths relative to it"
    )))
}

/// Clients send `prod` or `prod/`. A policy that forbids either forbids both, and there is no third spelling.
fn with_slash(ask: &Ask<'_>, path: Option<String>, field: &str) -> Result<String, Error> {
    let path = path.unwrap_or_default();
    let bare = path.strip_suffix('/').unwrap_or(&path);
    if bare.is_empty() {
        return Err(Error::invalid(format!("'{field}' is required")));
    }
    conclave_mount::path::check(bare)
        .map_err(|rule| Error::invalid(format!("'{field}' is not canonical: {rule}")))?;
    let whole = [bare, "/"].concat();
    let is_forbidden = |text: &str| ask.acl.forbids(ask.call.place.path.as_str(), field, text);
    if is_forbidden(bare) || is_forbidden(&whole) {
        return Err(errors::permission_denied());
    }
    Ok(whole)
}

pub(in crate::sys) const REMOUNT: BodyFields = BodyFields::of::<Body>(&[
    word("from", "The mount path.").required(),
    word("to", "The new mount path.").required(),
]);

#[derive(Deserialize)]
struct Body {
    from: Option<String>,
    to: Option<String>,
}
