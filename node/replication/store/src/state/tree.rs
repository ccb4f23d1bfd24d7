//! Rows and their implicit directories.
//!
//! A directory exists while it has a child. Its record is stored under its parent and holds the
//! number of children. Its *revision* is the index of the last entry that added or removed a direct
//! child. Overwriting a row therefore changes no directory.
//!
//! A *flat* row is the exception: its directory does not count it, so adding or removing it changes
//! no directory either.
//!
//! A *condition* makes a command apply only if a row or directory still has a given revision. A
//! row's revision is the index of the entry that wrote it.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::changes::Changes;
use super::key;
use super::revision_cache::RevisionCache;
use super::types::StateError;
use crate::v1::condition::Kind;
use crate::v1::{Condition, RecordCondition, Write};

/// The key of a row's record in a snapshot; empty for a path without segments.
#[must_use]
pub fn row_record_key(segments: &[Bytes], flat: bool) -> Bytes {
    key::row_at(segments, flat).unwrap_or_default()
}

/// A condition that a row has this revision. 0 requires that it is absent.
#[must_use]
pub fn row_condition(segments: &[Bytes], flat: bool, revision: u64) -> Condition {
    // An empty path gives an empty key, which validation rejects.
    record_condition(row_record_key(segments, flat), revision)
}

/// A condition that a directory's children last changed at this revision. 0 requires that it has no
/// children.
#[must_use]
pub fn directory_condition(segments: &[Bytes], revision: u64) -> Condition {
    record_condition(key::directory(segments), revision)
}

fn record_condition(key: Bytes, revision: u64) -> Condition {
    Condition { kind: Some(Kind::Record(RecordCondition { key, revision })) }
}

/// Whether a condition holds before the entry's writes.
pub(crate) fn holds(
    changes: &mut Changes<'_>,
    revisions: &mut RevisionCache,
    condition: &Condition,
) -> Result<bool, StateError> {
    let (record_key, expected) = match &condition.kind {
        Some(Kind::Record(record)) => (Some(record.key.clone()), record.revision),
        Some(Kind::Key(row)) => (row.key.as_ref().and_then(key::row), row.revision),
        Some(Kind::Children(children)) => {
            (Some(key::directory(&children.segments)), children.revision)
        }
        None => return Ok(false),
    };
    let Some(record_key) = record_key else { return Ok(false) };
    if let Some(revision) = revisions.get(&record_key) {
        return Ok(revision == expected);
    }
    // Copy the key, because a cached slice would keep the whole entry in memory.
    let record_key = Bytes::copy_from_slice(&record_key);
    let revision = changes.get(&record_key)?.map_or(0, |record| record.revision);
    revisions.insert(record_key, revision, None);
    Ok(revision == expected)
}

/// Applies a command's writes. Their effects on each directory are summed first, so the result does
/// not depend on their order.
pub(crate) fn write(changes: &mut Changes<'_>, writes: &[Write]) -> Result<(), StateError> {
    let mut touched = Touched::new();
    for write in writes {
        let Some(row) = &write.key else { continue };
        let Some(record_key) = key::row(row) else { continue };
        let change = match &write.value {
            Some(value) => i64::from(changes.put(&record_key, value.clone())?),
            None => -i64::from(changes.delete(&record_key)?),
        };
        if change != 0 && !row.flat {
            let parent = row.segments.len() - 1;
            *touched.entry((parent, &row.segments[..parent])).or_default() += change;
        }
    }
    // Go deepest first, because creating or removing a directory changes its parent.
    while let Some(((depth, path), change)) = touched.pop_last() {
        let appeared = update_directory(changes, path, change)?;
        if appeared != 0 && depth > 0 {
            *touched.entry((depth - 1, &path[..depth - 1])).or_default() += appeared;
        }
    }
    Ok(())
}

/// The net change in the child count of each modified directory, by depth and path.
type Touched<'a> = BTreeMap<(usize, &'a [Bytes]), i64>;

/// Adjusts a directory's child count. Returns 1 if that created it, -1 if it removed it, or 0.
fn update_directory(
    changes: &mut Changes<'_>,
    path: &[Bytes],
    change: i64,
) -> Result<i64, StateError> {
    let record_key = key::directory(path);
    let before = match changes.get(&record_key)? {
        Some(record) => parse_count(&record.value)?,
        None => 0,
    };
    let after = before.checked_add_signed(change).ok_or_else(|| {
        StateError::Damaged("a directory counts fewer children than it has".into())
    })?;
    if after == 0 {
        changes.delete(&record_key)?;
    } else {
        changes.put(&record_key, Bytes::copy_from_slice(&after.to_be_bytes()))?;
    }
    Ok(i64::from(after > 0) - i64::from(before > 0))
}

pub(crate) fn parse_count(value: &[u8]) -> Result<u64, StateError> {
    let bytes = value.try_into();
    let bytes =
        bytes.map_err(|_| StateError::Damaged("a directory's count is malformed".into()))?;
    Ok(u64::from_be_bytes(bytes))
}
