//! The stored records of a KV version 2 mount.
//!
//! ```text
//! config                   ConfigRecord
//! names/<path>             SecretRecord: metadata, the data of small versions, and an object ID
//! objects/<id>/<number>    VersionRecord: the data of any other version
//! trash/<path>/<id>        a deleted secret; see `deleted`
//! ```
//!
//! Reading or writing a typical secret therefore touches one row. Versions are stored under an
//! object ID instead of the path, so a move rewrites only the `SecretRecord`.
//!
//! Early releases of format 1 stored every version in its own row. Such versions are treated like
//! those that are too large to be inline. Records are protobuf, and tags are never reused.

use std::collections::BTreeMap;

use bytes::Bytes;
use conclave_mount::{Caller, EngineError, Storage};
use prost::Message;

use super::attribution::{self, Actor, ActorIndex};
use crate::value_limit;

/// The upper limit of `max_versions`. Deleting a secret deletes all its versions in one log entry.
pub(super) const VERSIONS_MAX: u64 = 2_000;

/// The most version data that a [`SecretRecord`] holds inline: ten versions of 350 bytes. Each
/// write rewrites the whole record. With its metadata, it still fits the nearly 4 KiB that the
/// storage engine keeps in one piece.
pub(super) const INLINE_BYTES_MAX: usize = 3_500;

/// A row's overhead in the log entry. Its storage key appears twice, once as a condition.
pub(super) const ROW_BYTES: usize = 350;

const OBJECT_ID_BYTES: usize = 15;

/// The storage directory of the [`SecretRecord`]s.
pub(super) const NAMES: &str = "names";

pub(super) const CONFIG: &str = "config";

/// The mount's settings.
#[derive(Clone, PartialEq, Eq, Message)]
pub(super) struct ConfigRecord {
    /// 0 means the default.
    #[prost(uint64, tag = "1")]
    pub(super) max_versions: u64,
    /// Whether every write must carry `cas`.
    #[prost(bool, tag = "2")]
    pub(super) cas_required: bool,
    /// 0 means that the mount sets no deletion time.
    #[prost(uint64, tag = "3")]
    pub(super) delete_version_after_ms: u64,
    /// Whether every change of metadata must carry `metadata_cas`.
    #[prost(bool, tag = "4")]
    pub(super) metadata_cas_required: bool,
    /// Whether automatic deletion is disabled, overriding each secret's setting.
    #[prost(bool, tag = "5")]
    pub(super) never_deletes: bool,
}

/// A secret's metadata and versions. It has no `Debug`, because it contains secret data.
#[derive(Clone, PartialEq, Eq, Message)]
#[prost(skip_debug)]
pub(super) struct SecretRecord {
    /// The 15-byte ID under which versions' rows are stored. In hex, it fits a name padded to 32
    /// bytes.
    #[prost(bytes = "bytes", tag = "1")]
    pub(super) object_id: Bytes,
    /// The latest version, or 0 if there is none. It never decreases.
    #[prost(uint64, tag = "2")]
    pub(super) current_version: u64,
    /// The oldest retained version, or 0 if none has been pruned.
    #[prost(uint64, tag = "3")]
    pub(super) oldest_version: u64,
    /// When the secret was created.
    #[prost(uint64, tag = "4")]
    pub(super) created_ms: u64,
    /// When a version or the metadata was last written.
    #[prost(uint64, tag = "5")]
    pub(super) updated_ms: u64,
    /// 0 means the mount's setting.
    #[prost(uint64, tag = "6")]
    pub(super) max_versions: u64,
    /// Whether every write must carry `cas`.
    #[prost(bool, tag = "7")]
    pub(super) cas_required: bool,
    /// 0 means the mount's setting.
    #[prost(uint64, tag = "8")]
    pub(super) delete_version_after_ms: u64,
    /// User-defined metadata.
    #[prost(btree_map = "string, string", tag = "9")]
    pub(super) custom_metadata: BTreeMap<String, String>,
    /// Ascending by number, without gaps.
    #[prost(message, repeated, tag = "10")]
    pub(super) versions: Vec<VersionMetadata>,
    /// The actors that this record's indices refer to.
    #[prost(message, repeated, tag = "11")]
    pub(super) actors: Vec<Actor>,
    /// The actor of the last change.
    #[prost(uint32, tag = "12")]
    pub(super) updated_by: ActorIndex,
    /// The number of metadata writes. It never decreases.
    #[prost(uint64, tag = "13")]
    pub(super) metadata_version: u64,
    /// Whether every change of metadata must carry `metadata_cas`.
    #[prost(bool, tag = "14")]
    pub(super) metadata_cas_required: bool,
    /// When each value of the current version was first written, if that is tracked.
    /// See [`crate::age`].
    #[prost(uint64, repeated, tag = "15")]
    pub(super) value_ms: Vec<u64>,
}

