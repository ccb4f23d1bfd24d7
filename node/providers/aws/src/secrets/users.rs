//! IAM users that exist for the duration of a lease. The lease's private data is the user's name.

use conclave_cloud::Error;
use conclave_mount::{Context, Credential, EngineError, Issued, Lease, NewLease, Reply};
use conclave_provider::ISSUE_TIME_MAX;
use conclave_provider::rotation::PATIENCE;

use super::config::{Config, LEASE_ROW, LeaseConfig, Root, sanitized};
use super::credentials::CredentialsResponse;
use super::roles::{Role, tag_parameters};
use crate::access::Client;
use crate::iam::{AccessKey, Iam, Parameters};
use crate::keys::RootConfig;

pub(crate) async fn issue(
    mut cx: Context<'_>,
    role: Role,
) -> Result<Reply<CredentialsResponse>, EngineError> {
    let name = Root::load(&mut cx)?.make_name(&cx, "IAM")?;
    let client = Config::client(&mut cx).await?;
    check_is_new(&client, &name).await?;
    let ttls: LeaseConfig = cx.load(LEASE_ROW)?.unwrap_or_default();
    let lease = NewLease {
        ttl_ms: ttls.lease.ms(),
        max_ttl_ms: ttls.lease_max.ms(),
        renewable: true,
        private: name.clone().into(),
        ..NewLease::default()
    };
    let policy_name: String = sanitized(cx.param("name")).chars().take(128).collect();
    Ok(cx.issue(lease, ISSUE_TIME_MAX, async move {
        let AccessKey { access_key_id: access_key, secret_access_key: secret_key } =
            create(&client, &name, &role, &policy_name).await?;
        Ok(Issued::new(CredentialsResponse { access_key, secret_key, ..Default::default() }))
    }))
}

pub(crate) async fn revoke(mut cx: Context<'_>, lease: &Lease) -> Result<(), EngineError> {
    let name = String::from_utf8_lossy(&lease.private);
    if name.is_empty() {
        // STS credentials cannot be revoked.
        return Ok(());
    }
    ensure_deleted(&Config::client(&mut cx).await?, &name).await
}

/// The job for a user that another server left behind.
pub(crate) async fn delete_abandoned(mut cx: Context<'_>) -> Result<(), EngineError> {
    ensure_deleted(&Config::client(&mut cx).await?, cx.param("name")).await
}

async fn ensure_deleted(client: &Client, name: &str) -> Result<(), EngineError> {
    match delete(client.iam(), name).await {
        // A policy that is limited to a path denies every call for a missing user.
        Err(error) if error.code == "AccessDenied" && client.iam().lacks_user(name).await => Ok(()),
        outcome => Ok(outcome?),
    }
}

/// IAM deletes only a user that has nothing attached. The keys go first, which ends its access.
async fn delete(iam: Iam<'_>, name: &str) -> Result<(), Error> {
    let user = ("UserName", name);
    for attachment in OWN_ATTACHMENTS {
        detach(iam, user, attachment).await?;
    }
    let conflict = match iam.remove("DeleteUser", &[user]).await {
        Err(error) if error.code == "DeleteConflict" => error,
        outcome => return outcome,
    };
    // The mount may lack the permissions for kinds of credential that the user does not have.
    let mut cleanup = iam.remove("DeleteLoginProfile", &[user]).await;
    for attachment in OTHER_ATTACHMENTS {
        cleanup = cleanup.and(detach(iam, user, attachment).await);
    }
    iam.remove("DeleteUser", &[user]).await.map_err(|error| match cleanup {
        Err(cause) => cause.context(&conflict.message),
        Ok(()) => error,
    })
}

async fn detach(
    iam: Iam<'_>,
    user: (&str, &str),
    [list, remove, parameter]: [&str; 3],
) -> Result<(), Error> {
    for entry in iam.list(list, user).await.or_else(Error::ignore_not_found)? {
        iam.remove(remove, &[user, (parameter, &entry)]).await?;
    }
    Ok(())
}

pub(crate) fn describe(lease: &Lease) -> Option<Credential> {
    (!lease.private.is_empty()).then(|| Credential::named(String::from_utf8_lossy(&lease.private)))
}

/// A failed creation is revoked, which would delete an existing user of the same name.
async fn check_is_new(client: &Client, name: &str) -> Result<(), EngineError> {
    match client.iam().call("ListAccessKeys", &[("UserName", name)]).await {
        Ok(()) => Err(EngineError::invalid(
            "the IAM user already exists; 'username_template' must produce unique names",
        )),
        // A policy that is limited to a path denies this call for a missing user. Revocation
        // starts with the same call, so it cannot harm a user for whom it is denied.
        Err(error) if error.is_not_found() || error.code == "AccessDenied" => Ok(()),
        Err(error) => Err(error.into()),
    }
}

async fn create(
    client: &Client,
    name: &str,
    role: &Role,
    policy: &str,
) -> Result<AccessKey, Error> {
    let (iam, user, tags) = (client.iam(), ("UserName", name), tag_parameters(&role.iam_tags));
    let boundary = ("PermissionsBoundary", role.permissions_boundary_arn.as_str());
    let mut parameters = vec![user, ("Path", &role.user_path), boundary];
    parameters.extend(tags.iter().map(|(name, value)| (name.as_str(), *value)));
    iam.call("CreateUser", &parameters).await?;
    let parameters = [user];
    let create_key = || iam.get("CreateAccessKey", &parameters);
    let key = client.cloud.retry(PATIENCE, Error::is_not_found, create_key).await?;
    for arn in role.policy_arns.iter() {
        configure(client, "AttachUserPolicy", &[user, ("PolicyArn", arn)]).await?;
    }
    if !role.policy_document.is_empty() {
        let document = ("PolicyDocument", role.policy_document.as_str());
        configure(client, "PutUserPolicy", &[user, ("PolicyName", policy), document]).await?;
    }
    for group in role.iam_groups.iter() {
        configure(client, "AddUserToGroup", &[user, ("GroupName", group)]).await?;
    }
    Ok(key)
}

/// Changes a new user, which IAM may not have replicated yet.
async fn configure(client: &Client, action: &str, input: &Parameters<'_>) -> Result<(), Error> {
    let is_transient = |error: &Error| {
        error.is_not_found() && error.message.contains("The user with name")
            || matches!(&*error.code, "ConcurrentModification" | "EntityTemporarilyUnmodifiable")
    };
    client.cloud.retry(PATIENCE, is_transient, || client.iam().call(action, input)).await
}

/// What the engine attaches: the actions that list and remove it, and the parameter that names it.
const OWN_ATTACHMENTS: [[&str; 3]; 4] = [
    ["ListAccessKeys", "DeleteAccessKey", "AccessKeyId"],
    ["ListAttachedUserPolicies", "DetachUserPolicy", "PolicyArn"],
    ["ListUserPolicies", "DeleteUserPolicy", "PolicyName"],
    ["ListGroupsForUser", "RemoveUserFromGroup", "GroupName"],
];

/// What a user can add to itself, besides a console password.
const OTHER_ATTACHMENTS: [[&str; 3]; 4] = [
    ["ListMFADevices", "DeactivateMFADevice", "SerialNumber"],
    ["ListSSHPublicKeys", "DeleteSSHPublicKey", "SSHPublicKeyId"],
    ["ListSigningCertificates", "DeleteSigningCertificate", "CertificateId"],
    [
        "ListServiceSpecificCredentials",
        "DeleteServiceSpecificCredential",
        "ServiceSpecificCredentialId",
    ],
];
