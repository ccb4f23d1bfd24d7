//! Reading and writing roles.

use conclave_mount::effects::{CHANGES, DELETES, SHOWS};
use conclave_mount::{Context, Endpoint, EngineError, Json, Operation, Reply, Response};
use conclave_mount::{delete, get, list, patch, post};
use conclave_x509::KeyType;
use serde_json::Value;

use crate::catalog::Catalog;
use crate::error::Result;
use crate::issuance::keys;
use crate::role::{Role, RoleUpdate, usage};

pub(crate) fn routes() -> impl IntoIterator<Item = Endpoint> {
    [
        list("roles/", "List roles.", names).does(SHOWS),
        get("roles/:name", "Read a role.", read).does(SHOWS),
        post("roles/:name", "Create or replace a role.", write).does(CHANGES).controls(),
        patch("roles/:name", "Change some fields of a role.", write).does(CHANGES).controls(),
        delete("roles/:name", "Delete a role.", remove).does(DELETES),
    ]
}

async fn names(mut cx: Context<'_>) -> Result<Response> {
    cx.list("roles")
}

async fn read(mut cx: Context<'_>) -> Result<Json<Role>> {
    cx.load(&Role::row(cx.param("name")))?.map(Json).ok_or_else(EngineError::not_found)
}

async fn write(mut cx: Context<'_>, body: RoleUpdate) -> Result<Reply<Role>> {
    let name = cx.param("name");
    let mut role = match cx.request.operation {
        Operation::Patch => body.patch(Role::clone(&*Role::load(&mut cx, name)?), Role::initial()),
        _ => body.apply(Role::initial()),
    };
    // Policies with qualifiers arrive as JSON inside a string, which must not be split at commas.
    let sent: Value = cx.request.parse()?;
    if let Some(policies) = sent["policy_identifiers"].as_str().and_then(usage::split_policies) {
        role.policy_identifiers = policies;
    }
    let mut warnings = role.normalize()?;
    if !role.not_after_bound.is_empty() {
        cx.require_feature_level(BOUND_LEVEL, "not_after_bound")?;
    }
    let issuer = Catalog::load(&mut cx)?.issuer(&role.issuer_ref);
    let issuer_key = issuer.as_ref().ok().and_then(|one| one.own.certificate.public_key.key_type());
    if role.signature_bits == 0 && matches!(issuer_key, None | Some(KeyType::Rsa(_))) {
        role.signature_bits = 256;
    }
    warnings.extend(issuer_key.iter().flat_map(|key| keys::unused_choices(*key, &role)));
    if let Err(error) = issuer {
        warnings.push(format!("the role cannot issue yet: {error}"));
    }
    cx.store(&Role::row(name), &role)?;
    Ok(Reply::new(&role)?.with_warnings(warnings))
}

async fn remove(mut cx: Context<'_>) -> Result<()> {
    let row = Role::row(cx.param("name"));
    if let Some(role) = cx.storage().get(&row)? {
        cx.storage().keep_deleted("role", &row, role.value)?;
    }
    cx.delete(&row)
}

const BOUND_LEVEL: u32 = 6;
