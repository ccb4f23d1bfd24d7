//! Repairs the keys that the other half of a forced promotion changed, and reports the rest.

use conclave_mount::internal::{SettingsRow, three_way};
use conclave_mount::repair::{Fate, Finding, LostRow, Remedy, Severity, Status};
use conclave_mount::{Context, EngineError, trash};
use prost::Message;
use serde_json::{Value, json};

use super::merge::WholeKey;
use super::record::RepairRecord;
use super::{KeyRecord, PageRecord, Settings, VersionRecord, numbering, store, trimmed};
use crate::crypto::hash::Hash;

/// A key's settings, without its latest version, show what this cluster has changed.
pub(crate) const SETTINGS_ROWS: &[SettingsRow] = &[SettingsRow {
    pattern: "keys/:name",
    without_secrets: |record| {
        let settings = KeyRecord::decode(record).ok()?.settings;
        Some(KeyRecord { settings, latest: VersionRecord::default() }.encode_to_vec())
    },
}];

/// Repairs the row `keys/NAME`, with its pages.
pub(crate) fn key(cx: &mut Context<'_>, lost: &mut LostRow<'_>) -> Result<(), EngineError> {
    lost.ignore();
    let name = cx.param("name");
    let current = store::load(cx, name)?;
    let Some(theirs) = lost.decode::<KeyRecord>()? else {
        if let Some(current) = current.filter(|_| lost.fate != Fate::Deleted) {
            let remedy = match current.settings.deletion_allowed {
                // This cluster has rotated, configured or created it.
                _ if lost.fate != Fate::Unchanged => Remedy::Read(lost.path.into()),
                true => Remedy::Delete(lost.path.into()),
                false => Remedy::configure(lost.path, [("deletion_allowed", true)]),
            };
            let finding = open(lost, Severity::Critical, "transit-key-deletion", DELETED_THERE);
            lost.report(finding.remedy(remedy).until_deleted());
        }
        return Ok(());
    };
    adopt(cx, lost, current, theirs, false)
}

/// Skips a marker, an index row or the record of a trim. The repair of its key covers it.
#[expect(clippy::unnecessary_wraps, reason = "the signature of a repair hook")]
pub(crate) fn ignore(_: &mut Context<'_>, lost: &mut LostRow<'_>) -> Result<(), EngineError> {
    lost.ignore();
    Ok(())
}

/// Repairs a key that the other half moved to its trash, perhaps after rotating it.
pub(crate) fn deleted_key(cx: &mut Context<'_>, lost: &mut LostRow<'_>) -> Result<(), EngineError> {
    let (Some(theirs), Fate::Absent) = (lost.decode::<KeyRecord>()?, lost.fate) else {
        return Ok(());
    };
    lost.ignore();
    if !super::trash::has_versions(&theirs) {
        return Ok(());
    }
    // From here on, the row stands for the key's own.
    let (name, row) = (cx.param("name"), lost.path);
    lost.path = row.trim_start_matches("trash/").rsplit_once('/').map_or(row, |(key, _)| key);
    lost.fate = lost.old.fate(lost.path)?;
    let current = store::load(cx, name)?;
    let result = adopt(cx, lost, current, theirs, true);
    (lost.path, lost.fate) = (row, Fate::Absent);
    result
}

