//! `roles/`: how users are created, renewed and revoked.

use std::collections::BTreeMap;

use conclave_mount::fields::DurationMs;
use conclave_mount::internal::Meaning;
use conclave_mount::{Context, EngineError, Hint, Json, Response};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::driver::Action;
use crate::fields::{self, CredentialFields, Statements, update};
use crate::records::{Connection, Role, connection_row, role_row, static_role_row};
use crate::warnings::Warnings;
use crate::{external, keys, trash};

#[derive(Deserialize, JsonSchema)]
pub(crate) struct WriteRequest {
    /// The connection that users are created in.
    #[schemars(transform = Hint::Essential(1), transform = Hint::Reference("./config"))]
    #[schemars(transform = Meaning::Other)]
    db_name: Option<String>,
    /// The TTL of a lease. Defaults to the mount's.
    #[schemars(transform = Hint::Essential(3), transform = Meaning::Limit)]
    default_ttl: Option<DurationMs>,
    /// The longest that a lease can last with renewals. Defaults to the mount's.
    #[schemars(transform = Hint::Essential(4), transform = Meaning::Limit)]
    max_ttl: Option<DurationMs>,
    /// The statements that create a user, with `{{name}}`, `{{password}}` and `{{expiration}}`.
    #[schemars(transform = Hint::Essential(2), transform = Meaning::Other)]
    creation_statements: Option<Statements>,
    /// The statements that run when a lease is renewed, with `{{name}}` and `{{expiration}}`.
    #[schemars(transform = Meaning::Other)]
    renew_statements: Option<Statements>,
    /// The statements that remove a user, with `{{name}}`. By default the user is dropped.
    #[schemars(transform = Meaning::Other)]
    revocation_statements: Option<Statements>,
    /// The statements with which an external plugin undoes a failed creation.
    #[schemars(transform = Meaning::Other)]
    rollback_statements: Option<Statements>,
    #[serde(flatten)]
    credential: CredentialFields,
}

#[derive(Serialize, JsonSchema)]
pub(crate) struct ReadResponse {
    creation_statements: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    credential_config: Option<BTreeMap<String, String>>,
    credential_type: &'static str,
    db_name: String,
    default_ttl: u64,
    max_ttl: u64,
    renew_statements: Vec<String>,
    revocation_statements: Vec<String>,
    rollback_statements: Vec<String>,
}

pub(crate) async fn list(mut cx: Context<'_>) -> Result<Response, EngineError> {
    cx.list("roles")
}

pub(crate) async fn read(mut cx: Context<'_>) -> Result<Json<ReadResponse>, EngineError> {
    let role: Role = cx.load(&role_row(cx.param("name")))?.ok_or_else(EngineError::not_found)?;
    Ok(Json(ReadResponse {
        creation_statements: role.creation,
        credential_type: keys::kind(role.key.as_ref()).name(),
        credential_config: fields::credential_config(role.password_policy, role.key),
        db_name: role.db_name,
        default_ttl: role.default_ttl_ms / 1000,
        max_ttl: role.max_ttl_ms / 1000,
        renew_statements: role.renewal,
        revocation_statements: role.revocation,
        rollback_statements: role.rollback,
    }))
}

pub(crate) async fn write(
    mut cx: Context<'_>,
    body: WriteRequest,
) -> Result<Response, EngineError> {
    let name = cx.param("name");
    fields::check_name_is_free(&mut cx, &static_role_row(name))?;
    let mut role: Role = cx.load(&role_row(name))?.unwrap_or_default();
    update(&mut role.db_name, body.db_name);
    fields::check_db_name(&role.db_name, "database name is required")?;
    update(&mut role.default_ttl_ms, body.default_ttl.map(|DurationMs(ms)| ms));
    update(&mut role.max_ttl_ms, body.max_ttl.map(|DurationMs(ms)| ms));
    update(&mut role.creation, body.creation_statements);
    update(&mut role.renewal, body.renew_statements);
    update(&mut role.revocation, body.revocation_statements);
    update(&mut role.rollback, body.rollback_statements);
    let mut warnings = Warnings::default();
    body.credential.update(&mut role.password_policy, &mut role.key, &mut warnings)?;
    keys::check_connection(&mut cx, role.key.as_ref(), &role.db_name)?;
    cx.store(&role_row(name), &role)?;
    let connection = cx.load(&connection_row(&role.db_name))?;
    if let Some(connection) = &connection
        && external::is_external(&mut cx, connection)?
    {
        return Ok(warnings.into_response());
    }
    let reason = "a failed creation is undone by revocation";
    warnings.no_effect(!role.rollback.is_empty(), "rollback_statements", reason);
    if let Some(Connection { plugin_name, .. }) = connection {
        warnings.unused_statements(&plugin_name, Action::Renew, &role.renewal);
        warnings.unused_statements(&plugin_name, Action::Revoke, &role.revocation);
    }
    Ok(warnings.into_response())
}

pub(crate) async fn delete(mut cx: Context<'_>) -> Result<(), EngineError> {
    let row = role_row(cx.param("name"));
    trash::delete(&mut cx, &row)
}
