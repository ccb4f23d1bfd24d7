//! Records which rows existed at a fork.
//!
//! A row's revision shows that only until the row is written again. So after a promotion, the commit
//! that first replaces or deletes such a row also writes a record, under a hash of the row's path.
//! The record has the replaced value only for access settings, and only until the row is deleted.

use std::sync::Arc;

use bytes::Bytes;
use conclave_barrier::ledger::LedgerView;
use conclave_barrier::{Barrier, MountId, Path, Transaction};
use conclave_kernel::errors::{from_barrier, from_ledger};
use conclave_kernel::mounts::MountCache;
use conclave_kernel::operator::Operator;
use conclave_kernel::transaction::aside;
use conclave_kernel::{Error, Kernel, rows};
use conclave_mount::repair::Fate;
use prost::Message;

use crate::layout::{FEATURE_LEVEL, JOURNAL, local, row_id};
use crate::phase::{BASE_BYTES_MAX, is_derived, is_mergeable};

/// Makes every commit after a promotion update the journal.
///
/// # Errors
/// The mount table cannot be read.
pub fn keep_journal(kernel: &Kernel) -> Result<(), Error> {
    let mounts = MountCache::open(&kernel.barrier, kernel.settings.clone())?;
    let journal = Journal { operator: kernel.operator.clone(), mounts };
    kernel.barrier.before_commit(move |barrier, tx| {
        // A damaged row must remain deletable.
        if let Err(error) = journal.extend(barrier, tx) {
            tracing::warn!(%error, "a write was not recorded for the repair of lost writes");
        }
    });
    Ok(())
}

/// The revision of the last promotion, while changes since then are recorded.
pub(crate) fn open_since(view: &dyn LedgerView) -> Result<Option<u64>, Error> {
    let began = view.recovery().map_err(from_ledger)?;
    let open = began.filter(|it| view.stamped_ms() < it.leader_ms.saturating_add(RETENTION_MS));
    Ok(open.map(|began| began.revision))
}

/// What this cluster has done to a row since the revision `shared`.
pub(crate) fn fate(tx: &mut Transaction, row: &Path, shared: u64) -> Result<Fate, Error> {
    if (1..=shared).contains(&tx.revision_of(row).map_err(from_barrier)?) {
        return Ok(Fate::Unchanged);
    }
    Ok(match version_at(tx, row, shared)? {
        None => Fate::Absent,
        Some(version) if version.is_deleted => Fate::Deleted,
        Some(_) => Fate::Rewritten,
    })
}

/// A row's value at the revision `shared`, if it is known.
pub(crate) fn value_at(
    tx: &mut Transaction,
    row: &Path,
    shared: u64,
) -> Result<Option<Bytes>, Error> {
    match tx.get(row).map_err(from_barrier)? {
        Some(current) if current.revision <= shared => Ok(Some(current.value)),
        _ => Ok(version_at(tx, row, shared)?.and_then(|version| version.value)),
    }
}

fn version_at(tx: &mut Transaction, row: &Path, shared: u64) -> Result<Option<Version>, Error> {
    let record: Record = rows::read(tx, &record_row(row))?.unwrap_or_default();
    Ok(record.versions.into_iter().find(|it| (it.written..it.promoted).contains(&shared)))
}

/// The replaced versions of one row: at most one for each promotion.
#[derive(Clone, PartialEq, Message)]
#[prost(skip_debug)]
struct Record {
    #[prost(message, repeated, tag = "1")]
    versions: Vec<Version>,
}

#[derive(Clone, PartialEq, Message)]
#[prost(skip_debug)]
struct Version {
    /// Its revision.
    #[prost(uint64, tag = "1")]
    written: u64,
    /// The revision of the last promotion before it was replaced.
    #[prost(uint64, tag = "2")]
    promoted: u64,
    #[prost(bytes = "bytes", optional, tag = "3")]
    value: Option<Bytes>,
    /// Whether the row has been deleted since.
    #[prost(bool, tag = "4")]
    is_deleted: bool,
}