/// Merges the other half's key. If that half deleted it, it only adds versions to the same key.
fn adopt(
    cx: &mut Context<'_>,
    lost: &mut LostRow<'_>,
    current: Option<KeyRecord>,
    theirs: KeyRecord,
    is_deleted: bool,
) -> Result<(), EngineError> {
    let name = cx.param("name");
    cx.require_feature_level(numbering::FEATURE_LEVEL, "repairing a transit key")?;
    let theirs = WholeKey::load(lost.old.rows(), name, theirs)?;
    let ours = current.map(|key| WholeKey::load(cx.storage(), name, key)).transpose()?;
    let (row, fork) = (format!("repaired/{name}"), lost.fork.revision);
    let earlier = cx.load::<RepairRecord>(&row)?.filter(|earlier| earlier.fork == fork);
    // One half may have trimmed every shared version.
    let has_ancestor = earlier.as_ref().map_or(lost.fate != Fate::Absent, |it| it.is_related);
    let is_relative = |ours: &WholeKey| {
        let is_trimmed = ours.key.settings.oldest().max(theirs.key.settings.oldest()) > 1;
        ours.has_type_of(&theirs)
            && (ours.shares_version(&theirs)
                || has_ancestor && is_trimmed && !ours.overlaps(&theirs))
    };
    if is_destroyed(lost, earlier.as_ref(), ours.as_ref(), &theirs)?
        || is_deleted && !ours.as_ref().is_some_and(is_relative)
    {
        let is_held = ours.is_some_and(|ours| theirs.versions().all(|it| ours.holds(it)));
        if !is_held && !merge_into_trash(cx, lost, &theirs, is_deleted)? {
            let (kind, text) = if is_deleted {
                ("transit-key-trash", IN_OLD_TRASH)
            } else {
                (MISSING, DELETED_HERE)
            };
            lost.report(open(lost, Severity::Warning, kind, text).remedy(Remedy::ExportOldData));
        }
        return Ok(());
    }
    let is_created = ours.is_none();
    let mut ours = if let Some(ours) = ours {
        ours
    } else {
        let key = theirs.first_part(cx, name)?;
        store::release(cx, name)?;
        WholeKey::load(cx.storage(), name, key)?
    };
    let is_related = is_relative(&ours);
    let merged = ours.merge(cx, name, &theirs, is_related)?;
    if is_created || merged.first_added.is_some() {
        let text = if ours.key.settings.twins.is_empty() { ADOPTED } else { ADOPTED_TWINS };
        lost.report(Finding::new(Severity::Info, Status::Repaired, "transit-key", lost.path, text));
    }
    if merged.has_more {
        lost.again();
    } else {
        report_unusable(cx, lost, (&ours, &theirs), merged.first_added, is_related)?;
        if is_related && !is_deleted {
            raise_minimum(lost, &mut ours, &theirs);
            report_settings(lost, &ours.key.settings, &theirs.key.settings)?;
            report_additions(lost, lost.path, ours.versions(), theirs.versions());
        }
    }
    let (number, fingerprint) = (ours.key.latest.number, fingerprint(&ours.key.latest));
    cx.store(&row, &RepairRecord { fork, number, fingerprint, is_related })?;
    store::save(cx, name, &ours.key)
}

/// Merges the key into its copy in this cluster's trash. Returns whether there is one.
fn merge_into_trash(
    cx: &mut Context<'_>,
    lost: &mut LostRow<'_>,
    theirs: &WholeKey,
    is_deleted: bool,
) -> Result<bool, EngineError> {
    /// Each row that is read takes room in the log entry.
    const ROWS_MAX: usize = 32;
    let (name, other) = (cx.param("name"), &theirs.key.settings);
    for row in trash::rows(cx.storage(), lost.path)?.iter().take(ROWS_MAX) {
        let copy: KeyRecord = cx.load(row)?.unwrap_or_default();
        // A copy from a key backup must not regain the versions of a purged key.
        if copy.settings.archive != other.archive_of(name)
            || copy.settings.restored != other.restored
        {
            continue;
        }
        let mut copy = WholeKey::load(cx.storage(), name, copy)?;
        if !copy.shares_version(theirs) {
            continue;
        }
        let merged = copy.merge(cx, name, theirs, true)?;
        if merged.has_more {
            lost.again();
        } else if !is_deleted {
            let id = row.rsplit('/').next().unwrap_or_default();
            let is_taken = cx.storage().contains(lost.path)?;
            let to = is_taken.then(|| format!("keys/{name}-old"));
            let remedy =
                Remedy::RestoreTrash { path: format!("keys/{name}"), id: Some(id.to_string()), to };
            lost.report(open(lost, Severity::Warning, MISSING, IN_TRASH).remedy(remedy));
            report_unusable(cx, lost, (&copy, theirs), merged.first_added, true)?;
            raise_minimum(lost, &mut copy, theirs);
        }
        return cx.store(row, &copy.key).map(|()| true);
    }
    Ok(false)
}

/// Checks a row below `archive/`. Only an addition to an older version leaves its key's row as it is.
pub(crate) fn page(cx: &mut Context<'_>, lost: &mut LostRow<'_>) -> Result<(), EngineError> {
    lost.ignore();
    if cx.param("page").parse::<u64>().is_ok() {
        let theirs: PageRecord = lost.decode()?.unwrap_or_default();
        let ours: PageRecord = cx.load(lost.path)?.unwrap_or_default();
        let object = store::key_row(cx.param("name"));
        report_additions(lost, &object, ours.versions.iter(), theirs.versions.iter());
    }
    Ok(())
}

/// Keeps the other half's key for imports, unless this mount has its own.
pub(crate) fn wrapping_key(
    cx: &mut Context<'_>,
    lost: &mut LostRow<'_>,
) -> Result<(), EngineError> {
    let (status, text) = match lost.decode::<VersionRecord>()? {
        Some(key) if !cx.storage().contains(lost.path)? => {
            cx.store(lost.path, &key)?;
            (Status::Repaired, "The old cluster's wrapping key was adopted.")
        }
        _ => (Status::NeedsOperator, "Keys wrapped for the old cluster must be wrapped again."),
    };
    lost.report(Finding::new(Severity::Info, status, "transit-wrapping-key", "wrapping_key", text));
    Ok(())
}

