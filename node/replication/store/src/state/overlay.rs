//! Applied records that the engine does not hold yet.
//!
//! Layers: `active` takes what is applied, `frozen` are the batches on their way to the engine,
//! oldest first. Freezing is a swap at an entry boundary, so neither apply nor a reader waits for the
//! engine's write, and a record is found in one of them until the engine holds it. Batches are
//! bounded, so an applier that has to wait for one never waits for long.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use bytes::Bytes;

use super::record::{Generation, Meta, Record, Stored};

/// A record waiting for the engine; none is a deletion.
#[derive(Clone, Debug)]
pub(crate) struct Pending {
    pub(crate) record: Option<Record>,
    /// What the engine holds of it once the batches before are written.
    stored: Option<Stored>,
}

pub(crate) type Layer = BTreeMap<Bytes, Pending>;

/// A batch that ends at an entry boundary, and the metadata of that boundary.
pub(crate) struct Frozen {
    pub(crate) layer: Layer,
    pub(crate) generation: Generation,
    pub(crate) meta: Meta,
    bytes: usize,
}

/// All layers.
pub(crate) struct Overlay {
    /// A batch is closed once its records take this much.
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

    /// The newest state of a record, where it waits here.
    pub(crate) fn get(&self, key: &[u8]) -> Option<&Option<Record>> {
        let frozen = || self.frozen.iter().rev().find_map(|frozen| frozen.layer.get(key));
        let pending = self.active.get(key).or_else(frozen);
        pending.map(|pending| &pending.record)
    }

    /// Replaces `before`, the newest state of a record, by `after`.
    pub(crate) fn put(&mut self, key: Bytes, before: Option<&Record>, after: Option<Record>) {
        self.active_bytes += cost(&key, after.as_ref());
        match self.active.entry(key) {
            // The newest state is frozen or stored: by the next flush the engine has it.
            Entry::Vacant(place) => {
                place.insert(Pending { record: after, stored: before.map(Record::stored) });
            }
            Entry::Occupied(mut place) => {
                self.active_bytes -= cost(place.key(), place.get().record.as_ref());
                if after.is_none() && place.get().stored.is_none() {
                    // It came and went since the last batch: nobody below knows of it.
                    self.active_bytes -= cost(&place.remove_entry().0, None);
                } else {
                    place.get_mut().record = after;
                }
            }
        }
    }

    /// Up to `limit` records of each layer from `from` to before `to`, the newest winning, and
    /// the last key up to which they are complete (none: up to `to`).
    pub(crate) fn page(&self, from: &[u8], to: &[u8], limit: usize) -> OverlayPage {
        let mut page = OverlayPage { records: BTreeMap::new(), last: None };
        for frozen in &self.frozen {
            page.take(&frozen.layer, from, to, limit);
        }
        page.take(&self.active, from, to, limit);
        page
    }

    /// The batch that the engine takes next.
    pub(crate) fn frozen(&self) -> Option<Arc<Frozen>> {
        self.frozen.front().cloned()
    }

    /// Whether what waits fills a batch.
    pub(crate) fn has_batch(&self) -> bool {
        self.bytes() >= self.batch_bytes
    }

    /// Whether the active layer is as long as a batch may be.
    pub(crate) fn is_batch(&self) -> bool {
        self.active_bytes >= self.batch_bytes
    }

    /// Makes the active layer the newest batch.
    pub(crate) fn freeze(&mut self, generation: Generation, meta: Meta) {
        let layer = std::mem::take(&mut self.active);
        let bytes = std::mem::take(&mut self.active_bytes);
        self.frozen.push_back(Arc::new(Frozen { layer, generation, meta, bytes }));
    }

    /// The engine holds the oldest batch now.
    pub(crate) fn thaw(&mut self) {
        self.frozen.pop_front();
    }

    /// Memory held, about.
    pub(crate) fn bytes(&self) -> usize {
        self.active_bytes + self.frozen.iter().map(|frozen| frozen.bytes).sum::<usize>()
    }
}

impl Frozen {
    /// The entry it ends at.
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

/// `from..to` for maps keyed by byte strings; empty where they are crossed.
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

/// What a record costs in memory beside its bytes: map node, two headers, reference counts.
pub(crate) const RECORD_OVERHEAD_BYTES: usize = 160;

fn cost(key: &Bytes, record: Option<&Record>) -> usize {
    key.len() + record.map_or(0, |record| record.value.len()) + RECORD_OVERHEAD_BYTES
}
