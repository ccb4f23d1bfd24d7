//! Converts the records of a plugin's mount in a Vault snapshot. No plugin needs to run.

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine as _};
use bytes::Bytes;
use conclave_kernel::{Error, plugins};
use conclave_mount::Storage;
use prost::Message;
use ring::digest::{SHA256, digest};
use serde_json::Value;

use crate::{keys, token_id, wire};

/// The row with the backend UUID, if that is not the mount's ID.
pub(crate) const UUID_ROW: &str = "uuid";

/// Stores one of the plugin's keys.
///
/// # Errors
/// The value is too large, or the key too deep.
pub fn put(rows: &mut dyn Storage, key: &str, value: Bytes) -> Result<(), Error> {
    Ok(rows.put(&keys::row(key), value)?)
}

/// Keeps the mount's `backend_aware_uuid`, which some plugins use in their keys.
///
/// # Errors
/// As a write.
pub fn set_backend_uuid(rows: &mut dyn Storage, uuid: &str) -> Result<(), Error> {
    Ok(rows.put(UUID_ROW, uuid.to_owned().into())?)
}

/// Keeps the mount's `uuid`, so that the plugin recognizes the tokens that it has seen in Vault.
///
/// # Errors
/// As a write.
pub fn set_mount_uuid(rows: &mut dyn Storage, uuid: &str) -> Result<(), Error> {
    Ok(rows.put(token_id::SALT_ROW, uuid.to_owned().into())?)
}

/// The private data of a lease, given its secret's `internal_data` and its response's `data`.
///
/// # Errors
/// They exceed one row.
pub fn lease_private(
    rows: &mut dyn Storage,
    lease_id: &str,
    internal_data: &Value,
    data: &Value,
) -> Result<Bytes, Error> {
    let secret = wire::Secret { internal: internal_data.to_string().into(), ..Default::default() };
    let stored = wire::StoredLease { secret: Some(secret), data: data.to_string().into() };
    let name = BASE64_URL_SAFE_NO_PAD.encode(digest(&SHA256, lease_id.as_bytes()));
    plugins::store_private(rows, &name, stored.encode_to_vec().into())
}

/// The private data of a login's token.
pub fn login_private(internal_data: &Value, alias: &str, group_aliases: &[String]) -> Bytes {
    let named = |name: &str| wire::Alias { name: name.to_owned(), ..Default::default() };
    let auth = wire::Auth {
        internal: internal_data.to_string().into(),
        alias: Some(named(alias)),
        groups: group_aliases.iter().map(|name| named(name)).collect(),
        ..Default::default()
    };
    auth.encode_to_vec().into()
}

#[cfg(test)]
mod tests {
    use conclave_mount::testing::MemoryStorage;
    use serde_json::json;

    use super::*;

    #[test]
    fn golden_layouts() {
        let rows = &mut MemoryStorage::default();
        set_mount_uuid(rows, "u").unwrap();
        assert_eq!(rows.get("salt").unwrap().unwrap().value, "u");
        let small = lease_private(rows, "", &json!({}), &Value::Null).unwrap();
        assert_eq!(&small[..], b"\x0a\x04\x12\x02{}\x12\x04null");
        let large = lease_private(rows, "", &json!("x".repeat(5000)), &Value::Null).unwrap();
        assert_eq!(&large[..], b"\0leases/47DEQpj8HBSa-_TImW-5JCeuQeRkm5NMpJWZG3hSuFU");
        let login = login_private(&json!({}), "a", &["g".into()]);
        assert_eq!(&login[..], b"\x12\x02{}\x5a\x03\x1a\x01a\x62\x03\x1a\x01g");
    }
}
