//! The metadata that an auth method reported at an alias's last login.
//!
//! This row is not a condition of a login's commit, so concurrent logins do not conflict.

use std::collections::BTreeMap;

use conclave_barrier::{Path, Transaction};
use conclave_records::{errors, rows};
use prost::Message;

use crate::Error;
use crate::record::AliasRecord;
use crate::table::ENTITY_ALIASES;

/// The stored metadata of an alias. Tags are never reused.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct AliasMetadata {
    /// The metadata as the auth method reported it.
    #[prost(btree_map = "string, string", tag = "1")]
    pub metadata: BTreeMap<String, String>,
    /// When the metadata last changed.
    #[prost(uint64, tag = "2")]
    pub updated_ms: u64,
}

/// Reads an alias's metadata.
pub fn load(tx: &mut Transaction, alias_id: &str) -> Result<AliasMetadata, Error> {
    Ok(rows::read(tx, &row(alias_id))?.unwrap_or_default())
}

/// Deletes an alias's metadata.
pub fn delete(tx: &mut Transaction, alias_id: &str) -> Result<(), Error> {
    tx.delete(&row(alias_id)).map_err(errors::from_barrier)
}

/// Deletes an entity alias with its metadata.
pub fn remove_alias(tx: &mut Transaction, alias: &AliasRecord) -> Result<(), Error> {
    delete(tx, &alias.id)?;
    ENTITY_ALIASES.remove(tx, alias)
}

/// The row of an alias's metadata.
pub fn row(alias_id: &str) -> Path {
    rows::identity(&["told", alias_id])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn golden_layout() {
        let metadata = BTreeMap::from([("k".to_owned(), "v".to_owned())]);
        let record = AliasMetadata { metadata, updated_ms: 1 };
        assert_eq!(hex::encode(record.encode_to_vec()), "0a060a016b1201761001");
    }
}
