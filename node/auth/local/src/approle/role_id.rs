//! `role/:role/role-id`: what machines call the role.

use conclave_mount::fields::{Object, present};
use conclave_mount::{BodyFields, EngineError, Request, Response, Storage, word};
use serde::{Deserialize, Serialize};

use super::record::RoleRecord;
use super::roles::check_name;

const ROLE_ID_BYTES_MAX: usize = 512;

/// Shows it.
pub(super) fn read(name: &str, storage: &mut dyn Storage) -> Result<Response, EngineError> {
    let role = RoleRecord::load(storage, check_name(name)?)?.ok_or_else(EngineError::not_found)?;
    Response::json(&RoleIdView { role_id: &role.role_id })
}

/// Replaces it. The old one opens nothing any more; secret ids stay.
pub(super) fn write(
    request: &Request,
    name: &str,
    storage: &mut dyn Storage,
) -> Result<Response, EngineError> {
    let name = check_name(name)?;
    let Object(body): Object<RoleIdBody> = request.parse()?;
    let mut role = RoleRecord::load_known(storage, name)?;
    let old = std::mem::replace(&mut role.role_id, check(body.role_id.unwrap_or_default())?);
    role.store(storage, name, Some(&old))?;
    Ok(Response::empty())
}

/// A role id as it is compared: without spaces around it.
pub(super) fn check(id: String) -> Result<String, EngineError> {
    let id = id.trim();
    if id.is_empty() {
        return Err(EngineError::invalid("missing role_id"));
    }
    if id.len() > ROLE_ID_BYTES_MAX {
        return Err(EngineError::invalid(format!(
            "'role_id' has more than {ROLE_ID_BYTES_MAX} bytes; choose a shorter one"
        )));
    }
    Ok(id.to_owned())
}

pub(super) const ROLE_ID: BodyFields =
    BodyFields::of::<RoleIdBody>(&[
        word("role_id", "A role ID that no other role uses.").required()
    ]);

#[derive(Deserialize)]
struct RoleIdBody {
    #[serde(default, deserialize_with = "present")]
    role_id: Option<String>,
}

#[derive(Serialize)]
struct RoleIdView<'a> {
    role_id: &'a str,
}
