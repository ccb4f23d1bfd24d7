//! `login`: exchanges a role ID and a secret ID for a token.

use std::collections::BTreeMap;

use conclave_mount::fields::Object;
use conclave_mount::{Context, EngineError, ErrorCode, Login, Networks, Request, Storage};
use schemars::JsonSchema;
use serde::Deserialize;

use super::issued::required;
use super::record::RoleRecord;
use super::secret_id::SecretIdRecord;

/// Verifies both IDs. The secret ID's use is committed in the same log entry as the token.
pub(super) async fn log_in(mut cx: Context<'_>, body: LoginBody) -> Result<Login, EngineError> {
    let request = cx.request;
    let role_id = required("role_id", body.role_id)?;
    let (name, role) = RoleRecord::of_login(cx.storage(), &role_id)?;
    let address = request.caller.address;
    let mut token = role.token.clone();
    let mut metadata = BTreeMap::new();
    if role.binds_secret_id {
        let secret_id = required("secret_id", body.secret_id)?;
        let accessor = role.accessor(&secret_id);
        let record = SecretIdRecord::load(cx.storage(), &role, &accessor, request.now_ms)?;
        let record = record.ok_or_else(refused)?;
        if !record.admits(&role, address)? {
            return Err(refused_here());
        }
        if !record.token_cidrs.is_empty() {
            token.bound_cidrs.clone_from(&record.token_cidrs);
        }
        metadata.clone_from(&record.metadata);
        record.spend(cx.storage(), &role, &accessor, request.now_ms)?;
    }
    if !Networks::parse(&role.login_cidrs)?.admit(address) {
        return Err(refused_here());
    }
    metadata.insert(ROLE_NAME.into(), name);
    let login = token.login(&role.role_id, metadata, address);
    let mut login = login.map_err(|error| match error.code {
        ErrorCode::PermissionDenied => refused_here(),
        _ => error,
    })?;
    // People know the mount; an id tells them nothing.
    login.display_name.clear();
    Ok(login)
}

/// The name of the role that a login request is for, if its role id is known.
pub(super) fn role_name(request: &Request, storage: &mut dyn Storage) -> Option<String> {
    let Object(body): Object<LoginBody> = request.parse().ok()?;
    let (name, _) = RoleRecord::of_login(storage, &required("role_id", body.role_id).ok()?).ok()?;
    Some(name).filter(|name| !name.is_empty())
}

/// For whatever is wrong, in the words that clients know.
fn refused() -> EngineError {
    EngineError::invalid("invalid role or secret ID")
}

/// The same for a caller whose ids are right: an operator should hear of that.
fn refused_here() -> EngineError {
    let detail =
        "an AppRole login with a valid secret ID came from an address outside its bound CIDRs";
    EngineError { internal: Some(detail.into()), ..refused() }
}

/// Where a token's metadata says whose it is, whatever that of its secret id says there.
pub(super) const ROLE_NAME: &str = "role_name";

/// Clients send `null` for the secret id of a role that needs none.
#[derive(Deserialize, JsonSchema)]
#[schemars(extend("required" = ["role_id"]))]
pub(super) struct LoginBody {
    /// The role ID.
    role_id: Option<String>,
    /// The secret ID, if the role requires one.
    secret_id: Option<String>,
}
