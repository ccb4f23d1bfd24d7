//! Takes over roles, lists, leases and logins from another server, without contacting AWS. A role
//! is stored at the request's path, with the settings in its body.

use std::time::Duration;

use conclave_mount::{Context, EngineError};
use conclave_provider::{List, Secret, Setting, require, rotation};
use prost::Message;

use crate::auth::access_list::{ACCESS_LIST, DENY_LIST, Entry};
use crate::auth::document::Document;
use crate::auth::principal::{Arn, Principal};
use crate::auth::role::Role;
use crate::auth::{role_tag, tidy};
use crate::secrets::static_roles::{self, StaticRole};

/// An entry of the identity access list or the role tag deny list. Times are Unix milliseconds.
#[derive(Clone, Default)]
#[non_exhaustive]
pub struct ListEntry {
    /// The role that the instance logged in with.
    pub role: String,
    /// The nonce that the instance's next login must present.
    pub client_nonce: String,
    /// When the instance last started, as its identity document has it.
    pub pending_time: String,
    /// Whether the instance may not log in again.
    pub disallow_reauthentication: bool,
    /// When the entry was created.
    pub created_ms: u64,
    /// When the entry expires.
    pub expires_ms: u64,
}

/// Stores a static role for the IAM user with the unique ID `user_id`. Its `key` is an ID and a
/// secret, which are rotated at `due_ms`. Zero selects one period from now.
///
/// # Errors
/// The settings are invalid, or another role has the user.
pub fn static_role(
    cx: &mut Context<'_>,
    user_id: &str,
    key: Option<&(String, Secret)>,
    due_ms: u64,
) -> Result<(), EngineError> {
    let name = cx.request.path.trim_start_matches("static-roles/");
    let mut role = StaticRole { name: name.into(), id: user_id.into(), ..StaticRole::default() };
    role.update(cx.request.parse()?)?;
    role.check()?;
    role.claim_user(cx)?;
    if let Some(key) = key {
        (role.access_key, role.secret_key) = key.clone();
        role.rotated_ms = match due_ms {
            0 => cx.wall_time_ms(),
            _ => due_ms.saturating_sub(role.rotation_period.ms()),
        };
    }
    rotation::plan_after(cx, &static_roles::job(name), &role.schedule(), role.rotated_ms)?;
    cx.store(&cx.request.path, &role)
}

/// The private data of a lease on an IAM user. That of STS credentials is empty.
pub fn user_lease(username: &str) -> Vec<u8> {
    username.into()
}

/// Schedules the deletion of an IAM user whose creation failed or was interrupted.
///
/// # Errors
/// As a write.
pub fn delete_user(cx: &mut Context<'_>, username: &str) -> Result<(), EngineError> {
    require!(!username.is_empty() && !username.contains('/'), "the IAM user's name is invalid");
    cx.schedule(&format!("delete-user/{username}"), Duration::ZERO)
}

/// Stores a role of the auth method, with the unique IDs that its principals were resolved to. An
/// empty `role_id` or `tag_key` is generated.
///
/// # Errors
/// The settings are invalid.
pub fn auth_role(
    cx: &mut Context<'_>,
    role_id: &str,
    principal_ids: &[String],
    tag_key: &str,
) -> Result<(), EngineError> {
    let mut role = Role { bound_iam_principal_id: List(principal_ids.to_vec()), ..Role::new(cx) };
    role.update(cx.request.parse()?)?;
    role.check()?;
    if !role_id.is_empty() {
        role_id.clone_into(&mut role.role_id);
    }
    if !tag_key.is_empty() {
        role.tag_key = Secret(tag_key.to_owned());
    }
    cx.store(&cx.request.path, &role)
}

/// Adds an instance to the identity access list.
///
/// # Errors
/// As a write.
pub fn allow_instance(
    cx: &mut Context<'_>,
    instance_id: &str,
    entry: &ListEntry,
) -> Result<(), EngineError> {
    store_entry(cx, ACCESS_LIST, instance_id, entry)
}

/// Adds a role tag to the deny list.
///
/// # Errors
/// As a write.
pub fn deny_tag(cx: &mut Context<'_>, tag: &str, entry: &ListEntry) -> Result<(), EngineError> {
    store_entry(cx, DENY_LIST, &role_tag::canonical(tag), entry)
}

/// What the token of an IAM login keeps for its renewals. `instance_id` is empty unless the role
/// inferred one.
///
/// # Errors
/// The ARN, which has no path, does not name a user or role.
pub fn iam_login(
    canonical_arn: &str,
    unique_id: &str,
    instance_id: &str,
) -> Result<Vec<u8>, EngineError> {
    let Arn { partition, account, name, .. } = Arn::parse(canonical_arn)?;
    let arn = match instance_id {
        "" => canonical_arn.to_owned(),
        session => format!("arn:{partition}:sts::{account}:assumed-role/{name}/{session}"),
    };
    Ok(Principal { arn, unique_id: unique_id.into(), lacks_path: true }.encode_to_vec())
}

/// What the token of an EC2 login keeps for its renewals.
pub fn ec2_login(account_id: &str, region: &str, instance_id: &str) -> Vec<u8> {
    let [account_id, region, instance_id] = [account_id, region, instance_id].map(str::to_owned);
    Document { account_id, region, instance_id, ..Document::default() }.encode_to_vec()
}

fn store_entry(
    cx: &mut Context<'_>,
    list: &str,
    name: &str,
    entry: &ListEntry,
) -> Result<(), EngineError> {
    let entry = Entry {
        role: entry.role.clone(),
        client_nonce: entry.client_nonce.clone(),
        pending_time: entry.pending_time.clone(),
        disallow_reauthentication: entry.disallow_reauthentication,
        created_ms: entry.created_ms,
        expires_ms: entry.expires_ms,
    };
    tidy::ensure_scheduled(cx, list)?;
    cx.store(&format!("{list}/{name}"), &entry)
}
