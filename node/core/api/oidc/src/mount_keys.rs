//! The keys that mounts have chosen for their workload identity tokens, with `identity_token_key`.

use std::collections::BTreeMap;

use conclave_barrier::Transaction;
use conclave_kernel::{Error, rows};
use prost::Message;

use crate::signing_key::KeyRecord;
use crate::store;

const ROW: &str = "mount-keys";

/// Tags are never reused.
#[derive(Clone, PartialEq, Eq, Message)]
struct MountKeysRecord {
    #[prost(btree_map = "string, string", tag = "1")]
    keys: BTreeMap<String, String>,
}

/// The names of the chosen keys, by mount accessor.
pub fn mount_keys(tx: &mut Transaction) -> Result<BTreeMap<String, String>, Error> {
    let record: Option<MountKeysRecord> = rows::read(tx, &rows::oidc(&[ROW]))?;
    Ok(record.unwrap_or_default().keys)
}

/// Chooses a mount's key, which must exist. An empty name selects the default key.
pub fn set_mount_key(tx: &mut Transaction, accessor: &str, name: &str) -> Result<(), Error> {
    let mut keys = mount_keys(tx)?;
    if keys.get(accessor).map_or("", String::as_str) == name {
        return Ok(());
    }
    if name.is_empty() {
        keys.remove(accessor);
    } else if store::check_name(name).is_ok() && store::exists::<KeyRecord>(tx, name)? {
        keys.insert(accessor.to_owned(), name.to_owned());
    } else {
        return Err(Error::invalid(
            "the key in 'identity_token_key' does not exist; create it in 'identity/oidc/key'",
        ));
    }
    rows::write(tx, &rows::oidc(&[ROW]), &MountKeysRecord { keys })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn golden_layout() {
        let record = MountKeysRecord { keys: [("a".into(), "k".into())].into() };
        assert_eq!(hex::encode(record.encode_to_vec()), "0a060a016112016b");
    }
}
