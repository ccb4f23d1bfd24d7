//! Vault's Raft snapshot, or the same records from its storage: `bolt`, `consul` or `files`.
//!
//! ```text
//! archive     tar.gz of meta.json, state.bin and SHA256SUMS          archive.rs
//! state.bin   records in path order: a path and an encrypted value   storage.rs
//! root key    encrypted by the seal: key shares or a key service     unseal.rs, shares.rs
//! keyring     encrypted by the root key; its keys encrypt the values keyring.rs
//! ```

mod archive;
mod bolt;
mod compression;
mod consul;
mod files;
mod keyring;
mod origin;
mod shares;
mod storage;
mod unseal;

#[cfg(test)]
pub(crate) mod testing;
#[cfg(test)]
mod tests;

use std::cell::Cell;
use std::fs::File;
use std::io::{self, Read};
use std::ops::Range;
use std::path::Path;

use conclave_seal::Seals;
use zeroize::Zeroizing;

use crate::{Error, ImportError, Result};
use keyring::Keyring;
use storage::Storage;

pub(crate) use compression::decompress;
pub(crate) use keyring::Rotation;
pub use origin::Origin;
pub(crate) use origin::version_numbers;
pub use shares::{SharePrompt, ShareSource};
pub(crate) use unseal::SealConfig;

/// A snapshot whose checksums are verified, and whose values are still encrypted.
pub struct Snapshot {
    storage: Storage,
    origin: Origin,
}

impl Snapshot {
    fn new(format: origin::Format, storage: Storage) -> Self {
        Self { origin: Origin::new(format, &storage), storage }
    }

    /// Like [`read`](Self::read), but `path` may also be the directory of a stopped Vault with file
    /// or Raft storage.
    ///
    /// # Errors
    /// As `read`, or Vault is using the directory.
    pub fn open(path: &Path, scratch: File) -> Result<Self, ImportError> {
        let file = File::open(path).map_err(cannot_open(path))?;
        let metadata = file.metadata().map_err(cannot_open(path))?;
        if metadata.is_dir() {
            let has = |name| path.join(name).try_exists().map_err(cannot_open(&path.join(name)));
            return match (has("vault.db")?, has("core/_keyring")?) {
                (true, false) => Self::open(&path.join("vault.db"), scratch),
                (false, true) => files::read(path, scratch),
                (true, true) => Err(ImportError::new(TWO_STORAGES)),
                (false, false) => Err(ImportError::new(NO_STORAGE)),
            };
        }
        let mut snapshot = match bolt::is_database(&file) {
            true => bolt::read(file, scratch)?,
            false => Self::read(file, scratch)?,
        };
        snapshot.origin.set_modified(metadata.modified().ok().filter(|_| metadata.is_file()));
        Ok(snapshot)
    }

    /// Reads a snapshot or a Consul export to its end. The encrypted values are kept in `scratch`,
    /// an empty file.
    ///
    /// # Errors
    /// It is not a snapshot, is incomplete or damaged, or has an unknown version.
    pub fn read(archive: impl Read, scratch: File) -> Result<Self, ImportError> {
        archive::read(archive, scratch)
    }

    /// Where and when it was saved.
    pub fn origin(&self) -> &Origin {
        &self.origin
    }

    /// The number and threshold of Vault's unseal or recovery shares.
    pub fn key_shares(&self) -> Option<(u8, u8)> {
        let unseal =
            SealConfig::load(&self.storage, "core/seal-config").filter(SealConfig::is_shamir);
        let config = unseal.or_else(|| SealConfig::load(&self.storage, "core/recovery-config"))?;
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
        let mut records = Records {
            may_be_partial: self.origin.may_be_partial(),
            storage: self.storage,
            seals,
            keyrings: Vec::new(),
            last_keyring: Cell::new(0),
        };
        unseal::all(&mut records, shares)?;
        Ok(records)
    }
}

/// The records of an unsealed snapshot, which are decrypted on demand.
pub struct Records {
    /// Whether the input has no checksum or structure that shows a lost record.
    pub(crate) may_be_partial: bool,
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

    /// Fails for what a full disk or an interrupted copy leaves. An encrypted value is never empty.
    pub(crate) fn check_not_empty(&self, index: usize) -> Result {
        if self.storage.has_empty_value(index) {
            return Err(Error::failed(EMPTY));
        }
        Ok(())
    }

    pub(crate) fn value(&self, index: usize) -> Result<Zeroizing<Vec<u8>>> {
        self.check_not_empty(index)?;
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

fn cannot_open(path: &Path) -> impl Fn(io::Error) -> ImportError {
    move |error| {
        let path = conclave_report::printable(&path.to_string_lossy());
        ImportError::new(format!("cannot open {path}: {error}"))
    }
}

const EMPTY: &str =
    "the record is empty; restore its file, or delete that if Vault does not need it";
const NO_STORAGE: &str = "the directory has neither vault.db nor core/_keyring; pass the `path` \
                          of Vault's storage block";
const TWO_STORAGES: &str = "the directory has both Raft and file storage; pass its vault.db, or a \
                            copy of the directory without that file";
