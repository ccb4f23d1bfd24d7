//! Lost versions whose numbers are below this cluster's trim of the key.
//!
//! The repair must not undo a trim, so it keeps them as lost values. A restore adds them to the key
//! as [twins](TwinPageRecord). The versions that this cluster trimmed never return.

use conclave_mount::lost_value::{self, LostValue};
use conclave_mount::repair::{Finding, LostRow, Severity, Status};
use conclave_mount::{Context, EngineError};
use prost::Message;
use serde_json::json;

use super::merge::{STEP_BYTES, TWIN_BYTES, WholeKey, twin_settings};
use super::record::{Gap, TwinPageRecord};
use super::{KeyRecord, Settings, VersionRecord, store};

/// The level from which a lost value can be added to a key. An older member would take it for a key.
pub(super) const FEATURE_LEVEL: u32 = 7;

/// Keeps the next part of `versions`, which belong to the key `theirs`, as one lost value. A marker
/// has the last number that was kept, so that a longer log does not bring back a purged version.
pub(super) fn keep(
    cx: &mut Context<'_>,
    lost: &mut LostRow<'_>,
    theirs: &Settings,
    versions: &[&VersionRecord],
) -> Result<(), EngineError> {
    let marker = format!("repaired/{}~{}", cx.param("name"), lost.fork.revision);
    let last = cx.load::<u64>(&marker)?.unwrap_or_default();
    let (mut page, mut bytes) = (TwinPageRecord::default(), 0);
    for &version in versions.iter().filter(|it| it.number > last) {
        if bytes > STEP_BYTES {
            lost.again();
            break;
        }
        bytes += version.encoded_len() + TWIN_BYTES;
        let settings = twin_settings(theirs, theirs.min_decryption_version);
        page.twins.push(KeyRecord { settings, latest: version.clone() });
    }
    let numbers = Vec::from_iter(page.twins.iter().map(|it| it.latest.number));
    let (Some(first), Some(last)) = (versions.first(), numbers.last()) else { return Ok(()) };
    let shown = json!({"versions": numbers}).to_string();
    let mut value = LostValue::settings("transit-key", "", shown);
    (value.record, value.row) = (Some(page.encode_to_vec().into()), lost.path.into());
    value.is_addition = true;
    let now_ms = cx.request.now_ms;
    value.keep(cx.storage(), lost.path, now_ms)?;
    let text = format!(
        "The old cluster made versions below this key's min_available_version, so their \
         ciphertexts do not decrypt. Restore each lost value of the key, and then lower its \
         min_decryption_version to {}.",
        first.number
    );
    let mut finding = lost_value::restorable(lost.path, &text, false);
    finding.severity = Severity::Critical;
    lost.report(finding);
    cx.store(&marker, last)
}

/// Adds the versions of a lost value to the key, and reports a warning. It lowers the key's
/// `min_available_version`, but leaves `min_decryption_version` to those who may configure the key.
pub(crate) fn restore(cx: &mut Context<'_>, lost: &mut LostRow<'_>) -> Result<(), EngineError> {
    let (name, page) = (cx.param("name"), lost.decode::<TwinPageRecord>()?.unwrap_or_default());
    let missing =
        || EngineError::invalid("the key does not exist; restore it from the trash first");
    let key = store::load(cx, name)?.ok_or_else(missing)?;
    let Some(first) = page.twins.first().map(|it| it.latest.number) else { return Ok(()) };
    let mut key = WholeKey::load(cx.storage(), name, key)?;
    reopen(&mut key.key.settings, first);
    for twin in &page.twins {
        key.store_twin(cx, name, &twin.settings, &twin.latest)?;
    }
    lost.value = None;
    if first < key.key.settings.min_decryption_version {
        let text = format!("the versions decrypt once you lower min_decryption_version to {first}");
        lost.report(Finding::new(Severity::Warning, Status::NeedsOperator, "", lost.path, text));
    }
    store::save(cx, name, &key.key)
}

/// Lowers the oldest stored version to `first`. The trimmed numbers from there on become one gap.
fn reopen(key: &mut Settings, first: u64) {
    if first >= key.oldest() {
        return;
    }
    let mut gap = Gap { first, last: key.oldest() - 1 };
    key.gaps.retain(|other| {
        let overlaps = other.first <= gap.last && gap.first <= other.last;
        if overlaps {
            gap = Gap { first: gap.first.min(other.first), last: gap.last.max(other.last) };
        }
        !overlaps
    });
    let index = key.gaps.partition_point(|other| other.first < gap.first);
    key.gaps.insert(index, gap);
    key.min_available_version = first;
}
