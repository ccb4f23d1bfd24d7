//! Stores entities and groups that another server created, with their IDs and times.
//!
//! The caller must make sure that IDs and index keys are unique, and that no token is in use yet.

use conclave_barrier::Transaction;
use conclave_records::{errors, rows};

use crate::alias_metadata::{self, AliasMetadata};
use crate::{
    AliasRecord, ENTITIES, ENTITY_ALIASES, EntityRecord, Error, GROUP_ALIASES, GROUPS, GroupRecord,
    MERGED,
};

/// Stores an entity. The tokens of its merged entities resolve to it.
pub fn entity(tx: &mut Transaction, entity: &EntityRecord) -> Result<(), Error> {
    for id in &entity.merged_ids {
        let successor = entity.id.clone().into();
        tx.put(&rows::identity(&[MERGED, id]), successor).map_err(errors::from_barrier)?;
    }
    ENTITIES.add(tx, entity)
}

/// Stores an entity alias with the metadata of its last login.
pub fn entity_alias(
    tx: &mut Transaction,
    alias: &AliasRecord,
    login: &AliasMetadata,
) -> Result<(), Error> {
    if !login.metadata.is_empty() {
        rows::write(tx, &alias_metadata::row(&alias.id), login)?;
    }
    ENTITY_ALIASES.add(tx, alias)
}

/// Stores a group without members. [`join`](crate::membership::join) adds them.
pub fn group(
    tx: &mut Transaction,
    group: &GroupRecord,
    alias: Option<&AliasRecord>,
) -> Result<(), Error> {
    if let Some(alias) = alias {
        GROUP_ALIASES.add(tx, alias)?;
    }
    GROUPS.add(tx, group)
}
