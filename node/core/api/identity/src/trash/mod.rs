//! Entities, groups and aliases in the trash. They return with their IDs.
//!
//! A member's record has its own memberships. A group's members stay in its roster, which grants
//! nothing meanwhile. Members and groups can therefore be deleted and restored in any order.

pub(crate) mod entity;
pub(crate) mod group;
pub(crate) mod suspended;

use conclave_kernel::endpoint::Context;
use conclave_kernel::identity::membership::{self, Member};
use conclave_kernel::identity::{AliasRecord, GROUPS, GroupRecord, Indexed, Table};
use conclave_kernel::mounts::disabled;
use conclave_kernel::restorable::{self, Guard, Kind, Restoring};
use conclave_kernel::{Error, trash};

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
pub(crate) fn path(kind: &str, id: &str, name: &str) -> String {
    let path = format!("identity/{kind}/name/{name}").to_lowercase();
    match conclave_mount::path::check(&path) {
        Ok(()) => path,
        Err(_) => id_path(kind, id),
    }
}

pub(crate) fn id_path(kind: &str, id: &str) -> String {
    format!("identity/{kind}/id/{id}")
}

/// Records a write that removed policies or members. Terraform destroys some resources this way.
pub(crate) fn note_edit(
    cx: &mut Context<'_>,
    kind: &str,
    id: &str,
    name: &str,
) -> Result<(), Error> {
    if trash::retention_ms(cx.tx)? == 0 {
        return Ok(());
    }
    let entry = restorable::make_entry(cx.kernel, cx.call, cx.tx, kind, &path(kind, id, name))?;
    let mut guard = Guard::default();
    guard.is_edit = true;
    guard.store(cx.tx, &entry)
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
        let path = path("group", &now.id, &now.name);
        if !is_current {
            cx.outcome.lost_groups.push(path);
        } else if !now.external {
            cx.outcome.rejoined.push((path, now.updated_ms));
        }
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
