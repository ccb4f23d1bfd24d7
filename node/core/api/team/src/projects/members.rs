//! The people of a project: the members of its roles' groups.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use conclave_barrier::Transaction;
use conclave_kernel::endpoint::Context;
use conclave_kernel::identity::{self, ENTITIES, ENTITY_ALIASES, EntityRecord, GROUPS, membership};
use conclave_kernel::mounts::MountTable;
use conclave_kernel::transaction::read_each;
use conclave_kernel::{Error, Operation, Response, policy_store};
use conclave_policy::{Acl, Capability};
use serde_json::{Value, json};

use super::project::{Project, group_path, newest};
use super::{applications, found, strings};
use crate::role::{Level, Role};

/// The people and subgroups of the project's groups, sorted by name.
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
    check_no_loss(cx, project, &person, role)?;
    let body = json!({"add_entity_names": [person.name]});
    found(cx.send(Operation::Patch, &group_path(role), body).await)?.ok_or_else(|| {
        Error::invalid(format!("the group of {role} is missing; create the project again"))
    })?;
    Response::json(&json!({"person": name, "roles": roles_of(cx, project, &person)?}))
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
    // Admins who remove themselves need that role until the last step.
    revoked.sort_by_key(|role| *role == admin);
    for role in &revoked {
        let body = json!({"remove_entity_names": [person.name]});
        cx.send(Operation::Patch, &group_path(role), body).await?;
    }
    let roles = roles_of(cx, project, &person)?;
    let left = Vec::from_iter(roles.iter().map(Role::to_string)).join(", ");
    let mut warnings =
        Vec::from_iter((!left.is_empty()).then(|| format!("{name} still has {left}")));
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

/// A role's rules override broader ones, so a grant could take access away.
fn check_no_loss(
    cx: &Context<'_>,
    project: &Project,
    person: &EntityRecord,
    role: &Role,
) -> Result<(), Error> {
    let (tx, name, mut policies) = (&mut newest(cx)?, &person.name, Vec::new());
    let Some(identity) = identity::resolve(tx, &person.id)? else { return Ok(()) };
    if identity.policies.contains(&Role::Administrator.policy()) {
        return Err(Error::invalid(format!("{name} is an administrator, and needs no other role")));
    }
    for policy in &identity.policies {
        policies.extend(policy_store::load_parsed(tx, policy)?.map(Arc::new));
    }
    let before = Acl::compile(&policies, Some(&identity.view), cx.call.now_ms);
    policies.extend(policy_store::load_parsed(tx, &role.policy())?.map(Arc::new));
    let after = Acl::compile(&policies, Some(&identity.view), cx.call.now_ms);
    for environment in project.environments() {
        let path = project.path("data", environment);
        let writes = |acl: &Acl| acl.capabilities(&path).contains(&Capability::Update.name());
        if writes(&before) && !writes(&after) {
            return Err(Error::invalid(format!(
                "{name} can write {environment} through another policy, which {role} would \
                 override; grant a write role instead"
            )));
        }
    }
    Ok(())
}
