//! `identity/group-alias`: an external group's name in an auth method.

use conclave_barrier::Transaction;
use conclave_kernel::endpoint::Context;
use conclave_kernel::identity::{
    AliasRecord, GROUP_ALIASES, GROUPS, GroupRecord, Indexed, membership, validate,
};
use conclave_kernel::ids::make_id;
use conclave_kernel::{Error, Kernel, Response, policy_store};
use conclave_mount::Hint;
use schemars::JsonSchema;
use serde::Deserialize;

use crate::trash::group::DeletedAlias;
use crate::trash::{id_path, suspended};
use crate::{changed, groups, non_empty, views};

pub(crate) fn write_by_id(cx: &mut Context<'_>, body: Body) -> Result<Response, Error> {
    let id = Some(cx.name().to_owned());
    write(cx, Body { id, ..body })
}

pub(crate) fn write(cx: &mut Context<'_>, body: Body) -> Result<Response, Error> {
    let before = match non_empty(body.id) {
        Some(id) => {
            let known = GROUP_ALIASES.load(cx.tx, &id)?;
            Some(known.ok_or_else(|| Error::invalid("invalid group alias ID"))?)
        }
        None => None,
    };
    let name = non_empty(body.name).ok_or_else(|| Error::invalid("missing alias name"))?;
    let accessor =
        non_empty(body.mount_accessor).ok_or_else(|| Error::invalid("missing mount_accessor"))?;
    validate::alias_name(&name)?;
    views::check_accessor(cx, &accessor)?;
    let mut alias = AliasRecord { name, accessor, ..before.clone().unwrap_or_default() };
    if let Some(id) = non_empty(body.canonical_id) {
        alias.owner_id = id;
    }
    if let Some(before) = &before {
        changed::group_alias(cx, before)?;
    }
    if before.as_ref() == Some(&alias) {
        return views::written_alias(&alias);
    }
    let other = GROUP_ALIASES.find(cx.tx, &alias.key())?;
    if other.is_some_and(|other| other.id != alias.id) {
        return Err(Error::invalid("combination of mount and group alias name is already in use"));
    }
    put(cx, before, alias)
}

/// Removes the memberships granted through the previous alias.
fn put(
    cx: &mut Context<'_>,
    before: Option<AliasRecord>,
    mut alias: AliasRecord,
) -> Result<Response, Error> {
    if alias.id.is_empty() {
        alias.id = make_id(&cx.kernel.ports);
        alias.created_ms = cx.call.now_ms;
    }
    alias.updated_ms = cx.call.now_ms;
    if let Some(before) = before.as_ref().filter(|before| before.owner_id != alias.owner_id)
        && let Some(group) = GROUPS.load(cx.tx, &before.owner_id)?
    {
        set_alias(cx.tx, &group, "", cx.call.now_ms)?;
    }
    let mut warnings = Vec::new();
    match alias.owner_id.is_empty() {
        true => {
            alias.owner_id = make_id(&cx.kernel.ports);
            let (id, alias_id) = (alias.owner_id.clone(), alias.id.clone());
            let group = GroupRecord { id, alias_id, external: true, ..GroupRecord::default() };
            groups::add(cx, group)?;
        }
        false => {
            let group = GROUPS.load(cx.tx, &alias.owner_id)?;
            let group =
                group.ok_or_else(|| Error::invalid("invalid group ID given in 'canonical_id'"))?;
            if !group.external {
                return Err(Error::invalid("alias can't be set on an internal group"));
            }
            if group.alias_id != alias.id
                && let Some(replaced) = GROUP_ALIASES.load(cx.tx, &group.alias_id)?
            {
                GROUP_ALIASES.remove(cx.tx, &replaced)?;
                warnings.push(format!(
                    "the alias {:?} on {} was deleted, because a group has only one; to keep both, \
                     make two external groups members of an internal group",
                    replaced.name, replaced.accessor
                ));
            }
            set_alias(cx.tx, &group, &alias.id, cx.call.now_ms)?;
        }
    }
    match before {
        Some(before) => GROUP_ALIASES.replace(cx.tx, &before, &alias)?,
        None => GROUP_ALIASES.add(cx.tx, &alias)?,
    }
    changed::group_alias(cx, &alias)?;
    Ok(Response { warnings, ..views::written_alias(&alias)? })
}

/// Sets a group's alias and starts an empty member list.
fn set_alias(
    tx: &mut Transaction,
    group: &GroupRecord,
    alias_id: &str,
    now_ms: u64,
) -> Result<(), Error> {
    membership::abandon(tx, group)?;
    let updated = GroupRecord {
        alias_id: alias_id.into(),
        roster: suspended::next_roster(group),
        ..group.clone()
    };
    groups::replace(tx, group, updated, now_ms)?;
    policy_store::invalidate_acls(tx)
}

pub(crate) fn read_by_id(cx: &mut Context<'_>) -> Result<Response, Error> {
    let alias = GROUP_ALIASES.load(cx.tx, cx.name())?;
    views::alias(cx, &alias.ok_or_else(Error::not_found)?)
}

pub(crate) fn delete_by_id(cx: &mut Context<'_>) -> Result<Response, Error> {
    if let Some(alias) = GROUP_ALIASES.load(cx.tx, cx.name())? {
        changed::group_alias(cx, &alias)?;
        let path = id_path("group-alias", &alias.id);
        let deleted = DeletedAlias::take(cx.tx, alias, cx.call.now_ms)?;
        return cx.discard(&path, deleted);
    }
    Ok(Response::empty())
}

/// Empties an alias's group until its auth mount is restored.
pub(crate) fn empty_group(
    kernel: &Kernel,
    tx: &mut Transaction,
    alias: &AliasRecord,
    now_ms: u64,
) -> Result<(), Error> {
    let Some(group) = GROUPS.load(tx, &alias.owner_id)? else { return Ok(()) };
    let mut emptied = GroupRecord { updated_ms: now_ms, ..group.clone() };
    suspended::empty(kernel, tx, &alias.accessor, &mut emptied)?;
    GROUPS.replace(tx, &group, &emptied)?;
    policy_store::invalidate_acls(tx)
}

/// Deletes an alias and empties its group.
pub(crate) fn remove(tx: &mut Transaction, alias: &AliasRecord, now_ms: u64) -> Result<(), Error> {
    if let Some(group) = GROUPS.load(tx, &alias.owner_id)? {
        set_alias(tx, &group, "", now_ms)?;
    }
    GROUP_ALIASES.remove(tx, alias)
}

#[derive(Deserialize, JsonSchema)]
pub(crate) struct Body {
    /// ID of the alias to update.
    id: Option<String>,
    /// The group's name in the auth method.
    #[schemars(required)]
    name: Option<String>,
    /// Accessor of the auth mount.
    #[schemars(required)]
    #[schemars(transform = Hint::Reference("sys/auth"))]
    mount_accessor: Option<String>,
    /// ID of the group. A new external group is created if omitted.
    #[schemars(transform = Hint::Reference("identity/group/id"))]
    canonical_id: Option<String>,
}
