//! Logins, and the renewal of their tokens. Both apply the same checks.

use conclave_cloud::{escape, text};
use conclave_mount::{Context, EngineError, IssuedLogin, Login, Renewal};
use conclave_provider::{MetadataFields, existing, require, role_row};
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::json;

use super::config::AuthConfig;
use super::role::Role;
use super::token::{Caller, Verifier};
use crate::access::connect;
use crate::client::{ServiceAccount, items};

#[derive(Deserialize, JsonSchema)]
pub(crate) struct LoginRequest {
    /// The role to log in with.
    role: String,
    /// A JWT with the audience `vault/<role>`, signed by a service account or the metadata server.
    jwt: String,
}

struct Admitted {
    account: ServiceAccount,
    project: String,
    groups: Vec<String>,
}

pub(crate) async fn login(mut cx: Context<'_>, body: LoginRequest) -> Result<Login, EngineError> {
    require!(!body.role.is_empty(), "'role' is required");
    let role: Role = existing(&mut cx, &role_row(&body.role))?;
    let verifier = Verifier::load(&mut cx)?;
    let mut caller = verifier.verify(&mut cx, &body.jwt, &body.role, &role).await?;
    let Admitted { account, project, groups } = admit(&mut cx, &role, &caller).await?;
    // An email can be reused for a new account; a unique ID cannot.
    caller.account.clone_from(&account.unique_id);
    cx.keep_with_token(json!(caller).to_string());

    let (config, instance) = (&verifier.config, caller.instance.unwrap_or_default());
    let (alias, selection, name) = match role.is_gce() {
        true => (&config.gce_alias, &config.gce_metadata, &instance.instance_name),
        false => (&config.iam_alias, &config.iam_metadata, &account.email),
    };
    let alias = match alias.as_str() {
        "instance_id" => &format!("gce-{}", instance.instance_id),
        "unique_id" => &account.unique_id,
        _ => &role.role_id,
    };
    let facts = [
        ("project_id", project.as_str()),
        ("service_account_id", &account.unique_id),
        ("service_account_email", &account.email),
        ("instance_creation_timestamp", &instance.instance_creation_timestamp.to_string()),
        ("instance_id", &instance.instance_id),
        ("instance_name", &instance.instance_name),
        ("project_number", &instance.project_number.to_string()),
        ("zone", &instance.zone),
    ];
    let metadata = MetadataFields::select(selection, &body.role, &facts);
    role.alias.attach(&mut cx);
    let login = role.token.0.login(alias, metadata, cx.request.caller.address)?;
    Ok(Login { display_name: name.clone(), groups, ..login })
}

pub(crate) async fn renew(
    mut cx: Context<'_>,
    login: &IssuedLogin,
) -> Result<Renewal, EngineError> {
    let name = login.metadata.get("role").map_or("", String::as_str);
    let role: Role = existing(&mut cx, &role_row(name))?;
    let caller = serde_json::from_slice(&login.private);
    let caller = caller.map_err(|_| EngineError::internal("a token's caller is malformed"))?;
    let groups = Some(admit(&mut cx, &role, &caller).await?.groups);
    Ok(Renewal { fields: role.token.0, groups })
}

async fn admit(
    cx: &mut Context<'_>,
    role: &Role,
    caller: &Caller,
) -> Result<Admitted, EngineError> {
    let instance = caller.instance.as_ref().filter(|_| role.is_gce());
    require!(
        instance.is_some() || !role.is_gce(),
        "a gce role needs a token from the metadata server, requested with format=full"
    );
    let client = connect::<AuthConfig>(cx).await?;
    let account = client.service_account(&caller.account).await?;
    require!(!account.disabled, "the service account is disabled");
    role.bound_service_accounts.admit("bound_service_accounts", |bound| {
        ["*", &account.email, &account.unique_id].contains(&bound)
    })?;
    let project = instance.map_or(&account.project_id, |instance| &instance.project_id).clone();
    role.bound_projects.admit("bound_projects", |bound| bound == project)?;
    if let Some(instance) = instance {
        instance.check(&client, role).await?;
    }
    let mut groups = Vec::new();
    if role.add_group_aliases {
        let path = format!("v1/projects/{}:getAncestry", escape(&project));
        let ancestry = client.post("cloudresourcemanager", &path, &json!({})).await?;
        for resource in items(&ancestry["ancestor"]).iter().map(|item| &item["resourceId"]) {
            groups.push(format!("{}-{}", text(resource, "type")?, text(resource, "id")?));
        }
    }
    Ok(Admitted { account, project, groups })
}
