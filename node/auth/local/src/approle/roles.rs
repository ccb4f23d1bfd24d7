//! `role/` and `role/:role`.

use conclave_mount::fields::Object;
use conclave_mount::{EngineError, Request, Response, Storage, TokenFieldsBody};

use crate::name::{self, NAME_BYTES_MAX};
use crate::names;

use super::record::{ROLES, RoleRecord};
use super::settings::{RoleView, Settings};

/// Refuses what no role can be called.
pub(super) fn check_name(name: &str) -> Result<&str, EngineError> {
    if name::is_name(name, b"-.") {
        return Ok(name);
    }
    Err(EngineError::invalid(format!(
        "a role name may have up to {NAME_BYTES_MAX} letters, digits, '_', '.' and '-', and \
         cannot start or end with '.' or '-'"
    )))
}

/// The roles' names.
pub(super) fn list(request: &Request, storage: &mut dyn Storage) -> Result<Response, EngineError> {
    names::list(request, ROLES, storage)
}

/// What the role says.
pub(super) fn read(name: &str, storage: &mut dyn Storage) -> Result<Response, EngineError> {
    let record = RoleRecord::load(storage, check_name(name)?)?;
    Response::json(&RoleView::new(&record.ok_or_else(EngineError::not_found)?))
}

/// Creates a role, or changes what the body names.
pub(super) fn write(
    request: &Request,
    name: &str,
    storage: &mut dyn Storage,
) -> Result<Response, EngineError> {
    let name = check_name(name)?;
    let Object(settings): Object<Settings> = request.parse()?;
    let Object(fields): Object<TokenFieldsBody> = request.parse()?;
    let known = RoleRecord::load(storage, name)?;
    let old_role_id = known.as_ref().map(|role| role.role_id.clone());
    let mut role = known.unwrap_or_else(|| RoleRecord::new(&request.unique));
    settings.apply(&mut role, old_role_id.is_none())?;
    fields.apply(&mut role.token)?;
    role.store(storage, name, old_role_id.as_deref())?;
    Ok(Response::empty())
}

/// Deletes a role and with it all its secret ids; no error where none is there. Tokens live on.
pub(super) fn delete(name: &str, storage: &mut dyn Storage) -> Result<Response, EngineError> {
    let name = check_name(name)?;
    if let Some(role) = RoleRecord::load(storage, name)? {
        role.remove(storage, name)?;
    }
    Ok(Response::empty())
}
