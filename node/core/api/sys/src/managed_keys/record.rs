//! The stored registration of a managed key.

use std::collections::BTreeMap;

use conclave_barrier::{MountId, Path, Transaction};
use conclave_kernel::errors::from_barrier;
use conclave_kernel::{Error, rows};
use conclave_mount::internal::managed_keys::{Binding, DeviceKey, Usage};
use conclave_x509::{Algorithm, Hash};
use prost::Message;
use zeroize::Zeroize;

/// Tags are never reused.
#[derive(Clone, PartialEq, Message)]
#[prost(skip_debug)]
pub(crate) struct KeyRecord {
    #[prost(string, tag = "1")]
    pub(super) name: String,
    /// A UUID.
    #[prost(string, tag = "2")]
    pub(crate) id: String,
    /// The type of its device, such as `pkcs11`.
    #[prost(string, tag = "3")]
    pub(super) kind: String,
    /// The fields of that type which are set, including PINs and credentials.
    #[prost(btree_map = "string, string", tag = "4")]
    pub(super) fields: BTreeMap<String, String>,
    /// Random, and new with each write, so that every node then makes a new client.
    #[prost(string, tag = "5")]
    pub(super) write_id: String,
    #[prost(string, repeated, tag = "6")]
    pub(super) usages: Vec<String>,
    #[prost(bool, tag = "7")]
    pub(super) any_mount: bool,
    #[prost(bool, tag = "8")]
    pub(super) allow_generate_key: bool,
    #[prost(bool, tag = "9")]
    pub(super) allow_replace_key: bool,
    #[prost(bool, tag = "10")]
    pub(super) allow_store_key: bool,
    /// Absent until the device has responded.
    #[prost(message, optional, tag = "11")]
    pub(super) pin: Option<Pin>,
    /// Accessors, which follow a mount that moves. If there are any, they alone decide which mounts may use it.
    #[prost(string, repeated, tag = "12")]
    pub(super) allowed_mounts: Vec<String>,
}

/// What identifies the key on its device. Tags are never reused.
#[derive(Clone, PartialEq, Message)]
pub(super) struct Pin {
    #[prost(message, required, tag = "1")]
    pub(super) binding: Binding,
    #[prost(string, tag = "2")]
    pub(super) version: String,
    /// A position in [`ALGORITHMS`].
    #[prost(uint32, optional, tag = "3")]
    only_algorithm: Option<u32>,
}

impl KeyRecord {
    pub(super) fn load(tx: &mut Transaction, name: &str) -> Result<Option<Self>, Error> {
        if !is_name(name) {
            return Ok(None);
        }
        rows::read(tx, &row(Some(name)))
    }

    pub(super) fn names(tx: &mut Transaction) -> Result<Vec<String>, Error> {
        Ok(tx.list(&row(None), None, usize::MAX).map_err(from_barrier)?.names)
    }

    /// The keys of the transaction's namespace, by name.
    pub(crate) fn all(tx: &mut Transaction) -> Result<Vec<Self>, Error> {
        Self::names(tx)?.iter().filter_map(|name| Self::load(tx, name).transpose()).collect()
    }

    pub(super) fn store(&self, tx: &mut Transaction) -> Result<(), Error> {
        rows::write(tx, &row(Some(&self.name)), self)
    }

    pub(super) fn delete(&self, tx: &mut Transaction) -> Result<(), Error> {
        tx.delete(&row(Some(&self.name))).map_err(from_barrier)
    }

    /// The API path that manages it.
    pub(crate) fn path(&self) -> String {
        format!("sys/managed-keys/{}/{}", self.kind, self.name)
    }

    /// Whether an entry of `allowed_managed_keys` means this key.
    pub(crate) fn is_named(&self, entry: &str) -> bool {
        self.name == entry || self.id.eq_ignore_ascii_case(entry)
    }

    /// Without `usages`, a key may do whatever its type can.
    pub(super) fn allowed_usages(&self) -> Vec<Usage> {
        let is_listed = |usage: &Usage| self.usages.iter().any(|name| name == usage.name());
        Usage::ALL.into_iter().filter(|usage| self.usages.is_empty() || is_listed(usage)).collect()
    }
}

impl Drop for KeyRecord {
    fn drop(&mut self) {
        self.fields.values_mut().for_each(Zeroize::zeroize);
    }
}

impl Pin {
    pub(super) fn new(binding: Binding, key: DeviceKey) -> Self {
        let position = ALGORITHMS.iter().position(|known| Some(*known) == key.only_algorithm);
        Self { binding, version: key.version, only_algorithm: position.map(|index| index as u32) }
    }

    pub(super) fn device_key(&self) -> DeviceKey {
        DeviceKey {
            public_key: self.binding.public_key(),
            version: self.version.clone(),
            only_algorithm: self
                .only_algorithm
                .and_then(|index| ALGORITHMS.get(index as usize).copied()),
        }
    }
}

/// A key's row, or the directory of them.
fn row(name: Option<&str>) -> Path {
    let segments = [DIRECTORY].into_iter().chain(name).map(String::from).collect();
    Path { segments, ..rows::of_mount(MountId::CORE) }
}

/// Whether a key can be registered under this name. One that looks like a UUID would match the entry
/// for another key in `allowed_managed_keys`.
pub(super) fn is_name(name: &str) -> bool {
    let is_uuid = name.split('-').map(str::len).eq([8, 4, 4, 4, 12])
        && name.bytes().all(|byte| byte == b'-' || byte.is_ascii_hexdigit());
    (1..=NAME_BYTES_MAX).contains(&name.len())
        && conclave_mount::names::is_generic(name)
        && !is_uuid
}

pub(crate) const DIRECTORY: &str = "managed-keys";
pub(super) const NAME_BYTES_MAX: usize = 128;

/// Positions are stored, so entries are only appended.
const ALGORITHMS: [Algorithm; 10] = [
    Algorithm::Rsa(Hash::Sha256),
    Algorithm::Rsa(Hash::Sha384),
    Algorithm::Rsa(Hash::Sha512),
    Algorithm::RsaPss(Hash::Sha256),
    Algorithm::RsaPss(Hash::Sha384),
    Algorithm::RsaPss(Hash::Sha512),
    Algorithm::Ecdsa(Hash::Sha256),
    Algorithm::Ecdsa(Hash::Sha384),
    Algorithm::Ecdsa(Hash::Sha512),
    Algorithm::Ed25519,
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn golden_layout() {
        let binding =
            Binding { name: "n".into(), id: "i".into(), public_key: vec![1], check_value: vec![2] };
        let only_algorithm = Some(Algorithm::RsaPss(Hash::Sha256));
        let key = DeviceKey { public_key: None, version: "v".into(), only_algorithm };
        let record = KeyRecord {
            name: "n".into(),
            id: "i".into(),
            kind: "k".into(),
            fields: [("f".into(), "g".into())].into(),
            write_id: "w".into(),
            usages: vec!["u".into()],
            any_mount: true,
            allow_generate_key: true,
            allow_replace_key: true,
            allow_store_key: true,
            pin: Some(Pin::new(binding, key.clone())),
            allowed_mounts: vec!["m".into()],
        };
        assert_eq!(
            hex::encode(record.encode_to_vec()),
            "0a016e1201691a016b22060a01661201672a01773201753801400148015001\
             5a130a0c0a016e1201691a0101220102120176180362016d"
        );
        assert_eq!(record.pin.as_ref().map(Pin::device_key), Some(key));
    }
}
