//! From shares or a seal to the keyrings.

use std::collections::BTreeSet;

use base64::Engine;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use conclave_seal::{AutoSeal, Backend, Ciphertext, Seals};
use prost::Message;
use serde::Deserialize;
use zeroize::Zeroizing;

use super::keyring::{Key, Keyring};
use super::shares::{ShareSource, Shares};
use super::storage::Storage;
use super::{Records, archive};
use crate::target::block_on;
use crate::{Error, Fields, ImportError, Result};

/// `core/seal-config` and `core/recovery-config`.
#[derive(Deserialize)]
pub(crate) struct SealConfig {
    #[serde(default, rename = "type")]
    kind: String,
    pub(crate) secret_shares: u8,
    pub(crate) secret_threshold: u8,
}

impl SealConfig {
    /// Reads an unencrypted record.
    pub(super) fn load(storage: &Storage, path: &str) -> Option<Self> {
        serde_json::from_slice(&storage.value(storage.find(path)?).ok()?).ok()
    }

    pub(super) fn is_shamir(&self) -> bool {
        ["", "shamir"].contains(&self.kind.as_str())
    }
}

/// What a seal encrypted.
#[derive(Message)]
pub(super) struct Blob {
    #[prost(bytes = "vec", tag = "1")]
    pub(super) ciphertext: Vec<u8>,
    #[prost(bytes = "vec", tag = "2")]
    pub(super) nonce: Vec<u8>,
    /// In a seal-wrapped value: false if `ciphertext` is the barrier's value itself.
    #[prost(bool, tag = "4")]
    pub(super) is_wrapped: bool,
    #[prost(message, optional, tag = "5")]
    pub(super) key: Option<BlobKey>,
}

#[derive(Clone, Message)]
pub(super) struct BlobKey {
    #[prost(string, tag = "3")]
    pub(super) id: String,
    /// If set, the seal encrypted only this AES-GCM key, which decrypts the blob.
    #[prost(bytes = "vec", tag = "5")]
    pub(super) wrapped: Vec<u8>,
}

/// Opens the root namespace's keyring, and those of other namespaces whose shares are given.
pub(super) fn all(records: &mut Records, source: &mut dyn ShareSource) -> Result<(), ImportError> {
    let mut shares = Shares::new(source);
    let keyring = open_root(records, &mut shares)?;
    records.keyrings.push(keyring);
    let (mut parents, mut seen) = (vec![String::new()], BTreeSet::new());
    while let Some(parent) = parents.pop() {
        // A malformed record is reported when the namespaces are imported.
        for index in records.below(&format!("{parent}core/namespaces/")) {
            let Ok((prefix, path)) = read_namespace(records, index) else { continue };
            if seen.insert(prefix.clone()) {
                let keyring = open_namespace(records, &prefix, &path, &mut shares)?;
                records.keyrings.extend(keyring);
                parents.push(prefix);
            }
        }
    }
    Ok(())
}

fn open_root(records: &Records, shares: &mut Shares<'_>) -> Result<Keyring, ImportError> {
    let config = SealConfig::load(&records.storage, "core/seal-config");
    let config = config.ok_or_else(|| archive::damaged("it has no seal configuration"))?;
    let sealed = SealedKeyring::load(records, "")?;
    let sealed = sealed.ok_or_else(|| archive::damaged("it has no keyring"))?;
    if !config.is_shamir() {
        return sealed.open_with_seal(&config.kind, &records.seals);
    }
    let threshold = usize::from(config.secret_threshold);
    shares.find_key("", &config, |key| sealed.open_with_key(key))?.map_err(|given| {
        ImportError::new(if given < threshold {
            format!(
                "the snapshot needs {threshold} different unseal shares, and {given} were given; \
                 give them in base64 or hex, after decrypting any PGP"
            )
        } else {
            "these shares do not unseal the snapshot; give the unseal shares that Vault had when \
             the snapshot was saved"
                .to_owned()
        })
    })
}

/// The storage prefix and the path of a namespace.
fn read_namespace(records: &Records, index: usize) -> Result<(String, String)> {
    let namespace = Fields::parse(&records.value(index)?, None)?;
    Ok((format!("namespaces/{}/", namespace.text("uuid")?), namespace.text("path")?))
}

fn open_namespace(
    records: &Records,
    prefix: &str,
    path: &str,
    shares: &mut Shares<'_>,
) -> Result<Option<Keyring>, ImportError> {
    let config = records.find(&format!("{prefix}core/seal-config"));
    let config = config.and_then(|index| serde_json::from_slice(&records.value(index).ok()?).ok());
    let (Some(config), Some(sealed)) = (config, SealedKeyring::load(records, prefix)?) else {
        return Ok(None);
    };
    Ok(shares.find_key(path, &config, |key| sealed.open_with_key(key))?.ok())
}

/// An encrypted keyring, with its encrypted root key.
struct SealedKeyring {
    path: String,
    value: Vec<u8>,
    /// `None` if Vault was initialized before 1.3 and never rekeyed: the shares are the root key's.
    root_key: Option<Blob>,
}

