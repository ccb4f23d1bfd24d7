//! From a login to the entity behind it.

use std::collections::BTreeSet;

use conclave_barrier::Transaction;
use conclave_mount::Login;

use super::holder::{Holder, entity, untold_holder};
use super::membership::{self, Member};
use super::record::{AliasRecord, EntityRecord, GroupRecord};
use super::shelf::{ENTITIES, ENTITY_ALIASES, GROUP_ALIASES, GROUPS, alias_key};
use super::{checks, make_id, told};
use crate::{Core, Error, errors, policies};

/// Who logs in: whom the mount's alias of that name belongs to, made now where nobody has it. Part of
/// the login's own entry, and no write where nothing changed.
///
/// An entity that is made here had no rights before, so nobody's have changed. The groups of one that was
/// there may change the rights of its other tokens; what is told of it does so where a policy asks for it.
pub(crate) fn log_in(
    core: &Core,
    tx: &mut Transaction,
    accessor: &str,
    login: &Login,
    now_ms: u64,
) -> Result<Option<Holder>, Error> {
    if login.alias.is_empty() {
        return Ok(None);
    }
    checks::alias_name(&login.alias)?;
    let (id, changed) = match ENTITY_ALIASES.find(tx, &alias_key(accessor, &login.alias))? {
        Some(alias) => {
            let known = entity(tx, &alias.owner_id)?;
            let known =
                known.ok_or_else(|| Error::internal("an alias refers to a missing entity"))?;
            if known.disabled {
                return Err(errors::permission_denied());
            }
            let told = told::tell(core, tx, &alias.id, &login.metadata, now_ms)?;
            let changed = told && policies::depend_on_logins(tx)?;
            (known.id.clone(), changed | refresh_groups(tx, &known.id, accessor, &login.groups)?)
        }
        None => {
            let id = meet(core, tx, accessor, login, now_ms)?;
            refresh_groups(tx, &id, accessor, &login.groups)?;
            (id, false)
        }
    };
    if changed {
        policies::touch(tx)?;
    }
    untold_holder(tx, &id)
}

/// Updates an entity's external groups when one of its tokens is renewed.
pub(crate) fn renew_groups(
    tx: &mut Transaction,
    entity_id: &str,
    accessor: &str,
    groups: &[String],
) -> Result<(), Error> {
    if let Some(entity) = entity(tx, entity_id)?
        && refresh_groups(tx, &entity.id, accessor, groups)?
    {
        policies::touch(tx)?;
    }
    Ok(())
}

/// Makes an entity for a name that was never seen.
fn meet(
    core: &Core,
    tx: &mut Transaction,
    accessor: &str,
    login: &Login,
    now_ms: u64,
) -> Result<String, Error> {
    let (id, alias_id) = (make_id(&core.ports), make_id(&core.ports));
    told::tell(core, tx, &alias_id, &login.metadata, now_ms)?;
    let alias = AliasRecord {
        id: alias_id.clone(),
        name: login.alias.clone(),
        accessor: accessor.to_owned(),
        owner_id: id.clone(),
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

/// Puts an entity into the external groups that the method names, and takes it out of those of the
/// same mount that it does not name any more. Tells whether anything changed.
pub(super) fn refresh_groups(
    tx: &mut Transaction,
    entity_id: &str,
    accessor: &str,
    named: &[String],
) -> Result<bool, Error> {
    let mut wanted = Vec::new();
    for name in named {
        let Some(alias) = GROUP_ALIASES.find(tx, &alias_key(accessor, name))? else { continue };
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
