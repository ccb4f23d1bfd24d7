//! Temporary credentials from the Security Token Service.

use serde::Deserialize;

use super::{Credentials, Partition, Service, parse_xml};
use crate::token::{bounded, parse_expiry};
use crate::{Assertion, Cloud, Error};

/// The response to any STS action that issues credentials.
#[derive(Deserialize)]
pub struct Session {
    #[serde(rename = "AssumeRoleResult", alias = "AssumeRoleWithWebIdentityResult")]
    #[serde(alias = "GetFederationTokenResult", alias = "GetSessionTokenResult")]
    result: SessionResult,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct SessionResult {
    credentials: SessionKey,
    #[serde(alias = "FederatedUser")]
    assumed_role_user: Option<Principal>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct SessionKey {
    access_key_id: String,
    secret_access_key: String,
    session_token: String,
    expiration: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Principal {
    arn: String,
}

impl Session {
    /// The ARN of the assumed role or federated user.
    pub fn arn(&self) -> Option<String> {
        self.result.assumed_role_user.as_ref().map(|principal| principal.arn.clone())
    }

    /// The session's credentials.
    ///
    /// # Errors
    /// They are too large, or their expiry is not a time.
    pub fn into_credentials(self) -> Result<Credentials, Error> {
        let key = self.result.credentials;
        for part in [&key.access_key_id, &key.secret_access_key, &key.session_token] {
            bounded(part)?;
        }
        Ok(Credentials {
            expires_ms: parse_expiry(key.expiration.trim())?,
            ..Credentials::new(key.access_key_id, key.secret_access_key, key.session_token.trim())
        })
    }
}

/// Assumes a role for one hour. `session_name` and `external_id` may be empty.
///
/// # Errors
/// STS is unreachable or refuses.
pub async fn assume_role(
    sts: &Service,
    credentials: &Credentials,
    role_arn: &str,
    session_name: &str,
    external_id: &str,
) -> Result<Credentials, Error> {
    let parameters = [("RoleArn", role_arn), session(session_name), ("ExternalId", external_id)];
    sts.query::<Session>(credentials, "AssumeRole", &parameters).await?.into_credentials()
}

/// The STS of `region`, unless that is in another partition than the role.
pub(super) fn for_role(cloud: &Cloud, role_arn: &str, region: &str, endpoint: &str) -> Service {
    let (region, partition) = (super::region(cloud, region), Partition::of_arn(role_arn));
    let is_foreign = role_arn.starts_with("arn:") && Partition::of_region(&region) != partition;
    Service::new(cloud, "sts", if is_foreign { partition.home_region } else { &region }, endpoint)
}

pub(super) async fn web_identity(
    cloud: &Cloud,
    sts: &Service,
    role_arn: &str,
    session_name: &str,
    token: &Assertion,
) -> Result<Credentials, Error> {
    let token = token.read()?;
    let parameters = [("RoleArn", role_arn), session(session_name), ("WebIdentityToken", &token)];
    let response = cloud.send(sts.query_request("AssumeRoleWithWebIdentity", &parameters)?).await?;
    parse_xml::<Session>(response.body())?.into_credentials()
}

fn session(name: &str) -> (&str, &str) {
    ("RoleSessionName", if name.is_empty() { "conclave" } else { name })
}
