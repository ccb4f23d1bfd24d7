//! The overlay: an in-memory buffer of applied changes that the storage *engine* (redb or sled)
//! does not hold yet.
//!
//! Changes go to the *active* layer. Between two log entries, that layer is *frozen* into a
//! *batch*, which the engine writes atomically. Freezing is a swap, so neither the applying thread
//! nor readers wait for the engine, and a record stays readable here until it is written. Batches
//! are bounded, so applying never waits long when the overlay is full.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use bytes::Bytes;

use super::record::{Generation, Meta, Record, Stored};

/// An unflushed record. `None` is a deletion.
#[derive(Clone, Debug)]
pub(crate) struct Pending {
    pub(crate) record: Option<Record>,
    /// The version that the engine will hold once all earlier batches are written.
    stored: Option<Stored>,
}

pub(crate) type Layer = BTreeMap<Bytes, Pending>;

/// A batch of whole entries' changes, and the state's metadata after its last entry.
pub(crate) struct Frozen {
    pub(crate) layer: Layer,
    pub(crate) generation: Generation,
    pub(crate) meta: Meta,
    bytes: usize,
}

/// The active layer and the frozen batches, oldest first.
pub(crate) struct Overlay {
    /// The active layer is frozen once it reaches this size.
    batch_bytes: usize,
    active: Layer,
    active_bytes: usize,
    frozen: VecDeque<Arc<Frozen>>,
}

impl Overlay {
    pub(crate) fn new(batch_bytes: usize) -> Self {
        Self { batch_bytes, active: Layer::new(), active_bytes: 0, frozen: VecDeque::new() }
    }

    pub(crate) fn batch_bytes(&self) -> usize {
        self.batch_bytes
    }

    /// The newest unflushed version of a record, if any. An inner `None` is a deletion.
    pub(crate) fn get(&self, key: &[u8]) -> Option<&Option<Record>> {
        let frozen = || self.frozen.iter().rev().find_map(|frozen| frozen.layer.get(key));
        let pending = self.active.get(key).or_else(frozen);
        pending.map(|pending| &pending.record)
    }

    /// Replaces `before`, the newest version of a record, with `after`.
    pub(crate) fn put(&mut self, key: Bytes, before: Option<&Record>, after: Option<Record>) {
        self.active_bytes += cost(&key, after.as_ref());
        match self.active.entry(key) {
            // `before` is frozen or already stored, so the engine holds it when this layer is
            // written.
            Entry::Vacant(entry) => {
                entry.insert(Pending { record: after, stored: before.map(Record::stored) });
            }
            Entry::Occupied(mut entry) => {
                self.active_bytes -= cost(entry.key(), entry.get().record.as_ref());
                if after.is_none() && entry.get().stored.is_none() {
                    // The record was created and deleted within this layer, so nothing needs
                    // writing.
                    self.active_bytes -= cost(&entry.remove_entry().0, None);
                } else {
                    entry.get_mut().record = after;
                }
            }
        }
    }

    /// Merges up to `limit` records in `from..to` from each layer. Newer layers win. The result is
    /// complete up to its `last` key, or up to `to` if that is `None`.
    pub(crate) fn page(&self, from: &[u8], to: &[u8], limit: usize) -> OverlayPage {
        let mut page = OverlayPage { records: BTreeMap::new(), last: None };
        for frozen in &self.frozen {
            page.take(&frozen.layer, from, to, limit);
        }
        page.take(&self.active, from, to, limit);
        page
    }

    /// The oldest frozen batch, which is written next.
    pub(crate) fn frozen(&self) -> Option<Arc<Frozen>> {
        self.frozen.front().cloned()
    }

    /// Whether all layers together hold at least a full batch.
    pub(crate) fn has_batch(&self) -> bool {
        self.bytes() >= self.batch_bytes
    }

    /// Whether the active layer has reached the batch size.
    pub(crate) fn is_active_full(&self) -> bool {
        self.active_bytes >= self.batch_bytes
    }

    /// Makes the active layer the newest batch.
    pub(crate) fn freeze(&mut self, generation: Generation, meta: Meta) {
        let layer = std::mem::take(&mut self.active);
        let bytes = std::mem::take(&mut self.active_bytes);
        self.frozen.push_back(Arc::new(Frozen { layer, generation, meta, bytes }));
    }

    /// Drops the oldest frozen batch, after the engine has stored it.
    pub(crate) fn pop_frozen(&mut self) {
        self.frozen.pop_front();
    }

    /// Approximate memory use.
    pub(crate) fn bytes(&self) -> usize {
        self.active_bytes + self.frozen.iter().map(|frozen| frozen.bytes).sum::<usize>()
    }
}

impl Frozen {
    /// The index of the batch's last entry.
    pub(crate) fn index(&self) -> u64 {
        self.meta.log_id.map_or(0, |id| id.index)
    }
}

impl Pending {
    pub(crate) fn stored(&self) -> Option<Stored> {
        self.stored
    }
}

/// What [`Overlay::page`] found.
pub(crate) struct OverlayPage {
    pub(crate) records: BTreeMap<Bytes, Option<Record>>,
    pub(crate) last: Option<Bytes>,
}

impl OverlayPage {
    fn take(&mut self, layer: &Layer, from: &[u8], to: &[u8], limit: usize) {
        let mut taken = 0;
        for (key, pending) in layer.range::<[u8], _>(bounds(from, to)).take(limit) {
            self.records.insert(key.clone(), pending.record.clone());
            taken += 1;
            if taken == limit {
                let sooner = self.last.as_ref().is_none_or(|last| key < last);
                if sooner {
                    self.last = Some(key.clone());
                }
            }
        }
    }
}

/// `from..to` as bounds for a map with byte string keys. Empty if `to` is below `from`.
pub(crate) fn bounds<'a>(
    from: &'a [u8],
    to: &'a [u8],
) -> (std::ops::Bound<&'a [u8]>, std::ops::Bound<&'a [u8]>) {
    (std::ops::Bound::Included(from), std::ops::Bound::Excluded(to.max(from)))
}

/// The least byte string above `key`.
pub(crate) fn successor(key: &[u8]) -> Bytes {
    [key, &[0]].concat().into()
}

/// Memory overhead of a record: its map node, two buffer headers and reference counts.
pub(crate) const RECORD_OVERHEAD_BYTES: usize = 160;

fn cost(key: &Bytes, record: Option<&Record>) -> usize {
    key.len() + record.map_or(0, |record| record.value.len()) + RECORD_OVERHEAD_BYTES
}