/// A version's metadata. It has no `Debug`, because it may contain secret data.
#[derive(Clone, PartialEq, Eq, Message)]
#[prost(skip_debug)]
pub(super) struct VersionMetadata {
    /// Starts at 1.
    #[prost(uint64, tag = "1")]
    pub(super) number: u64,
    /// When it was written.
    #[prost(uint64, tag = "2")]
    pub(super) created_ms: u64,
    /// The time from which it counts as deleted, or 0 for never. It may be in the future.
    #[prost(uint64, tag = "3")]
    pub(super) deletion_ms: u64,
    /// Whether its data was permanently removed.
    #[prost(bool, tag = "4")]
    pub(super) destroyed: bool,
    /// Who wrote it.
    #[prost(uint32, tag = "5")]
    pub(super) created_by: ActorIndex,
    /// Who deleted it; 0 if it was deleted automatically.
    #[prost(uint32, tag = "6")]
    pub(super) deleted_by: ActorIndex,
    /// Who destroyed it.
    #[prost(uint32, tag = "7")]
    pub(super) destroyed_by: ActorIndex,
    /// The inline data. `None` if the version has a [`VersionRecord`] or is destroyed.
    #[prost(bytes = "bytes", optional, tag = "8")]
    pub(super) data: Option<Bytes>,
    /// The size of the data in its row, once [`super::retention`] has needed it; otherwise 0.
    #[prost(uint64, tag = "9")]
    pub(super) row_bytes: u64,
}

/// The data of a version that is not inline. It has no `Debug`, because it is secret.
#[derive(Clone, PartialEq, Eq, Message)]
#[prost(skip_debug)]
pub(super) struct VersionRecord {
    /// A JSON object, byte for byte as the client sent it.
    #[prost(bytes = "bytes", tag = "1")]
    pub(super) data: Bytes,
}

impl ConfigRecord {
    pub(super) fn load(storage: &mut dyn Storage) -> Result<Self, EngineError> {
        Ok(storage.load(CONFIG)?.unwrap_or_default())
    }

    pub(super) fn store(&self, storage: &mut dyn Storage) -> Result<(), EngineError> {
        Ok(storage.put(CONFIG, self.encode_to_vec().into())?)
    }
}

impl SecretRecord {
    /// A secret without versions, with a new object ID.
    pub(super) fn new(unique: &[u8; 16], now_ms: u64) -> Self {
        Self {
            object_id: Bytes::copy_from_slice(&unique[..OBJECT_ID_BYTES]),
            created_ms: now_ms,
            updated_ms: now_ms,
            ..Self::default()
        }
    }

    /// Records that `caller` changes the secret, and returns the caller's index.
    pub(super) fn touch(&mut self, caller: &Caller, now_ms: u64) -> ActorIndex {
        self.updated_ms = now_ms;
        self.updated_by = self.actor(caller);
        self.updated_by
    }

    /// The index of `caller` among the actors. A new actor is added.
    pub(super) fn actor(&mut self, caller: &Caller) -> ActorIndex {
        attribution::intern(&mut self.actors, caller)
    }

