//! Keeps the secrets that a forced promotion lost. It changes no current secret, because
//! applications have been reading those since.

use conclave_mount::internal::three_way;
use conclave_mount::lost_value::{self, LostValue};
use conclave_mount::repair::{Fate, LostRow, Remedy, Which};
use conclave_mount::{Context, EngineError, trash};

use crate::unversioned::UnversionedRecord;
use crate::v1;
use crate::v2::lost::{self, deletion, erased, has_secret, was_present};

/// Either cluster may have upgraded the mount, so the row selects the version.
pub(crate) fn repair(cx: &mut Context<'_>, lost: &mut LostRow<'_>) -> Result<(), EngineError> {
    match lost.path.split_once('/') {
        Some((v1::SECRETS, name)) => unversioned(cx, lost, name)?,
        Some(("names", name)) => lost::repair(cx, lost, name)?,
        Some(("objects" | lost::PROGRESS, _)) => {}
        _ if cx.storage().get(lost.path)?.map(|it| it.value) == lost.value => {}
        _ => return Ok(()),
    }
    lost.ignore();
    Ok(())
}

fn unversioned(
    cx: &mut Context<'_>,
    lost: &mut LostRow<'_>,
    name: &str,
) -> Result<(), EngineError> {
    let (now_ms, storage) = (cx.request.now_ms, cx.storage());
    let is_upgraded = has_secret(storage, name)?;
    let Some(UnversionedRecord { data, .. }) = lost.decode()? else {
        if !has_secret(lost.old.rows(), name)? {
            lost_value::erase(storage, name)?;
            if lost.is_removal() || is_upgraded {
                lost.report(deletion(name, Remedy::DeleteSecret(name.into()), lost.fate));
            }
        }
        return Ok(());
    };
    if lost.fate == Fate::Deleted && !is_upgraded && trash::rows(storage, name)?.is_empty() {
        lost.report(erased(name));
    } else if storage.load::<UnversionedRecord>(lost.path)?.is_none_or(|it| it.data != data) {
        let exists = storage.contains(lost.path)?;
        let is_deleted = !exists && !is_upgraded && was_present(storage, lost, name)?;
        let mut value = LostValue::secret("kv-v1", data);
        value.was_present = exists || is_deleted;
        value.keep(storage, name, now_ms)?;
        let text = "The secret's last value is missing.";
        let finding = lost_value::restorable(name, text, exists);
        lost.report(if is_deleted {
            three_way::advise_deleted(finding, Which::Newest)
        } else if (exists || is_upgraded) && lost.fate != Fate::Unchanged {
            three_way::advise_merge(finding, Which::Newest, &[], false)
        } else {
            finding
        });
    }
    Ok(())
}
