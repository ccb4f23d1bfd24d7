//! One-time passwords, which a PAM helper on the host verifies.

use std::net::IpAddr;

use conclave_mount::fields::StringList;
use conclave_mount::{Context, EngineError, Json, Lease, NewLease, Response};
use conclave_x509::Hash;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::entries;
use crate::roles::{self, Role};

const OPEN_ROLES: &str = "config/zeroaddress";
const LOOKUP_ROLES_MAX: usize = 100_000;

/// An unused password, stored under its hash. Tags are never reused.
#[derive(Serialize, prost::Message)]
pub(crate) struct Password {
    #[prost(string, tag = "1")]
    pub(crate) username: String,
    #[prost(string, tag = "2")]
    pub(crate) ip: String,
    #[prost(string, tag = "3")]
    pub(crate) role_name: String,
}

#[derive(Serialize, JsonSchema, prost::Message)]
pub(crate) struct OpenRoles {
    /// The roles that allow any address.
    #[prost(string, repeated, tag = "1")]
    roles: Vec<String>,
}

#[derive(Deserialize, JsonSchema)]
pub(crate) struct OpenRolesRequest {
    /// The roles that allow any address, whatever their CIDR blocks.
    roles: StringList,
}

#[derive(Deserialize, JsonSchema)]
pub(crate) struct GenerateRequest {
    /// The host's IP address.
    ip: IpAddr,
    /// The user on that host. Defaults to the role's `default_user`.
    username: Option<String>,
}

#[derive(Deserialize, JsonSchema)]
pub(crate) struct VerifyRequest {
    /// The one-time password.
    otp: String,
}

#[derive(Deserialize, JsonSchema)]
pub(crate) struct LookupRequest {
    /// The host's IP address.
    ip: IpAddr,
}

pub(crate) async fn generate(
    mut cx: Context<'_>,
    body: GenerateRequest,
) -> Result<Response, EngineError> {
    let (role, role_name, ip) =
        (roles::load(&mut cx, "otp")?, cx.param("role"), body.ip.to_canonical());
    let username =
        body.username.filter(|name| !name.is_empty()).unwrap_or_else(|| role.default_user.clone());
    let is_listed =
        role.allowed_users == "*" || entries(&role.allowed_users).any(|name| name == username);
    if !is_listed && username != role.default_user {
        return Err(EngineError::invalid(
            "'username' is not the role's 'default_user' or in its 'allowed_users'",
        ));
    }
    if !OpenRoles::load(&mut cx)?.allow(role_name, &role, ip)? {
        return Err(EngineError::invalid("'ip' is outside the role's CIDR blocks"));
    }
    let key = uuid::Uuid::from_bytes(cx.random()).to_string();
    let data =
        json!({"ip": ip, "key": key, "key_type": "otp", "port": role.port, "username": username});
    cx.store(&row(&key), &Password { username, ip: ip.to_string(), role_name: role_name.into() })?;
    let [ttl_ms, max_ttl_ms] = [role.ttl, role.max_ttl].map(|seconds| seconds.saturating_mul(1000));
    let lease = NewLease { ttl_ms, max_ttl_ms, private: row(&key).into(), ..NewLease::default() };
    Ok(Response::json(&data)?.with_lease(lease))
}

pub(crate) async fn verify(
    mut cx: Context<'_>,
    body: VerifyRequest,
) -> Result<Response, EngineError> {
    // The PAM helper's connection test.
    if body.otp == "verify-echo-request" {
        return Response::json(&json!({"message": "verify-echo-response"}));
    }
    let row = row(&body.otp);
    let password: Password = cx.load(&row)?.ok_or_else(|| EngineError::invalid("OTP not found"))?;
    cx.delete(&row)?;
    Response::json(&password)
}

pub(crate) async fn revoke(mut cx: Context<'_>, lease: &Lease) -> Result<(), EngineError> {
    cx.delete(&String::from_utf8_lossy(&lease.private))
}

pub(crate) async fn lookup(
    mut cx: Context<'_>,
    body: LookupRequest,
) -> Result<Response, EngineError> {
    let (open, mut found) = (OpenRoles::load(&mut cx)?, Vec::new());
    for name in cx.storage().list("roles", None, LOOKUP_ROLES_MAX)?.names {
        let role: Role = cx.load(&roles::row(&name))?.unwrap_or_default();
        if role.key_type == "otp" && open.allow(&name, &role, body.ip.to_canonical())? {
            found.push(name);
        }
    }
    Response::json(&json!({"roles": (!found.is_empty()).then_some(found)}))
}

pub(crate) async fn read_open_roles(mut cx: Context<'_>) -> Result<Json<OpenRoles>, EngineError> {
    cx.load(OPEN_ROLES)?.map(Json).ok_or_else(EngineError::not_found)
}

pub(crate) async fn write_open_roles(
    mut cx: Context<'_>,
    body: OpenRolesRequest,
) -> Result<(), EngineError> {
    if body.roles.0.is_empty() {
        return Err(EngineError::invalid("'roles' is required; delete this path to list none"));
    }
    for name in &body.roles.0 {
        if !cx.storage().contains(&roles::row(name))? {
            return Err(EngineError::invalid(format!("unknown role: {name}")));
        }
    }
    cx.store(OPEN_ROLES, &OpenRoles { roles: body.roles.0 })
}

pub(crate) async fn delete_open_roles(mut cx: Context<'_>) -> Result<(), EngineError> {
    cx.delete(OPEN_ROLES)
}

/// A later role of the same name must not inherit the exemption.
pub(crate) fn forget_role(cx: &mut Context<'_>, name: &str) -> Result<(), EngineError> {
    let Some(mut open) = cx.load::<OpenRoles>(OPEN_ROLES)? else { return Ok(()) };
    open.roles.retain(|role| role != name);
    cx.store(OPEN_ROLES, &open)
}

impl OpenRoles {
    fn load(cx: &mut Context<'_>) -> Result<Self, EngineError> {
        Ok(cx.load(OPEN_ROLES)?.unwrap_or_default())
    }

    fn allow(&self, name: &str, role: &Role, ip: IpAddr) -> Result<bool, EngineError> {
        let (allowed, excluded) = role.networks()?;
        Ok(self.roles.iter().any(|open| open == name)
            || (allowed.contain(ip) && !excluded.contain(ip)))
    }
}

pub(crate) fn row(password: &str) -> String {
    format!("otp/{}", hex::encode(Hash::Sha256.digest(password.as_bytes())))
}
