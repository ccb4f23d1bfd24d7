//! `role/` and `role/:role`: role management.

use conclave_mount::{Context, EngineError, Response, format_duration, names};

use crate::name::NAME_BYTES_MAX;
use crate::old_names;

use super::record::{ROLES, RoleRecord};
use super::settings::{RoleView, Settings};

pub(super) fn check_name(name: &str) -> Result<&str, EngineError> {
    if name.len() > NAME_BYTES_MAX {
        return Err(EngineError::invalid(format!(
            "a role name may have up to {NAME_BYTES_MAX} bytes"
        )));
    }
    names::check(name, false).map(|()| name)
}

pub(super) async fn list(mut cx: Context<'_>) -> Result<Response, EngineError> {
    cx.list(ROLES)
}

pub(super) async fn read(mut cx: Context<'_>) -> Result<Response, EngineError> {
    let name = cx.param("role");
    let role =
        RoleRecord::load(cx.storage(), check_name(name)?)?.ok_or_else(EngineError::not_found)?;
    Response::json(&old_names::select(&cx, &RoleView::new(&role), &role.old_names))
}

/// Creates a role, or updates the given fields.
pub(super) async fn write(mut cx: Context<'_>, body: Settings) -> Result<Response, EngineError> {
    let name = check_name(cx.param("role"))?;
    let known = RoleRecord::load(cx.storage(), name)?;
    let old_role_id = known.as_ref().map(|role| role.role_id.clone());
    let mut role = known.unwrap_or_else(|| RoleRecord::new(&cx.request.unique));
    body.apply(&mut role, old_role_id.is_none())?;
    old_names::record(&mut cx, &mut role.old_names)?;
    role.store(cx.storage(), name, old_role_id.as_deref())?;
    let warning = "\"local_secret_ids\" is stored but has no effect: secret IDs are always local";
    let warning = (role.local_secret_ids && old_role_id.is_none()).then(|| warning.to_owned());
    let warnings = warning.into_iter().chain(ttl_warning(&cx, role.secret_id_ttl_ms)).collect();
    Ok(Response { warnings, ..Response::empty() })
}

/// Warns if the mount caps a secret ID with this TTL.
pub(super) fn ttl_warning(cx: &Context<'_>, ttl_ms: u64) -> Option<String> {
    let max_ms = cx.request.mount.max_lease_ttl_ms;
    (ttl_ms > max_ms).then(|| {
        let [ttl, max] = [ttl_ms, max_ms].map(format_duration);
        format!("the secret ID TTL of {ttl} is capped at the mount's max_lease_ttl of {max}")
    })
}

/// Deletes a role, if it exists, and its secret IDs. Its tokens stay valid.
pub(super) async fn delete(mut cx: Context<'_>) -> Result<(), EngineError> {
    let name = check_name(cx.param("role"))?;
    if let Some(role) = RoleRecord::load(cx.storage(), name)? {
        role.remove(cx.storage(), name)?;
    }
    Ok(())
}
