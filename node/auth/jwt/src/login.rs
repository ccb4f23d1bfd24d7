//! The `login` endpoint.

use conclave_jose::Token;
use conclave_mount::{Context, EngineError, Login, Request, Storage};
use prost::Message;
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::Value;

use crate::config::{self, ConfigRecord};
use crate::provider::{Provider, io, now_seconds};
use crate::role::Role;
use crate::{claims, groups};

#[derive(Deserialize, JsonSchema)]
pub(crate) struct LoginRequest {
    /// The role to log in with; the configuration's `default_role` by default.
    role: Option<String>,
    /// The signed JWT.
    jwt: Option<String>,
    /// An access token for fetching a distributed groups claim from Microsoft Entra ID.
    distributed_claim_access_token: Option<String>,
}

pub(crate) async fn login(mut cx: Context<'_>, body: LoginRequest) -> Result<Login, EngineError> {
    let provider = Provider::load(&mut cx)?;
    let role = Role::load(&mut cx, &provider, body.role.as_deref())?;
    if role.record.is_oidc {
        return Err(EngineError::invalid("role with oidc role_type is not allowed"));
    }
    let jwt = body.jwt.filter(|jwt| !jwt.is_empty());
    let jwt = jwt.ok_or_else(|| EngineError::invalid("missing token"))?;
    let login = role.admit(&cx)?;

    let invalid = |cause: &str| EngineError::invalid(format!("error validating token: {cause}"));
    let unverified = |cause: &str| invalid(&format!("error verifying token signature: {cause}"));
    let token = Token::parse(&jwt).map_err(unverified)?;
    let claims = provider.verify(io(&cx), &token).await.map_err(|cause| unverified(&cause))?;
    check(&claims, &provider, &role, now_seconds(&cx)).map_err(|cause| invalid(&cause))?;
    let access_token = body.distributed_claim_access_token.unwrap_or_default();
    identify(&mut cx, &provider, &role, login, &claims, &access_token).await
}

/// The role that a login names, or the default role.
pub(crate) fn role_name(request: &Request, storage: &mut dyn Storage) -> Option<String> {
    let LoginRequest { role, .. } = request.parse().ok()?;
    role.filter(|role| !role.is_empty()).or_else(|| {
        let row = storage.get(config::ROW).ok()??;
        Some(ConfigRecord::decode(row.value).ok()?.default_role)
    })
}

/// Checks the registered claims of RFC 7519, section 4.1.
fn check(claims: &Value, provider: &Provider, role: &Role, now: i64) -> Result<(), String> {
    let issuer = &provider.config.bound_issuer;
    if !issuer.is_empty() && claims["iss"] != *issuer {
        return Err("invalid issuer (iss) claim".into());
    }
    // A token that was issued for another service must not log in here (RFC 7519, section 4.1.3).
    if role.record.bound_audiences.is_empty() && !claims::audiences(claims)?.is_empty() {
        return Err("audience claim found in JWT but no audiences bound to the role".into());
    }
    role.check(claims, now)
}

/// Checks the role's bound claims, and adds the user's name, metadata and groups to the login.
pub(crate) async fn identify(
    cx: &mut Context<'_>,
    provider: &Provider,
    role: &Role,
    mut login: Login,
    claims: &Value,
    access_token: &str,
) -> Result<Login, EngineError> {
    let record = &role.record;
    claims::check_bound(claims, &role.bound_claims, record.glob)
        .map_err(|cause| EngineError::invalid(format!("error validating claims: {cause}")))?;
    let user = claims::user(claims, &record.user_claim, record.user_claim_json_pointer);
    login.alias = user.map_err(EngineError::invalid)?.to_owned();
    login.display_name.clone_from(&login.alias);
    login.metadata =
        claims::metadata(claims, &record.claim_mappings).map_err(EngineError::invalid)?;
    login.metadata.insert(crate::role::METADATA_KEY.to_owned(), role.name.clone());
    cx.set_alias_custom_metadata(record.alias_metadata.clone());
    login.groups =
        groups::of_user(cx, provider, claims, &record.groups_claim, access_token).await?;
    Ok(login)
}
