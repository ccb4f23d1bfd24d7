//! Applies the login enforcements and key removals that a forced promotion lost.

use conclave_barrier::Transaction;
use conclave_kernel::Error;
use conclave_kernel::identity::ENTITIES;
use conclave_mount::internal::RESTRICTION;
use conclave_mount::repair::{ACCESS, Fate, Finding, LostRow, Remedy, Severity, Status};
use prost::Message;

use crate::record::{EnforcementRecord, KeyRecord, KeysRecord, SettingsRecord};
use crate::{keys, settings};

const SETTINGS_ROW: &str = "identity/mfa";

/// The IDs of the namespace's methods.
pub fn method_ids(tx: &mut Transaction) -> Result<Vec<String>, Error> {
    Ok(settings::load(tx)?.methods.into_iter().map(|it| it.id).collect())
}

/// The names of the namespace's login enforcements.
pub fn enforcement_names(tx: &mut Transaction) -> Result<Vec<String>, Error> {
    Ok(settings::load(tx)?.enforcements.into_iter().map(|it| it.name).collect())
}

/// Takes over new enforcements with their methods, added targets, and removed methods.
pub fn settings(tx: &mut Transaction, lost: &mut LostRow<'_>) -> Result<(), Error> {
    let (old, mut own) =
        (lost.decode::<SettingsRecord>()?.unwrap_or_default(), settings::load(tx)?);
    let base = lost.decode_base::<SettingsRecord>()?.unwrap_or_default();
    for method in old.methods.iter().filter(|it| base.method(&it.id).is_none()) {
        if own.method(&method.id).is_none() {
            let mut method = method.clone();
            if own.methods.iter().any(|it| it.name == method.name) {
                method.name.clear();
            }
            own.methods.push(method);
        }
    }
    for rule in old.enforcements.iter().filter(|it| !base.enforcements.contains(it)) {
        let path = path_of(rule);
        let consequence = "Logins that needed MFA in the old cluster need it here too.";
        lost.report(match enforce(&mut own, by_id(&base, &rule.id), rule) {
            true => {
                Finding::new(Severity::Critical, Status::Repaired, RESTRICTION, path, consequence)
            }
            false => unapplied(
                Severity::Critical,
                rule,
                "The old cluster's version is not fully applied.",
            )
            .remedy(Remedy::restore_lost(path_of(rule), true)),
        });
    }
    for rule in base.enforcements.iter().filter(|it| old.enforcement(&it.name).is_none()) {
        if let Some(ours) = by_id(&own, &rule.id) {
            let finding = unapplied(
                Severity::Warning,
                rule,
                "The old cluster deleted it, but it still applies here.",
            );
            // Deleting it would undo this cluster's changes.
            let remedy = if ours == rule { Remedy::Delete } else { Remedy::Read };
            lost.report(finding.remedy(remedy(path_of(rule))).until_deleted());
        }
    }
    own.enforcements.sort_by(|one, other| one.name.cmp(&other.name));
    settings::store_unchecked(tx, &own)
}

/// Returns whether the whole change is applied.
fn enforce(
    own: &mut SettingsRecord,
    base: Option<&EnforcementRecord>,
    old: &EnforcementRecord,
) -> bool {
    let Some(rule) = own.enforcements.iter_mut().find(|it| it.id == old.id) else {
        if base.is_some() || old.method_ids.iter().any(|id| own.method(id).is_none()) {
            return false;
        }
        let mut rule = old.clone();
        if own.enforcement(&rule.name).is_some() {
            rule.name = format!("{}-{}", rule.name, rule.id);
        }
        own.enforcements.push(rule);
        return true;
    };
    let Some(base) = base else { return rule == old };
    let mut is_complete = true;
    for (list, base, old) in [
        (&mut rule.accessors, &base.accessors, &old.accessors),
        (&mut rule.mount_types, &base.mount_types, &old.mount_types),
        (&mut rule.group_ids, &base.group_ids, &old.group_ids),
        (&mut rule.entity_ids, &base.entity_ids, &old.entity_ids),
    ] {
        let added =
            Vec::from_iter(old.iter().filter(|it| !base.contains(it) && !list.contains(it)));
        list.extend(added.into_iter().cloned());
        is_complete &= base.iter().all(|it| old.contains(it));
    }
    let is_kept = |id: &String| old.method_ids.contains(id) || !base.method_ids.contains(id);
    if rule.method_ids.iter().any(is_kept) {
        rule.method_ids.retain(is_kept);
    }
    is_complete && old.method_ids.iter().all(|id| rule.method_ids.contains(id))
}

