//! Mount settings that few requests need. They are kept out of the mount table, in one row.

use std::collections::BTreeMap;

use conclave_barrier::Transaction;
use conclave_kernel::{Error, rows};
use prost::Message;

/// The size limit of each list, as for those in the mount table.
const LIST_BYTES_MAX: usize = 2048;

/// One mount's settings. Tags are never reused.
#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct Extras {
    #[prost(bool, tag = "1")]
    pub(crate) external_entropy_access: bool,
    #[prost(string, repeated, tag = "2")]
    pub(crate) allowed_managed_keys: Vec<String>,
    #[prost(string, repeated, tag = "3")]
    pub(crate) delegated_auth_accessors: Vec<String>,
    #[prost(bool, tag = "4")]
    pub(crate) trim_request_trailing_slashes: bool,
    /// Stored by `conclave-oidc`, not in this row.
    #[prost(string, tag = "5")]
    pub(crate) identity_token_key: String,
}

/// The settings of a namespace's mounts, by accessor. Tags are never reused.
#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct ExtrasTable {
    #[prost(btree_map = "string, message", tag = "1")]
    mounts: BTreeMap<String, Extras>,
}

impl ExtrasTable {
    pub(crate) fn load(tx: &mut Transaction) -> Result<Self, Error> {
        let mut table = Self::stored(tx)?;
        for (accessor, key) in conclave_oidc::mount_keys(tx)? {
            table.mounts.entry(accessor).or_default().identity_token_key = key;
        }
        Ok(table)
    }

    pub(crate) fn of(&self, accessor: &str) -> Extras {
        self.mounts.get(accessor).cloned().unwrap_or_default()
    }

    fn stored(tx: &mut Transaction) -> Result<Self, Error> {
        Ok(rows::read(tx, &rows::mount_extras())?.unwrap_or_default())
    }
}

/// The names and IDs of the managed keys that a mount may use.
pub(crate) fn allowed_managed_keys(
    tx: &mut Transaction,
    accessor: &str,
) -> Result<Vec<String>, Error> {
    Ok(ExtrasTable::stored(tx)?.of(accessor).allowed_managed_keys)
}

impl Extras {
    /// Replaces a mount's settings. Default settings are not stored.
    pub(crate) fn store(mut self, tx: &mut Transaction, accessor: &str) -> Result<(), Error> {
        for (field, list) in [
            ("allowed_managed_keys", &self.allowed_managed_keys),
            ("delegated_auth_accessors", &self.delegated_auth_accessors),
        ] {
            if list.iter().map(String::len).sum::<usize>() > LIST_BYTES_MAX {
                return Err(Error::invalid(format!(
                    "'{field}' of the mount exceeds {LIST_BYTES_MAX} bytes; shorten it"
                )));
            }
        }
        conclave_oidc::set_mount_key(tx, accessor, &std::mem::take(&mut self.identity_token_key))?;
        let mut table = ExtrasTable::stored(tx)?;
        if table.of(accessor) == self {
            return Ok(());
        }
        table.mounts.insert(accessor.to_owned(), self);
        table.mounts.retain(|_, extras| *extras != Self::default());
        rows::write(tx, &rows::mount_extras(), &table)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn golden_layout() {
        let extras = Extras {
            external_entropy_access: true,
            allowed_managed_keys: vec!["k".into()],
            delegated_auth_accessors: vec!["d".into()],
            trim_request_trailing_slashes: true,
            identity_token_key: String::new(),
        };
        let table = ExtrasTable { mounts: [("a".into(), extras)].into() };
        assert_eq!(hex::encode(table.encode_to_vec()), "0a0f0a0161120a080112016b1a01642001");
    }
}
