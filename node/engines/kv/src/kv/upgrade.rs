//! From version 1 to 2: each secret becomes the first version of its name.

use conclave_mount::{Caller, EngineError, Page, Storage};

use super::record::{ConfigRecord, NameRecord};
use crate::listing;
use crate::{kv1, plain};

/// What one change holds of several secrets; a larger one goes alone.
const BYTES_MAX: usize = 512 << 10;

/// Takes over at most `names` secrets. Whether nothing of version 1 is left.
pub(super) fn step(
    unique: &[u8; 16],
    now_ms: u64,
    names: usize,
    storage: &mut dyn Storage,
) -> Result<bool, EngineError> {
    let found = listing::scan(storage, kv1::SECRETS, &Page::default().at_most(names), &|_| true)?;
    let (config, nobody, mut bytes) = (ConfigRecord::default(), Caller::default(), 0);
    for (index, name) in (0..).zip(&found.keys) {
        let row = format!("{}/{name}", kv1::SECRETS);
        let data = plain::load(storage, &row)?;
        bytes += data.len();
        if index > 0 && bytes > BYTES_MAX {
            return Ok(false);
        }
        let mut record = NameRecord::new(unique, now_ms);
        record.separate(unique, index);
        record.add_version(storage, &config, data, &nobody, now_ms)?;
        record.store(storage, name)?;
        storage.delete(&row)?;
    }
    Ok(!found.more)
}
