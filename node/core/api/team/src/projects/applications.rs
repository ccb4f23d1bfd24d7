//! The applications of a project: AppRoles whose tokens have its roles' policies.

use std::sync::Arc;

use conclave_kernel::endpoint::Context;
use conclave_kernel::{Error, Operation, Response};
use conclave_mount::Request;
use serde_json::{Value, json};

use super::project::{Project, newest};
use super::{found, strings};
use crate::role::Role;

pub(super) const MOUNT: &str = "auth/approle/";
pub(super) const REVOKE_ROLE: &str = "sys/leases/revoke-role/";

pub(super) async fn list(cx: &mut Context<'_>, project: &Project) -> Result<Vec<Value>, Error> {
    let mut rows = Vec::new();
    for name in names(cx, project).await? {
        if let Some(settings) = read(cx, &path(project, &name)).await? {
            rows.push(json!({"name": name, "roles": project.roles_in(&policies(&settings))}));
        }
    }
    Ok(rows)
}

/// The applications' names in lower case. **The caller must manage the project.**
pub(super) async fn names(cx: &mut Context<'_>, project: &Project) -> Result<Vec<String>, Error> {
    let (kernel, mut tx, mut names) = (cx.kernel, newest(cx)?, Vec::new());
    let Some(mount) = kernel.mounts.at(&mut tx)?.get(MOUNT).cloned() else { return Ok(names) };
    let request =
        Request::internal("role/", cx.call.now_ms, Arc::new(mount.view(&kernel.settings)));
    let (mut request, prefix) =
        (Request { operation: Operation::List, ..request }, project.prefix());
    while let Some(page) = found(kernel.read_mount(&mut tx, &mount, &request).await)? {
        let data: Value = serde_json::from_slice(&page.data.unwrap_or_default())
            .map_err(|_| Error::internal("the list of AppRoles is not JSON"))?;
        for key in strings(&data["keys"]) {
            names.extend(key.to_lowercase().strip_prefix(&prefix).map(String::from));
            request.page.after = Some(key.into());
        }
        if !page.has_more {
            break;
        }
    }
    Ok(names)
}

/// Adds a role to an application, and issues a secret ID if it has none.
pub(super) async fn grant(
    cx: &mut Context<'_>,
    project: &Project,
    name: &str,
    role: &Role,
) -> Result<Response, Error> {
    let path = path(project, name);
    let settings = read(cx, &path).await?;
    let (mut policies, mut body) = match &settings {
        Some(settings) => (policies(settings), json!({})),
        None => (Vec::new(), json!({"token_type": "service", "token_ttl": TOKEN_TTL})),
    };
    let mut warnings = Vec::new();
    if !policies.contains(&role.policy()) {
        policies.push(role.policy());
        body["token_policies"] = json!(policies);
        cx.send(Operation::Write, &path, body).await?;
        warnings.extend(settings.map(|_| format!("{name} gets {role} at its next login")));
    }
    let mut view = cx.send(Operation::Read, &format!("{path}/role-id"), Value::Null).await?;
    view["application"] = name.into();
    view["roles"] = json!(project.roles_in(&policies));
    let secret_ids = format!("{path}/secret-id");
    let issued = found(cx.send(Operation::List, &secret_ids, Value::Null).await)?;
    if issued.is_none_or(|issued| issued["keys"][0].is_null()) {
        let mut new = cx.send(Operation::Write, &secret_ids, json!({})).await?;
        view["secret_id"] = new["secret_id"].take();
    }
    Ok(Response { warnings, ..Response::json(&view)? })
}

/// Revokes `role`, or else all roles, and then the tokens that have them. An application without
/// roles is deleted.
pub(super) async fn revoke(
    cx: &mut Context<'_>,
    project: &Project,
    name: &str,
    role: Option<&Role>,
) -> Result<Response, Error> {
    let (path, policy) = (path(project, name), role.map(Role::policy));
    let settings = read(cx, &path).await?.unwrap_or_default();
    let mut left = policies(&settings);
    let is_held = policy.as_ref().map_or(!settings.is_null(), |policy| left.contains(policy));
    left.retain(|held| policy.as_ref().is_some_and(|policy| policy != held));
    if is_held && left.is_empty() {
        cx.send(Operation::Delete, &path, Value::Null).await?;
    } else if is_held {
        cx.send(Operation::Write, &path, json!({"token_policies": left})).await?;
    }
    // Also if the role is not held, because an earlier attempt may have stopped here.
    let filter = if left.is_empty() { json!({}) } else { json!({"policy": policy}) };
    let tokens = cx.send(Operation::Write, &format!("{REVOKE_ROLE}{path}"), filter).await?;
    if !is_held && tokens["revoked"] == 0 {
        return Err(Error::invalid(match role.filter(|_| !settings.is_null()) {
            Some(role) => format!("{name} does not have {role}"),
            None => format!("{} has no application named '{name}'", project.name),
        }));
    }
    let table = cx.kernel.mounts.at(cx.tx)?;
    let has_batch_tokens = settings["token_type"] == "batch"
        || table.get(MOUNT).is_some_and(|mount| mount.token_type.ends_with("batch"));
    let warning = || format!("any batch tokens of {name} stay valid until they expire");
    let roles = project.roles_in(&left);
    let view = json!({"application": name, "roles": roles, "revoked_tokens": tokens["revoked"]});
    let warnings = Vec::from_iter(has_batch_tokens.then(warning));
    Ok(Response { warnings, ..Response::json(&view)? })
}

fn path(project: &Project, name: &str) -> String {
    format!("{MOUNT}role/{}{name}", project.prefix())
}

async fn read(cx: &mut Context<'_>, path: &str) -> Result<Option<Value>, Error> {
    found(cx.send(Operation::Read, path, Value::Null).await)
}

fn policies(settings: &Value) -> Vec<String> {
    strings(&settings["token_policies"]).map(str::to_lowercase).collect()
}

const TOKEN_TTL: &str = "1h";
