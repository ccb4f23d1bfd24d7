//! Resolves role names without regard to case. New roles are stored in lower case.
//!
//! Format 1 stored names as they were sent. Those roles keep their names, and the leader
//! indexes them once by their lower-case form. Stored names that differ only in case stay separate
//! roles, and each is found only by its exact name.

use conclave_mount::{EngineError, SWEEP_ROWS_MAX, Storage};
use prost::Message;

use super::record::ROLES;
use super::roles::check_name;

/// The storage directory of the index, by lower-case name.
const INDEX: &str = "spellings";
const PROGRESS: &str = "spellings-indexed";

/// The stored names that fold to one name. Deleting a role leaves its name here, so that a repeated
/// delete cannot reach another of them. Tags are never reused.
#[derive(Clone, PartialEq, Eq, Message)]
struct IndexRecord {
    #[prost(string, repeated, tag = "1")]
    names: Vec<String>,
}

/// How far the roles are indexed. Tags are never reused.
#[derive(Clone, PartialEq, Eq, Message)]
struct ProgressRecord {
    #[prost(string, optional, tag = "1")]
    after: Option<String>,
    #[prost(bool, tag = "2")]
    done: bool,
}

/// The name under which the role `name` is stored, or would be created.
pub(super) fn stored_name(storage: &mut dyn Storage, name: &str) -> Result<String, EngineError> {
    if check_name(name).is_err() || exists(storage, name)? {
        return Ok(name.to_owned());
    }
    let folded = name.to_ascii_lowercase();
    let IndexRecord { names } = storage.load(&format!("{INDEX}/{folded}"))?.unwrap_or_default();
    Ok(match names.as_slice() {
        [only] if exists(storage, only)? => only.clone(),
        [_, _, ..] if names.iter().any(|stored| stored == name) => name.to_owned(),
        _ => folded,
    })
}

/// Indexes the next page of roles, until all are indexed.
pub(super) fn index_next_page(storage: &mut dyn Storage) -> Result<(), EngineError> {
    let ProgressRecord { after, done } = storage.load(PROGRESS)?.unwrap_or_default();
    if done {
        return Ok(());
    }
    let page = storage.list(ROLES, after.as_deref(), SWEEP_ROWS_MAX)?;
    if page.names.is_empty() && after.is_none() {
        return Ok(());
    }
    for name in page.names.iter().filter(|name| name.contains(char::is_uppercase)) {
        let folded = name.to_ascii_lowercase();
        let row = format!("{INDEX}/{folded}");
        let mut record: IndexRecord = storage.load(&row)?.unwrap_or_default();
        if record.names.is_empty() && exists(storage, &folded)? {
            record.names.push(folded);
        }
        record.names.push(name.clone());
        storage.put(&row, record.encode_to_vec().into())?;
    }
    let after = page.names.last().filter(|_| page.more).cloned();
    let progress = ProgressRecord { after, done: !page.more };
    Ok(storage.put(PROGRESS, progress.encode_to_vec().into())?)
}

fn exists(storage: &mut dyn Storage, name: &str) -> Result<bool, EngineError> {
    Ok(storage.get(&format!("{ROLES}/{name}"))?.is_some())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn golden_layout() {
        let index = IndexRecord { names: vec!["A".into()] };
        assert_eq!(hex::encode(index.encode_to_vec()), "0a0141");
        let progress = ProgressRecord { after: Some("a".into()), done: true };
        assert_eq!(hex::encode(progress.encode_to_vec()), "0a01611001");
    }
}
