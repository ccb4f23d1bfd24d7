//! `identity/entity`: entities.

use conclave_barrier::Transaction;
use conclave_kernel::call::Call;
use conclave_kernel::endpoint::Context;
use conclave_kernel::identity::{ENTITIES, EntityRecord, validate};
use conclave_kernel::ids::make_id;
use conclave_kernel::transaction::{aside, update};
use conclave_kernel::{Error, ErrorCode, Kernel, Response, policy_store, restorable};
use conclave_mount::Hint;
use conclave_mount::fields::{Boolean, Pairs, StringList};
use conclave_mount::internal::Meaning;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::trash::entity::DeletedEntity;
use crate::{changed, trash, views};

const BATCH_MAX: usize = 500;

/// A larger batch takes several log entries, because the trash gets a copy of each entity.
const ENTRY_ENTITIES_MAX: usize = 24;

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
        let removal = trash::Removal::of_policies(&before.policies, &entity.policies);
        removal.note(cx, "entity", &entity.id, &entity.name)?;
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
pub(crate) async fn delete_batch(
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
    let (kernel, call, namespace) = (cx.kernel, cx.call, cx.tx.namespace());
    // The caller's own entity goes last, so that the restarted request is still authorized.
    ids.sort_by_key(|id| call.permit.identity().is_none_or(|own| own.id() != id));
    let found = load_all(&mut aside(&kernel.barrier, cx.tx), &ids)?;
    let existing: Vec<_> = found.into_iter().map(|entity| entity.id).collect();
    if existing.len() <= ENTRY_ENTITIES_MAX {
        let entities = load_all(cx.tx, &existing)?;
        if ids.len() > ENTRY_ENTITIES_MAX {
            // An earlier attempt may have deleted the others.
            for id in ids.iter().filter(|id| validate::is_id(id)) {
                changed::id(cx, "entity", id);
            }
        }
        return delete(cx, &entities);
    }
    cx.progress.begin();
    let (mut rest, mut count) = (&existing[1..], ENTRY_ENTITIES_MAX);
    while !rest.is_empty() {
        let (batch, later) = rest.split_at(count.min(rest.len()));
        let step = |tx: &mut Transaction, _| {
            kernel.enter(tx, namespace)?;
            let entities = load_all(tx, batch)?;
            discard(kernel, call, tx, &entities)
        };
        match update(&kernel.barrier, step).await {
            Err(error) if error.code == ErrorCode::TooLarge && count > 1 => count /= 2,
            done => rest = done.map(|_| later)?,
        }
    }
    cx.restart()
}

fn load_all(tx: &mut Transaction, ids: &[String]) -> Result<Vec<EntityRecord>, Error> {
    ids.iter().filter_map(|id| ENTITIES.load(tx, id).transpose()).collect()
}

/// Tokens of a deleted entity are rejected.
fn delete(cx: &mut Context<'_>, entities: &[EntityRecord]) -> Result<Response, Error> {
    for entity in entities {
        changed::entity(cx, entity);
    }
    Ok(Response { warnings: discard(cx.kernel, cx.call, cx.tx, entities)?, ..Response::empty() })
}

/// Moves entities to the trash, and returns warnings.
fn discard(
    kernel: &Kernel,
    call: &Call<'_>,
    tx: &mut Transaction,
    entities: &[EntityRecord],
) -> Result<Vec<String>, Error> {
    let mut warnings = Vec::new();
    for entity in entities {
        let deleted = DeletedEntity::take(tx, entity.clone())?;
        let path = trash::path("entity", &entity.id, &entity.name);
        warnings.extend(restorable::discard(kernel, call, tx, &path, deleted)?);
        policy_store::invalidate_acls(tx)?;
    }
    warnings.dedup();
    Ok(warnings)
}

#[derive(Deserialize, JsonSchema)]
pub(crate) struct Body {
    /// ID of the entity to update. A new entity is created if neither ID nor name exists.
    #[schemars(transform = Meaning::Other)]
    id: Option<String>,
    /// The name. It is unique without regard to case.
    #[schemars(transform = Meaning::Neutral)]
    name: Option<String>,
    /// Metadata. Policy templates can use it.
    #[schemars(transform = Meaning::Other)]
    metadata: Option<Pairs>,
    /// Policies added to all of the entity's tokens.
    #[schemars(transform = Hint::policies(), transform = Meaning::Policies)]
    policies: Option<StringList>,
    /// Whether the entity is disabled. Its tokens are then refused.
    #[schemars(transform = Meaning::Requirement)]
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
