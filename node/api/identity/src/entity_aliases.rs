//! `identity/entity-alias…`: what auth methods call an entity.

use conclave_barrier::Transaction;
use conclave_mount::fields::{Object, Pairs};
use conclave_mount::{BodyFields, word};
use serde::Deserialize;

use super::log_in::refresh_groups;
use super::record::{AliasRecord, EntityRecord};
use super::shelf::{ENTITIES, ENTITY_ALIASES, Kept, alias_key};
use super::{checks, entities, make_id, told, views};
use crate::routes::Ask;
use crate::{Error, Response, policies};

/// Makes an alias, or changes the one that the body names by id, or by mount and name.
pub(super) fn write(ask: &mut Ask<'_>) -> Result<Response, Error> {
    let Object(body): Object<Body> = ask.request.parse()?;
    update(ask, body)
}

pub(super) fn write_by_id(ask: &mut Ask<'_>) -> Result<Response, Error> {
    let Object(body): Object<Body> = ask.request.parse()?;
    let id = Some(ask.name().to_owned());
    update(ask, Body { id, ..body })
}

fn update(ask: &mut Ask<'_>, body: Body) -> Result<Response, Error> {
    let body = body.without_empty();
    if let Some(Pairs(metadata)) = &body.custom_metadata {
        checks::metadata(metadata)?;
    }
    if let Some(id) = &body.id {
        let known = ENTITY_ALIASES.load(ask.tx, id)?;
        let known = known.ok_or_else(|| Error::invalid("invalid alias ID provided"))?;
        return change(ask, known, body);
    }
    let (Some(name), Some(accessor)) = (&body.name, &body.mount_accessor) else {
        return Err(Error::invalid("'id' or 'mount_accessor' and 'name' must be provided"));
    };
    checks::alias_name(name)?;
    views::check_accessor(ask, accessor)?;
    match ENTITY_ALIASES.find(ask.tx, &alias_key(accessor, name))? {
        Some(known) => change(ask, known, body),
        None => create(ask, body),
    }
}

/// The entity is the one that the body names, or a new one.
fn create(ask: &mut Ask<'_>, body: Body) -> Result<Response, Error> {
    let known = match &body.canonical_id {
        Some(id) => {
            let known = ENTITIES.load(ask.tx, id)?;
            Some(known.ok_or_else(|| Error::invalid("invalid canonical ID"))?)
        }
        None => None,
    };
    let accessor = body.mount_accessor.unwrap_or_default();
    if let Some(entity) = &known {
        refuse_second(ask, entity, &accessor, "")?;
    }
    let ports = &ask.core.ports;
    let owner_id = known.as_ref().map_or_else(|| make_id(ports), |entity| entity.id.clone());
    let alias = AliasRecord {
        id: make_id(ports),
        name: body.name.unwrap_or_default(),
        accessor,
        owner_id,
        custom_metadata: body.custom_metadata.unwrap_or_default().0,
        created_ms: ask.call.now_ms,
        updated_ms: ask.call.now_ms,
        ..AliasRecord::default()
    };
    ENTITY_ALIASES.add(ask.tx, &alias)?;
    match known {
        Some(entity) => {
            give(ask, entity, &alias.id)?;
            policies::touch(ask.tx)?;
        }
        None => {
            let (id, alias_ids) = (alias.owner_id.clone(), vec![alias.id.clone()]);
            entities::add(ask, EntityRecord { id, alias_ids, ..EntityRecord::default() })?;
        }
    }
    views::written_alias(&alias)
}

