//! Takes over accounts, roles, leases and logins from another server, without contacting Google.
//! An account or role is stored at the request's path.

use std::collections::BTreeMap;

use conclave_cloud::gcp::Key;
use conclave_mount::{Context, EngineError};
use conclave_provider::{List, Secret, Setting, existing, require};
use prost::Message;
use serde_json::{Value, json};

use crate::auth::instance::Instance;
use crate::auth::role::Role;
use crate::auth::token::Caller;
use crate::client::account_path;
use crate::keys::PublicKey;
use crate::secrets::accounts::Account;
use crate::secrets::bindings::Bindings;
use crate::secrets::impersonation::Impersonated;
use crate::secrets::policy::Resource;
use crate::secrets::rollout;

/// What a roleset or static account has in Google Cloud.
#[derive(Clone, Default)]
#[non_exhaustive]
pub struct Resources {
    /// The service account's project.
    pub project: String,
    /// The service account's email.
    pub email: String,
    /// Whether the service account is deleted with the rest, as a roleset's is.
    pub owns_account: bool,
    /// IAM roles by resource name.
    pub bindings: BTreeMap<String, Vec<String>>,
    /// The resource name of the key that access tokens are requested with; or empty.
    pub key_name: String,
}

/// Stores a roleset or static account. The body has its `secret_type` and `token_scopes`, and
/// `key_file` is the JSON file of its key, if it has one. Returns warnings.
///
/// An account without scopes, bindings or a usable key is stored too. It keeps its resources, and
/// one request repairs it.
///
/// # Errors
/// The service account or `secret_type` is invalid.
pub fn account(
    cx: &mut Context<'_>,
    resources: &Resources,
    key_file: &str,
) -> Result<Vec<String>, EngineError> {
    let (mut account, mut warnings) = (resources.account()?, Vec::new());
    account.update(cx.request.parse()?)?;
    account.check_type()?;
    if let Err(error) = account.check(resources.owns_account, Some(&account)) {
        warnings.push(format!("imported, but {}; write it", error.message));
    }
    let file: Value = key_file.parse().unwrap_or_default();
    if account.issues_tokens() {
        account.public_key = public_key(&resources.key_name).unwrap_or_else(|_| PublicKey {
            account: account.path(),
            certificate: String::new(),
            id: file["private_key_id"].as_str().unwrap_or_default().to_owned(),
        });
        if Key::parse(key_file).is_ok() && !account.public_key.id.is_empty() {
            let key = file["private_key"].as_str().unwrap_or_default();
            account.private_key = Secret(key.to_owned());
        } else {
            warnings.push(UNUSABLE_KEY.to_owned());
        }
    }
    let unique_id = file["client_id"].as_str().filter(|id| !id.is_empty());
    unique_id.unwrap_or(&resources.email).clone_into(&mut account.unique_id);
    cx.store(&cx.request.path, &account)?;
    let unknown = account.bindings.0.keys().filter_map(|name| Resource::parse(name).err());
    warnings.extend(
        unknown.map(|error| format!("{error}; Conclave cannot change or remove that binding")),
    );
    Ok(warnings)
}

/// Stores an impersonated account, with the settings in the request's body.
///
/// # Errors
/// The settings are invalid.
pub fn impersonated_account(cx: &mut Context<'_>, project: &str) -> Result<(), EngineError> {
    let mut account =
        Impersonated { service_account_project: project.into(), ..Impersonated::default() };
    account.update(cx.request.parse()?)?;
    account.check()?;
    cx.store(&cx.request.path, &account)
}

/// Schedules the removal of what an interrupted change of the account at the request's path has
/// left behind. Whatever that account still uses is kept, so it must be imported first.
///
/// # Errors
/// A resource name is malformed.
pub fn remove_abandoned(cx: &mut Context<'_>, resources: &Resources) -> Result<(), EngineError> {
    let (row, mut abandoned) = (&cx.request.path, resources.account()?);
    if !resources.key_name.is_empty() {
        abandoned.public_key = public_key(&resources.key_name)?;
    }
    abandoned.bindings.0.keys().try_for_each(|name| Resource::parse(name).map(drop))?;
    let key_in_use = cx.load::<Account>(row)?.map(|account| account.public_key.id);
    if !resources.key_name.is_empty() && key_in_use.as_ref() != Some(&abandoned.public_key.id) {
        "access_token".clone_into(&mut abandoned.secret_type);
    }
    rollout::retire(cx, row, abandoned)
}

/// The private data of a lease on the key `projects/PROJECT/serviceAccounts/EMAIL/keys/ID`.
///
/// # Errors
/// The name has another form.
pub fn key_lease(key_name: &str) -> Result<Vec<u8>, EngineError> {
    Ok(public_key(key_name)?.encode_to_vec())
}

/// Sets the ID of the auth method's role at the request's path.
///
/// # Errors
/// The role does not exist.
pub fn set_role_id(cx: &mut Context<'_>, role_id: &str) -> Result<(), EngineError> {
    let row = &cx.request.path;
    let role = Role { role_id: role_id.to_owned(), ..existing(cx, row)? };
    cx.store(row, &role)
}

/// What a login's token keeps for its renewals, from the token's metadata.
///
/// # Errors
/// The metadata does not name the service account.
pub fn login(metadata: &BTreeMap<String, String>) -> Result<Vec<u8>, EngineError> {
    let text = |name: &str| metadata.get(name).cloned();
    let account = text("service_account_id")
        .ok_or_else(|| EngineError::invalid("the token's metadata has no 'service_account_id'"))?;
    let instance = || {
        Some(Instance {
            project_id: text("project_id")?,
            zone: text("zone")?,
            instance_id: text("instance_id")?,
            instance_name: text("instance_name")?,
            ..Instance::default()
        })
    };
    Ok(json!(Caller { account, instance: instance() }).to_string().into_bytes())
}

impl Resources {
    fn account(&self) -> Result<Account, EngineError> {
        let has_account = !self.project.is_empty() && !self.email.is_empty();
        require!(has_account, "the service account's project or email is missing");
        let mut bindings = Bindings::default();
        for (name, roles) in &self.bindings {
            let mut roles = List(roles.clone());
            roles.normalize();
            bindings.0.insert(name.clone(), roles);
        }
        Ok(Account {
            project: if self.owns_account { self.project.clone() } else { String::new() },
            service_account_project: self.project.clone(),
            service_account_email: self.email.clone(),
            bindings,
            ..Account::default()
        })
    }
}

fn public_key(name: &str) -> Result<PublicKey, EngineError> {
    match Vec::from_iter(name.split('/'))[..] {
        ["projects", project, "serviceAccounts", email, "keys", id] if !id.is_empty() => {
            let account = account_path(project, email);
            Ok(PublicKey { account, certificate: String::new(), id: id.to_owned() })
        }
        _ => Err(EngineError::invalid("the name of a service account key is malformed")),
    }
}

const UNUSABLE_KEY: &str =
    "imported without its key, which is missing or invalid; call rotate-key to get access tokens";
