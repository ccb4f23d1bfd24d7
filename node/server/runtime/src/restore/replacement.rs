//! Adds records, such as the pause state, to a backup during its restore, so that they all take
//! effect atomically.

use bytes::Bytes;
use conclave_barrier::ledger::Key;
use conclave_core::Error;
use conclave_proto::v1::{SnapshotHeader, SnapshotRecord};
use conclave_store::snapshot::SnapshotReader;
use conclave_store::state::{SetHash, StateHash, row_record_key};

/// Rows that are added to the restored state, overwriting the backup's rows with the same keys.
#[derive(Default)]
pub(crate) struct Replacement(Vec<SnapshotRecord>);

impl Replacement {
    /// Panics unless each key is *flat*, which means that no directory record counts it. A restore
    /// does not update directory records.
    pub(crate) fn new(rows: impl IntoIterator<Item = (Key, Bytes)>) -> Self {
        let record = |(key, value): (Key, Bytes)| {
            assert!(key.flat, "only a flat row can be added to a backup");
            SnapshotRecord { key: row_record_key(&key.segments, true), revision: 1, value }
        };
        Self(rows.into_iter().map(record).collect())
    }

    /// The backup's header, with its record count and state hash adjusted for these rows.
    pub(super) fn header(&self, state: &SnapshotReader) -> Result<SnapshotHeader, Error> {
        let mut header = state.header().clone();
        let hash = header.state_hash.as_ref().try_into();
        let hash = hash.map_err(|_| Error::internal("a verified backup has no state hash"))?;
        let mut hash = SetHash::from_value(&StateHash(hash));
        let found = state.find_records(&Vec::from_iter(self.0.iter().map(|it| it.key.clone())));
        for old in found.map_err(|error| Error::internal(error.to_string()))? {
            hash.remove(&old.key, old.revision, &old.value);
            header.record_count -= 1;
        }
        self.0.iter().for_each(|record| hash.add_record(record));
        header.record_count += self.0.len() as u64;
        header.state_hash = Bytes::copy_from_slice(&hash.value().0);
        Ok(header)
    }

    /// Moves the pending rows into the sorted chunk `records`, except those that sort after them if
    /// this is not the `last` chunk.
    pub(super) fn splice(&mut self, records: &mut Vec<SnapshotRecord>, last: bool) {
        let end = records.last().map(|end| end.key.clone());
        for new in self.0.extract_if(.., |new| last || end.as_ref() >= Some(&new.key)) {
            match records.binary_search_by(|record| record.key.cmp(&new.key)) {
                Ok(index) => records[index] = new,
                Err(index) => records.insert(index, new),
            }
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
            let (mut pending, mut staged) = (Replacement(vec![record(key, b"new")]), Vec::new());
            for keys in [&[2, 4][..], &[6, 8], &[]] {
                let mut records = keys.iter().map(|key| record(*key, b"old")).collect();
                pending.splice(&mut records, keys.is_empty());
                staged.extend(records);
            }
            assert!(staged.is_sorted_by(|a, b| a.key < b.key), "{key}");
            assert!(staged.contains(&record(key, b"new")), "{key}");
            assert_eq!(staged.len(), 4 + usize::from(key % 2));
        }
    }
}