    pub(super) fn load(storage: &mut dyn Storage, name: &str) -> Result<Option<Self>, EngineError> {
        storage.load(&name_path(name))
    }

    /// Whether a secret exists, without decoding its record.
    pub(super) fn exists(storage: &mut dyn Storage, name: &str) -> Result<bool, EngineError> {
        Ok(storage.get(&name_path(name))?.is_some())
    }

    /// Stores the record, after dropping the actors that it no longer refers to.
    pub(super) fn store(
        &mut self,
        storage: &mut dyn Storage,
        name: &str,
    ) -> Result<(), EngineError> {
        let versions = self.versions.iter_mut().flat_map(|version| {
            [&mut version.created_by, &mut version.deleted_by, &mut version.destroyed_by]
        });
        attribution::retain(&mut self.actors, versions.chain([&mut self.updated_by]));
        Ok(storage.put(&name_path(name), self.encode_to_vec().into())?)
    }

    /// Deletes a secret's record, but not its versions' rows.
    pub(super) fn unlink(storage: &mut dyn Storage, name: &str) -> Result<(), EngineError> {
        Ok(storage.delete(&name_path(name))?)
    }

    /// Deletes the secret with all its versions.
    pub(super) fn remove(&self, storage: &mut dyn Storage, name: &str) -> Result<(), EngineError> {
        for version in &self.versions {
            self.remove_row(storage, version)?;
        }
        Self::unlink(storage, name)
    }

    /// The version with this number; 0 means the latest.
    pub(super) fn version(&self, number: u64) -> Option<&VersionMetadata> {
        let number = if number == 0 { self.current_version } else { number };
        self.index(number).map(|index| &self.versions[index])
    }

    /// Clients expect `null` instead of an empty object.
    pub(super) fn custom_metadata_or_null(&self) -> Option<&BTreeMap<String, String>> {
        (!self.custom_metadata.is_empty()).then_some(&self.custom_metadata)
    }

    pub(super) fn version_mut(&mut self, number: u64) -> Option<&mut VersionMetadata> {
        self.index(number).map(|index| &mut self.versions[index])
    }

    fn index(&self, number: u64) -> Option<usize> {
        self.versions.binary_search_by_key(&number, |version| version.number).ok()
    }

    /// Adds `data` as the next version. [`super::retention::make_room`] must come first, unless the
    /// secret is new.
    pub(super) fn add_version(
        &mut self,
        storage: &mut dyn Storage,
        config: &ConfigRecord,
        data: Bytes,
        caller: &Caller,
        now_ms: u64,
    ) -> Result<VersionMetadata, EngineError> {
        let mut version = VersionMetadata {
            number: self.current_version + 1,
            created_ms: now_ms,
            deletion_ms: self.deletion_ms(config, now_ms),
            created_by: self.touch(caller, now_ms),
            ..VersionMetadata::default()
        };
        self.current_version = version.number;
        if self.fits_inline(&data) {
            version.data = Some(data);
        } else {
            self.put_row(storage, version.number, data)?;
        }
        self.versions.push(version.clone());
        Ok(version)
    }

    /// Gives versions the deletion time that a new version would get.
    pub(super) fn undelete(&mut self, numbers: &[u64], config: &ConfigRecord, now_ms: u64) {
        let deletion_ms = self.deletion_ms(config, now_ms);
        for number in numbers {
            if let Some(version) = self.version_mut(*number).filter(|version| !version.destroyed) {
                version.deletion_ms = deletion_ms;
                version.deleted_by = 0;
            }
        }
    }

    /// Removes the data of versions.
    pub(super) fn destroy(
        &mut self,
        storage: &mut dyn Storage,
        numbers: &[u64],
        caller: &Caller,
    ) -> Result<(), EngineError> {
        let by = self.actor(caller);
        for number in numbers {
            if let Some(version) = self.version_mut(*number).filter(|version| !version.destroyed) {
                let before = version.clone();
                version.destroyed = true;
                version.destroyed_by = by;
                version.data = None;
                self.remove_row(storage, &before)?;
            }
        }
        Ok(())
    }

