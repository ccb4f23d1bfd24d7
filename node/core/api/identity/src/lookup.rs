//! `identity/lookup`: finds an entity or group by ID, name or alias.

use conclave_kernel::endpoint::Context;
use conclave_kernel::identity::{
    AliasRecord, ENTITIES, ENTITY_ALIASES, GROUP_ALIASES, GROUPS, Indexed, Table, name_key,
};
use conclave_kernel::{Error, Response};
use schemars::JsonSchema;
use serde::Deserialize;

use crate::{non_empty, views};

pub(crate) fn entity(cx: &mut Context<'_>, body: Body) -> Result<Response, Error> {
    match find(cx, body, &ENTITIES, &ENTITY_ALIASES)? {
        Some(entity) => views::entity(cx, &entity),
        None => Ok(Response::empty()),
    }
}

pub(crate) fn group(cx: &mut Context<'_>, body: Body) -> Result<Response, Error> {
    match find(cx, body, &GROUPS, &GROUP_ALIASES)? {
        Some(group) => views::group(cx, &group),
        None => Ok(Response::empty()),
    }
}

fn find<T: Indexed>(
    cx: &mut Context<'_>,
    body: Body,
    records: &Table<T>,
    aliases: &Table<AliasRecord>,
) -> Result<Option<T>, Error> {
    let criteria = [
        non_empty(body.id),
        non_empty(body.name),
        non_empty(body.alias_id),
        non_empty(body.alias_name),
        non_empty(body.alias_mount_accessor),
    ];
    let alias = match criteria {
        [None, None, None, None, None] => {
            return Err(Error::invalid("query parameter not supplied; name an id, name or alias"));
        }
        [Some(id), None, None, None, None] => return records.load(cx.tx, &id),
        [None, Some(name), None, None, None] => return records.find(cx.tx, &name_key(&name)),
        [None, None, Some(id), None, None] => aliases.load(cx.tx, &id)?,
        [None, None, None, Some(name), Some(accessor)] => aliases.named(cx.tx, &accessor, &name)?,
        [None, None, None, _, _] => {
            return Err(Error::invalid(
                "both 'alias_name' and 'alias_mount_accessor' needs to be set",
            ));
        }
        _ => {
            return Err(Error::invalid(
                "query parameter conflict; please supply distinct set of query parameters",
            ));
        }
    };
    let Some(alias) = alias else { return Ok(None) };
    records.load(cx.tx, &alias.owner_id)
}

#[derive(Deserialize, JsonSchema)]
pub(crate) struct Body {
    /// The ID.
    id: Option<String>,
    /// The name.
    name: Option<String>,
    /// ID of one of its aliases.
    alias_id: Option<String>,
    /// Name of one of its aliases. Requires `alias_mount_accessor`.
    alias_name: Option<String>,
    /// Accessor of the mount that `alias_name` belongs to.
    alias_mount_accessor: Option<String>,
}
