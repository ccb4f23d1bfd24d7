//! `undelete/*path`: versions that were deleted and not destroyed come back.

use conclave_mount::{EngineError, Request, Response, Storage};

use super::events::EventType;
use super::parse_versions;
use super::record::{ConfigRecord, NameRecord};

/// Brings back the versions that the body names, for as long as a new one would stay.
pub(super) fn versions(
    request: &Request,
    name: &str,
    storage: &mut dyn Storage,
) -> Result<Response, EngineError> {
    let numbers = parse_versions(request)?;
    let Some(mut record) = NameRecord::load(storage, name)? else { return Ok(Response::empty()) };
    let before = record.clone();
    let deletion_ms = record.deletion_ms(&ConfigRecord::load(storage)?, request.now_ms);
    for number in numbers {
        if let Some(version) = record.version_mut(number)
            && !version.destroyed
        {
            version.deletion_ms = deletion_ms;
            version.deleted_by = 0;
        }
    }
    if record != before {
        record.store(storage, name)?;
        EventType::Undelete.emit(storage, name, record.current_version)?;
    }
    Ok(Response::empty())
}
