//! `identity/entity-alias`: an entity's name in an auth method.

use conclave_barrier::Transaction;
use conclave_kernel::endpoint::Context;
use conclave_kernel::identity::{
    AliasRecord, ENTITIES, ENTITY_ALIASES, EntityRecord, Indexed, alias_metadata, validate,
};
use conclave_kernel::ids::make_id;
use conclave_kernel::login::refresh_groups;
use conclave_kernel::{Error, Response, policy_store};
use conclave_mount::fields::Pairs;
use conclave_mount::{Hint, login_name};
use schemars::JsonSchema;
use serde::Deserialize;

use crate::trash::entity::DeletedAlias;
use crate::{changed, entities, non_empty, trash, views};

pub(crate) fn write_by_id(cx: &mut Context<'_>, body: Body) -> Result<Response, Error> {
    let id = Some(cx.name().to_owned());
    write(cx, Body { id, ..body })
}

/// Creates an alias, or updates the one identified by ID or by mount and name.
pub(crate) fn write(cx: &mut Context<'_>, body: Body) -> Result<Response, Error> {
    let body = body.without_empty();
    if let Some(Pairs(metadata)) = &body.custom_metadata {
        validate::metadata(metadata)?;
    }
    if let Some(id) = &body.id {
        let known = ENTITY_ALIASES.load(cx.tx, id)?;
        let known = known.ok_or_else(|| Error::invalid("invalid alias ID provided"))?;
        return change(cx, known, body);
    }
    let (Some(name), Some(accessor)) = (&body.name, &body.mount_accessor) else {
        return Err(Error::invalid("'id' or 'mount_accessor' and 'name' must be provided"));
    };
    validate::alias_name(name)?;
    views::check_accessor(cx, accessor)?;
    match ENTITY_ALIASES.named_or_free(cx.tx, accessor, name)? {
        Some(known) => change(cx, known, body),
        None => create(cx, body),
    }
}

/// Also creates an entity unless the body specifies one.
fn create(cx: &mut Context<'_>, body: Body) -> Result<Response, Error> {
    let known = match &body.canonical_id {
        Some(id) => {
            let known = ENTITIES.load(cx.tx, id)?;
            Some(known.ok_or_else(|| Error::invalid("invalid canonical ID"))?)
        }
        None => None,
    };
    let accessor = body.mount_accessor.unwrap_or_default();
    if let Some(entity) = &known {
        check_unique_mount(cx, entity, &accessor, "")?;
    }
    let ports = &cx.kernel.ports;
    let owner_id = known.as_ref().map_or_else(|| make_id(ports), |entity| entity.id.clone());
    let alias = AliasRecord {
        id: make_id(ports),
        name: body.name.unwrap_or_default(),
        accessor,
        owner_id,
        custom_metadata: body.custom_metadata.unwrap_or_default().0,
        created_ms: cx.call.now_ms,
        updated_ms: cx.call.now_ms,
        ..AliasRecord::default()
    };
    ENTITY_ALIASES.add(cx.tx, &alias)?;
    match known {
        Some(entity) => {
            attach(cx, entity, &alias.id)?;
            policy_store::invalidate_acls(cx.tx)?;
        }
        None => {
            let (id, alias_ids) = (alias.owner_id.clone(), vec![alias.id.clone()]);
            entities::add(cx, EntityRecord { id, alias_ids, ..EntityRecord::default() })?;
        }
    }
    changed::entity_alias(cx, &alias)?;
    views::written_alias(&alias)
}

fn change(cx: &mut Context<'_>, before: AliasRecord, body: Body) -> Result<Response, Error> {
    let mut alias = AliasRecord {
        name: body.name.unwrap_or_else(|| before.name.clone()),
        accessor: body.mount_accessor.unwrap_or_else(|| before.accessor.clone()),
        owner_id: body.canonical_id.unwrap_or_else(|| before.owner_id.clone()),
        ..before.clone()
    };
    if let Some(Pairs(metadata)) = body.custom_metadata {
        alias.custom_metadata = metadata;
    }
    changed::entity_alias(cx, &before)?;
    if alias == before {
        return Ok(Response::empty());
    }
    validate::alias_name(&alias.name)?;
    views::check_accessor(cx, &alias.accessor)?;
    let moves = alias.owner_id != before.owner_id;
    let has_new_key = alias.key() != before.key();
    let renamed = has_new_key || !login_name::is_same(&alias.name, &before.name);
    if has_new_key && ENTITY_ALIASES.find(cx.tx, &alias.key())?.is_some() {
        return Err(Error::invalid(
            "alias with combination of mount accessor and name already exists",
        ));
    }
    let owner = ENTITIES.load(cx.tx, &alias.owner_id)?;
    let owner = owner
        .ok_or_else(|| Error::invalid("given 'canonical_id' is not associated with an entity"))?;
    check_unique_mount(cx, &owner, &alias.accessor, &alias.id)?;
    if renamed {
        // The login metadata belonged to the old name.
        alias_metadata::delete(cx.tx, &alias.id)?;
    }
    if renamed || moves {
        refresh_groups(cx.tx, &before.owner_id, &before.accessor, &[])?;
    }
    if moves {
        changed::entity(cx, &owner);
        detach(cx.tx, &before)?;
        attach(cx, owner, &alias.id)?;
    }
    alias.updated_ms = cx.call.now_ms;
    ENTITY_ALIASES.replace(cx.tx, &before, &alias)?;
    policy_store::invalidate_acls(cx.tx)?;
    views::written_alias(&alias)
}

