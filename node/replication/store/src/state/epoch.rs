//! The cluster's epoch, which distinguishes histories before and after a restore or quorum
//! recovery.
//!
//! Each of those events raises the epoch. It is stored as a record of the state, so all replicas
//! and snapshots agree on it, and nodes from an older epoch can be detected and excluded.

use bytes::Bytes;
use prost::Message;

use super::changes::Changes;
use super::engine::StateEngine;
use super::key;
use super::record::{Generation, Record};
use super::types::StateError;
use crate::v1::{EpochChange, EpochRecord};

/// A new cluster's epoch. No epoch record exists until the first change.
pub(crate) const EPOCH_FIRST: u64 = 1;
/// How many of the newest epoch changes are kept.
pub const EPOCH_CHANGES_MAX: usize = 64;

/// Reads the epoch from the records under one key prefix (generation) of the storage engine.
pub(crate) fn load(engine: &dyn StateEngine, generation: Generation) -> Result<u64, StateError> {
    let record = generation.load(engine, &key::epoch())?;
    Ok(newest(&decode(record.as_ref())?))
}

/// Reads the epoch record while an entry is applied.
pub(crate) fn read(changes: &mut Changes<'_>) -> Result<EpochRecord, StateError> {
    decode(changes.get(&key::epoch())?)
}

/// Decodes the epoch record. An absent record has no changes.
pub(crate) fn decode(record: Option<&Record>) -> Result<EpochRecord, StateError> {
    let Some(record) = record else { return Ok(EpochRecord::default()) };
    EpochRecord::decode(record.value.clone())
        .map_err(|_| StateError::Damaged("the record of the epochs is malformed".into()))
}

/// The current epoch.
pub(crate) fn newest(record: &EpochRecord) -> u64 {
    record.changes.last().map_or(EPOCH_FIRST, |change| change.epoch)
}

/// Appends a change to the epoch record and returns its new encoding.
pub(crate) fn append(mut record: EpochRecord, change: EpochChange) -> Bytes {
    record.changes.push(change);
    let excess = record.changes.len().saturating_sub(EPOCH_CHANGES_MAX);
    record.changes.drain(..excess);
    Bytes::from(record.encode_to_vec())
}