fn change(ask: &mut Ask<'_>, before: AliasRecord, body: Body) -> Result<Response, Error> {
    let mut alias = AliasRecord {
        name: body.name.unwrap_or_else(|| before.name.clone()),
        accessor: body.mount_accessor.unwrap_or_else(|| before.accessor.clone()),
        owner_id: body.canonical_id.unwrap_or_else(|| before.owner_id.clone()),
        ..before.clone()
    };
    if let Some(Pairs(metadata)) = body.custom_metadata {
        alias.custom_metadata = metadata;
    }
    if alias == before {
        return Ok(Response::empty());
    }
    checks::alias_name(&alias.name)?;
    views::check_accessor(ask, &alias.accessor)?;
    let moves = alias.owner_id != before.owner_id;
    let renamed = alias.key() != before.key();
    if renamed && ENTITY_ALIASES.find(ask.tx, &alias.key())?.is_some() {
        return Err(Error::invalid(
            "alias with combination of mount accessor and name already exists",
        ));
    }
    let owner = ENTITIES.load(ask.tx, &alias.owner_id)?;
    let owner = owner
        .ok_or_else(|| Error::invalid("given 'canonical_id' is not associated with an entity"))?;
    refuse_second(ask, &owner, &alias.accessor, &alias.id)?;
    if renamed {
        // The method said it of the name that it was.
        told::forget(ask.tx, &alias.id)?;
    }
    if renamed || moves {
        refresh_groups(ask.tx, &before.owner_id, &before.accessor, &[])?;
    }
    if moves {
        take(ask.tx, &before)?;
        give(ask, owner, &alias.id)?;
    }
    alias.updated_ms = ask.call.now_ms;
    ENTITY_ALIASES.replace(ask.tx, &before, &alias)?;
    policies::touch(ask.tx)?;
    views::written_alias(&alias)
}

/// An entity has one alias on a mount: of two, nobody could tell which one a template means.
fn refuse_second(
    ask: &mut Ask<'_>,
    entity: &EntityRecord,
    accessor: &str,
    but: &str,
) -> Result<(), Error> {
    for id in entity.alias_ids.iter().filter(|id| *id != but) {
        let other = ENTITY_ALIASES.load(ask.tx, id)?;
        if other.is_some_and(|other| other.accessor == accessor) {
            return Err(Error::invalid(
                "Alias already exists for requested entity and mount accessor; merge the entities, \
                 or delete it",
            ));
        }
    }
    Ok(())
}

fn give(ask: &mut Ask<'_>, before: EntityRecord, alias_id: &str) -> Result<(), Error> {
    let mut entity = before.clone();
    entity.alias_ids.push(alias_id.to_owned());
    ENTITIES.replace(ask.tx, &before, &entity)
}

/// Takes an alias from the entity that has it.
fn take(tx: &mut Transaction, alias: &AliasRecord) -> Result<(), Error> {
    let Some(before) = ENTITIES.load(tx, &alias.owner_id)? else { return Ok(()) };
    let mut entity = before.clone();
    entity.alias_ids.retain(|id| *id != alias.id);
    ENTITIES.replace(tx, &before, &entity)
}

pub(super) fn read_by_id(ask: &mut Ask<'_>) -> Result<Response, Error> {
    let alias = ENTITY_ALIASES.by_id(ask)?;
    views::alias(ask, &alias.ok_or_else(Error::not_found)?)
}

pub(super) fn delete_by_id(ask: &mut Ask<'_>) -> Result<Response, Error> {
    if let Some(alias) = ENTITY_ALIASES.by_id(ask)? {
        remove(ask.tx, &alias)?;
    }
    Ok(Response::empty())
}

/// Takes an alias away, and its entity out of the groups that came with it. Whoever logs in by that
/// name next is somebody new.
pub(super) fn remove(tx: &mut Transaction, alias: &AliasRecord) -> Result<(), Error> {
    refresh_groups(tx, &alias.owner_id, &alias.accessor, &[])?;
    take(tx, alias)?;
    told::remove_alias(tx, alias)?;
    policies::touch(tx)
}

pub(super) const ALIAS: BodyFields = BodyFields::of::<Body>(&[
    word("id", "ID of the alias to update."),
    word("name", "The entity's name in the auth method."),
    word("mount_accessor", "Accessor of the auth mount."),
    word("canonical_id", "ID of the entity. A new entity is created if omitted."),
    word("entity_id", "Deprecated alias of `canonical_id`."),
    word("custom_metadata", "Metadata. Policy templates can use it."),
]);

#[derive(Deserialize)]
struct Body {
    id: Option<String>,
    name: Option<String>,
    mount_accessor: Option<String>,
    #[serde(alias = "entity_id")]
    canonical_id: Option<String>,
    custom_metadata: Option<Pairs>,
}

impl Body {
    /// Clients send empty texts for what they leave as it is.
    fn without_empty(self) -> Self {
        let said = |text: Option<String>| text.filter(|text| !text.is_empty());
        Self {
            id: said(self.id),
            name: said(self.name),
            mount_accessor: said(self.mount_accessor),
            canonical_id: said(self.canonical_id),
            custom_metadata: self.custom_metadata,
        }
    }
}
