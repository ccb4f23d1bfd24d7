//! `identity/entity`: entities.

use conclave_kernel::endpoint::Context;
use conclave_kernel::identity::membership::{self, Member};
use conclave_kernel::identity::{
    ENTITIES, ENTITY_ALIASES, EntityRecord, MERGED, alias_metadata, validate,
};
use conclave_kernel::ids::make_id;
use conclave_kernel::{Error, Response, errors, policy_store, rows};
use conclave_mount::Hint;
use conclave_mount::fields::{Boolean, Pairs, StringList};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{changed, views};

/// A batch must fit in one log entry.
const BATCH_MAX: usize = 500;

pub(crate) fn write_by_id(cx: &mut Context<'_>, body: Body) -> Result<Response, Error> {
    let id = Some(cx.name().to_owned());
    write(cx, Body { id, ..body })
}

pub(crate) fn write_by_name(cx: &mut Context<'_>, body: Body) -> Result<Response, Error> {
    // The path is lowercased, but policy templates need the original case.
    let name = Some(
        ENTITIES
            .by_name(cx.tx, cx.name())?
            .map_or_else(|| cx.name_as_sent().to_owned(), |entity| entity.name),
    );
    // Policies authorized the path, so an ID in the body must not override it.
    write(cx, Body { id: None, name, ..body })
}

pub(crate) fn write(cx: &mut Context<'_>, body: Body) -> Result<Response, Error> {
    let before = ENTITIES.select(cx.tx, body.id.as_deref(), body.name.as_deref())?;
    let mut entity = before.clone().unwrap_or_default();
    body.apply(&mut entity)?;
    if let Some(before) = &before {
        changed::entity(cx, before);
        changed::entity(cx, &entity);
    }
    if before.as_ref() == Some(&entity) {
        return Ok(Response::empty());
    }
    entity.updated_ms = cx.call.now_ms;
    if let Some(before) = before {
        ENTITIES.replace(cx.tx, &before, &entity)?;
        policy_store::invalidate_acls(cx.tx)?;
        return Ok(Response::empty());
    }
    let entity = EntityRecord { id: make_id(&cx.kernel.ports), ..entity };
    let entity = add(cx, entity)?;
    Response::json(&CreatedView { aliases: None, id: &entity.id, name: &entity.name })
}

/// Generates a name if there is none. Cached ACLs stay valid.
pub(crate) fn add(cx: &mut Context<'_>, mut entity: EntityRecord) -> Result<EntityRecord, Error> {
    if entity.name.is_empty() {
        entity.name = format!("entity_{}", entity.id);
    }
    entity.created_ms = cx.call.now_ms;
    entity.updated_ms = cx.call.now_ms;
    ENTITIES.add(cx.tx, &entity)?;
    changed::entity(cx, &entity);
    Ok(entity)
}

pub(crate) fn read_by_id(cx: &mut Context<'_>) -> Result<Response, Error> {
    let entity = ENTITIES.load(cx.tx, cx.name())?;
    views::entity(cx, &entity.ok_or_else(Error::not_found)?)
}

pub(crate) fn read_by_name(cx: &mut Context<'_>) -> Result<Response, Error> {
    let entity = ENTITIES.by_name(cx.tx, cx.name())?;
    views::entity(cx, &entity.ok_or_else(Error::not_found)?)
}

pub(crate) fn delete_by_id(cx: &mut Context<'_>) -> Result<Response, Error> {
    let entity = ENTITIES.load(cx.tx, cx.name())?;
    delete(cx, entity.as_slice())
}

pub(crate) fn delete_by_name(cx: &mut Context<'_>) -> Result<Response, Error> {
    let entity = ENTITIES.by_name(cx.tx, cx.name())?;
    delete(cx, entity.as_slice())
}

/// Ignores unknown IDs.
pub(crate) fn delete_batch(
    cx: &mut Context<'_>,
    Batch { entity_ids }: Batch,
) -> Result<Response, Error> {
    let StringList(mut ids) = entity_ids.unwrap_or_default();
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
        entities.extend(ENTITIES.load(cx.tx, id)?);
    }
    delete(cx, &entities)
}

/// Tokens of a deleted entity are rejected.
fn delete(cx: &mut Context<'_>, entities: &[EntityRecord]) -> Result<Response, Error> {
    for entity in entities {
        changed::entity(cx, entity);
        for id in &entity.alias_ids {
            if let Some(alias) = ENTITY_ALIASES.load(cx.tx, id)? {
                alias_metadata::remove_alias(cx.tx, &alias)?;
            }
        }
        for id in &entity.merged_ids {
            cx.tx.delete(&rows::identity(&[MERGED, id])).map_err(errors::from_barrier)?;
        }
        membership::leave_all(cx.tx, Member::Entity, &entity.id)?;
        conclave_mfa::forget_keys(cx.tx, &entity.id)?;
        ENTITIES.remove(cx.tx, entity)?;
    }
    if !entities.is_empty() {
        policy_store::invalidate_acls(cx.tx)?;
    }
    Ok(Response::empty())
}

#[derive(Deserialize, JsonSchema)]
pub(crate) struct Body {
    /// ID of the entity to update. A new entity is created if neither ID nor name exists.
    id: Option<String>,
    /// The name. It is unique without regard to case.
    name: Option<String>,
    /// Metadata. Policy templates can use it.
    metadata: Option<Pairs>,
    /// Policies added to all of the entity's tokens.
    #[schemars(transform = Hint::policies())]
    policies: Option<StringList>,
    /// Whether the entity is disabled. Its tokens are then refused.
    disabled: Option<Boolean>,
}

impl Body {
    fn apply(self, entity: &mut EntityRecord) -> Result<(), Error> {
        if let Some(name) = self.name.filter(|name| !name.is_empty()) {
            validate::name(&name)?;
            entity.name = name;
        }
        if let Some(Pairs(metadata)) = self.metadata {
            validate::metadata(&metadata)?;
            entity.metadata = metadata;
        }
        if let Some(StringList(policies)) = self.policies {
            entity.policies = validate::entity_policies(&policies)?;
        }
        if let Some(Boolean(disabled)) = self.disabled {
            entity.disabled = disabled;
        }
        Ok(())
    }
}

#[derive(Deserialize, JsonSchema)]
pub(crate) struct Batch {
    /// IDs of the entities to delete.
    #[schemars(required)]
    #[schemars(transform = Hint::Reference("identity/entity/id"))]
    entity_ids: Option<StringList>,
}

#[derive(Serialize)]
struct CreatedView<'a> {
    /// A new entity has none.
    aliases: Option<()>,
    id: &'a str,
    name: &'a str,
}
