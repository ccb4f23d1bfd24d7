//! What an auth method tells of a name at each login: the last one's words.
//!
//! They stand in a row of their own, which a login writes without relying on what was there. So of logins
//! of one name that come at once with different words, as those of machines that share a role do, all go
//! through, and the last one counts.

use std::collections::BTreeMap;

use conclave_barrier::{Path, Transaction};
use prost::Message;

use super::record::AliasRecord;
use super::shelf::{ENTITY_ALIASES, read};
use crate::{Core, Error, errors, rows};

/// Tags are never reused.
#[derive(Clone, PartialEq, Eq, Message)]
pub(super) struct ToldRecord {
    #[prost(btree_map = "string, string", tag = "1")]
    pub(super) metadata: BTreeMap<String, String>,
    #[prost(uint64, tag = "2")]
    pub(super) told_ms: u64,
}

/// What was told of an alias last.
pub(super) fn load(tx: &mut Transaction, alias_id: &str) -> Result<ToldRecord, Error> {
    Ok(read(tx, &row(alias_id))?.unwrap_or_default())
}

/// Keeps what is told now. Tells whether that is new.
pub(super) fn tell(
    core: &Core,
    tx: &mut Transaction,
    alias_id: &str,
    metadata: &BTreeMap<String, String>,
    now_ms: u64,
) -> Result<bool, Error> {
    // What a transaction reads it relies on, so another one looks.
    let mut aside = core.barrier.transaction(tx.view().clone());
    core.enter(&mut aside, tx.namespace())?;
    if load(&mut aside, alias_id)?.metadata == *metadata {
        return Ok(false);
    }
    let told = ToldRecord { metadata: metadata.clone(), told_ms: now_ms };
    tx.put(&row(alias_id), told.encode_to_vec().into()).map_err(errors::from_barrier)?;
    Ok(true)
}

/// Takes away what was told of an alias.
pub(super) fn forget(tx: &mut Transaction, alias_id: &str) -> Result<(), Error> {
    tx.delete(&row(alias_id)).map_err(errors::from_barrier)
}

/// Takes an entity's alias away, and with it what was told of it.
pub(super) fn remove_alias(tx: &mut Transaction, alias: &AliasRecord) -> Result<(), Error> {
    forget(tx, &alias.id)?;
    ENTITY_ALIASES.remove(tx, alias)
}

fn row(alias_id: &str) -> Path {
    rows::identity(&["told", alias_id])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn golden_layout() {
        let metadata = BTreeMap::from([("k".to_owned(), "v".to_owned())]);
        let told = ToldRecord { metadata, told_ms: 1 };
        assert_eq!(hex::encode(told.encode_to_vec()), "0a060a016b1201761001");
    }
}
