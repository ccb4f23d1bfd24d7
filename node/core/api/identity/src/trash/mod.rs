//! Entities, groups and aliases in the trash. They return with their IDs.
//!
//! A member's record has its own memberships. A group's members stay in its roster, which grants
//! nothing meanwhile. Members and groups can therefore be deleted and restored in any order.

pub(crate) mod entity;
pub(crate) mod group;
mod lifted;
pub(crate) mod suspended;

use conclave_barrier::Transaction;
use conclave_kernel::identity::membership::{self, Member};
use conclave_kernel::identity::{AliasRecord, GROUPS, GroupRecord, Indexed, Table};
use conclave_kernel::mounts::disabled;
use conclave_kernel::restorable::{Kind, Restoring};
use conclave_kernel::{Error, trash};

pub(crate) use lifted::Removal;
pub use lifted::{guard_of_mount, of as lifted_with};
pub use suspended::refill_groups;

/// The kinds of trash entries below `identity/`.
pub const TRASH_KINDS: &[Kind] = &[
    Kind::of::<entity::DeletedEntity>(),
    Kind::of::<entity::DeletedAlias>(),
    Kind::of::<group::DeletedGroup>(),
    Kind::of::<group::DeletedAlias>(),
    conclave_mfa::DELETED_METHODS,
    conclave_mfa::DELETED_ENFORCEMENTS,
];

/// The path of an entity or group: by name, unless no request path can have that name.
pub fn path(kind: &str, id: &str, name: &str) -> String {
    let path = format!("identity/{kind}/name/{name}").to_lowercase();
    match conclave_mount::path::check(&path) {
        Ok(()) => path,
        Err(_) => id_path(kind, id),
    }
}

pub(crate) fn id_path(kind: &str, id: &str) -> String {
    format!("identity/{kind}/id/{id}")
}

/// A member's rosters. That of an external group has the group's policies, for [`rejoin`].
pub(crate) fn rosters(tx: &mut Transaction, id: &str) -> Result<Vec<GroupRecord>, Error> {
    let mut rosters = membership::rosters(tx, id)?;
    for roster in &mut rosters {
        let group = GROUPS.load(tx, &roster.id)?.filter(|group| group.external);
        roster.policies = group.map(|group| group.policies).unwrap_or_default();
    }
    Ok(rosters)
}

/// Adds a member to its former rosters, and reports those that are not in effect.
fn rejoin(
    cx: &mut Restoring<'_>,
    rosters: &[GroupRecord],
    kind: Member,
    id: &str,
) -> Result<(), Error> {
    for group in rosters {
        let is_current = membership::is_current(cx.tx, group)?;
        if is_current || membership::is_kept(cx.tx, group)? {
            membership::join(cx.tx, group, kind, id)?;
        }
        let Some(now) = GROUPS.load(cx.tx, &group.id)? else {
            cx.outcome.lost_groups.push(id_path("group", &group.id));
            continue;
        };
        let path = |group: &GroupRecord| path("group", &group.id, &group.name);
        if !is_current {
            cx.outcome.lost_groups.push(path(&now));
            continue;
        }
        let above = membership::above(cx.tx, &now.id)?;
        // The deletion and restore of its alias or mount also count as changes of an external group.
        let own = Some(now).filter(|now| !now.external || now.policies != group.policies);
        let all = own.iter().chain(&above.direct).chain(&above.inherited);
        cx.outcome.rejoined.extend(all.map(|group| (path(group), group.updated_ms)));
    }
    Ok(())
}

/// Checks that an alias's name is free. Returns `false` if its mount is gone for good.
fn can_return(
    cx: &mut Restoring<'_>,
    table: &Table<AliasRecord>,
    alias: &AliasRecord,
) -> Result<bool, Error> {
    if let Some(other) = table.find(cx.tx, &alias.key())? {
        return Err(Error::invalid(format!(
            "the {} {} has taken its name in the auth method; delete that alias first",
            table.what(),
            other.id
        )));
    }
    if is_enabled(cx, alias)? {
        return Ok(true);
    }
    for id in disabled::ids(cx.tx)? {
        if disabled::load(cx.tx, &id)?.is_some_and(|mount| mount.accessor == alias.accessor)
            && trash::has_mount(cx.tx, &id)?
        {
            return Ok(true);
        }
    }
    let warning =
        format!("its alias at {} is dropped, because that auth method is gone", alias.accessor);
    cx.outcome.warnings.push(warning);
    Ok(false)
}

fn is_enabled(cx: &mut Restoring<'_>, alias: &AliasRecord) -> Result<bool, Error> {
    Ok(cx.kernel.mounts.at(cx.tx)?.by_accessor(&alias.accessor).is_some())
}

fn mount_is_gone() -> Error {
    Error::invalid("the alias's auth method was deleted permanently")
}
