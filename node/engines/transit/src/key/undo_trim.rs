//! Keeps the versions that a trim removes in the trash, as the item `keys/NAME/trim`.

use conclave_mount::trash::Item;
use conclave_mount::{Context, EngineError};
use prost::Message;

use super::record::TwinPageRecord;
use super::{KeyRecord, VersionRecord, store};
use crate::crypto::hash::Hash;

pub(super) const KIND: &str = "transit-versions";

/// The level from which every member knows the kind.
const FEATURE_LEVEL: u32 = 7;

/// The record shares a log entry with the deletion of its pages.
const BYTES_MAX: usize = 384 << 10;

/// Tags are never reused.
#[derive(Message)]
#[prost(skip_debug)]
struct TrimRecord {
    /// The key's `min_available_version` before the trim.
    #[prost(uint64, tag = "1")]
    before: u64,
    /// The same after the trim.
    #[prost(uint64, tag = "2")]
    after: u64,
    /// The [`fingerprint`] after the trim, so that the versions never join another key of that name.
    #[prost(bytes = "vec", tag = "3")]
    fingerprint: Vec<u8>,
    #[prost(message, repeated, tag = "4")]
    versions: Vec<VersionRecord>,
    #[prost(message, repeated, tag = "5")]
    twins: Vec<KeyRecord>,
}

/// What becomes of the versions that a trim removes.
pub(crate) enum Trimmed {
    Nothing,
    /// They are in a record of this size.
    Kept {
        bytes: usize,
    },
    Erased,
}

/// Puts the versions below `oldest` into the trash. Call it before the trim.
pub(crate) fn keep(
    cx: &mut Context<'_>,
    name: &str,
    key: &KeyRecord,
    oldest: u64,
) -> Result<Trimmed, EngineError> {
    if oldest <= key.settings.oldest() {
        return Ok(Trimmed::Nothing);
    }
    if !cx.storage().has_feature_level(FEATURE_LEVEL) {
        return Ok(Trimmed::Erased);
    }
    let Some((record, bytes)) = collect(cx, name, key, oldest)? else { return Ok(Trimmed::Erased) };
    let item = format!("{}/trim", store::key_row(name));
    let is_kept = cx.storage().keep_deleted(KIND, &item, record.into())?;
    Ok(if is_kept { Trimmed::Kept { bytes } } else { Trimmed::Erased })
}

/// The encoded record of a trim and the size of its pages, unless they are too large.
pub(crate) fn collect(
    cx: &mut Context<'_>,
    name: &str,
    key: &KeyRecord,
    oldest: u64,
) -> Result<Option<(Vec<u8>, usize)>, EngineError> {
    let mut record = TrimRecord {
        before: key.settings.min_available_version,
        after: oldest,
        fingerprint: fingerprint(cx, name, key, oldest)?,
        ..TrimRecord::default()
    };
    let (archive, last, mut bytes) = (key.settings.archive_of(name), store::page_of(oldest), 0);
    let pages = &store::pages_from(key, 1) | &store::twin_pages(key);
    for &number in pages.range(..=last) {
        let page = store::load_page(cx, archive, number)?;
        let twins: TwinPageRecord = match key.settings.twins.is_empty() {
            true => TwinPageRecord::default(),
            false => cx.load(&store::twin_row(archive, number))?.unwrap_or_default(),
        };
        bytes += page.encoded_len() + twins.encoded_len();
        if bytes > BYTES_MAX {
            return Ok(None);
        }
        record.versions.extend(page.versions.into_iter().filter(|it| it.number < oldest));
        record.twins.extend(twins.twins.into_iter().filter(|it| it.latest.number < oldest));
    }
    Ok(Some((record.encode_to_vec(), bytes)))
}

/// Returns the versions to their key. It leaves `min_decryption_version` to those who may configure
/// the key.
pub(super) fn restore(
    cx: &mut Context<'_>,
    item: &Item<'_>,
    path: &str,
) -> Result<(), EngineError> {
    if path != item.name {
        return Err(EngineError::invalid("trimmed versions cannot be renamed; omit 'to'"));
    }
    let (name, record) = (key_name(item), item.load::<TrimRecord>(cx.storage())?);
    let missing =
        || EngineError::invalid("the key does not exist; restore it from the trash first");
    let mut key = store::load(cx, name)?.ok_or_else(missing)?;
    if key.settings.oldest() > record.after {
        return Err(EngineError::invalid(
            "the key was trimmed again; restore the later trim first",
        ));
    }
    if key.settings.oldest() < record.after
        || fingerprint(cx, name, &key, record.after)? != record.fingerprint
    {
        return Err(EngineError::invalid("the key at this path is not the one that was trimmed"));
    }
    key.settings.min_available_version = record.before;
    key.settings.twins.extend(record.twins.iter().map(|twin| twin.latest.number));
    key.settings.twins.sort_unstable();
    key.settings.twins.dedup();
    if key.numbers(1).count() + key.settings.twins.len() > store::VERSIONS_MAX {
        return Err(EngineError::invalid("the key has no room for these versions"));
    }
    let archive = key.settings.archive_of(name);
    for (number, page) in store::paginate(record.versions) {
        store::edit_page(cx, archive, number, |later| drop(later.splice(..0, page.versions)))?;
    }
    for twin in record.twins {
        store::edit_twins(cx, archive, store::page_of(twin.latest.number), |all| all.push(twin))?;
    }
    store::save(cx, name, &key)
}

pub(super) fn key_name<'a>(item: &Item<'a>) -> &'a str {
    item.name.split('/').nth(1).unwrap_or_default()
}

/// Identifies a key by its first version from `oldest` on, without revealing that version.
fn fingerprint(
    cx: &mut Context<'_>,
    name: &str,
    key: &KeyRecord,
    oldest: u64,
) -> Result<Vec<u8>, EngineError> {
    let number = key.numbers(oldest).next().unwrap_or(key.latest.number);
    let version = store::version(cx, name, key, number)?;
    Ok(Hash::Sha256
        .hmac(&version.hmac_key, &[b"conclave trimmed key", &version.public[..]].concat()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn golden_layout() {
        let (versions, twins) = (vec![VersionRecord::default()], Vec::new());
        let record = TrimRecord { before: 1, after: 2, fingerprint: vec![3], versions, twins };
        assert_eq!(record.encode_to_vec(), [0x08, 1, 0x10, 2, 0x1a, 1, 3, 0x22, 0]);
    }
}
