//! Builds the rows of secrets that another server wrote, with their version numbers and times.
//!
//! A secret's versions may not fit into one log entry, so the caller stores each [`Row`] itself.

use std::collections::BTreeMap;

use bytes::Bytes;
use conclave_mount::{Caller, EngineError, Storage};
use prost::Message;
use serde_json::value::RawValue;

use super::record::{self, ConfigRecord, SecretRecord, VersionMetadata, VersionRecord};
use crate::{unversioned, v1, value_limit};

/// The most versions that a secret retains.
pub const VERSIONS_MAX: u64 = record::VERSIONS_MAX;

/// A row of a mount. It has no `Debug`, because it contains secret data.
pub struct Row {
    path: String,
    value: Bytes,
}

/// The settings of a version 2 mount or secret.
#[derive(Debug, Clone, Copy, Default)]
#[non_exhaustive]
pub struct Settings {
    /// 0 means the default. It is lowered to [`VERSIONS_MAX`].
    pub max_versions: u64,
    /// Whether every write must carry `cas`.
    pub cas_required: bool,
    /// Whether every change of metadata must carry `metadata_cas`.
    pub metadata_cas_required: bool,
    /// 0 sets no deletion time.
    pub delete_version_after_ms: u64,
}

/// The metadata of a version 2 secret.
#[derive(Default)]
#[non_exhaustive]
pub struct Metadata {
    /// The secret's own settings.
    pub settings: Settings,
    /// User-defined metadata.
    pub custom: BTreeMap<String, String>,
    /// The latest version, or 0 if there is none.
    pub current_version: u64,
    /// The oldest retained version, or 0 if none has been pruned.
    pub oldest_version: u64,
    /// The number of metadata writes.
    pub metadata_version: u64,
    /// When the secret was created.
    pub created_ms: u64,
    /// When it was last changed.
    pub updated_ms: u64,
    /// Who changed it last.
    pub updated_by: Caller,
}

/// The metadata of a version.
#[derive(Default)]
#[non_exhaustive]
pub struct Version {
    /// Starts at 1.
    pub number: u64,
    /// When it was written.
    pub created_ms: u64,
    /// The time from which it counts as deleted, or 0 for never.
    pub deletion_ms: u64,
    /// Who wrote it.
    pub created_by: Caller,
    /// Who deleted it.
    pub deleted_by: Caller,
}

/// A version 2 secret under construction. Add the newest versions first: the first ones are stored
/// inline, which makes reading them faster.
pub struct Secret(SecretRecord);

impl Row {
    /// A secret of a version 1 mount. Fails unless `data` is a JSON object within the size limit.
    pub fn unversioned(name: &str, data: &[u8]) -> Result<Self, EngineError> {
        let value = unversioned::encode(checked(data)?);
        Ok(Self { path: format!("{}/{name}", v1::SECRETS), value })
    }

    /// The settings of a version 2 mount. `never_deletes` disables automatic deletion.
    pub fn config(settings: Settings, never_deletes: bool) -> Self {
        let record = ConfigRecord {
            max_versions: settings.max_versions.min(VERSIONS_MAX),
            cas_required: settings.cas_required,
            delete_version_after_ms: settings.delete_version_after_ms,
            metadata_cas_required: settings.metadata_cas_required,
            never_deletes,
        };
        Self { path: record::CONFIG.into(), value: record.encode_to_vec().into() }
    }

    /// Writes the row.
    pub fn put(&self, storage: &mut dyn Storage) -> Result<(), EngineError> {
        Ok(storage.put(&self.path, self.value.clone())?)
    }
}

impl Secret {
    /// A secret without versions. `unique` must be random.
    pub fn new(unique: &[u8; 16], metadata: Metadata) -> Self {
        let Metadata { settings, .. } = metadata;
        let mut record = SecretRecord {
            current_version: metadata.current_version,
            oldest_version: metadata.oldest_version,
            max_versions: settings.max_versions.min(VERSIONS_MAX),
            cas_required: settings.cas_required,
            delete_version_after_ms: settings.delete_version_after_ms,
            custom_metadata: metadata.custom,
            metadata_version: metadata.metadata_version,
            metadata_cas_required: settings.metadata_cas_required,
            ..SecretRecord::new(unique, metadata.created_ms)
        };
        record.touch(&metadata.updated_by, metadata.updated_ms);
        Self(record)
    }

    /// Adds a version, and calls `put` if its data needs a row of its own. Adds nothing if `put`
    /// fails, or unless `data` is a JSON object within the size limit.
    pub fn add<E: From<EngineError>>(
        &mut self,
        version: &Version,
        data: &[u8],
        put: impl FnOnce(Row) -> Result<(), E>,
    ) -> Result<(), E> {
        let data = checked(data)?;
        if self.0.fits_inline(&data) {
            self.push(version).data = Some(data);
            return Ok(());
        }
        let path = self.0.data_path(version.number)?;
        put(Row { path, value: VersionRecord { data }.encode_to_vec().into() })?;
        self.push(version);
        Ok(())
    }

    /// Adds a version without data.
    pub fn add_destroyed(&mut self, version: &Version) {
        self.push(version).destroyed = true;
    }

    /// The row that makes the secret visible as `name`.
    pub fn into_row(mut self, name: &str) -> Row {
        self.0.versions.sort_by_key(|version| version.number);
        Row { path: record::name_path(name), value: self.0.encode_to_vec().into() }
    }

    fn push(&mut self, version: &Version) -> &mut VersionMetadata {
        let added = VersionMetadata {
            number: version.number,
            created_ms: version.created_ms,
            deletion_ms: version.deletion_ms,
            created_by: self.0.actor(&version.created_by),
            deleted_by: self.0.actor(&version.deleted_by),
            ..VersionMetadata::default()
        };
        self.0.versions.push(added);
        self.0.versions.last_mut().expect("a version was just added")
    }
}

/// Responses embed stored data without parsing it.
fn checked(data: &[u8]) -> Result<Bytes, EngineError> {
    let data = data.trim_ascii();
    if !data.starts_with(b"{") || serde_json::from_slice::<&RawValue>(data).is_err() {
        return Err(EngineError::invalid("the secret is not a JSON object"));
    }
    value_limit::check(data)?;
    Ok(Bytes::copy_from_slice(data))
}
