//! Whatever assigns policies to new tokens: the roles, users and mappings of auth methods, and
//! token roles.

use conclave_kernel::mounts::MountRecord;
use conclave_kernel::policy_store::DEFAULT_POLICY;
use conclave_kernel::{Error, Operation, errors, rows, tokens};
use conclave_mount::RouteTable;
use conclave_policy::weight;
use serde_json::Value;

use crate::reader::{Keys, Reader, strings};
use crate::subject::{Kind, Subject, assignable};

/// Where Vault's API for auth methods has the objects that carry policies.
pub(crate) const DIRECTORIES: [&str; 6] =
    ["role/", "users/", "groups/", "certs/", "map/teams/", "map/users/"];
pub(crate) const TOKEN_ROLES: &str = "auth/token/roles/";

/// All roles of the reader's namespace. `draft` names a policy that counts as existing.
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

/// Whether a mount has a route.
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
    // LDAP and GitHub have token settings for all logins, to which mappings add policies.
    let has_mappings =
        ["groups/", "map/teams/"].iter().any(|path| serves(reader, mount, Operation::List, path));
    if has_mappings {
        config = reader.get(mount, "config", &[]).await?;
    }
    if !config.is_null() {
        let role = login_role([mount.path.as_str(), "config"].concat(), &config, Vec::new());
        roles.push(charged(reader, role)?);
    }
    for directory in DIRECTORIES {
        if !serves(reader, mount, Operation::List, directory) {
            continue;
        }
        let mut names = Keys::of(reader, mount, Operation::List, directory);
        while let Some(name) = names.next(reader).await? {
            let path = [directory, &name].concat();
            let data = reader.get(mount, &path, &[]).await?;
            let id = [mount.path.as_str(), &path].concat();
            let mut role = match has_mappings {
                true => login_role(id, &config, mapped_policies(reader, mount, &data).await?),
                false => login_role(id, &data, Vec::new()),
            };
            if mount.kind == "userpass" {
                role.known.insert(format!("identity.entity.aliases.{}.name", mount.accessor), name);
            }
            roles.push(charged(reader, role)?);
        }
    }
    Ok(roles)
}

/// The policies of a mapping, and of the groups to which it adds its user.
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
        role.assigns_entities = !record.allowed_entity_aliases.is_empty();
        role.bound_cidrs = record.bound_cidrs;
        roles.push(charged(reader, role)?);
    }
    Ok(roles)
}

fn charged(reader: &mut Reader<'_>, role: Subject) -> Result<Subject, Error> {
    reader.charge(weight_of(&role)).map(|()| role)
}

/// A role's approximate size in bytes. It has its path and the names of its policies twice.
pub(crate) fn weight_of(role: &Subject) -> usize {
    let lists = weight::of_strings(&role.direct_policies) + weight::of_strings(&role.bound_cidrs);
    let names: usize = role.policies.iter().chain(role.known.values()).map(String::len).sum();
    size_of::<Subject>() + 2 * role.id.len() + lists + names
}
