//! The `login` endpoint.

use std::collections::BTreeMap;
use std::sync::Arc;

use conclave_cloud::{Cloud, escape, text};
use conclave_jwt::RemoteKeys;
use conclave_mount::{Context, EngineError, Login};
use conclave_provider::{existing, require, role_row};
use futures::lock::Mutex;
use http::Method;
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::Value;

use super::resource::Resource;
use super::settings::{AuthConfig, Role};
use crate::access::{Config, ROW, connect, unconfigured};
use crate::client::items;

#[derive(Deserialize, JsonSchema)]
pub(crate) struct LoginRequest {
    /// The role to log in with.
    role: String,
    /// An access token of a managed identity or service principal.
    jwt: String,
    /// The subscription of the caller's resource.
    pub(crate) subscription_id: Option<String>,
    /// The resource group of the caller's resource.
    pub(crate) resource_group_name: Option<String>,
    /// The caller's virtual machine. `vmss_name` takes precedence.
    pub(crate) vm_name: Option<String>,
    /// The caller's scale set.
    pub(crate) vmss_name: Option<String>,
    /// The ID of the caller's resource, if it is not a virtual machine.
    pub(crate) resource_id: Option<String>,
}

/// The configuration, and the tenant's issuer once it has been discovered.
struct Tenant {
    config: AuthConfig,
    issuer: Mutex<Option<Arc<Issuer>>>,
}

struct Issuer {
    name: String,
    keys: RemoteKeys,
}

pub(crate) async fn login(mut cx: Context<'_>, body: LoginRequest) -> Result<Login, EngineError> {
    require!(!body.role.is_empty(), "'role' is required");
    let role: Role = existing(&mut cx, &role_row(&body.role))?;
    let claims = verify(&mut cx, &body.jwt).await?;
    let principal = claims["oid"].as_str().unwrap_or_default();
    require!(!principal.is_empty(), "invalid 'jwt': it has no object ID (oid) claim");
    let groups: Vec<_> = items(&claims["groups"]).iter().filter_map(Value::as_str).collect();
    role.bound_service_principal_ids.admit("bound_service_principal_ids", |bound| {
        bound == "*" || bound.eq_ignore_ascii_case(principal)
    })?;
    role.bound_group_ids.admit("bound_group_ids", |bound| {
        bound == "*" || groups.iter().any(|group| bound.eq_ignore_ascii_case(group))
    })?;
    let mut resource = Resource::of_token(&claims);
    if role.binds_resource() {
        let client = connect::<AuthConfig>(&mut cx).await?;
        resource = resource.look_up(&client, principal, &body).await?;
        resource.check(&role, &body)?;
    }
    let name = body.role.to_lowercase();
    let facts = [("role", name.as_str()), ("app_id", claims["appid"].as_str().unwrap_or_default())];
    let facts = facts.into_iter().chain(resource.facts()).filter(|(_, value)| !value.is_empty());
    let metadata = BTreeMap::from_iter(facts.map(|(name, value)| (name.into(), value.into())));
    role.alias.attach(&mut cx);
    let login = role.token.0.login(principal, metadata, cx.request.caller.address)?;
    Ok(Login { groups: groups.into_iter().map(str::to_owned).collect(), ..login })
}

async fn verify(cx: &mut Context<'_>, jwt: &str) -> Result<Value, EngineError> {
    let tenant = cx.cached(ROW, |config| Ok(Tenant { config, issuer: Mutex::default() }))?;
    let tenant = tenant.ok_or_else(unconfigured)?;
    let cloud = tenant.config.cloud(cx);
    let issuer = tenant.issuer(&cloud).await?;
    let claims = issuer.keys.verify(cx, jwt).await?;
    // All tenants share their signing keys, so only the issuer tells them apart.
    require!(claims["iss"] == issuer.name, "invalid 'jwt': it is not a v1.0 token of this tenant");
    let audience = claims["aud"].as_str().map(|audience| audience.trim_end_matches('/'));
    require!(
        audience == Some(tenant.config.resource.trim_end_matches('/')),
        "invalid 'jwt': its audience is not the configured 'resource'"
    );
    Ok(claims)
}

impl Tenant {
    async fn issuer(&self, cloud: &Cloud) -> Result<Arc<Issuer>, EngineError> {
        let mut issuer = self.issuer.lock().await;
        if let Some(issuer) = &*issuer {
            return Ok(issuer.clone());
        }
        let access = &self.config.access;
        let (authority, tenant) = (access.environment(cloud)?.authority, escape(&access.tenant_id));
        let url = format!("{authority}/{tenant}/.well-known/openid-configuration");
        let document = cloud.json(Method::GET, &url, "", None).await?;
        let keys = RemoteKeys::new(text(&document, "jwks_uri")?);
        Ok(issuer
            .insert(Arc::new(Issuer { name: text(&document, "issuer")?.into(), keys }))
            .clone())
    }
}
