//! The keys of Vault's barrier, and the format of the values that they encrypt.
//!
//! ```text
//! term 4, big-endian │ version 1 │ nonce 12 │ AES-GCM ciphertext and tag
//! ```
//!
//! In version 2, the value's path is the associated data. Version 1 has none.

use std::collections::BTreeMap;

use aws_lc_rs::aead::{AES_128_GCM, AES_256_GCM, Aad, LessSafeKey, Nonce, UnboundKey};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde::Deserialize;
use zeroize::Zeroizing;

pub(super) struct Keyring {
    /// By term.
    keys: BTreeMap<u32, Key>,
    pub(super) rotation: Rotation,
}

/// When Vault adds a key to its keyring.
#[derive(Clone, Copy, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(crate) struct Rotation {
    pub(crate) disabled: bool,
    pub(crate) max_operations: u64,
    /// In nanoseconds.
    pub(crate) interval: u64,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct StoredKeyring {
    keys: Vec<StoredKey>,
    #[serde(default)]
    rotation_config: Rotation,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct StoredKey {
    term: u32,
    value: String,
}

impl Keyring {
    /// Decrypts the keyring that is stored at `path`. `None` if `root_key` is wrong.
    pub(super) fn open(root_key: &[u8], path: &str, value: &[u8]) -> Option<Self> {
        let json = Key::new(root_key)?.decrypt_value(path, value)?;
        let StoredKeyring { keys, rotation_config } = serde_json::from_slice(&json).ok()?;
        let parse = |key: StoredKey| Some((key.term, Key::new(&STANDARD.decode(key.value).ok()?)?));
        Some(Self { keys: keys.into_iter().filter_map(parse).collect(), rotation: rotation_config })
    }

    pub(super) fn decrypt(&self, path: &str, value: &[u8]) -> Option<Zeroizing<Vec<u8>>> {
        self.keys.get(&u32::from_be_bytes(*value.first_chunk()?))?.decrypt_value(path, value)
    }
}

/// An AES-GCM key.
pub(super) struct Key(LessSafeKey);

impl Key {
    pub(super) fn new(bytes: &[u8]) -> Option<Self> {
        let algorithm = if bytes.len() == 16 { &AES_128_GCM } else { &AES_256_GCM };
        UnboundKey::new(algorithm, bytes).ok().map(LessSafeKey::new).map(Self)
    }

    /// Decrypts a nonce followed by a ciphertext.
    pub(super) fn decrypt(&self, associated: &str, bytes: &[u8]) -> Option<Zeroizing<Vec<u8>>> {
        let (nonce, ciphertext) = bytes.split_first_chunk()?;
        let (nonce, associated) = (Nonce::assume_unique_for_key(*nonce), Aad::from(associated));
        let mut buffer = Zeroizing::new(ciphertext.to_vec());
        let length = self.0.open_in_place(nonce, associated, &mut buffer).ok()?.len();
        buffer.truncate(length);
        Some(buffer)
    }

    fn decrypt_value(&self, path: &str, value: &[u8]) -> Option<Zeroizing<Vec<u8>>> {
        match value.get(4..)? {
            [1, bytes @ ..] => self.decrypt("", bytes),
            [2, bytes @ ..] => self.decrypt(path, bytes),
            _ => None,
        }
    }
}
