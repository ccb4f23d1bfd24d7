//! `creds/` and `sts/`.

use conclave_mount::fields::DurationMs;
use conclave_mount::{Context, EngineError, Reply};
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
    let role: Role = existing(&mut cx, &row)?;
    if role.credential_type != "iam_user" {
        return sessions::issue(cx, role, body).await;
    }
    let warning = "'ttl' applies only to STS credentials; config/lease sets the TTL of IAM users";
    Ok(users::issue(cx, role).await?.with_warnings(body.ttl.map(|_| warning.to_owned())))
}
