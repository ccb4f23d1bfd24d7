//! Buffers one log entry's changes to records until they become visible together.
//!
//! A record's *revision* is the index of the entry that wrote it. The *state hash* is the sum of
//! all records' hashes.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry as Slot;
use std::ops::Range;

use bytes::Bytes;

use super::hash::SetHash;
use super::record::Record;
use super::revision_cache::RevisionCache;
use super::shared::Shared;
use super::types::StateError;

/// The records that an entry has read or written, with their versions before and after it.
pub(crate) struct Changes<'a> {
    shared: &'a Shared,
    revision: u64,
    records: BTreeMap<Bytes, Change>,
}

pub(crate) struct Change {
    pub(crate) before: Option<Record>,
    pub(crate) after: Option<Record>,
    /// False if the entry only read the record.
    written: bool,
}

impl<'a> Changes<'a> {
    /// **The caller must hold [`Shared::apply_lock`].**
    pub(crate) fn new(shared: &'a Shared, revision: u64) -> Self {
        Self { shared, revision, records: BTreeMap::new() }
    }

    /// The index of the entry.
    pub(crate) fn revision(&self) -> u64 {
        self.revision
    }

    /// Reads a record, including this entry's earlier writes.
    pub(crate) fn get(&mut self, key: &Bytes) -> Result<Option<&Record>, StateError> {
        Ok(self.slot(key)?.after.as_ref())
    }

    /// Writes a record at this entry's revision. Returns true if it is new.
    pub(crate) fn put(&mut self, key: &Bytes, value: Bytes) -> Result<bool, StateError> {
        let record = Record { revision: self.revision, value };
        let change = self.slot(key)?;
        change.written = true;
        Ok(change.after.replace(record).is_none())
    }

    /// Deletes a record. Returns true if it existed.
    pub(crate) fn delete(&mut self, key: &Bytes) -> Result<bool, StateError> {
        let change = self.slot(key)?;
        change.written = true;
        Ok(change.after.take().is_some())
    }

    /// Up to `limit` keys in `range`, in order. This entry's own changes are **not** reflected.
    pub(crate) fn scan(
        &self,
        range: &Range<Bytes>,
        limit: usize,
    ) -> Result<Vec<Bytes>, StateError> {
        let read_point = self.shared.read().newest();
        let mut keys = Vec::new();
        let mut from = Some(range.start.clone());
        while let Some(start) = from.filter(|_| keys.len() < limit) {
            let wanted = limit - keys.len();
            let page = self.shared.page_at(read_point, &start, &range.end, wanted.max(PAGE_MIN))?;
            keys.extend(page.found.into_iter().map(|(key, _)| key).take(wanted));
            from = page.next;
        }
        Ok(keys)
    }

    /// Collects the changes in key order, updates the state hash and record count, and updates the
    /// revision cache. `scrubbed` is the cursor of the running scrub (the background check of all
    /// records), if any.
    pub(crate) fn finish(
        self,
        revisions: &mut RevisionCache,
        mut hash: SetHash,
        mut count: u64,
        scrubbed: Option<&Bytes>,
    ) -> Finished {
        let mut scrub_delta = SetHash::default();
        let mut changed = Vec::with_capacity(self.records.len());
        for (key, change) in self.records {
            if !change.written || change.before == change.after {
                continue;
            }
            let is_scrubbed = scrubbed.is_some_and(|cursor| key < *cursor);
            let known = revisions.remove(&key);
            if let Some(before) = &change.before {
                let hash_term = known.unwrap_or_else(|| before.hash_term(&key));
                hash.minus(&hash_term);
                if is_scrubbed {
                    scrub_delta.minus(&hash_term);
                }
                count -= 1;
            }
            let hash_term = change.after.as_ref().map(|after| after.hash_term(&key));
            if let Some(hash_term) = &hash_term {
                hash.plus(hash_term);
                if is_scrubbed {
                    scrub_delta.plus(hash_term);
                }
                count += 1;
            }
            if change.before.is_some() && change.after.is_some() {
                revisions.insert(key.clone(), self.revision, hash_term);
            }
            changed.push((key, change));
        }
        Finished { changed, hash, count, scrub_delta }
    }

    fn slot(&mut self, key: &Bytes) -> Result<&mut Change, StateError> {
        match self.records.entry(key.clone()) {
            Slot::Occupied(slot) => Ok(slot.into_mut()),
            Slot::Vacant(slot) => {
                let before = self.shared.newest(key)?;
                let after = before.clone();
                Ok(slot.insert(Change { before, after, written: false }))
            }
        }
    }
}

/// An entry's changes, with the state hash and record count after them.
pub(crate) struct Finished {
    pub(crate) changed: Vec<(Bytes, Change)>,
    pub(crate) hash: SetHash,
    pub(crate) count: u64,
    /// The change to the hash of the records that the running scrub has already passed.
    pub(crate) scrub_delta: SetHash,
}

/// Minimum page size, so that a scan for one key skips several deleted keys per page.
const PAGE_MIN: usize = 16;
