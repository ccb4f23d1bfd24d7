//! `role/:role/role-id`: reads and sets a role's ID.

use conclave_mount::fields::present;
use conclave_mount::{Context, EngineError, Response};
use schemars::JsonSchema;
use serde::Deserialize;

use super::record::RoleRecord;
use super::roles::check_name;

const ROLE_ID_BYTES_MAX: usize = 512;

pub(super) async fn read(mut cx: Context<'_>) -> Result<Response, EngineError> {
    let name = cx.param("role");
    let role =
        RoleRecord::load(cx.storage(), check_name(name)?)?.ok_or_else(EngineError::not_found)?;
    Response::json(&serde_json::json!({"role_id": role.role_id}))
}

/// Replaces the role ID. Existing secret IDs stay valid.
pub(super) async fn write(mut cx: Context<'_>, body: RoleIdBody) -> Result<(), EngineError> {
    let name = check_name(cx.param("role"))?;
    let mut role = RoleRecord::load_existing(cx.storage(), name)?;
    let old = std::mem::replace(&mut role.role_id, check(body.role_id.unwrap_or_default())?);
    role.store(cx.storage(), name, Some(&old))
}

/// Trims and validates a role ID.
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

#[derive(Deserialize, JsonSchema)]
#[schemars(extend("required" = ["role_id"]))]
pub(super) struct RoleIdBody {
    /// A role ID that no other role uses.
    #[serde(default, deserialize_with = "present")]
    role_id: Option<String>,
}
