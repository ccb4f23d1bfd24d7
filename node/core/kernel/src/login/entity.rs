//! Finds or creates the entity of a login, and updates its external groups.

use std::collections::{BTreeMap, BTreeSet};

use conclave_barrier::Transaction;
use conclave_mount::Login;

use crate::identity::alias_metadata::{AliasMetadata, load, row};
use crate::identity::membership::{self, Member};
use crate::identity::{
    AliasRecord, ENTITIES, ENTITY_ALIASES, EntityRecord, GROUP_ALIASES, GROUPS, GroupRecord,
    Identity, alias_name, entity, resolve_without_metadata, validate,
};
use crate::ids::make_id;
use crate::{Error, Kernel, errors, policy_store, rows};

/// Finds or creates the entity of a login's alias. It writes only what changed, and invalidates
/// cached ACLs only if existing tokens are affected.
pub fn resolve_entity(
    kernel: &Kernel,
    tx: &mut Transaction,
    accessor: &str,
    login: &Login,
    now_ms: u64,
) -> Result<Option<Identity>, Error> {
    Ok(resolve_with_custom_metadata(kernel, tx, accessor, login, BTreeMap::new(), now_ms)?.0)
}

/// Like [`resolve_entity`], and also returns whether the entity is new. An alias that it creates
/// gets `custom_metadata`.
pub(super) fn resolve_with_custom_metadata(
    kernel: &Kernel,
    tx: &mut Transaction,
    accessor: &str,
    login: &Login,
    custom_metadata: BTreeMap<String, String>,
    now_ms: u64,
) -> Result<(Option<Identity>, bool), Error> {
    if login.alias.is_empty() {
        return Ok((None, false));
    }
    validate::alias_name(&login.alias)?;
    let alias = ENTITY_ALIASES.named_or_free(tx, accessor, &login.alias)?;
    let (id, changed) = match &alias {
        Some(alias) => {
            let known = entity(tx, &alias.owner_id)?;
            let known =
                known.ok_or_else(|| Error::internal("an alias refers to a missing entity"))?;
            if known.disabled {
                return Err(errors::permission_denied());
            }
            let is_updated = store_metadata(kernel, tx, &alias.id, &login.metadata, now_ms)?;
            let changed = is_updated && policy_store::depend_on_logins(tx)?;
            (known.id.clone(), changed | refresh_groups(tx, &known.id, accessor, &login.groups)?)
        }
        None => {
            alias_name::check_new(&login.alias)?;
            let id = create_entity(kernel, tx, accessor, login, custom_metadata, now_ms)?;
            refresh_groups(tx, &id, accessor, &login.groups)?;
            (id, false)
        }
    };
    if changed {
        policy_store::invalidate_acls(tx)?;
    }
    Ok((resolve_without_metadata(tx, &id)?, alias.is_none()))
}

/// Updates an entity's external groups when one of its tokens is renewed.
pub(super) fn renew_groups(
    tx: &mut Transaction,
    entity_id: &str,
    accessor: &str,
    groups: &[String],
) -> Result<(), Error> {
    if let Some(entity) = entity(tx, entity_id)?
        && refresh_groups(tx, &entity.id, accessor, groups)?
    {
        policy_store::invalidate_acls(tx)?;
    }
    Ok(())
}

fn create_entity(
    kernel: &Kernel,
    tx: &mut Transaction,
    accessor: &str,
    login: &Login,
    custom_metadata: BTreeMap<String, String>,
    now_ms: u64,
) -> Result<String, Error> {
    let (id, alias_id) = (make_id(&kernel.ports), make_id(&kernel.ports));
    store_metadata(kernel, tx, &alias_id, &login.metadata, now_ms)?;
    let alias = AliasRecord {
        id: alias_id.clone(),
        name: login.alias.clone(),
        accessor: accessor.to_owned(),
        owner_id: id.clone(),
        custom_metadata,
        created_ms: now_ms,
        updated_ms: now_ms,
        ..AliasRecord::default()
    };
    ENTITY_ALIASES.add(tx, &alias)?;
    let entity = EntityRecord {
        name: format!("entity_{id}"),
        alias_ids: vec![alias_id],
        created_ms: now_ms,
        updated_ms: now_ms,
        id,
        ..EntityRecord::default()
    };
    ENTITIES.add(tx, &entity)?;
    Ok(entity.id)
}

/// Sets an entity's external groups for one mount. Returns whether they changed.
pub fn refresh_groups(
    tx: &mut Transaction,
    entity_id: &str,
    accessor: &str,
    named: &[String],
) -> Result<bool, Error> {
    let mut wanted = Vec::new();
    for name in named {
        let Some(alias) = GROUP_ALIASES.named(tx, accessor, name)? else { continue };
        wanted.extend(GROUPS.load(tx, &alias.owner_id)?);
    }
    let wanted_ids: BTreeSet<&String> = wanted.iter().map(|group| &group.id).collect();
    let now = membership::direct(tx, entity_id)?;
    let mut changed = false;
    for group in now.iter().filter(|group| group.external && !wanted_ids.contains(&group.id)) {
        if is_of_mount(tx, group, accessor)? {
            membership::leave(tx, group, Member::Entity, entity_id)?;
            changed = true;
        }
    }
    for group in wanted.iter().filter(|group| now.iter().all(|known| known.id != group.id)) {
        membership::join(tx, group, Member::Entity, entity_id)?;
        changed = true;
    }
    Ok(changed)
}

fn is_of_mount(tx: &mut Transaction, group: &GroupRecord, accessor: &str) -> Result<bool, Error> {
    let alias = GROUP_ALIASES.load(tx, &group.alias_id)?;
    Ok(alias.is_none_or(|alias| alias.accessor == accessor))
}

/// Stores the login's alias metadata, and returns whether it changed.
fn store_metadata(
    kernel: &Kernel,
    tx: &mut Transaction,
    alias_id: &str,
    metadata: &BTreeMap<String, String>,
    now_ms: u64,
) -> Result<bool, Error> {
    // Read in a separate transaction, so that the row is not a condition of the commit.
    let mut aside = kernel.barrier.transaction(tx.view().clone());
    kernel.enter(&mut aside, tx.namespace())?;
    if load(&mut aside, alias_id)?.metadata == *metadata {
        return Ok(false);
    }
    let record = AliasMetadata { metadata: metadata.clone(), updated_ms: now_ms };
    rows::write(tx, &row(alias_id), &record)?;
    Ok(true)
}
