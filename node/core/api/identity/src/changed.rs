//! Tells the access history which entities and groups a request changed, by ID and by name.

use conclave_kernel::Error;
use conclave_kernel::endpoint::Context;
use conclave_kernel::identity::{AliasRecord, ENTITIES, EntityRecord, GROUPS, GroupRecord};
use conclave_mount::effects::Detail;

pub(crate) fn entity(cx: &Context<'_>, entity: &EntityRecord) {
    id(cx, "entity", &entity.id);
    name(cx, "entity", &entity.name);
}

pub(crate) fn group(cx: &Context<'_>, group: &GroupRecord) {
    id(cx, "group", &group.id);
    name(cx, "group", &group.name);
}

/// A change of an alias changes who logs in as its entity.
pub(crate) fn entity_alias(cx: &mut Context<'_>, alias: &AliasRecord) -> Result<(), Error> {
    id(cx, "entity-alias", &alias.id);
    if let Some(owner) = ENTITIES.load(cx.tx, &alias.owner_id)? {
        entity(cx, &owner);
    }
    Ok(())
}

/// A change of an alias changes the members of its group.
pub(crate) fn group_alias(cx: &mut Context<'_>, alias: &AliasRecord) -> Result<(), Error> {
    id(cx, "group-alias", &alias.id);
    if let Some(owner) = GROUPS.load(cx.tx, &alias.owner_id)? {
        group(cx, &owner);
    }
    Ok(())
}

pub(crate) fn id(cx: &Context<'_>, kind: &str, id: &str) {
    cx.call.note(Detail::Object(format!("identity/{kind}/id/{id}")));
}

/// Canonical paths have these names in lower case.
fn name(cx: &Context<'_>, kind: &str, name: &str) {
    cx.call.note(Detail::Object(format!("identity/{kind}/name/{name}").to_lowercase()));
}
