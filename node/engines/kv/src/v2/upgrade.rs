//! Upgrades a mount from version 1. Each secret's data becomes its first version.

use conclave_mount::{Caller, EngineError, Page, Storage};

use super::record::{ConfigRecord, SecretRecord};
use crate::unversioned::UnversionedRecord;
use crate::{listing, v1};

/// The most data that one step migrates. A larger secret gets a step of its own.
const BYTES_MAX: usize = 512 << 10;

/// Migrates at most `names` secrets, and returns whether the upgrade is complete.
pub(crate) fn step(
    unique: &[u8; 16],
    now_ms: u64,
    names: usize,
    storage: &mut dyn Storage,
) -> Result<bool, EngineError> {
    let found = listing::scan(storage, v1::SECRETS, &Page::default().at_most(names), &|_| true)?;
    let (config, anonymous, mut bytes) = (ConfigRecord::default(), Caller::default(), 0);
    for (index, name) in (0..).zip(&found.keys) {
        let row = format!("{}/{name}", v1::SECRETS);
        let UnversionedRecord { data, value_ms } =
            storage.load(&row)?.ok_or_else(EngineError::not_found)?;
        bytes += data.len();
        if index > 0 && bytes > BYTES_MAX {
            return Ok(false);
        }
        let mut record = SecretRecord::new(unique, now_ms);
        record.assign_object_id(unique, index);
        record.add_version(storage, &config, data, &anonymous, now_ms)?;
        record.value_ms = value_ms;
        record.store(storage, name)?;
        storage.delete(&row)?;
    }
    Ok(!found.more)
}
