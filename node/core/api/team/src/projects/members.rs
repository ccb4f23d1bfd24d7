//! The people of a project: the members of its roles' groups.

use std::collections::{BTreeMap, BTreeSet};

use conclave_barrier::Transaction;
use conclave_kernel::endpoint::Context;
use conclave_kernel::identity::{self, ENTITIES, ENTITY_ALIASES, EntityRecord, GROUPS, membership};
use conclave_kernel::mounts::MountTable;
use conclave_kernel::transaction::read_each;
use conclave_kernel::{Error, Operation, Response};
use serde_json::{Value, json};

use super::project::{Project, group_path, newest};
use super::{applications, found, strings};
use crate::people;
use crate::role::{Level, Role};

/// The people and subgroups of the project's groups, and the people who have its policies in
/// another way, sorted by name.
pub(super) async fn list(cx: &mut Context<'_>, project: &Project) -> Result<Vec<Value>, Error> {
    let mut roles: BTreeMap<(&str, String), Vec<&Role>> = BTreeMap::new();
    for role in &project.roles {
        let group = found(cx.send(Operation::Read, &group_path(role), Value::Null).await)?;
        let group = group.unwrap_or_default();
        for (kind, field) in [("person", "member_entity_ids"), ("group", "member_group_ids")] {
            for id in strings(&group[field]) {
                roles.entry((kind, id.into())).or_default().push(role);
            }
        }
    }
    let (mut tx, roles, mut rows) = (newest(cx)?, Vec::from_iter(roles), Vec::new());
    let mounts = cx.kernel.mounts.at(&mut tx)?;
    read_each(&cx.kernel.barrier, &mut tx, &roles, |tx, ((kind, id), roles)| {
        let name = match ENTITIES.load(tx, id)? {
            Some(entity) => Some(display_name(tx, &mounts, entity)?),
            None => GROUPS.load(tx, id)?.map(|group| group.name),
        };
        rows.extend(name.map(|name| json!({"name": name, "id": id, "kind": kind, "roles": roles})));
        Ok(())
    })
    .await?;
    let holders = people::holders(cx, &project.roles).await?;
    let ids = BTreeSet::from_iter(holders.iter().map(|(id, ..)| id.as_str()));
    rows.retain(|row| !ids.contains(row["id"].as_str().unwrap_or_default()));
    for (id, name, roles) in &holders {
        rows.push(json!({"name": name, "id": id, "kind": "person", "roles": roles}));
    }
    rows.sort_by(|one, other| one["name"].as_str().cmp(&other["name"].as_str()));
    Ok(rows)
}

pub(super) async fn grant(
    cx: &mut Context<'_>,
    project: &Project,
    name: &str,
    role: &Role,
) -> Result<Response, Error> {
    let _lock = cx.lock("roles").await?;
    let person = find(cx, name)?;
    if person.disabled {
        return Err(Error::invalid(format!("{name} is disabled or was removed")));
    }
    let warnings = people::assign(cx, &person.id, std::slice::from_ref(role), &[]).await?;
    let view = json!({"person": name, "roles": roles_of(cx, project, &person)?});
    Ok(Response { warnings, ..Response::json(&view)? })
}

/// Revokes `role`, or else all roles in the project.
pub(super) async fn revoke(
    cx: &mut Context<'_>,
    project: &Project,
    name: &str,
    role: Option<&Role>,
) -> Result<Response, Error> {
    let _lock = cx.lock("roles").await?;
    let (person, admin) = (find(cx, name)?, project.role(None, Level::Admin));
    let mounts = cx.kernel.mounts.at(cx.tx)?;
    let name = display_name(cx.tx, &mounts, person.clone())?;
    let groups = membership::direct(&mut newest(cx)?, &person.id)?;
    let mut revoked = project.roles_in(&Vec::from_iter(groups.into_iter().map(|it| it.name)));
    revoked.retain(|held| role.is_none_or(|role| role == held));
    let mut warnings = people::assign(cx, &person.id, &[], &revoked).await?;
    let roles = roles_of(cx, project, &person)?;
    let left = Vec::from_iter(roles.iter().map(Role::to_string)).join(", ");
    warnings.extend((!left.is_empty()).then(|| format!("{name} still has {left}")));
    if revoked.is_empty() {
        let wanted = role.map_or_else(|| format!("a role in {}", project.name), Role::to_string);
        warnings.insert(0, format!("{name} was not granted {wanted} directly"));
        return Err(Error::invalid(warnings.join("; ")));
    }
    if revoked.contains(&admin) && !applications::names(cx, project).await?.is_empty() {
        warnings.push(format!(
            "{name} may know the credentials of the project's applications; to replace them, \
             revoke each application and grant it again"
        ));
    }
    Ok(Response { warnings, ..Response::json(&json!({"person": name, "roles": roles}))? })
}

/// Finds a person by name, by ID, or by a login name that nobody else has.
fn find(cx: &Context<'_>, name: &str) -> Result<EntityRecord, Error> {
    let tx = &mut newest(cx)?;
    if let Some(person) = identity::entity(tx, name)?.or(ENTITIES.by_name(tx, name)?) {
        return Ok(person);
    }
    let mut ids = BTreeSet::new();
    for mount in cx.kernel.mounts.at(tx)?.mounts().filter(|mount| mount.is_auth()) {
        ids.extend(ENTITY_ALIASES.named(tx, &mount.accessor, name)?.map(|alias| alias.owner_id));
    }
    if ids.len() > 1 {
        return Err(Error::invalid(format!("several people log in as '{name}'; use an ID")));
    }
    ids.first().map_or(Ok(None), |id| ENTITIES.load(tx, id))?.ok_or_else(|| {
        Error::invalid(format!("no person is named '{name}'; an administrator can invite them"))
    })
}

/// Prefers a login name to a generated one. The login name of an AppRole is a credential.
fn display_name(
    tx: &mut Transaction,
    mounts: &MountTable,
    person: EntityRecord,
) -> Result<String, Error> {
    if let Some(id) = person.alias_ids.first().filter(|_| person.name.starts_with("entity_"))
        && let Some(alias) = ENTITY_ALIASES.load(tx, id)?
        && mounts.by_accessor(&alias.accessor).is_some_and(|(_, kind)| kind != "approle")
    {
        return Ok(alias.name);
    }
    Ok(person.name)
}

/// Includes the roles that the person has through other groups.
fn roles_of(
    cx: &Context<'_>,
    project: &Project,
    person: &EntityRecord,
) -> Result<Vec<Role>, Error> {
    let identity = identity::resolve(&mut newest(cx)?, &person.id)?;
    Ok(identity.map(|it| project.roles_in(&it.policies)).unwrap_or_default())
}
