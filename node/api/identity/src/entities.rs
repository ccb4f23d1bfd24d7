//! `identity/entity…`: who is behind tokens.

use conclave_mount::fields::{Flag, Object, Pairs, TextList};
use conclave_mount::{BodyFields, word};
use serde::{Deserialize, Serialize};

use super::holder::MERGED;
use super::membership::{self, Member};
use super::record::EntityRecord;
use super::shelf::{ENTITIES, ENTITY_ALIASES};
use super::{checks, make_id, mfa, told, views};
use crate::routes::Ask;
use crate::{Error, Response, errors, policies, rows};

/// Entities that one request may delete: all in one entry.
const BATCH_MAX: usize = 500;

/// Makes an entity, or changes the one that the body names.
pub(super) fn write(ask: &mut Ask<'_>) -> Result<Response, Error> {
    let Object(body): Object<Body> = ask.request.parse()?;
    update(ask, body)
}

pub(super) fn write_by_id(ask: &mut Ask<'_>) -> Result<Response, Error> {
    let Object(body): Object<Body> = ask.request.parse()?;
    let id = Some(ask.name().to_owned());
    update(ask, Body { id, ..body })
}

pub(super) fn write_by_name(ask: &mut Ask<'_>) -> Result<Response, Error> {
    let Object(body): Object<Body> = ask.request.parse()?;
    // The path is in lower case; templates have the name as it was given.
    let name = Some(
        ENTITIES.by_name(ask)?.map_or_else(|| ask.name_as_sent().to_owned(), |entity| entity.name),
    );
    // Policies have judged the path: no id in the body leads to another one.
    update(ask, Body { id: None, name, ..body })
}

fn update(ask: &mut Ask<'_>, body: Body) -> Result<Response, Error> {
    let before = ENTITIES.meant(ask.tx, body.id.as_deref(), body.name.as_deref())?;
    let mut entity = before.clone().unwrap_or_default();
    body.apply(&mut entity)?;
    if before.as_ref() == Some(&entity) {
        return Ok(Response::empty());
    }
    entity.updated_ms = ask.call.now_ms;
    if let Some(before) = before {
        ENTITIES.replace(ask.tx, &before, &entity)?;
        policies::touch(ask.tx)?;
        return Ok(Response::empty());
    }
    let entity = EntityRecord { id: make_id(&ask.core.ports), ..entity };
    let entity = add(ask, entity)?;
    Response::json(&MadeView { aliases: None, id: &entity.id, name: &entity.name })
}

/// Adds an entity, under a name of its own where it was given none. Nobody's rights change.
pub(super) fn add(ask: &mut Ask<'_>, mut entity: EntityRecord) -> Result<EntityRecord, Error> {
    if entity.name.is_empty() {
        entity.name = format!("entity_{}", entity.id);
    }
    entity.created_ms = ask.call.now_ms;
    entity.updated_ms = ask.call.now_ms;
    ENTITIES.add(ask.tx, &entity)?;
    Ok(entity)
}

pub(super) fn read_by_id(ask: &mut Ask<'_>) -> Result<Response, Error> {
    let entity = ENTITIES.by_id(ask)?;
    views::entity(ask, &entity.ok_or_else(Error::not_found)?)
}

pub(super) fn read_by_name(ask: &mut Ask<'_>) -> Result<Response, Error> {
    let entity = ENTITIES.by_name(ask)?;
    views::entity(ask, &entity.ok_or_else(Error::not_found)?)
}

pub(super) fn delete_by_id(ask: &mut Ask<'_>) -> Result<Response, Error> {
    let entity = ENTITIES.by_id(ask)?;
    delete(ask, entity.as_slice())
}

pub(super) fn delete_by_name(ask: &mut Ask<'_>) -> Result<Response, Error> {
    let entity = ENTITIES.by_name(ask)?;
    delete(ask, entity.as_slice())
}

/// Those in the body, as far as they are there.
pub(super) fn delete_batch(ask: &mut Ask<'_>) -> Result<Response, Error> {
    let Object(Batch { entity_ids }) = ask.request.parse()?;
    let TextList(mut ids) = entity_ids.unwrap_or_default();
    if ids.is_empty() {
        return Err(Error::invalid("missing entity ids to delete"));
    }
    if ids.len() > BATCH_MAX {
        return Err(Error::invalid(format!("a request may delete at most {BATCH_MAX} entities")));
    }
    ids.sort_unstable();
    ids.dedup();
    let mut entities = Vec::with_capacity(ids.len());
    for id in &ids {
        entities.extend(ENTITIES.load(ask.tx, id)?);
    }
    delete(ask, &entities)
}

/// Takes entities away. Their tokens are refused from then on.
fn delete(ask: &mut Ask<'_>, entities: &[EntityRecord]) -> Result<Response, Error> {
    for entity in entities {
        for id in &entity.alias_ids {
            if let Some(alias) = ENTITY_ALIASES.load(ask.tx, id)? {
                told::remove_alias(ask.tx, &alias)?;
            }
        }
        for id in &entity.merged_ids {
            ask.tx.delete(&rows::identity(&[MERGED, id])).map_err(errors::from_barrier)?;
        }
        membership::leave_all(ask.tx, Member::Entity, &entity.id)?;
        mfa::forget_keys(ask.tx, &entity.id)?;
        ENTITIES.remove(ask.tx, entity)?;
    }
    if !entities.is_empty() {
        policies::touch(ask.tx)?;
    }
    Ok(Response::empty())
}

pub(super) const ENTITY: BodyFields = BodyFields::of::<Body>(&[
    word(
        "id",
        "ID of the entity to update. A new entity is created if neither ID nor name exists.",
    ),
    word("name", "The name. It is unique without regard to case."),
    word("metadata", "Metadata. Policy templates can use it."),
    word("policies", "Policies added to all of the entity's tokens."),
    word("disabled", "Whether the entity is disabled. Its tokens are then refused."),
]);

#[derive(Deserialize)]
struct Body {
    id: Option<String>,
    name: Option<String>,
    metadata: Option<Pairs>,
    policies: Option<TextList>,
    disabled: Option<Flag>,
}

impl Body {
    fn apply(self, entity: &mut EntityRecord) -> Result<(), Error> {
        if let Some(name) = self.name.filter(|name| !name.is_empty()) {
            checks::name(&name)?;
            entity.name = name;
        }
        if let Some(Pairs(metadata)) = self.metadata {
            checks::metadata(&metadata)?;
            entity.metadata = metadata;
        }
        if let Some(TextList(policies)) = self.policies {
            entity.policies = checks::policies(&policies)?;
        }
        if let Some(Flag(disabled)) = self.disabled {
            entity.disabled = disabled;
        }
        Ok(())
    }
}

pub(super) const BATCH: BodyFields =
    BodyFields::of::<Batch>(&[word("entity_ids", "IDs of the entities to delete.").required()]);

#[derive(Deserialize)]
struct Batch {
    entity_ids: Option<TextList>,
}

#[derive(Serialize)]
struct MadeView<'a> {
    /// A new entity has none.
    aliases: Option<()>,
    id: &'a str,
    name: &'a str,
}
