//! Adds one record, such as the pause state, to a backup during its restore, so that both take
//! effect atomically.

use bytes::Bytes;
use conclave_barrier::ledger::Key;
use conclave_core::Error;
use conclave_proto::v1::{SnapshotHeader, SnapshotRecord};
use conclave_store::snapshot::SnapshotReader;
use conclave_store::state::{SetHash, StateHash, row_record_key};

/// A row that is added to the restored state, overwriting the backup's row with the same key.
pub(crate) struct Replacement(SnapshotRecord);

impl Replacement {
    /// Panics unless `key` is *flat*, which means that no directory record counts it. A restore
    /// does not update directory records.
    pub(crate) fn new(key: &Key, value: Bytes) -> Self {
        assert!(key.flat, "only a flat row can be added to a backup");
        Self(SnapshotRecord { key: row_record_key(&key.segments, true), revision: 1, value })
    }

    /// The backup's header, with its record count and state hash adjusted for this row.
    pub(super) fn header(&self, state: &SnapshotReader) -> Result<SnapshotHeader, Error> {
        let mut header = state.header().clone();
        let hash = header.state_hash.as_ref().try_into();
        let hash = hash.map_err(|_| Error::internal("a verified backup has no state hash"))?;
        let mut hash = SetHash::from_value(&StateHash(hash));
        let found = state.find_records(std::slice::from_ref(&self.0.key));
        match found.map_err(|error| Error::internal(error.to_string()))?.first() {
            Some(old) => hash.remove(&old.key, old.revision, &old.value),
            None => header.record_count += 1,
        }
        hash.add_record(&self.0);
        header.state_hash = Bytes::copy_from_slice(&hash.value().0);
        Ok(header)
    }

    /// Moves the `pending` record into the sorted chunk `records`, unless it sorts after them and
    /// this is not the `last` chunk.
    pub(super) fn splice(
        pending: &mut Option<Self>,
        records: &mut Vec<SnapshotRecord>,
        last: bool,
    ) {
        let belongs =
            |new: &mut Self| last || records.last().is_some_and(|end| end.key >= new.0.key);
        let Some(Self(new)) = pending.take_if(belongs) else { return };
        match records.binary_search_by(|record| record.key.cmp(&new.key)) {
            Ok(index) => records[index] = new,
            Err(index) => records.insert(index, new),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_record_is_staged_once_and_in_order() {
        let record = |key, value| SnapshotRecord {
            key: Bytes::from(vec![key]),
            revision: 1,
            value: Bytes::from_static(value),
        };
        for key in 1..=9 {
            let (mut pending, mut staged) = (Some(Replacement(record(key, b"new"))), Vec::new());
            for keys in [&[2, 4][..], &[6, 8], &[]] {
                let mut records = keys.iter().map(|key| record(*key, b"old")).collect();
                Replacement::splice(&mut pending, &mut records, keys.is_empty());
                staged.extend(records);
            }
            assert!(staged.is_sorted_by(|a, b| a.key < b.key), "{key}");
            assert!(staged.contains(&record(key, b"new")), "{key}");
            assert_eq!(staged.len(), 4 + usize::from(key % 2));
        }
    }
}
