//! The `creds` endpoint.

use std::time::Duration;

use conclave_mount::fields::{DurationMs, StringList};
use conclave_mount::{Context, EngineError, Hint, Issued, MountView, NewLease, Reply};
use prost::Message;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::config;
use super::objects::Plan;
use super::role::{self, Role};
use crate::api::{Api, is_name};

#[derive(Deserialize, JsonSchema)]
pub(super) struct CredentialsRequest {
    /// The namespace of the service account. Optional if the role allows only one.
    kubernetes_namespace: Option<String>,
    /// Grant the role's ClusterRole in all namespaces.
    cluster_role_binding: Option<bool>,
    /// The token's TTL.
    ttl: Option<DurationMs>,
    /// The token's audiences.
    audiences: Option<StringList>,
}

#[derive(Serialize, JsonSchema)]
pub(super) struct Credentials {
    /// The service account's name.
    #[schemars(transform = Hint::Public)]
    service_account_name: String,
    /// The service account's namespace.
    service_account_namespace: String,
    /// The bearer token.
    service_account_token: String,
}

pub(super) async fn issue(
    mut cx: Context<'_>,
    body: CredentialsRequest,
) -> Result<Reply<Credentials>, EngineError> {
    let missing = EngineError::invalid(format!("role '{}' does not exist", cx.param("name")));
    let role = role::load(&mut cx)?.ok_or(missing)?;
    let api = config::connect(&mut cx)?;
    let cluster_wide = body.cluster_role_binding.unwrap_or_default();
    if cluster_wide && !role.is_cluster_role {
        return Err(EngineError::invalid("cluster_role_binding needs a role of type ClusterRole"));
    }
    let (ttl_ms, warning) = ttl(&role, &cx.request.mount, body.ttl)?;
    let namespace = namespace(&role, &api, body.kubernetes_namespace);
    let namespace = cx.once(role.encode_to_vec(), namespace).await?;
    let plan = Plan::new(&cx, &role, &namespace, cluster_wide)?;
    let audiences = body.audiences.map(|list| list.0).filter(|list| !list.is_empty());
    let request = json!({ "spec": {
        "audiences": audiences.unwrap_or(role.audiences),
        "expirationSeconds": ttl_ms.max(TOKEN_TTL_MS_MIN) / 1000,
    }});

    let private = plan.record.encode_to_vec().into();
    let lease = NewLease { ttl_ms, max_ttl_ms: ttl_ms, private, ..NewLease::default() };
    let reply = cx.issue(lease, ISSUE_TIME_MAX, async move {
        let record = plan.create(&api).await?;
        let path = format!("/api/v1/namespaces/{namespace}/serviceaccounts/{}/token", record.name);
        let response = api.create(&path, &request).await?;
        let token = response["status"]["token"].as_str();
        let token = token.ok_or_else(|| EngineError::internal("TokenRequest returned no token"))?;
        let credentials = Credentials {
            service_account_name: record.name.clone(),
            service_account_namespace: namespace,
            service_account_token: token.to_owned(),
        };
        // The API server can have a lower maximum.
        let granted = response["spec"]["expirationSeconds"].as_u64().map(Duration::from_secs);
        let ttl = granted.unwrap_or(Duration::from_millis(ttl_ms));
        Ok(Issued::new(credentials).with_private(record.encode_to_vec()).with_ttl(ttl))
    });
    Ok(reply.with_warnings(warning))
}

/// The lease's TTL in milliseconds, with a warning if it is less than was requested.
fn ttl(
    role: &Role,
    mount: &MountView,
    requested: Option<DurationMs>,
) -> Result<(u64, Option<String>), EngineError> {
    let is_set = |ms: &u64| *ms > 0;
    let wanted = [requested.map_or(0, |ttl| ttl.0), role.ttl_ms].into_iter().find(is_set);
    let limits = [role.max_ttl_ms, mount.max_lease_ttl_ms].into_iter().filter(is_set);
    let ttl_ms = limits.fold(wanted.unwrap_or(mount.default_lease_ttl_ms), u64::min);
    // The token of a created account can have a shorter lease, because it ends with the account.
    if ttl_ms < TOKEN_TTL_MS_MIN && !role.service_account.is_empty() {
        return Err(EngineError::invalid(
            "ttl must be at least 10m for an existing service account",
        ));
    }
    let warning = || format!("the TTL was reduced to the maximum of {} seconds", ttl_ms / 1000);
    Ok((ttl_ms, (wanted > Some(ttl_ms)).then(warning)))
}

/// The requested namespace or the role's only one, if the role allows it.
async fn namespace(
    role: &Role,
    api: &Api,
    requested: Option<String>,
) -> Result<String, EngineError> {
    let invalid = |problem| Err(EngineError::invalid(format!("kubernetes_namespace {problem}")));
    let selector = role.selector()?;
    let namespace = match (requested.filter(|name| !name.is_empty()), role.namespaces.as_slice()) {
        (Some(requested), _) => requested,
        (None, [only]) if only != "*" && selector.is_none() => only.clone(),
        (None, _) => return invalid("is required unless the role allows a single namespace"),
    };
    if !is_name(&namespace) {
        return invalid("is not a valid Kubernetes name");
    }
    if role.namespaces.iter().any(|allowed| allowed == "*" || *allowed == namespace) {
        return Ok(namespace);
    }
    match selector {
        Some(selector) if selector.selects(api, &namespace).await? => Ok(namespace),
        _ => invalid("is not allowed by the role"),
    }
}

/// Kubernetes refuses to issue a token for less.
const TOKEN_TTL_MS_MIN: u64 = 600_000;
const ISSUE_TIME_MAX: Duration = Duration::from_secs(20);
