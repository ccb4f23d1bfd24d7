//! Whatever assigns policies to new tokens: the roles, users and mappings of auth methods, and
//! token roles.

use std::sync::Arc;

use conclave_kernel::identity::{AliasRecord, ENTITY_ALIASES};
use conclave_kernel::mounts::MountRecord;
use conclave_kernel::policy_store::DEFAULT_POLICY;
use conclave_kernel::tokens::RoleRecord;
use conclave_kernel::{Error, Kernel, Operation, errors, rows, tokens};
use conclave_mount::RouteTable;
use conclave_mount::effects::{Action, CredentialKind};
use conclave_policy::weight;
use conclave_x509::Certificate;
use serde_json::Value;

use crate::declared::Declared;
use crate::page::Page;
use crate::reader::{Keys, Reader, strings};
use crate::subject::{Kind, Subject, assignable};

pub(crate) const TOKEN_ROLES: &str = "auth/token/roles/";

/// Who can use a role, and as which entity.
#[derive(Default)]
pub(crate) struct Role {
    /// The accessor of its auth mount.
    pub(crate) accessor: String,
    /// The IDs of the alias that all its logins have, if that exists yet.
    pub(crate) alias: Option<AliasRecord>,
    /// Whether the alias depends on who logs in.
    pub(crate) has_any_alias: bool,
    /// How many of the subject's direct policies are the role's. Those of its entity follow.
    pub(crate) policy_count: usize,
    pub(crate) needs_only_role_id: bool,
    pub(crate) authorities: Vec<Certificate>,
    /// Set for a token role.
    pub(crate) record: Option<RoleRecord>,
}

/// Where an auth method has the objects that carry policies.
pub(crate) struct Layout {
    pub(crate) routes: Vec<Declared>,
    pub(crate) directories: Vec<&'static str>,
    /// A login route that declares its role or user.
    login: Option<Declared>,
    /// LDAP and GitHub have token settings for all logins, to which mappings add policies.
    pub(crate) has_mappings: bool,
}

impl Layout {
    pub(crate) fn of(kernel: &Kernel, mount: &MountRecord) -> Self {
        let routes = Declared::of_mount(kernel, mount);
        let logins = routes.iter().filter(|it| it.effects.action == Action::Login);
        let logins = Vec::from_iter(logins.filter(|it| it.effects.object.is_some()).copied());
        let mut directories = match logins.is_empty() {
            true => USUAL_DIRECTORIES.to_vec(),
            false => logins.iter().map(Declared::directory).collect(),
        };
        directories.extend(GROUP_MAPPINGS);
        directories.sort_unstable();
        directories.dedup();
        let lists = routes.iter().filter(|it| it.operation == Operation::List);
        directories.retain(|path| {
            lists.clone().any(|it| conclave_mount::pattern::matches(it.route.pattern, path))
        });
        let has_mappings = GROUP_MAPPINGS.iter().any(|path| directories.contains(path));
        Self { login: logins.first().copied(), routes, directories, has_mappings }
    }
}

/// Marks the report as incomplete, with a warning, for each auth method in the reader's namespace
/// that does not declare its roles. A review cannot predict the policies of such logins.
pub(crate) async fn warn_of_unknown(
    reader: &mut Reader<'_>,
    namespace: &str,
    page: &mut Page,
) -> Result<(), Error> {
    let table = reader.kernel.mounts.at(&mut reader.tx)?;
    for mount in Vec::from_iter(table.mounts().filter(|mount| mount.is_auth())) {
        reader.step().await?;
        let layout = Layout::of(reader.kernel, mount);
        if mount.path != "auth/token/" && (layout.login.is_none() || layout.directories.is_empty())
        {
            page.warn_of_gap(format!(
                "{namespace}{} does not declare its roles, so what its logins get is unknown",
                mount.path
            ));
        }
    }
    Ok(())
}