/// Whether this cluster has deleted or replaced the key, before or after an earlier repair.
fn is_destroyed(
    lost: &mut LostRow<'_>,
    earlier: Option<&RepairRecord>,
    ours: Option<&WholeKey>,
    theirs: &WholeKey,
) -> Result<bool, EngineError> {
    let archive = &theirs.key.settings.archive;
    // The other half took it out of the trash, and this cluster purged it.
    if !archive.is_empty() && lost.old.fate(&store::claim_row(archive))? == Fate::Deleted {
        return Ok(true);
    }
    let Some(ours) = ours else { return Ok(lost.fate != Fate::Absent || earlier.is_some()) };
    let settings = &ours.key.settings;
    if let Some(earlier) = earlier.filter(|earlier| earlier.number >= settings.oldest()) {
        let version = ours.versions().find(|version| version.number == earlier.number);
        return Ok(version.is_none_or(|version| fingerprint(version) != earlier.fingerprint));
    }
    let is_replaced = settings.restored != theirs.key.settings.restored
        && settings.restored.is_some_and(|event| event.time_ms >= lost.fork.fork_ms);
    Ok(match lost.fate {
        // A key that is back from the trash names its directory.
        Fate::Deleted => is_replaced || settings.archive.is_empty() || !ours.shares_version(theirs),
        Fate::Rewritten => is_replaced,
        _ => false,
    })
}

/// It outlives the key, so it must not reveal it.
fn fingerprint(version: &VersionRecord) -> Vec<u8> {
    Hash::Sha256.hmac(&version.hmac_key, b"conclave repaired key")
}

fn raise_minimum(lost: &mut LostRow<'_>, ours: &mut WholeKey, theirs: &WholeKey) {
    let (minimum, other) = (ours.minimum_after(theirs), &theirs.key.settings);
    let settings = &mut ours.key.settings;
    let previous = settings.min_decryption_version;
    if settings.lowered_from != other.lowered_from
        && settings.lowered_from >= other.min_decryption_version
    {
        return;
    }
    if minimum > previous {
        settings.min_decryption_version = minimum;
        if settings.min_encryption_version > 0 {
            settings.min_encryption_version = settings.min_encryption_version.max(minimum);
        }
        let text = format!(
            "The old cluster retired the versions below {minimum}, so they no longer decrypt or \
             verify. If this cluster has used them since, lower min_decryption_version to \
             {previous}, rewrap that data, and raise it again."
        );
        let finding = open(lost, Severity::Warning, RETIRED, &text);
        lost.report(finding.remedy(Remedy::Read(lost.path.into())));
    }
    if ours.allows_retired(theirs) {
        let finding = open(lost, Severity::Critical, RETIRED, STILL_ALLOWED);
        lost.report(finding.remedy(set_minimum(lost.path, other.min_decryption_version)));
    }
}

/// Reports the lost versions that this cluster's own limits exclude, and keeps those below its trim.
fn report_unusable(
    cx: &mut Context<'_>,
    lost: &mut LostRow<'_>,
    (ours, theirs): (&WholeKey, &WholeKey),
    first_added: Option<u64>,
    is_related: bool,
) -> Result<(), EngineError> {
    let (settings, usable) = (&ours.key.settings, theirs.key.settings.min_decryption_version);
    let below = Vec::from_iter(theirs.versions().filter(|version| {
        (usable..settings.oldest()).contains(&version.number)
            && (!is_related || settings.skips(version.number))
    }));
    if cx.storage().has_feature_level(trimmed::FEATURE_LEVEL) {
        trimmed::keep(cx, lost, &theirs.key.settings, &below)?;
    } else if !below.is_empty() {
        lost.report(
            open(lost, Severity::Critical, MISSING, TRIMMED_HERE).remedy(Remedy::ExportOldData),
        );
    }
    if let Some(first) = first_added.map(|first| first.max(usable))
        && first < settings.min_decryption_version
        && below.is_empty()
    {
        // This cluster raised the minimum, so no command lowers it.
        let finding = open(lost, Severity::Warning, MISSING, &format!("{RETIRED_HERE} {first}."));
        lost.report(finding.remedy(Remedy::Read(lost.path.into())));
    }
    if !is_related && theirs.key.numbers(1).next() < Some(usable) {
        lost.report(
            open(lost, Severity::Warning, RETIRED, RETIRED_THERE).remedy(Remedy::ExportOldData),
        );
    }
    Ok(())
}

