//! Calls to IAM.

use conclave_cloud::Error;
use conclave_cloud::aws::{Credentials, Service};
use serde::Deserialize;
use serde::de::{DeserializeOwned, IgnoredAny};

pub(crate) type Parameters<'a> = [(&'a str, &'a str)];

#[derive(Clone, Copy)]
pub(crate) struct Iam<'a> {
    pub(crate) service: &'a Service,
    pub(crate) credentials: &'a Credentials,
}

/// A user, role or instance profile.
#[derive(Clone, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct Entity {
    pub(crate) arn: String,
    #[serde(alias = "UserId", alias = "RoleId", alias = "InstanceProfileId")]
    pub(crate) id: String,
    /// An instance profile's roles.
    pub(crate) roles: Option<Members<Self>>,
}

#[derive(Clone, Deserialize)]
pub(crate) struct Members<T> {
    #[serde(default = "Vec::new")]
    pub(crate) member: Vec<T>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct AccessKey {
    pub(crate) access_key_id: String,
    pub(crate) secret_access_key: String,
}

/// A listed credential, policy or group.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Listed {
    #[serde(rename = "$text", alias = "AccessKeyId", alias = "PolicyArn", alias = "GroupName")]
    #[serde(alias = "SerialNumber", alias = "SSHPublicKeyId", alias = "CertificateId")]
    #[serde(alias = "ServiceSpecificCredentialId")]
    name: String,
    #[serde(default)]
    create_date: String,
}

#[derive(Deserialize)]
struct Envelope<T> {
    #[serde(alias = "GetUserResult", alias = "GetRoleResult", alias = "GetInstanceProfileResult")]
    #[serde(alias = "CreateAccessKeyResult", alias = "ListAccessKeysResult")]
    #[serde(alias = "ListUserPoliciesResult", alias = "ListAttachedUserPoliciesResult")]
    #[serde(alias = "ListGroupPoliciesResult", alias = "ListAttachedGroupPoliciesResult")]
    #[serde(alias = "ListGroupsForUserResult", alias = "GetGroupPolicyResult")]
    #[serde(
        alias = "ListUsersResult",
        alias = "ListMFADevicesResult",
        alias = "ListSSHPublicKeysResult"
    )]
    #[serde(
        alias = "ListSigningCertificatesResult",
        alias = "ListServiceSpecificCredentialsResult"
    )]
    result: Page<T>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Page<T> {
    #[serde(alias = "User", alias = "Role", alias = "InstanceProfile", alias = "AccessKey")]
    #[serde(alias = "AccessKeyMetadata", alias = "PolicyNames", alias = "AttachedPolicies")]
    #[serde(alias = "Groups", alias = "PolicyDocument", alias = "Users", alias = "MFADevices")]
    #[serde(alias = "SSHPublicKeys", alias = "Certificates", alias = "ServiceSpecificCredentials")]
    content: T,
    #[serde(default)]
    is_truncated: bool,
    #[serde(default)]
    marker: String,
}

impl Iam<'_> {
    /// Calls an action and ignores its result.
    pub(crate) async fn call(self, action: &str, input: &Parameters<'_>) -> Result<(), Error> {
        self.service.query::<IgnoredAny>(self.credentials, action, input).await.map(drop)
    }

    /// Calls an action that removes something, which may be gone already.
    pub(crate) async fn remove(self, action: &str, input: &Parameters<'_>) -> Result<(), Error> {
        self.call(action, input).await.or_else(Error::ignore_not_found)
    }

    /// Calls an action that returns one object.
    pub(crate) async fn get<T: DeserializeOwned>(
        self,
        action: &str,
        input: &Parameters<'_>,
    ) -> Result<T, Error> {
        Ok(self.service.query::<Envelope<T>>(self.credentials, action, input).await?.result.content)
    }

    /// The IDs, ARNs or names on all pages of a list, oldest first.
    pub(crate) async fn list(self, action: &str, of: (&str, &str)) -> Result<Vec<String>, Error> {
        let mut listed: Vec<Listed> = self.pages(action, of).await?;
        listed.sort_by(|a, b| a.create_date.cmp(&b.create_date));
        Ok(listed.into_iter().map(|entry| entry.name).collect())
    }

    /// Whether the account's list of users can be read, and does not have `name`.
    pub(crate) async fn lacks_user(self, name: &str) -> bool {
        let is_named = |user: &Entity| {
            user.arn.rsplit('/').next().is_some_and(|last| last.eq_ignore_ascii_case(name))
        };
        self.pages("ListUsers", ("PathPrefix", "/"))
            .await
            .is_ok_and(|users| !users.iter().any(is_named))
    }

    async fn pages<T: DeserializeOwned>(
        self,
        action: &str,
        of: (&str, &str),
    ) -> Result<Vec<T>, Error> {
        let (mut listed, mut marker) = (Vec::new(), String::new());
        for _ in 0..PAGES_MAX {
            let Envelope::<Members<T>> { result: page } =
                self.service.query(self.credentials, action, &[of, ("Marker", &marker)]).await?;
            listed.extend(page.content.member);
            if !page.is_truncated {
                return Ok(listed);
            }
            marker = page.marker;
        }
        Err(Error::other(format!("{action} returned more than {PAGES_MAX} pages")))
    }
}

const PAGES_MAX: usize = 100;
