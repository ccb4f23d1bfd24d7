//! `creds/` and `sts/`.

use conclave_mount::fields::DurationMs;
use conclave_mount::{Context, EngineError, Hint, Reply};
use conclave_provider::existing;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::roles::Role;
use super::{sessions, users};

#[derive(Deserialize, JsonSchema)]
pub(crate) struct CredentialsRequest {
    /// The IAM role to assume, if the role allows several.
    pub(crate) role_arn: Option<String>,
    /// The name of an assumed role's session.
    pub(crate) role_session_name: Option<String>,
    /// The TTL of STS credentials.
    pub(crate) ttl: Option<DurationMs>,
    /// The current code of the role's MFA device.
    pub(crate) mfa_code: Option<String>,
}

#[derive(Clone, Default, Serialize, JsonSchema)]
pub(crate) struct CredentialsResponse {
    #[schemars(transform = Hint::Public)]
    pub(crate) access_key: String,
    pub(crate) secret_key: String,
    pub(crate) session_token: Option<String>,
    /// The deprecated name of `session_token`.
    pub(crate) security_token: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) arn: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) ttl: Option<u64>,
}

pub(crate) async fn issue(
    mut cx: Context<'_>,
    body: CredentialsRequest,
) -> Result<Reply<CredentialsResponse>, EngineError> {
    let row = format!("roles/{}", cx.param("name"));
    let mut role: Role = existing(&mut cx, &row)?;
    if role.also_federates && cx.request.path.starts_with("sts/") {
        role.credential_type = "federation_token".into();
    }
    let warnings = body.warnings(&role);
    let reply = match role.credential_type.as_str() {
        "iam_user" => users::issue(cx, role).await?,
        _ => sessions::issue(cx, role, body).await?,
    };
    Ok(reply.with_warnings(warnings))
}

impl CredentialsRequest {
    fn warnings(&self, role: &Role) -> Vec<String> {
        let is_set = |field: &Option<String>| field.as_ref().is_some_and(|text| !text.is_empty());
        let kind = role.credential_type.as_str();
        let fields = [
            ("role_arn", is_set(&self.role_arn), kind == "assumed_role"),
            ("role_session_name", is_set(&self.role_session_name), kind == "assumed_role"),
            ("ttl", self.ttl.is_some_and(|ttl| ttl.0 > 0), kind != "iam_user"),
            ("mfa_code", is_set(&self.mfa_code), role.supports_mfa()),
        ];
        let unused = fields.into_iter().filter(|(_, is_set, applies)| *is_set && !applies);
        unused
            .map(|(field, ..)| format!("'{field}' has no effect for credential type {kind}"))
            .collect()
    }
}
