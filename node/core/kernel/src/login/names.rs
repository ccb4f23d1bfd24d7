//! Finds and labels entities by their logins, because a login's entity has a generated name.

use conclave_barrier::Transaction;
use conclave_mount::internal::Logins;

use crate::identity::{self, ENTITIES, ENTITY_ALIASES, EntityRecord, alias_metadata, name_key};
use crate::{Error, Kernel};

/// Finds an entity by its ID, its name, or else the name of one of its logins.
pub fn find_entity(
    kernel: &Kernel,
    tx: &mut Transaction,
    name: &str,
) -> Result<Option<EntityRecord>, Error> {
    if let Some(entity) = identity::entity(tx, name)?.or(ENTITIES.find(tx, &name_key(name))?) {
        return Ok(Some(entity));
    }
    let mut owners = Vec::new();
    for mount in kernel.mounts.at(tx)?.mounts().filter(|mount| mount.is_auth()) {
        owners.extend(ENTITY_ALIASES.named(tx, &mount.accessor, name)?.map(|alias| alias.owner_id));
    }
    owners.sort_unstable();
    owners.dedup();
    match owners.as_slice() {
        [] => Ok(None),
        [id] => identity::entity(tx, id),
        ids => Err(Error::invalid(format!(
            "several entities log in with this name; specify one of {}",
            ids.join(", ")
        ))),
    }
}

/// The user or AppRole of an entity's first login; empty if it is unknown.
pub fn login_name(
    kernel: &Kernel,
    tx: &mut Transaction,
    entity: &EntityRecord,
) -> Result<String, Error> {
    let id = entity.alias_ids.first().map_or("", String::as_str);
    let Some(alias) = ENTITY_ALIASES.load(tx, id)? else { return Ok(String::new()) };
    let table = kernel.mounts.at(tx)?;
    let is_credential = |(path, _): (&str, &str)| {
        table.get(path).is_some_and(|it| kernel.engines.facts(it).logins == Logins::SecretIds)
    };
    Ok(match table.by_accessor(&alias.accessor).is_none_or(is_credential) {
        true => alias_metadata::load(tx, id)?.metadata.remove("role_name").unwrap_or_default(),
        false => alias.name,
    })
}