/// Loads the token roles and the roles of all auth methods in the reader's namespace. `draft` names
/// a policy that counts as existing.
pub(crate) async fn load(
    reader: &mut Reader<'_>,
    draft: Option<&str>,
) -> Result<Vec<Subject>, Error> {
    let mut roles = token_roles(reader, draft).await?;
    let table = reader.kernel.mounts.at(&mut reader.tx)?;
    for mount in Vec::from_iter(table.mounts()) {
        if mount.is_auth() {
            roles.extend(of_mount(reader, mount).await?);
        }
    }
    Ok(roles)
}

/// Returns whether a mount has a route for this operation and path.
pub(crate) fn serves(
    reader: &Reader<'_>,
    mount: &MountRecord,
    operation: Operation,
    path: &str,
) -> bool {
    let engine = reader.kernel.engines.of(mount);
    engine.is_ok_and(|engine| engine.routes(&mount.options).find_route(operation, path).is_some())
}

async fn of_mount(reader: &mut Reader<'_>, mount: &MountRecord) -> Result<Vec<Subject>, Error> {
    let (mut roles, mut config) = (Vec::new(), Value::Null);
    let layout = Layout::of(reader.kernel, mount);
    let has_usernames =
        layout.has_mappings || reader.kernel.engines.of(mount).is_ok_and(|it| it.has_login_names());
    let role_id = layout.routes.iter().find(|it| it.issues(CredentialKind::RoleId));
    let new = || Role { accessor: mount.accessor.clone(), has_any_alias: true, ..Role::default() };
    if layout.has_mappings {
        config = reader.get(mount, "config", &[]).await?;
    }
    if !config.is_null() {
        let subject = login_role([mount.path.as_str(), "config"].concat(), &config, Vec::new());
        roles.push(charged(reader, subject, new())?);
    }
    for directory in &layout.directories {
        let login = layout.login.filter(|login| login.directory() == *directory);
        let mut names = Keys::of(reader, mount, Operation::List, directory);
        while let Some(name) = names.next(reader).await? {
            let (path, mut role) = ([directory, name.as_str()].concat(), new());
            let data = reader.get(mount, &path, &[]).await?;
            let id = [mount.path.as_str(), &path].concat();
            let mut subject = match layout.has_mappings {
                true => login_role(id, &config, mapped_policies(reader, mount, &data).await?),
                false => login_role(id, &data, Vec::new()),
            };
            let mut alias = (login.is_some() && has_usernames).then(|| name.clone());
            if alias.is_some() && !layout.has_mappings {
                subject
                    .known
                    .insert(format!("identity.entity.aliases.{}.name", mount.accessor), name);
            }
            if let Some(path) = role_id.and_then(|it| it.effects.path_to(it.route.pattern, &path)) {
                alias = reader.get(mount, &path, &[]).await?["role_id"].as_str().map(String::from);
                role.needs_only_role_id = data["bind_secret_id"] != true;
            }
            if let Some(name) = alias {
                let ids = |AliasRecord { id, owner_id, .. }| AliasRecord {
                    id,
                    owner_id,
                    ..AliasRecord::default()
                };
                role.alias = ENTITY_ALIASES.named(&mut reader.tx, &mount.accessor, &name)?.map(ids);
                role.has_any_alias = false;
            }
            if login.is_some_and(|it| it.effects.accepts == Some(CredentialKind::Certificate)) {
                role.authorities = authorities(data["certificate"].as_str().unwrap_or_default());
            }
            roles.push(charged(reader, subject, role)?);
        }
    }
    Ok(roles)
}

/// Parses the CAs that a certificate role trusts. Returns none if the role holds a client's
/// certificate, because it then trusts only that.
fn authorities(pem: &str) -> Vec<Certificate> {
    let all = Certificate::all_from_pem(pem).unwrap_or_default();
    // A version 1 root has no extensions.
    let is_authority = |it: &Certificate| it.is_ca() || it.extensions.is_empty();
    if all.iter().all(is_authority) { all } else { Vec::new() }
}

