//! Finds the entries and guards of a namespace's trash by time.

use std::ops::Range;

use conclave_barrier::Transaction;
use conclave_kernel::internal::{clock, trash_kept_ms};
use conclave_kernel::trash::{self, Entry};
use conclave_kernel::{Error, cluster_secrets, errors, restorable, rows};

/// The directories that are ordered by time.
pub(super) const ENTRIES: &str = "entries";
pub(super) const GUARDS: &str = "guards";

/// How long before their container its contents and guards may have been deleted.
pub(super) const LEAD_MS_MAX: u64 = 3_600_000;

/// Sorts after every ID.
pub(super) const END: &str = "~";

/// The levels of directories above an entry.
const DEPTH: usize = 2;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Order {
    OldestFirst,
    NewestFirst,
}

pub(super) fn load(tx: &mut Transaction, id: &str) -> Result<Option<Entry>, Error> {
    rows::read(tx, &trash::entry_row(id))
}

pub(super) fn remove(tx: &mut Transaction, entry: &Entry) -> Result<(), Error> {
    if entry.mount.is_empty() {
        tx.delete(&restorable::record_row(entry)).map_err(errors::from_barrier)?;
    }
    tx.delete(&trash::entry_row(&entry.id)).map_err(errors::from_barrier)
}

/// Copies the fields of an entry that determine which guards concern it: its times and its deleter.
/// The row that closes logins stores this copy, so that `allow-logins` can repeat the check.
pub(super) fn dating(entry: &Entry) -> Entry {
    let mut kept = Entry::default();
    (kept.deleted_ms, kept.contents_lead_ms) = (entry.deleted_ms, entry.contents_lead_ms);
    kept.deleter_id.clone_from(&entry.deleter_id);
    kept
}

/// Returns the bound that separates expired entries from restorable ones. IDs sort by time, and
/// every ID below it has expired. During a clock hold, no more entries expire.
pub(super) fn first_unexpired(tx: &mut Transaction, now_ms: u64) -> Result<String, Error> {
    let retention_ms = trash::retention_ms(tx)?;
    first_within(tx, now_ms, retention_ms)
}

/// Returns the bound below which entries are erased. During a delay, it is below [`first_unexpired`].
pub(super) fn first_kept(tx: &mut Transaction, now_ms: u64) -> Result<String, Error> {
    let kept_ms = trash_kept_ms(tx, now_ms)?;
    first_within(tx, now_ms, kept_ms)
}

/// Returns the bound that this retention would have.
pub(super) fn first_within(
    tx: &mut Transaction,
    now_ms: u64,
    retention_ms: u64,
) -> Result<String, Error> {
    let now_ms = clock::erasure_ms_at(tx, now_ms)?;
    Ok(match retention_ms {
        0 => END.into(),
        retention_ms => {
            trash::id_prefix((now_ms + 1).saturating_sub(retention_ms).max(expired_ms(tx)?))
        }
    })
}

/// Records up to which time entries have become due for erasure. Raising the retention then cannot
/// revive those that are not erased yet.
pub(super) fn settle_expiry(tx: &mut Transaction, now_ms: u64) -> Result<(), Error> {
    let kept_ms = trash_kept_ms(tx, now_ms)?;
    let time_ms = clock::erasure_ms_at(tx, now_ms)?.saturating_sub(kept_ms).max(expired_ms(tx)?);
    cluster_secrets::put(tx, trash::EXPIRED_RECORD, &time_ms.to_be_bytes())
}

fn expired_ms(tx: &mut Transaction) -> Result<u64, Error> {
    let bytes = cluster_secrets::get(tx, trash::EXPIRED_RECORD)?;
    Ok(bytes.and_then(|bytes| bytes.first_chunk().copied()).map_or(0, u64::from_be_bytes))
}

/// Lists up to `limit` of the IDs in `range`, from the index [`ENTRIES`] or [`GUARDS`].
pub(super) fn ids(
    tx: &mut Transaction,
    directory: &str,
    range: Range<&str>,
    order: Order,
    limit: usize,
) -> Result<Vec<String>, Error> {
    let (mut found, mut pending) = (Vec::new(), vec![(directory.to_owned(), 0)]);
    while let Some((directory, depth)) = pending.pop().filter(|_| found.len() < limit) {
        let mut names = children(tx, &directory)?;
        // A directory's name is a prefix of the IDs in it.
        names.retain(|name| {
            let prefix = name.trim_end_matches('/');
            range.contains(&prefix) || (depth < DEPTH && range.start.starts_with(prefix))
        });
        if order == Order::NewestFirst {
            names.reverse();
        }
        if depth == DEPTH {
            found.extend(names);
        } else {
            let below = names.iter().rev().map(|name| name.trim_end_matches('/'));
            pending.extend(below.map(|name| (format!("{directory}/{name}"), depth + 1)));
        }
    }
    found.truncate(limit);
    Ok(found)
}

/// Lists all names in a directory below `trash/`.
pub(super) fn children(tx: &mut Transaction, directory: &str) -> Result<Vec<String>, Error> {
    Ok(tx.list(&rows::trash(directory), None, usize::MAX).map_err(errors::from_barrier)?.names)
}
