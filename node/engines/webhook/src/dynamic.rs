//! Leased credentials. A lease keeps its role's name and parameters and its username, as JSON.

use conclave_mount::internal::Meaning;
use conclave_mount::{
    Context, Credential, EngineError, Hint, Issued, JOB_TIME_MAX, Lease, NewLease, Reply,
    format_time,
};
use conclave_provider::{Map, Seconds, Setting, existing, require, settings};
use serde_json::{Value, json};

use crate::endpoint::Endpoint;
use crate::make_password;

settings! {
    pub(crate) struct Role, RoleRequest {
        /// Strings that are sent with every request, such as the permissions to grant.
        #[schemars(transform = Meaning::Other)]
        parameters: Map = 1,
        /// The lease TTL. Defaults to the mount's.
        #[schemars(transform = Meaning::Limit)]
        ttl: Seconds = 2,
        /// The longest that a lease can last with renewals.
        #[schemars(transform = Meaning::Limit)]
        max_ttl: Seconds = 3,
        /// The policy that generates passwords.
        #[schemars(transform = Hint::Reference("sys/policies/password"))]
        #[schemars(transform = Meaning::Other)]
        password_policy: String = 4,
    }
}

pub(crate) async fn write(mut cx: Context<'_>, body: RoleRequest) -> Result<(), EngineError> {
    let mut role: Role = cx.load(&cx.request.path)?.unwrap_or_default();
    role.update(body)?;
    require!(role.ttl.0 <= role.max_ttl.or(u64::MAX), "'ttl' exceeds 'max_ttl'");
    let bytes = json!([cx.param("name"), role.parameters]).to_string().len();
    require!(bytes <= 3072, "'parameters' and the role's name are limited to 3 KiB");
    make_password(&mut cx, &role.password_policy)?;
    cx.store(&cx.request.path, &role)
}

pub(crate) async fn issue(mut cx: Context<'_>) -> Result<Reply<Value>, EngineError> {
    let name = cx.param("name");
    let role: Role = existing(&mut cx, &format!("roles/{name}"))?;
    let endpoint = Endpoint::load(&mut cx)?;
    let username = format!("v-{}", hex::encode(cx.random::<9>()));
    let mut body = json!({"role": name, "parameters": role.parameters, "username": username});
    let (mount, private) = (&cx.request.mount, body.to_string().into());
    let limit = |own: Seconds, default| if own.0 == 0 { default } else { own.ms() };
    let max_ttl_ms = limit(role.max_ttl, u64::MAX).min(mount.max_lease_ttl_ms);
    let ttl_ms = limit(role.ttl, mount.default_lease_ttl_ms).min(max_ttl_ms);
    body["operation"] = "create".into();
    body["password"] = make_password(&mut cx, &role.password_policy)?.to_string().into();
    body["expires_at"] = format_time(cx.wall_time_ms().saturating_add(ttl_ms)).into();
    let lease = NewLease { ttl_ms, max_ttl_ms, renewable: true, private, ..NewLease::default() };
    Ok(cx.issue(lease, JOB_TIME_MAX, async move {
        Ok(Issued::new(endpoint.call(&format!("{username}-create"), body).await?.into()))
    }))
}

pub(crate) async fn renew(mut cx: Context<'_>, lease: &Lease) -> Result<(), EngineError> {
    let (id, mut body) = message(lease, "renew")?;
    let expires_ms = cx.wall_time_ms() + lease.expires_ms.saturating_sub(lease.now_ms);
    body["expires_at"] = format_time(expires_ms).into();
    Endpoint::load(&mut cx)?.call(&format!("{id}-{expires_ms}"), body).await.map(drop)
}

pub(crate) async fn revoke(mut cx: Context<'_>, lease: &Lease) -> Result<(), EngineError> {
    let (id, body) = message(lease, "revoke")?;
    Endpoint::load(&mut cx)?.call(&id, body).await.map(drop)
}

pub(crate) fn describe(lease: &Lease) -> Option<Credential> {
    let body: Value = serde_json::from_slice(&lease.private).ok()?;
    body["username"].as_str().map(Credential::named)
}

/// The ID and body of a request about a lease.
fn message(lease: &Lease, operation: &str) -> Result<(String, Value), EngineError> {
    let mut body: Value = serde_json::from_slice(&lease.private).unwrap_or_default();
    let id = body["username"].as_str().map(|username| format!("{username}-{operation}"));
    let id = id.ok_or_else(|| EngineError::internal("a webhook lease is corrupt"))?;
    body["operation"] = operation.into();
    Ok((id, body))
}
