//! Repeats the restrictions on a key's use that a restore or a forced promotion has lost. It never
//! lets a mount do more than before.

use std::collections::BTreeSet;

use conclave_kernel::Error;
use conclave_lost_writes::internal::{may_remove, removing_access};
use conclave_lost_writes::{Area, AreaContext};
use conclave_mount::internal::RESTRICTION;
use conclave_mount::repair::{Finding, LostRow, Severity, Status};

use super::record::{DIRECTORY, KeyRecord};
use super::registry::check_mount;
use crate::mounts::extras::ExtrasTable;

pub(crate) fn repairs() -> Vec<Area> {
    removing_access([Area::new(DIRECTORY, of_key), Area::new("mount-extras", of_mounts)])
}

fn of_key(cx: &mut AreaContext<'_>, lost: &mut LostRow<'_>) -> Result<(), Error> {
    let name = lost.path.rsplit('/').next().unwrap_or_default();
    let Some(ours) = KeyRecord::load(cx.tx, name)? else { return Ok(()) };
    let base = lost.decode_base::<KeyRecord>()?.unwrap_or_else(|| ours.clone());
    let old = match lost.decode::<KeyRecord>()? {
        Some(old) => old,
        // The registration stays until an operator deletes it, so that this is easy to undo.
        None if lost.is_removal() => {
            let mut unusable = base.clone();
            unusable.allowed_mounts = vec![NO_MOUNT.into()];
            unusable
        }
        None => return Ok(()),
    };
    if old.id != ours.id {
        return Ok(());
    }
    let mut narrowed = ours.clone();
    narrowed.any_mount &= old.any_mount || !base.any_mount;
    if old.usages != base.usages && !old.usages.is_empty() {
        let is_ours = |usage: &String| ours.usages.is_empty() || ours.usages.contains(usage);
        // Verifying is always allowed.
        narrowed.usages = retained(&old.usages, is_ours, "verify");
    }
    if old.allowed_mounts != base.allowed_mounts {
        let table = cx.kernel.mounts.at(cx.tx)?;
        let mut allowed_by = |key: &KeyRecord| {
            let mounts = table.mounts().filter(|mount| check_mount(cx.tx, mount, key).is_ok());
            // A list can also have mounts that are in the trash.
            let accessors = mounts.map(|mount| &mount.accessor).chain(&key.allowed_mounts);
            BTreeSet::from_iter(accessors.cloned())
        };
        let (theirs, own) = (allowed_by(&old), allowed_by(&ours));
        let is_open = old.allowed_mounts.is_empty() && old.any_mount;
        let is_first_list = ours.allowed_mounts.is_empty() && !old.allowed_mounts.is_empty();
        if is_first_list || !is_open && !own.is_subset(&theirs) {
            narrowed.allowed_mounts =
                retained(&Vec::from_iter(own), |it| theirs.contains(it), NO_MOUNT);
        }
    }
    if narrowed != ours {
        narrowed.store(cx.tx)?;
        let text = "The lost state deleted the registration or restricted its use, so fewer mounts or \
                    operations may use the key here too.";
        lost.report(restricted(&ours.path(), text));
    }
    Ok(())
}

fn of_mounts(cx: &mut AreaContext<'_>, lost: &mut LostRow<'_>) -> Result<(), Error> {
    let (old, ours) =
        (lost.decode::<ExtrasTable>()?.unwrap_or_default(), ExtrasTable::load(cx.tx)?);
    let base = lost.decode_base::<ExtrasTable>()?.unwrap_or_else(|| ours.clone());
    for mount in cx.kernel.mounts.at(cx.tx)?.mounts() {
        let [old, base, mut extras] = [&old, &base, &ours].map(|table| table.of(&mount.accessor));
        let is_removed = |key: &mut String| {
            base.allowed_managed_keys.contains(key) && !old.allowed_managed_keys.contains(key)
        };
        let removed = Vec::from_iter(extras.allowed_managed_keys.extract_if(.., is_removed));
        let path = format!("sys/mounts/{}tune", mount.path);
        if !removed.is_empty() && may_remove(cx, &path) {
            extras.store(cx.tx, &mount.accessor)?;
            let text = format!(
                "The lost state took these managed keys from the mount, so it loses them here too: {}.",
                removed.join(", ")
            );
            lost.report(restricted(&path, &text));
        }
    }
    // The row has other settings too.
    lost.decline();
    Ok(())
}

/// An empty list would allow everything, so `nothing` stands for it.
fn retained(list: &[String], keeps: impl Fn(&String) -> bool, nothing: &str) -> Vec<String> {
    let kept = Vec::from_iter(list.iter().filter(|it| keeps(it)).cloned());
    if kept.is_empty() { vec![nothing.into()] } else { kept }
}

fn restricted(object: &str, text: &str) -> Finding {
    Finding::new(Severity::Critical, Status::Repaired, RESTRICTION, object, text)
}

/// No accessor has this form.
const NO_MOUNT: &str = "(none)";