    pub(super) fn fits_inline(&self, data: &Bytes) -> bool {
        let inline = self.versions.iter().filter_map(|version| version.data.as_ref());
        inline.map(Bytes::len).sum::<usize>() + data.len() <= INLINE_BYTES_MAX
    }

    /// Writes a version's data to its own row.
    pub(super) fn put_row(
        &self,
        storage: &mut dyn Storage,
        number: u64,
        data: Bytes,
    ) -> Result<(), EngineError> {
        value_limit::check(&data)?;
        let row = VersionRecord { data }.encode_to_vec();
        Ok(storage.put(&self.data_path(number)?, row.into())?)
    }

    /// Derives the object ID from the request's random bytes, `unique`. `index` distinguishes the
    /// secrets that one request creates.
    pub(super) fn assign_object_id(&mut self, unique: &[u8; 16], index: u16) {
        let mut id = [0; OBJECT_ID_BYTES];
        id.copy_from_slice(&unique[..OBJECT_ID_BYTES]);
        let [high, low] = index.to_be_bytes();
        id[OBJECT_ID_BYTES - 2] ^= high;
        id[OBJECT_ID_BYTES - 1] ^= low;
        self.object_id = Bytes::copy_from_slice(&id);
    }

    /// The data of a version that is not destroyed.
    pub(super) fn data(
        &self,
        storage: &mut dyn Storage,
        version: &VersionMetadata,
    ) -> Result<Bytes, EngineError> {
        if let Some(data) = &version.data {
            return Ok(data.clone());
        }
        let row: Option<VersionRecord> = storage.load(&self.data_path(version.number)?)?;
        let row = row.ok_or_else(|| EngineError::internal("a version's data is missing"))?;
        Ok(row.data)
    }

    /// Deletes a version's row, if it has one.
    pub(super) fn remove_row(
        &self,
        storage: &mut dyn Storage,
        version: &VersionMetadata,
    ) -> Result<(), EngineError> {
        if version.has_row() {
            storage.delete(&self.data_path(version.number)?)?;
        }
        Ok(())
    }

    /// The automatic deletion time of a version written now: the earlier of the secret's and the
    /// mount's. It is 0 if neither is set, or if the mount disables automatic deletion.
    pub(super) fn deletion_ms(&self, config: &ConfigRecord, now_ms: u64) -> u64 {
        if config.never_deletes {
            return 0;
        }
        [self.delete_version_after_ms, config.delete_version_after_ms]
            .into_iter()
            .filter(|after_ms| *after_ms > 0)
            .min()
            .map_or(0, |after_ms| now_ms.saturating_add(after_ms))
    }

    pub(super) fn data_path(&self, number: u64) -> Result<String, EngineError> {
        if self.object_id.len() != OBJECT_ID_BYTES {
            return Err(EngineError::internal("a secret's object id has the wrong length"));
        }
        // Formatting one integer is faster than formatting each byte.
        let mut id = [0; 16];
        id[16 - OBJECT_ID_BYTES..].copy_from_slice(&self.object_id);
        Ok(format!("objects/{:030x}/{number}", u128::from_be_bytes(id)))
    }
}

impl VersionMetadata {
    /// Whether its data is stored in its own row.
    pub(super) fn has_row(&self) -> bool {
        self.data.is_none() && !self.destroyed
    }

    /// Whether it counts as deleted at this time.
    pub(super) fn is_deleted(&self, now_ms: u64) -> bool {
        self.deletion_ms != 0 && self.deletion_ms <= now_ms
    }

    /// Whether its data can be read at this time.
    pub(super) fn is_readable(&self, now_ms: u64) -> bool {
        !self.destroyed && !self.is_deleted(now_ms)
    }
}

pub(super) fn name_path(name: &str) -> String {
    [NAMES, "/", name].concat()
}
