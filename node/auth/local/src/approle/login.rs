//! `login`: a role id and a secret id for a token.

use std::collections::BTreeMap;

use conclave_mount::fields::Object;
use conclave_mount::{
    BodyFields, EngineError, ErrorCode, Networks, Request, Response, Storage, word,
};
use serde::Deserialize;

use super::record::RoleRecord;
use super::secret_id::SecretIdRecord;

/// Checks both ids. What a secret id loses by it is part of the login's own entry.
pub(super) fn log_in(
    request: &Request,
    storage: &mut dyn Storage,
) -> Result<Response, EngineError> {
    let Object(body): Object<LoginBody> = request.parse()?;
    let role_id = given(body.role_id).ok_or_else(|| EngineError::invalid("missing role_id"))?;
    let (name, role) = RoleRecord::of_login(storage, &role_id)?;
    let address = request.caller.address;
    let mut token = role.token.clone();
    let mut metadata = BTreeMap::new();
    if role.binds_secret_id {
        let secret_id = given(body.secret_id);
        let secret_id = secret_id.ok_or_else(|| EngineError::invalid("missing secret_id"))?;
        let accessor = role.accessor(&secret_id);
        let record = SecretIdRecord::load(storage, &role, &accessor, request.now_ms)?;
        let record = record.ok_or_else(refused)?;
        if !record.admits(&role, address)? {
            return Err(refused_here());
        }
        if !record.token_cidrs.is_empty() {
            token.bound_cidrs.clone_from(&record.token_cidrs);
        }
        metadata.clone_from(&record.metadata);
        record.spend(storage, &role, &accessor, request.now_ms)?;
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
    Ok(Response { login: Some(Box::new(login)), ..Response::default() })
}

/// The name of the role that a login request is for, if its role id is known.
pub(super) fn role_name(request: &Request, storage: &mut dyn Storage) -> Option<String> {
    let Object(body): Object<LoginBody> = request.parse().ok()?;
    let (name, _) = RoleRecord::of_login(storage, &given(body.role_id)?).ok()?;
    Some(name).filter(|name| !name.is_empty())
}

/// Nothing but spaces is nothing.
fn given(id: Option<String>) -> Option<String> {
    id.map(|id| id.trim().to_owned()).filter(|id| !id.is_empty())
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

pub(super) const LOGIN: BodyFields = BodyFields::of::<LoginBody>(&[
    word("role_id", "The role ID.").required(),
    word("secret_id", "The secret ID, if the role requires one."),
]);

/// Clients send `null` for the secret id of a role that needs none.
#[derive(Deserialize)]
struct LoginBody {
    role_id: Option<String>,
    secret_id: Option<String>,
}