/// Returns the policies of an LDAP or GitHub mapping, and those of the groups to which it adds its
/// user.
async fn mapped_policies(
    reader: &mut Reader<'_>,
    mount: &MountRecord,
    mapping: &Value,
) -> Result<Vec<String>, Error> {
    let mut policies = [strings(&mapping["policies"]), strings(&mapping["value"])].concat();
    let mut memory = reader.memory.part(0)?;
    for group in strings(&mapping["groups"]) {
        let path = format!("groups/{group}");
        if conclave_mount::path::check(&path).is_ok() {
            let more = strings(&reader.get(mount, &path, &[]).await?["policies"]);
            memory.add(weight::of_strings(&more))?;
            policies.extend(more);
        }
    }
    Ok(policies)
}

fn login_role(path: String, settings: &Value, mut policies: Vec<String>) -> Subject {
    policies.extend(strings(&settings["token_policies"]));
    if settings["token_no_default_policy"] != true {
        policies.push(DEFAULT_POLICY.into());
    }
    let mut role = Subject::new(Kind::Role, path.clone(), path, assignable(policies));
    role.bound_cidrs = strings(&settings["token_bound_cidrs"]);
    role
}

async fn token_roles(reader: &mut Reader<'_>, draft: Option<&str>) -> Result<Vec<Subject>, Error> {
    let names =
        reader.tx.list(&rows::token_roles(), None, usize::MAX).map_err(errors::from_barrier)?.names;
    reader.charge(weight::of_strings(&names))?;
    let mut all = reader.policy_names()?;
    all.extend(draft.map(String::from));
    let mut roles = Vec::new();
    for name in names {
        let Some(record) = tokens::load_role(&mut reader.tx, &name)? else { continue };
        // A role without policy lists gives the creator nothing that it does not have.
        let mut policies = Vec::new();
        for policy in &all {
            reader.step().await?;
            if record.names_policies() && record.grants(policy) {
                policies.push(policy.clone());
            }
        }
        let path = [TOKEN_ROLES, &name].concat();
        let mut role = Subject::new(Kind::TokenRole, path.clone(), path, assignable(policies));
        role.bound_cidrs.clone_from(&record.bound_cidrs);
        let lists = [
            &record.allowed_policies,
            &record.allowed_policies_glob,
            &record.disallowed_policies,
            &record.disallowed_policies_glob,
            &record.allowed_entity_aliases,
            &record.bound_cidrs,
        ];
        reader.charge(lists.iter().map(|list| weight::of_strings(list)).sum())?;
        roles.push(charged(reader, role, Role { record: Some(record), ..Role::default() })?);
    }
    Ok(roles)
}

fn charged(reader: &mut Reader<'_>, mut subject: Subject, role: Role) -> Result<Subject, Error> {
    let certificates: usize = role.authorities.iter().map(certificate_weight).sum();
    subject.role = Some(Arc::new(Role { policy_count: subject.direct_policies.len(), ..role }));
    reader.charge(weight_of(&subject) + size_of::<Role>() + certificates).map(|()| subject)
}

/// Returns a role's approximate size in bytes, with the keys that index it.
pub(crate) fn weight_of(role: &Subject) -> usize {
    let lists = weight::of_strings(&role.direct_policies) + weight::of_strings(&role.bound_cidrs);
    let names = role.policies.iter().chain(role.known.values());
    let names: usize = names.map(|name| weight::of_strings(&[name])).sum();
    let entity = role.entity.as_ref().map_or(0, |it| it.weight()) + size_of_val(&role.groups[..]);
    size_of::<Subject>() + 4 * role.id.len() + lists + names + entity
}

/// Returns the approximate size in bytes of a parsed certificate.
pub(crate) fn certificate_weight(certificate: &Certificate) -> usize {
    8 * certificate.der.len()
}

/// The mappings of external groups, which a login cannot declare because it has several.
const GROUP_MAPPINGS: [&str; 2] = ["groups/", "map/teams/"];
/// Where Vault's API has roles and users, for a method that does not declare them.
const USUAL_DIRECTORIES: [&str; 4] = ["role/", "users/", "certs/", "map/users/"];