/// An entity has at most one alias per mount, or templates would be ambiguous.
fn check_unique_mount(
    cx: &mut Context<'_>,
    entity: &EntityRecord,
    accessor: &str,
    except_id: &str,
) -> Result<(), Error> {
    for id in entity.alias_ids.iter().filter(|id| *id != except_id) {
        let other = ENTITY_ALIASES.load(cx.tx, id)?;
        if other.is_some_and(|other| other.accessor == accessor) {
            return Err(Error::invalid(
                "Alias already exists for requested entity and mount accessor; merge the entities, \
                 or delete it",
            ));
        }
    }
    Ok(())
}

fn attach(cx: &mut Context<'_>, before: EntityRecord, alias_id: &str) -> Result<(), Error> {
    let mut entity = before.clone();
    entity.alias_ids.push(alias_id.to_owned());
    ENTITIES.replace(cx.tx, &before, &entity)
}

fn detach(tx: &mut Transaction, alias: &AliasRecord) -> Result<(), Error> {
    let Some(before) = ENTITIES.load(tx, &alias.owner_id)? else { return Ok(()) };
    let mut entity = before.clone();
    entity.alias_ids.retain(|id| *id != alias.id);
    ENTITIES.replace(tx, &before, &entity)
}

pub(crate) fn read_by_id(cx: &mut Context<'_>) -> Result<Response, Error> {
    let alias = ENTITY_ALIASES.load(cx.tx, cx.name())?;
    views::alias(cx, &alias.ok_or_else(Error::not_found)?)
}

pub(crate) fn delete_by_id(cx: &mut Context<'_>) -> Result<Response, Error> {
    if let Some(alias) = ENTITY_ALIASES.load(cx.tx, cx.name())? {
        changed::entity_alias(cx, &alias)?;
        let mut deleted = DeletedAlias::of(cx.tx, &alias)?;
        deleted.rosters = trash::rosters(cx.tx, &alias.owner_id)?;
        remove(cx.tx, &alias)?;
        let remaining = trash::rosters(cx.tx, &alias.owner_id)?;
        deleted.rosters.retain(|roster| !remaining.contains(roster));
        return cx.discard(&trash::id_path("entity-alias", &alias.id), deleted);
    }
    Ok(Response::empty())
}

/// Deletes an alias and the memberships it granted. Its next login creates a new entity.
pub(crate) fn remove(tx: &mut Transaction, alias: &AliasRecord) -> Result<(), Error> {
    refresh_groups(tx, &alias.owner_id, &alias.accessor, &[])?;
    detach(tx, alias)?;
    alias_metadata::remove_alias(tx, alias)?;
    policy_store::invalidate_acls(tx)
}

#[derive(Deserialize, JsonSchema)]
pub(crate) struct Body {
    /// ID of the alias to update.
    id: Option<String>,
    /// The entity's name in the auth method.
    name: Option<String>,
    /// Accessor of the auth mount.
    #[schemars(transform = Hint::Reference("sys/auth"))]
    mount_accessor: Option<String>,
    /// ID of the entity. A new entity is created if omitted.
    #[schemars(transform = Hint::Reference("identity/entity/id"))]
    canonical_id: Option<String>,
    /// Deprecated alias of `canonical_id`.
    #[schemars(transform = Hint::Deprecated)]
    entity_id: Option<String>,
    /// Metadata. Policy templates can use it.
    custom_metadata: Option<Pairs>,
}

impl Body {
    fn without_empty(self) -> Self {
        Self {
            id: non_empty(self.id),
            name: non_empty(self.name),
            mount_accessor: non_empty(self.mount_accessor),
            canonical_id: non_empty(self.canonical_id).or(non_empty(self.entity_id)),
            entity_id: None,
            ..self
        }
    }
}
