//! Assumed roles, federation tokens and session tokens. They expire by themselves.

use conclave_cloud::Error;
use conclave_cloud::aws::{Service, Session};
use conclave_mount::{Context, EngineError, NewLease, Reply};
use conclave_provider::{Seconds, require};
use percent_encoding::percent_decode_str;
use serde_json::{Value, json};

use super::config::{Config, Root, sanitized};
use super::credentials::{CredentialsRequest, CredentialsResponse};
use super::roles::{Role, tag_parameters};
use crate::access::Client;
use crate::iam::{Iam, Parameters};
use crate::keys::RootConfig;

pub(crate) async fn issue(
    mut cx: Context<'_>,
    role: Role,
    body: CredentialsRequest,
) -> Result<Reply<CredentialsResponse>, EngineError> {
    let root = Root::load(&mut cx)?;
    let ttl = body.ttl.map(Seconds::from).unwrap_or_default().or(role.default_sts_ttl.or(3600));
    let ttl = ttl.min(role.max_sts_ttl.or(u64::MAX)).min(cx.request.mount.max_lease_ttl_ms / 1000);
    require!(ttl >= 900, "STS needs a TTL of 15 minutes or more; raise 'ttl' or the maximum TTL");
    let name = match body.role_session_name.as_deref().filter(|name| !name.is_empty()) {
        Some(name) if role.credential_type == "assumed_role" => sanitized(name),
        _ => root.make_name(&cx, "STS")?,
    };
    let (action, parameters) = match role.credential_type.as_str() {
        "assumed_role" => {
            let arn = role_arn(&role, body.role_arn.as_deref().unwrap_or_default())?;
            ("AssumeRole", vec![("RoleArn", arn), ("RoleSessionName", &name)])
        }
        "federation_token" => ("GetFederationToken", vec![("Name", name.as_str())]),
        _ => ("GetSessionToken", Vec::new()),
    };
    let client = Config::client(&mut cx).await?;
    let request = Box::pin(async {
        let (policy, arns) = session_policies(client.iam(), &role).await?;
        let (ttl, mut lists) = (ttl.to_string(), tag_parameters(&role.session_tags));
        for (n, arn) in (1..).zip(&arns) {
            lists.push((format!("PolicyArns.member.{n}.arn"), arn));
        }
        let mut parameters = parameters;
        parameters.extend(lists.iter().map(|(name, value)| (name.as_str(), *value)));
        parameters.extend([
            ("DurationSeconds", ttl.as_str()),
            ("Policy", &policy),
            ("ExternalId", &role.external_id),
        ]);
        if role.supports_mfa() {
            let code = body.mfa_code.as_deref().unwrap_or_default();
            parameters.extend([("SerialNumber", &*role.mfa_serial_number), ("TokenCode", code)]);
        }
        let session = call_sts(&client, &root.config, action, &parameters).await?;
        Ok((session.arn(), session.into_credentials()?))
    });
    let (arn, credentials) = cx.once((role.clone(), root.config.clone(), ttl), request).await?;
    cx.request.computed.set_acted();
    let ttl = (credentials.expires_ms.saturating_sub(cx.wall_time_ms()) / 1000).clamp(1, ttl);
    let reply = Reply::new(&CredentialsResponse {
        access_key: credentials.access_key,
        secret_key: credentials.secret_key.to_string(),
        session_token: Some(credentials.session_token.to_string()),
        security_token: Some(credentials.session_token.to_string()),
        arn,
        ttl: Some(ttl),
    })?;
    Ok(reply.with_lease(NewLease { ttl_ms: ttl * 1000, ..NewLease::default() }))
}

fn role_arn<'a>(role: &'a Role, requested: &'a str) -> Result<&'a str, EngineError> {
    match &*role.role_arns {
        [only] if requested.is_empty() => Ok(only),
        _ if role.role_arns.has(requested) => Ok(requested),
        _ => Err(EngineError::invalid("'role_arn' must be one of the role's 'role_arns'")),
    }
}

/// The inline policy and the managed policies of the role and its groups.
async fn session_policies(iam: Iam<'_>, role: &Role) -> Result<(String, Vec<String>), EngineError> {
    let (mut documents, mut arns) = (Vec::from_iter(role.policy()?), role.policy_arns.to_vec());
    for group in role.iam_groups.iter() {
        let group = ("GroupName", group.as_str());
        arns.extend(iam.list("ListAttachedGroupPolicies", group).await?);
        for name in iam.list("ListGroupPolicies", group).await? {
            let text: String = iam.get("GetGroupPolicy", &[group, ("PolicyName", &name)]).await?;
            let document = serde_json::from_slice(&Vec::from_iter(percent_decode_str(&text)));
            documents.push(document.map_err(|_| Error::other("a group's policy is not JSON"))?);
        }
    }
    // Without any policy, an assumed role would have all its permissions.
    let needs_policy = role.credential_type == "federation_token" || !role.iam_groups.is_empty();
    require!(
        !needs_policy || !documents.is_empty() || !arns.is_empty(),
        "the role needs 'policy_arns', 'policy_document' or 'iam_groups' that have policies"
    );
    let statements = documents.iter().flat_map(|document| match &document["Statement"] {
        Value::Array(statements) => statements.as_slice(),
        statement => std::slice::from_ref(statement),
    });
    let policy = match documents.as_slice() {
        [] => String::new(),
        [only] => only.to_string(),
        _ => json!({"Version": "2012-10-17", "Statement": Vec::from_iter(statements)}).to_string(),
    };
    Ok((policy, arns))
}

async fn call_sts(
    client: &Client,
    config: &Config,
    action: &str,
    parameters: &Parameters<'_>,
) -> Result<Session, Error> {
    let mut outcome = client.sts.query(&client.credentials, action, parameters).await;
    for (index, region) in config.sts_fallback_regions.iter().enumerate() {
        if matches!(outcome, Err(Error { status: 0 | 500.., .. })) {
            let endpoint = config.sts_fallback_endpoints.get(index).map_or("", String::as_str);
            let sts = Service::new(&client.cloud, "sts", region, endpoint);
            outcome = sts.query(&client.credentials, action, parameters).await;
        }
    }
    outcome
}
