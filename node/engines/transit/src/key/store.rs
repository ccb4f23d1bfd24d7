//! Reads and writes a key's rows.
//!
//! `keys/NAME` holds the settings and the latest version. Older versions are in pages, so no row
//! grows with the number of versions, and one commit can still trim or delete all of them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use conclave_mount::internal::is_future;
use conclave_mount::{Change, Context, EngineError, Storage, UndoneChanges, lost_value};
use prost::Message;

use super::record::{Epoch, PageRecord, TwinPageRecord};
use super::{ConfigRecord, KeyRecord, VersionRecord, managed, numbering};

/// The most versions that a key stores.
pub(crate) const VERSIONS_MAX: usize = 20_000;

/// The most DER bytes in a certificate chain. A page of such versions stays below 1 MiB.
pub(crate) const CHAIN_BYTES_MAX: usize = 48 << 10;

/// The directory of the reserved names. Its rows are empty.
pub(crate) const RESERVED: &str = "reserved";

/// The row of the mount's settings.
pub(crate) const CONFIG: &str = "config";

/// The level that introduced reserved names, the counter derivation and convergent scheme 1.
const FEATURE_LEVEL: u32 = 3;

/// A row's overhead in the log entry.
const ROW_BYTES: usize = 350;

const VERSIONS_PER_PAGE: u64 = 16;
const NAME_BYTES_MAX: usize = 512;

pub(crate) fn config(cx: &mut Context<'_>) -> Result<ConfigRecord, EngineError> {
    Ok(cx.load(CONFIG)?.unwrap_or_default())
}

pub(crate) fn load(cx: &mut Context<'_>, name: &str) -> Result<Option<KeyRecord>, EngineError> {
    cx.load(&key_row(name))
}

/// Writes the key's own row and schedules its next automatic rotation.
pub(crate) fn save(cx: &mut Context<'_>, name: &str, key: &KeyRecord) -> Result<(), EngineError> {
    cx.store(&key_row(name), key)?;
    if key.settings.uses_devices() {
        cx.store(&managed::index_row(name), &())?;
    }
    schedule_rotation(cx, name, key)
}

/// Writes a key from elsewhere that has no rows yet, and releases its name.
pub(crate) fn create(
    cx: &mut Context<'_>,
    name: &str,
    key: &KeyRecord,
    older: Vec<VersionRecord>,
) -> Result<(), EngineError> {
    if key.settings.counter_derivation || key.settings.takes_nonce() {
        let feature = "a key with the hmac-sha256-counter derivation or convergent scheme 1";
        cx.require_feature_level(FEATURE_LEVEL, feature)?;
    }
    if !key.settings.gaps.is_empty() {
        cx.require_feature_level(numbering::FEATURE_LEVEL, "a key with skipped versions")?;
    }
    let key = &mut key.clone();
    prepare(cx, name, key)?;
    // A lost history may have continued from the same key.
    key.settings.epoch = key.settings.epoch.map(|_| Epoch::default());
    for (number, page) in paginate(older) {
        cx.store(&page_row(key.settings.archive_of(name), number), &page)?;
    }
    release(cx, name)?;
    save(cx, name, key)
}

/// Divides versions, which are in ascending order, into numbered pages.
pub(crate) fn paginate(versions: Vec<VersionRecord>) -> BTreeMap<u64, PageRecord> {
    let mut pages = BTreeMap::<u64, PageRecord>::new();
    for version in versions {
        pages.entry(page_of(version.number)).or_default().versions.push(version);
    }
    pages
}

pub(crate) fn reserve(cx: &mut Context<'_>, name: &str) -> Result<(), EngineError> {
    check_name(name)?;
    cx.require_feature_level(FEATURE_LEVEL, "reserving a key name")?;
    if cx.storage().contains(&key_row(name))? {
        return Err(EngineError::invalid(format!("key \"{name}\" already exists")));
    }
    cx.store(&reserved_row(name), &())
}

