//! Vault's Raft snapshot.
//!
//! ```text
//! archive     tar.gz of meta.json, state.bin and SHA256SUMS          archive.rs
//! state.bin   records in path order: a path and an encrypted value   storage.rs
//! root key    encrypted by the seal: key shares or a key service     unseal.rs, shares.rs
//! keyring     encrypted by the root key; its keys encrypt the values keyring.rs
//! ```

mod archive;
mod compression;
mod keyring;
mod shares;
mod storage;
mod unseal;

#[cfg(test)]
pub(crate) mod testing;
#[cfg(test)]
mod tests;

use std::cell::Cell;
use std::fs::File;
use std::io::Read;
use std::ops::Range;

use conclave_seal::Seals;
use zeroize::Zeroizing;

use crate::{Error, ImportError, Result};
use keyring::Keyring;
use storage::Storage;

pub(crate) use compression::decompress;
pub(crate) use keyring::Rotation;
pub use shares::{SharePrompt, ShareSource};
pub(crate) use unseal::SealConfig;

/// A snapshot whose checksums are verified, and whose values are still encrypted.
pub struct Snapshot(Storage);

impl Snapshot {
    /// Reads a snapshot to its end. The encrypted values are kept in `scratch`, an empty file.
    ///
    /// # Errors
    /// It is not a snapshot, is incomplete or damaged, or has an unknown version.
    pub fn read(archive: impl Read, scratch: File) -> Result<Self, ImportError> {
        archive::read(archive, scratch).map(Self)
    }

    /// The number and threshold of Vault's unseal or recovery shares.
    pub fn key_shares(&self) -> Option<(u8, u8)> {
        let unseal = SealConfig::load(&self.0, "core/seal-config").filter(SealConfig::is_shamir);
        let config = unseal.or_else(|| SealConfig::load(&self.0, "core/recovery-config"))?;
        Some((config.secret_shares, config.secret_threshold))
    }

    /// Decrypts the keyring with one of `seals` or with shares, and then those of the namespaces
    /// that have their own. A key service needs this thread to be in a Tokio runtime's context.
    ///
    /// # Errors
    /// The shares or the seals are not the snapshot's.
    pub fn unseal(
        self,
        seals: Seals,
        shares: &mut dyn ShareSource,
    ) -> Result<Records, ImportError> {
        let mut records =
            Records { storage: self.0, seals, keyrings: Vec::new(), last_keyring: Cell::new(0) };
        unseal::all(&mut records, shares)?;
        Ok(records)
    }
}

/// The records of an unsealed snapshot, which are decrypted on demand.
pub struct Records {
    storage: Storage,
    seals: Seals,
    /// The root namespace's comes first.
    keyrings: Vec<Keyring>,
    /// The keyring that decrypted the last value. It is tried first.
    last_keyring: Cell<usize>,
}

impl Records {
    pub(crate) fn len(&self) -> usize {
        self.storage.len()
    }

    pub(crate) fn path(&self, index: usize) -> &str {
        self.storage.path(index)
    }

    pub(crate) fn find(&self, path: &str) -> Option<usize> {
        self.storage.find(path)
    }

    pub(crate) fn below(&self, prefix: &str) -> Range<usize> {
        self.storage.below(prefix)
    }

    pub(crate) fn value(&self, index: usize) -> Result<Zeroizing<Vec<u8>>> {
        self.decrypt(self.path(index), &unseal::stored(self, index)?)
    }

    /// Decrypts a value that is bound to `path`.
    pub(crate) fn decrypt(&self, path: &str, value: &[u8]) -> Result<Zeroizing<Vec<u8>>> {
        let (first, count) = (self.last_keyring.get(), self.keyrings.len());
        for index in (first..count).chain(0..first) {
            if let Some(plaintext) = self.keyrings[index].decrypt(path, value) {
                self.last_keyring.set(index);
                return Ok(plaintext);
            }
        }
        Err(Error::failed("no key of the snapshot decrypts the record"))
    }

    /// The settings of automatic key rotation.
    pub(crate) fn rotation(&self) -> Rotation {
        self.keyrings.first().map(|keyring| keyring.rotation).unwrap_or_default()
    }
}
