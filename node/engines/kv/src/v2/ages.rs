//! The [ages](crate::age) of a versioned secret's values.

use conclave_mount::{EngineError, MountOptions, Request, Storage};

use super::record::SecretRecord;
use crate::age::{self, Ages};

/// When the oldest value of a secret's current version was first written.
pub(crate) fn oldest_ms(
    options: &MountOptions,
    name: &str,
    storage: &mut dyn Storage,
) -> Result<Option<u64>, EngineError> {
    let Some(record) = SecretRecord::load(storage, name)? else { return Ok(None) };
    let Some(current) = record.version(0).filter(|it| !it.destroyed) else { return Ok(None) };
    let ages = Ages::new(&record.data(storage, current)?, &[], current.created_ms);
    Ok(backdate(ages, &record, storage)?.oldest_ms(&[options, &record.custom_metadata]))
}

/// The times to store when `data` becomes the secret's next version.
pub(super) fn of_next(
    record: &SecretRecord,
    data: &[u8],
    request: &Request,
    storage: &mut dyn Storage,
) -> Result<Vec<u64>, EngineError> {
    if !age::is_tracked(&[&request.mount.options, &record.custom_metadata], storage) {
        return Ok(Vec::new());
    }
    Ok(backdate(Ages::new(data, &[], request.now_ms), record, storage)?.value_ms)
}

/// Looks for the values in the latest versions. Those before the current one reveal a rollback, and
/// the writes from before `max_age` was set.
fn backdate(
    mut ages: Ages,
    record: &SecretRecord,
    storage: &mut dyn Storage,
) -> Result<Ages, EngineError> {
    let mut bytes = 0;
    for version in record.versions.iter().rev().filter(|it| !it.destroyed).take(VERSIONS_MAX) {
        let data = record.data(storage, version)?;
        let stored =
            if version.number == record.current_version { &record.value_ms[..] } else { &[] };
        ages.inherit(&Ages::new(&data, stored, version.created_ms));
        bytes += data.len();
        if bytes > BYTES_MAX {
            break;
        }
    }
    Ok(ages)
}

const VERSIONS_MAX: usize = 10;
const BYTES_MAX: usize = 1 << 20;

#[cfg(test)]
mod tests {
    use prost::Message;

    use super::*;

    #[test]
    fn golden_layout() {
        let record = SecretRecord { value_ms: vec![7, 0], ..SecretRecord::default() };
        assert_eq!(record.encode_to_vec(), [0x7a, 2, 7, 0]);
    }
}