pub(crate) fn is_reserved(cx: &mut Context<'_>, name: &str) -> Result<bool, EngineError> {
    Ok(cx.storage().contains(&reserved_row(name))?)
}

pub(crate) fn release(cx: &mut Context<'_>, name: &str) -> Result<(), EngineError> {
    if is_reserved(cx, name)? { cx.delete(&reserved_row(name)) } else { Ok(()) }
}

/// Records a new key's epoch. Gives it a directory of its own, if a deleted or renamed key has that
/// of its name.
pub(crate) fn prepare(
    cx: &mut Context<'_>,
    name: &str,
    key: &mut KeyRecord,
) -> Result<(), EngineError> {
    key.settings.epoch = numbering::epoch(cx)?;
    if cx.storage().contains(&claim_row(name))? {
        key.settings.archive = format!("~{:x}", u128::from_be_bytes(cx.random()));
    }
    Ok(())
}

/// Moves a key to the trash, or erases it if the trash is off. Its pages may exceed a log entry, so
/// they stay in place and the key claims their directory.
pub(crate) fn delete(cx: &mut Context<'_>, name: &str, key: &KeyRecord) -> Result<(), EngineError> {
    let mut kept = key.clone();
    key.settings.archive_of(name).clone_into(&mut kept.settings.archive);
    if cx.storage().keep_deleted("transit-key", &key_row(name), kept.encode_to_vec().into())? {
        cx.store(&claim_row(&kept.settings.archive), &())?;
    } else {
        erase_archive(cx, &kept)?;
        lost_value::erase(cx.storage(), &key_row(name))?;
    }
    if key.settings.uses_devices() {
        cx.delete(&managed::index_row(name))?;
    }
    cx.delete(&key_row(name))?;
    cx.cancel(&rotation_job(name))
}

/// Deletes the pages of a deleted key.
pub(super) fn erase_archive(cx: &mut Context<'_>, key: &KeyRecord) -> Result<(), EngineError> {
    for page in pages_from(key, key.settings.oldest()) {
        cx.delete(&page_row(&key.settings.archive, page))?;
    }
    for page in twin_pages(key) {
        cx.delete(&twin_row(&key.settings.archive, page))?;
    }
    cx.delete(&claim_row(&key.settings.archive))
}

/// Makes `version` the latest one and saves the key.
pub(crate) fn add_version(
    cx: &mut Context<'_>,
    name: &str,
    key: &mut KeyRecord,
    mut version: VersionRecord,
) -> Result<(), EngineError> {
    if is_full(key) {
        let message = format!("a key stores at most {VERSIONS_MAX} versions; trim it first");
        return Err(EngineError::invalid(message));
    }
    (version.number, version.created_ms) = (numbering::next(cx, key)?, cx.wall_time_ms());
    insert_version(cx, name, key, version)?;
    save(cx, name, key)
}

/// Stores a version whose number is unused. The highest is the latest. The caller saves the key.
pub(super) fn insert_version(
    cx: &mut Context<'_>,
    name: &str,
    key: &mut KeyRecord,
    mut version: VersionRecord,
) -> Result<(), EngineError> {
    key.use_number(version.number);
    if version.number > key.latest.number {
        std::mem::swap(&mut key.latest, &mut version);
    }
    edit_page(cx, key.settings.archive_of(name), page_of(version.number), |versions| {
        versions.insert(versions.partition_point(|older| older.number < version.number), version);
    })
}

fn is_full(key: &KeyRecord) -> bool {
    key.numbers(1).count() + key.settings.twins.len() >= VERSIONS_MAX
}

/// Overwrites the stored version that has the same number.
pub(crate) fn replace_version(
    cx: &mut Context<'_>,
    name: &str,
    mut key: KeyRecord,
    version: VersionRecord,
) -> Result<(), EngineError> {
    if version.number == key.latest.number {
        key.latest = version;
        return save(cx, name, &key);
    }
    edit_page(cx, key.settings.archive_of(name), page_of(version.number), |versions| {
        if let Some(stored) = versions.iter_mut().find(|stored| stored.number == version.number) {
            *stored = version;
        }
    })
}