/// Destroys the keys that the old cluster destroyed. A new key is taken over only if it satisfies no
/// enforcement but the old cluster's new ones.
pub fn keys(tx: &mut Transaction, lost: &mut LostRow<'_>, entity_id: &str) -> Result<(), Error> {
    lost.ignore();
    let exists = lost.fate != Fate::Deleted
        && lost.old.contains(&format!("identity/entities/{entity_id}"))?;
    if !exists || ENTITIES.load(tx, entity_id)?.is_none() {
        return Ok(());
    }
    let (old, mut own) =
        (lost.decode::<KeysRecord>()?.unwrap_or_default(), keys::load(tx, entity_id)?);
    let base = lost.decode_base::<KeysRecord>()?.unwrap_or_default();
    let has = |all: &KeysRecord, key: &KeyRecord| all.keys.iter().any(|it| it.key == key.key);
    let (count, object) = (own.keys.len(), format!("identity/entity/id/{entity_id} (MFA)"));
    own.keys.retain(|key| has(&old, key) || !has(&base, key));
    if own.keys.len() < count {
        lost.report(Finding::access_removed(
            &object,
            "The old cluster destroyed its TOTP secret, so it is destroyed here too.",
        ));
    }
    for key in old.keys {
        match own.keys.iter_mut().find(|it| it.method_id == key.method_id) {
            Some(known) if known.key == key.key => {
                known.step_used = known.step_used.max(key.step_used)
            }
            Some(_) => {}
            None if has(&base, &key) => {}
            None if is_only_enforced_by_old(tx, lost, &key.method_id)? => own.keys.push(key),
            None => {
                let consequence =
                    "The TOTP secret that the old cluster generated does not work here.";
                let route = "identity/mfa/method/totp/admin-generate";
                let fields = [
                    ("method_id", key.method_id.to_string()),
                    ("entity_id", entity_id.to_string()),
                ];
                lost.report(
                    Finding::new(
                        Severity::Warning,
                        Status::NeedsOperator,
                        ACCESS,
                        &object,
                        consequence,
                    )
                    .remedy(Remedy::write(route, fields)),
                );
            }
        }
    }
    keys::store(tx, entity_id, &own)
}

fn is_only_enforced_by_old(
    tx: &mut Transaction,
    lost: &mut LostRow<'_>,
    method_id: &String,
) -> Result<bool, Error> {
    let old: SettingsRecord = lost.old.rows().load(SETTINGS_ROW)?.unwrap_or_default();
    let base = match (lost.old.base(SETTINGS_ROW)?, lost.old.fate(SETTINGS_ROW)?) {
        (_, Fate::Absent) => Some(SettingsRecord::default()),
        (base, _) => base.and_then(|base| SettingsRecord::decode(base).ok()),
    };
    let Some(base) = base.filter(|_| old.method(method_id).is_some()) else { return Ok(false) };
    let own = settings::load(tx)?;
    let mut rules = own.enforcements.iter().filter(|it| it.method_ids.contains(method_id));
    Ok(rules.all(|it| by_id(&old, &it.id).is_some() && by_id(&base, &it.id).is_none()))
}

fn by_id<'a>(settings: &'a SettingsRecord, id: &str) -> Option<&'a EnforcementRecord> {
    settings.enforcements.iter().find(|rule| rule.id == id)
}

fn path_of(rule: &EnforcementRecord) -> String {
    format!("identity/mfa/login-enforcement/{}", rule.name)
}

fn unapplied(severity: Severity, rule: &EnforcementRecord, consequence: &str) -> Finding {
    Finding::new(severity, Status::NeedsOperator, ACCESS, path_of(rule), consequence)
}
