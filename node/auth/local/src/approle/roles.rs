//! `role/` and `role/:role`: role management.

use conclave_mount::{Context, EngineError, Response, names};

use crate::name::NAME_BYTES_MAX;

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
    let record = RoleRecord::load(cx.storage(), check_name(name)?)?;
    Response::json(&RoleView::new(&record.ok_or_else(EngineError::not_found)?))
}

/// Creates a role, or updates the given fields.
pub(super) async fn write(mut cx: Context<'_>, body: Settings) -> Result<Response, EngineError> {
    let name = check_name(cx.param("role"))?;
    let known = RoleRecord::load(cx.storage(), name)?;
    let old_role_id = known.as_ref().map(|role| role.role_id.clone());
    let mut role = known.unwrap_or_else(|| RoleRecord::new(&cx.request.unique));
    body.apply(&mut role, old_role_id.is_none())?;
    role.store(cx.storage(), name, old_role_id.as_deref())?;
    let warning = "\"local_secret_ids\" is stored but has no effect: secret IDs are always local";
    let warning = (role.local_secret_ids && old_role_id.is_none()).then(|| warning.to_owned());
    Ok(Response { warnings: Vec::from_iter(warning), ..Response::empty() })
}

/// Deletes a role, if it exists, and its secret IDs. Its tokens stay valid.
pub(super) async fn delete(mut cx: Context<'_>) -> Result<(), EngineError> {
    let name = check_name(cx.param("role"))?;
    if let Some(role) = RoleRecord::load(cx.storage(), name)? {
        role.remove(cx.storage(), name)?;
    }
    Ok(())
}