/// Deletes the older versions below `oldest`. The caller saves the key.
pub(crate) fn trim(
    cx: &mut Context<'_>,
    name: &str,
    key: &mut KeyRecord,
    oldest: u64,
) -> Result<(), EngineError> {
    for &page in twin_pages(key).range(..=page_of(oldest)) {
        edit_twins(cx, key.settings.archive_of(name), page, |twins| {
            twins.retain(|twin| twin.latest.number >= oldest);
        })?;
    }
    key.settings.twins.retain(|number| *number >= oldest);
    for &page in pages_from(key, 1).range(..page_of(oldest)) {
        cx.delete(&page_row(key.settings.archive_of(name), page))?;
    }
    edit_page(cx, key.settings.archive_of(name), page_of(oldest), |versions| {
        versions.retain(|version| version.number >= oldest);
    })?;
    key.settings.min_available_version = oldest;
    Ok(())
}

/// An estimate of the bytes that [`trim`] adds to the log entry, with the key's own row.
pub(super) fn trim_bytes(
    cx: &mut Context<'_>,
    name: &str,
    key: &KeyRecord,
    oldest: u64,
) -> Result<usize, EngineError> {
    let archive = key.settings.archive_of(name);
    let pages = pages_from(key, 1).range(..page_of(oldest)).count() + 1 + twin_pages(key).len();
    let rewritten = load_page(cx, archive, page_of(oldest))?.encoded_len() + key.encoded_len();
    Ok(pages * (ROW_BYTES + 3 * archive.len()) + rewritten)
}

/// The stored versions from `first` to the latest, in ascending order.
pub(crate) fn versions(
    cx: &mut Context<'_>,
    name: &str,
    key: &KeyRecord,
    first: u64,
) -> Result<Vec<VersionRecord>, EngineError> {
    let mut versions = Vec::new();
    if first < key.latest.number {
        for page in pages_from(key, first) {
            let page = load_page(cx, key.settings.archive_of(name), page)?.versions.into_iter();
            versions.extend(page.filter(|version| version.number >= first));
        }
    }
    versions.push(key.latest.clone());
    Ok(versions)
}

pub(crate) fn version(
    cx: &mut Context<'_>,
    name: &str,
    key: &KeyRecord,
    number: u64,
) -> Result<VersionRecord, EngineError> {
    if number == key.latest.number {
        return Ok(key.latest.clone());
    }
    if key.settings.skips(number) {
        return Err(numbering::lost_version(&key.settings, number));
    }
    let mut page =
        load_page(cx, key.settings.archive_of(name), page_of(number))?.versions.into_iter();
    page.find(|version| version.number == number)
        .ok_or_else(|| EngineError::invalid("version does not exist or cannot be found"))
}

/// Reports the key versions that a backup lacks.
pub(crate) fn undone(
    storage: &mut dyn Storage,
    undone: &mut UndoneChanges,
) -> Result<(), EngineError> {
    let backup_ms = undone.backup_wall_ms();
    let mut changed = Vec::new();
    UndoneChanges::each_row(storage, "keys", |name, key: KeyRecord| {
        if key.latest.created_ms > backup_ms {
            changed.push((
                name.to_owned(),
                key.settings.archive_of(name).to_owned(),
                pages_from(&key, key.settings.oldest()),
                key.latest.number,
            ));
        }
    })?;
    for (name, archive, pages, latest) in changed {
        let mut add = |number| undone.add(Change::KeyVersions, &format!("keys/{name} v{number}"));
        for page in pages {
            let page: PageRecord = storage.load(&page_row(&archive, page))?.unwrap_or_default();
            let newer = page.versions.iter().filter(|version| version.created_ms > backup_ms);
            newer.for_each(|version| add(version.number));
        }
        add(latest);
    }
    Ok(())
}

