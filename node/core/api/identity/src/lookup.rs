//! `identity/lookup`: finds an entity or group by ID, name or alias.

use conclave_kernel::identity::{
    AliasRecord, ENTITIES, ENTITY_ALIASES, GROUP_ALIASES, GROUPS, Indexed, Table, name_key,
};
use conclave_kernel::router::Context;
use conclave_kernel::{Error, Response};
use conclave_mount::fields::Object;
use conclave_mount::{BodyFields, word};
use serde::Deserialize;

use crate::{non_empty, views};

pub(crate) fn entity(cx: &mut Context<'_>) -> Result<Response, Error> {
    match find(cx, &ENTITIES, &ENTITY_ALIASES)? {
        Some(entity) => views::entity(cx, &entity),
        None => Ok(Response::empty()),
    }
}

pub(crate) fn group(cx: &mut Context<'_>) -> Result<Response, Error> {
    match find(cx, &GROUPS, &GROUP_ALIASES)? {
        Some(group) => views::group(cx, &group),
        None => Ok(Response::empty()),
    }
}

fn find<T: Indexed>(
    cx: &mut Context<'_>,
    records: &Table<T>,
    aliases: &Table<AliasRecord>,
) -> Result<Option<T>, Error> {
    let Object(body): Object<Body> = cx.request.parse()?;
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

pub(crate) const LOOKUP: BodyFields = BodyFields::of::<Body>(&[
    word("id", "The ID."),
    word("name", "The name."),
    word("alias_id", "ID of one of its aliases."),
    word("alias_name", "Name of one of its aliases. Requires `alias_mount_accessor`."),
    word("alias_mount_accessor", "Accessor of the mount that `alias_name` belongs to."),
]);

#[derive(Deserialize)]
struct Body {
    id: Option<String>,
    name: Option<String>,
    alias_id: Option<String>,
    alias_name: Option<String>,
    alias_mount_accessor: Option<String>,
}