/// It does not hold the kernel, which holds the barrier that holds it.
struct Journal {
    operator: Arc<dyn Operator>,
    mounts: MountCache,
}

impl Journal {
    fn extend(&self, barrier: &Arc<Barrier>, tx: &mut Transaction) -> Result<(), Error> {
        let Some(promoted) = open_since(&**tx.view())? else { return Ok(()) };
        if self.operator.feature_level() < FEATURE_LEVEL {
            return Ok(());
        }
        let (mut spare_bytes, mut outcome) = (tx.spare_bytes(), Ok(()));
        tx.each_write(|tx, row, is_deletion| {
            let mut record_write = || {
                let before = &mut aside(barrier, tx);
                let record = self.record(before, row, is_deletion, promoted)?;
                record.map_or(Ok(()), |record| store(tx, row, record, &mut spare_bytes))
            };
            if !is_derived(row)
                && let Err(error) = record_write()
            {
                outcome = Err(error);
            }
        });
        outcome
    }

    /// The row's record after a write, if the write changes it.
    fn record(
        &self,
        before: &mut Transaction,
        row: &Path,
        is_deletion: bool,
        promoted: u64,
    ) -> Result<Option<Record>, Error> {
        let written = before.revision_of(row).map_err(from_barrier)?;
        if written == 0 || written > promoted && !is_deletion {
            return Ok(None);
        }
        let stored: Record = rows::read(before, &record_row(row))?.unwrap_or_default();
        let mut record = stored.clone();
        if written <= promoted {
            let value = if is_deletion { None } else { self.base(before, row)? };
            record.versions.push(Version { written, promoted, value, is_deleted: false });
        }
        for version in record.versions.iter_mut().filter(|_| is_deletion) {
            (version.value, version.is_deleted) = (None, true);
        }
        Ok((record != stored).then_some(record))
    }

    fn base(&self, before: &mut Transaction, row: &Path) -> Result<Option<Bytes>, Error> {
        let is_auth = row.mount != MountId::CORE
            && self.mounts.at(before)?.by_id(&row.mount.0).is_some_and(|mount| mount.is_auth());
        if !is_mergeable(row, is_auth) {
            return Ok(None);
        }
        let value = before.get(row).map_err(from_barrier)?.map(|row| row.value);
        Ok(value.filter(|value| value.len() <= BASE_BYTES_MAX))
    }
}

/// Adds a record to the entry, without its values if space is short.
fn store(
    tx: &mut Transaction,
    row: &Path,
    mut record: Record,
    spare_bytes: &mut usize,
) -> Result<(), Error> {
    if record.encoded_len() > *spare_bytes / 4 {
        record.versions.iter_mut().for_each(|version| version.value = None);
    }
    let rest = spare_bytes.checked_sub(record.encoded_len() + RECORD_OVERHEAD_BYTES);
    *spare_bytes = rest.ok_or_else(|| Error::invalid("its log entry is full"))?;
    // Two writes that did not read the row must not both record it.
    tx.revision_of(&record_row(row)).map_err(from_barrier)?;
    rows::write(tx, &record_row(row), &record)
}

fn record_row(row: &Path) -> Path {
    Path { owner: row.owner, ..local(&[JOURNAL, &row_id(row)]) }
}

/// How long after a promotion the journal is kept: 90 days.
pub(crate) const RETENTION_MS: u64 = 90 * 24 * 3_600_000;
/// A record's write and condition, under both keys of a name re-encryption.
const RECORD_OVERHEAD_BYTES: usize = 768;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stored_format_is_stable() {
        let version =
            Version { written: 1, promoted: 2, value: Some("v".into()), is_deleted: true };
        let record = Record { versions: vec![version] };
        assert_eq!(hex::encode(record.encode_to_vec()), "0a09080110021a01762001");
    }
}
