//! Corrects the times of a secret that was changed before the cluster time was set back.

use conclave_mount::internal::SetBack;
use conclave_mount::{EngineError, Storage};

use super::record::{NAMES, SecretRecord};

pub(crate) const ROWS: &str = NAMES;

pub(crate) fn correct(
    step: SetBack,
    name: &str,
    storage: &mut dyn Storage,
) -> Result<(), EngineError> {
    let Some(mut record) = SecretRecord::load(storage, name)? else { return Ok(()) };
    let before = record.clone();
    for version in &mut record.versions {
        // Without an actor, the deletion time is that of `delete_version_after`.
        if version.deleted_by != 0 {
            version.deletion_ms = step.event(version.deletion_ms);
        } else if step.is_wrong(version.created_ms) {
            version.deletion_ms = step.deadline(version.deletion_ms);
        }
        version.created_ms = step.event(version.created_ms);
    }
    for ms in record.value_ms.iter_mut().chain([&mut record.created_ms, &mut record.updated_ms]) {
        *ms = step.event(*ms);
    }
    if record == before { Ok(()) } else { record.store(storage, name) }
}