/// The time until the key rotates automatically, or `None` if it never does. A version that a wrong
/// clock has dated in the future is due.
pub(crate) fn time_to_rotation(key: &KeyRecord, now_ms: u64) -> Option<Duration> {
    let period_ms = key.settings.auto_rotate_period_ms;
    let created_ms = key.latest.created_ms;
    let due_ms =
        if is_future(created_ms, now_ms) { 0 } else { created_ms.saturating_add(period_ms) };
    (period_ms > 0 && key.settings.may_rotate())
        .then(|| Duration::from_millis(due_ms.saturating_sub(now_ms)))
}

pub(crate) fn schedule_rotation(
    cx: &mut Context<'_>,
    name: &str,
    key: &KeyRecord,
) -> Result<(), EngineError> {
    match time_to_rotation(key, cx.wall_time_ms()) {
        Some(delay) => cx.schedule(&rotation_job(name), delay),
        None => cx.cancel(&rotation_job(name)),
    }
}

/// Checks the name of a new key. The characters are those that Vault allows.
pub(crate) fn check_name(name: &str) -> Result<(), EngineError> {
    let is_word = |c: char| c.is_ascii_alphanumeric() || c == '_';
    if name.len() <= NAME_BYTES_MAX
        && name.starts_with(is_word)
        && name.ends_with(is_word)
        && name.chars().all(|c| is_word(c) || c == '-' || c == '.')
    {
        return Ok(());
    }
    Err(EngineError::invalid(format!(
        "invalid key name; use up to {NAME_BYTES_MAX} letters, digits and underscores, with '-' or \
         '.' between them"
    )))
}

pub(super) fn key_row(name: &str) -> String {
    ["keys/", name].concat()
}

pub(crate) fn page_row(archive: &str, page: u64) -> String {
    format!("archive/{archive}/{page}")
}

pub(super) fn twin_row(archive: &str, page: u64) -> String {
    format!("archive/{archive}/twins-{page}")
}

pub(super) fn claim_row(archive: &str) -> String {
    format!("archive/{archive}/claimed")
}

pub(super) fn page_of(version: u64) -> u64 {
    version / VERSIONS_PER_PAGE
}

/// The pages of the older versions from `first` on.
pub(super) fn pages_from(key: &KeyRecord, first: u64) -> BTreeSet<u64> {
    key.numbers(first).filter(|number| *number < key.latest.number).map(page_of).collect()
}

pub(super) fn twin_pages(key: &KeyRecord) -> BTreeSet<u64> {
    key.settings.twins.iter().copied().map(page_of).collect()
}

pub(super) fn load_page(
    cx: &mut Context<'_>,
    archive: &str,
    page: u64,
) -> Result<PageRecord, EngineError> {
    Ok(cx.load(&page_row(archive, page))?.unwrap_or_default())
}

pub(super) fn edit_page(
    cx: &mut Context<'_>,
    archive: &str,
    number: u64,
    edit: impl FnOnce(&mut Vec<VersionRecord>),
) -> Result<(), EngineError> {
    let mut page = load_page(cx, archive, number)?;
    edit(&mut page.versions);
    let row = page_row(archive, number);
    if page.versions.is_empty() { cx.delete(&row) } else { cx.store(&row, &page) }
}

pub(super) fn edit_twins(
    cx: &mut Context<'_>,
    archive: &str,
    number: u64,
    edit: impl FnOnce(&mut Vec<KeyRecord>),
) -> Result<(), EngineError> {
    let row = twin_row(archive, number);
    let mut page: TwinPageRecord = cx.load(&row)?.unwrap_or_default();
    edit(&mut page.twins);
    if page.twins.is_empty() { cx.delete(&row) } else { cx.store(&row, &page) }
}

fn reserved_row(name: &str) -> String {
    format!("{RESERVED}/{name}")
}

fn rotation_job(name: &str) -> String {
    format!("rotate/{name}")
}