impl SealedKeyring {
    fn load(records: &Records, prefix: &str) -> Result<Option<Self>, ImportError> {
        let read = |path: &str| records.find(path).map(|index| stored(records, index)).transpose();
        let path = format!("{prefix}core/keyring");
        let Some(value) = read(&path)? else { return Ok(None) };
        let root_key = read(&format!("{prefix}core/hsm/barrier-unseal-keys"))?;
        let root_key = root_key.and_then(|bytes| Blob::decode(bytes.as_slice()).ok());
        Ok(Some(Self { path, value, root_key }))
    }

    /// `key` is what the shares combine into.
    fn open_with_key(&self, key: &[u8]) -> Option<Keyring> {
        match self.root_key.as_ref().and_then(|blob| Key::new(key)?.decrypt("", &blob.ciphertext)) {
            Some(root_keys) => self.open(&root_keys),
            None => Keyring::open(key, &self.path, &self.value),
        }
    }

    fn open_with_seal(&self, kind: &str, seals: &Seals) -> Result<Keyring, ImportError> {
        let kind = conclave_report::printable(kind);
        let blob = self.root_key.as_ref().filter(|_| SEAL_KINDS.contains(&kind.as_str()));
        let refusal =
            |why| ImportError::new(format!("the snapshot has the seal \"{kind}\", {why}"));
        let blob = blob.ok_or_else(|| refusal(UNKNOWN_SEAL))?;
        let has_kind = |seal: &AutoSeal| match seal.backend {
            Backend::Static(_) => kind == "static",
            Backend::Service("pkcs11", _) if kind == "hsm-auto" => true,
            Backend::Service(configured, _) => kind == configured,
        };
        match decrypt(seals, blob).map(|root_keys| self.open(&root_keys?)) {
            Ok(Some(keyring)) => Ok(keyring),
            // The error of another type of seal would mislead.
            _ if !seals.all().iter().any(has_kind) => Err(refusal(MISSING_SEAL)),
            Ok(None) => Err(refusal(WRONG_SEAL)),
            Err(error) => Err(error.into()),
        }
    }

    /// `root_keys` is a JSON list with the root key in base64.
    fn open(&self, root_keys: &[u8]) -> Option<Keyring> {
        let [root_key]: [String; 1] = serde_json::from_slice(root_keys).ok()?;
        Keyring::open(&STANDARD.decode(root_key).ok()?, &self.path, &self.value)
    }
}

/// A record's value as the barrier wrote it. A seal-wrapped one is a [`Blob`] followed by `s`.
pub(super) fn stored(records: &Records, index: usize) -> Result<Vec<u8>> {
    let unreadable = |error| Error::Fatal(format!("cannot read a temporary file: {error}"));
    let value = records.storage.value(index).map_err(unreadable)?;
    let blob = match value.as_slice() {
        [0x0a, .., b's'] => Blob::decode(&value[..value.len() - 1]).ok(),
        _ => None,
    };
    match blob {
        None => Ok(value),
        Some(blob) if !blob.is_wrapped => Ok(blob.ciphertext),
        Some(blob) => {
            let unwrapped = decrypt(&records.seals, &blob)?.map(|value| value.to_vec());
            unwrapped.ok_or_else(|| Error::failed(SEAL_WRAPPED))
        }
    }
}

fn decrypt(seals: &Seals, blob: &Blob) -> Result<Option<Zeroizing<Vec<u8>>>> {
    let BlobKey { id, wrapped } = blob.key.clone().unwrap_or_default();
    let call = |bytes| {
        let ciphertext = Ciphertext { key_id: id, bytes };
        block_on(seals.decrypt_foreign(&ciphertext))
            .map_err(|error| Error::Fatal(error.to_string()))
    };
    let bytes = [blob.nonce.as_slice(), &blob.ciphertext].concat();
    if wrapped.is_empty() {
        return call(bytes);
    }
    // Older Azure seals store the wrapped key as the service's base64.
    let key = call(URL_SAFE_NO_PAD.decode(&wrapped).unwrap_or(wrapped))?;
    Ok(key.and_then(|key| Key::new(&key)?.decrypt("", &bytes)))
}

/// `hsm-auto` is the former name of `pkcs11`.
const SEAL_KINDS: [&str; 7] =
    ["awskms", "azurekeyvault", "gcpckms", "hsm-auto", "pkcs11", "static", "transit"];
const UNKNOWN_SEAL: &str =
    "which cannot be opened here; migrate a copy of Vault to Shamir shares first";
const MISSING_SEAL: &str = "which recovery shares do not replace; pass a file with Vault's `seal` \
                            block as --vault-config";
const WRONG_SEAL: &str = "and no configured seal has its key; the `seal` block in --vault-config \
                          must name the key that Vault used, and its old versions must decrypt";
const SEAL_WRAPPED: &str = "a record is seal-wrapped, and no configured seal has its key; pass \
                            Vault's configuration with --vault-config";
