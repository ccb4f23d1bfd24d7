//! `PATCH identity/group/name/*name`: adds and removes single members.
//!
//! Unlike a write of the whole list, concurrent changes cannot undo each other. The route changes
//! nothing else, so the capability `patch` delegates only a group's membership.

use std::collections::BTreeSet;

use conclave_kernel::endpoint::Context;
use conclave_kernel::identity::membership::{self, Member};
use conclave_kernel::identity::{ENTITIES, GROUPS};
use conclave_kernel::{Error, Response, policy_store};
use conclave_mount::fields::StringList;
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::json;

use crate::{changed, groups, trash};

#[derive(Deserialize, JsonSchema)]
pub(crate) struct Body {
    /// Names of the entities to add.
    add_entity_names: Option<StringList>,
    /// Names of the entities to remove.
    remove_entity_names: Option<StringList>,
}

pub(crate) fn patch(cx: &mut Context<'_>, body: Body) -> Result<Response, Error> {
    let group = GROUPS.by_name(cx.tx, cx.name())?.ok_or_else(Error::not_found)?;
    if group.external {
        return Err(Error::invalid("logins determine the members of an external group"));
    }
    let (added, removed) = (ids(cx, body.add_entity_names)?, ids(cx, body.remove_entity_names)?);
    if !added.is_disjoint(&removed) || (added.is_empty() && removed.is_empty()) {
        return Err(Error::invalid(
            "specify each entity in either 'add_entity_names' or 'remove_entity_names'",
        ));
    }
    let (mut has_joined, mut left) = (false, Vec::new());
    for id in added.union(&removed) {
        let is_member = membership::direct(cx.tx, id)?.iter().any(|it| it.id == group.id);
        if is_member && removed.contains(id) {
            membership::leave(cx.tx, &group, Member::Entity, id)?;
            left.push(id.clone());
        } else if !is_member && added.contains(id) {
            membership::join(cx.tx, &group, Member::Entity, id)?;
            has_joined = true;
        }
    }
    let has_left = !left.is_empty();
    let removal = trash::Removal { policies: Vec::new(), member_ids: left };
    removal.note(cx, "group", &group.id, &group.name)?;
    changed::group(cx, &group);
    if has_joined || has_left {
        policy_store::invalidate_acls(cx.tx)?;
        // The time stays, as when a login changes the members: it tells a restore whether the group
        // may grant more than before.
        groups::replace(cx.tx, &group, group.clone(), group.updated_ms)?;
    }
    Response::json(&json!({"changed": has_joined || has_left}))
}

fn ids(cx: &mut Context<'_>, names: Option<StringList>) -> Result<BTreeSet<String>, Error> {
    let StringList(names) = names.unwrap_or_default();
    if names.len() > NAMES_MAX {
        return Err(Error::invalid(format!("a list may name at most {NAMES_MAX} entities")));
    }
    let id = |name: &String| {
        let id = ENTITIES.by_name(cx.tx, name)?.map(|entity| entity.id);
        id.ok_or_else(|| Error::invalid(format!("no entity is named '{name}'")))
    };
    names.iter().map(id).collect()
}

const NAMES_MAX: usize = 100;
