//! Registrations in the trash, and those that a restore or a forced promotion has lost.

use conclave_kernel::Error;
use conclave_kernel::restorable::{Restorable, Restoring, name_in_use};
use conclave_lost_writes::AreaContext;
use conclave_mount::repair::{Finding, LostRow, Remedy, Severity, Status};
use conclave_routes::trash::Kind;

use super::body;
use super::record::KeyRecord;

impl Restorable for KeyRecord {
    const KIND: &str = Kind::ManagedKey.name();
    const LEVEL: u32 = conclave_mount::internal::managed_keys::FEATURE_LEVEL;
    const USES_RESERVE: bool = true;

    fn restore(self, cx: &mut Restoring<'_>) -> Result<(), Error> {
        if Self::load(cx.tx, &self.name)?.is_some() {
            return Err(name_in_use("a managed key"));
        }
        self.store(cx.tx)
    }
}

/// Reports a lost change. No lost value is kept, because showing one would reveal its credentials.
pub(crate) fn report_lost(cx: &mut AreaContext<'_>, lost: &mut LostRow<'_>) -> Result<(), Error> {
    let name = lost.path.rsplit('/').next().unwrap_or_default();
    let (old, ours) = (lost.decode::<KeyRecord>()?, KeyRecord::load(cx.tx, name)?);
    let mounts = cx.kernel.mounts.at(cx.tx)?;
    let settings = |key: &KeyRecord| {
        let mut key = key.clone();
        for entry in &mut key.allowed_mounts {
            if let Some(mount) = mounts.mounts().find(|mount| mount.accessor == *entry) {
                entry.clone_from(&mount.path);
            }
        }
        body::public_settings(&key)
    };
    let finding = |severity, key: &KeyRecord, text: &str| {
        Finding::new(severity, Status::NeedsOperator, KeyRecord::KIND, key.path(), text)
    };
    match (&old, &ours) {
        (None, Some(ours)) if lost.is_removal() => {
            let text = "The registration was deleted in the lost state, but it still exists here.";
            lost.report(finding(Severity::Warning, ours, text).remedy(Remedy::Delete(ours.path())));
        }
        (Some(old), None) => {
            let text = format!(
                "The registration is lost, so its CAs and transit keys cannot sign or decrypt. The key \
                 is still on its device: register it again under this name, with its PIN or \
                 credentials. Its other settings were: {}",
                settings(old)
            );
            lost.report(finding(Severity::Critical, old, &text));
        }
        (Some(old), Some(ours)) if !changed_fields(old, ours).is_empty() => {
            let text = format!(
                "The lost state had other values for {}. Write those again that still apply and that \
                 were not repeated here as a restriction. Its settings, without secrets, were: {}",
                changed_fields(old, ours).join(", "),
                settings(old)
            );
            lost.report(finding(Severity::Warning, ours, &text).remedy(Remedy::Read(ours.path())));
        }
        _ => lost.ignore(),
    }
    Ok(())
}

/// The names of the fields that differ.
fn changed_fields<'a>(old: &'a KeyRecord, ours: &'a KeyRecord) -> Vec<&'a str> {
    let public_key = |key: &'a KeyRecord| key.pin.as_ref().map(|pin| &pin.binding.public_key);
    let common = [
        ("type", old.kind != ours.kind),
        ("any_mount", old.any_mount != ours.any_mount),
        ("allowed_mounts", old.allowed_mounts != ours.allowed_mounts),
        ("usages", old.usages != ours.usages),
        ("allow_generate_key", old.allow_generate_key != ours.allow_generate_key),
        ("public_key", public_key(old) != public_key(ours)),
    ];
    let names = std::collections::BTreeSet::from_iter(old.fields.keys().chain(ours.fields.keys()));
    let own = names
        .into_iter()
        .map(|name| (name.as_str(), old.fields.get(name) != ours.fields.get(name)));
    common.into_iter().chain(own).filter(|(_, differs)| *differs).map(|(name, _)| name).collect()
}