/// Reports the settings that the old cluster changed, and its trim.
fn report_settings(
    lost: &mut LostRow<'_>,
    ours: &Settings,
    theirs: &Settings,
) -> Result<(), EngineError> {
    let fields = |key: &Settings| {
        json!({
            "deletion_allowed": key.deletion_allowed,
            "auto_rotate_period": key.auto_rotate_period_ms / 1000,
            // This cluster's value stays if it cannot be undone, or is stricter.
            "exportable": key.exportable || ours.exportable,
            "allow_plaintext_backup": key.allow_plaintext_backup || ours.allow_plaintext_backup,
            "min_encryption_version": key.min_encryption_version.max(ours.min_encryption_version),
        })
    };
    let fork = lost.decode_fork::<KeyRecord>()?.map_or(Value::Null, |key| fields(&key.settings));
    let (old, current, path) = (fields(theirs), fields(ours), lost.path);
    let differences = three_way::compare(&fork, &old, &current);
    if !differences.is_empty() {
        let text = "The old cluster had other settings for this key.";
        let finding = open(lost, Severity::Info, "transit-key-settings", text);
        let configure = |changes| Remedy::Configure(path.into(), changes);
        lost.report(three_way::advise_write(finding, &differences, configure));
    }
    let oldest = theirs.oldest().min(ours.min_decryption_version);
    if oldest > ours.oldest() {
        // It has no command, because only the operator knows when a trim is safe.
        let text = format!(
            "The old cluster trimmed the versions below {oldest}, but this cluster may have \
             encrypted with them since. Rewrap all data before you trim: a trim cannot be undone."
        );
        lost.report(open(lost, Severity::Warning, "transit-key-trim", &text));
    }
    Ok(())
}

/// Reports a certificate chain or private key that only the other half added to a shared version.
fn report_additions<'a>(
    lost: &mut LostRow<'_>,
    object: &str,
    ours: impl Iterator<Item = &'a VersionRecord>,
    theirs: impl Iterator<Item = &'a VersionRecord>,
) {
    let ours = std::collections::BTreeMap::from_iter(ours.map(|own| (own.number, own)));
    let mut pairs = theirs.filter_map(|other| Some((*ours.get(&other.number)?, other)));
    if pairs.any(|(own, other)| {
        own.has_key_of(other)
            && (own.secret.is_empty() && !other.secret.is_empty()
                || !other.certificates.is_empty() && own.certificates != other.certificates)
    }) {
        let text = "A version had another certificate chain, or its private key, in the old \
                    cluster. Repeat set-certificate or import_version.";
        let kind = "transit-key-import";
        lost.report(Finding::new(Severity::Warning, Status::NeedsOperator, kind, object, text));
    }
}

/// A finding for the operator about the row's key.
fn open(lost: &LostRow<'_>, severity: Severity, kind: &'static str, text: &str) -> Finding {
    Finding::new(severity, Status::NeedsOperator, kind, lost.path, text)
}

fn set_minimum(path: &str, minimum: u64) -> Remedy {
    Remedy::configure(path, [("min_decryption_version", minimum)])
}

const MISSING: &str = "transit-key-versions";
const RETIRED: &str = "transit-key-minimum";

const ADOPTED: &str = "The old cluster's versions of this key were adopted.";
const ADOPTED_TWINS: &str = "The old cluster's versions of this key were adopted. Some only decrypt \
    and verify, and cannot be exported: rewrap or sign their data with another version.";
const DELETED_THERE: &str = "The old cluster deleted this key, but it still decrypts and signs, \
    except with versions that only that cluster had, and erased. Unless this cluster's data needs \
    it, set deletion_allowed and delete it again.";
const IN_TRASH: &str = "This cluster deleted or replaced the key. Its copy in the trash now has the \
    old cluster's versions: to decrypt with them, restore it before it expires.";
const IN_OLD_TRASH: &str = "The old cluster's trash has a key of this name that this cluster \
    lacks. To use it, restore the old data into a separate cluster.";
const DELETED_HERE: &str = "This cluster deleted or replaced the key, so the old cluster's \
    ciphertexts do not decrypt. To read them, restore the old data into a separate cluster.";
const TRIMMED_HERE: &str = "The old cluster made versions below this key's min_available_version, \
    so their ciphertexts do not decrypt. To read them, restore the old data into a separate cluster.";
const RETIRED_HERE: &str = "The old cluster made versions below this key's min_decryption_version. \
    Their ciphertexts decrypt once you lower it to";
const RETIRED_THERE: &str = "The old cluster had another key of this name, and retired some of its \
    versions. They stay retired. To use them, restore the old data into a separate cluster.";
const STILL_ALLOWED: &str = "Versions that the old cluster retired still decrypt, because its \
    minimum would retire this cluster's versions too. Rewrap their data, then raise the minimum.";
