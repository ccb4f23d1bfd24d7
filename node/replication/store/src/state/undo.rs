//! The undo buffer: old record versions (*before-images*) that open views still need. A *view*
//! reads the state as of one *revision*, a log index.
//!
//! A version is visible from the revision that wrote it until the one that replaces or deletes it.
//! It is retained while a view in that range is open. A view that finds no before-image reads the
//! newest version. If that is newer than the view, the record did not exist yet, so inserts need no
//! before-image.
//!
//! Each before-image is owned by the newest view that needs it. When that view closes, the next
//! older one that needs it inherits it. Otherwise it is dropped.
//!
//! Above the size limit, the oldest views expire. The before-images of a snapshot *export* are
//! first *spilled*: moved to the storage engine, under a key prefix (*generation*) of their own. An
//! export therefore completes under any write load, unless another open view retains enough to fill
//! the buffer.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;

use bytes::Bytes;

use super::overlay::{RECORD_OVERHEAD_BYTES, bounds};
use super::record::{Generation, Record};

/// The before-images, and the open views that own them.
#[derive(Default)]
pub(crate) struct Undo {
    open: BTreeMap<u64, Views>,
    /// Views below this revision have expired.
    floor: u64,
    /// The before-images of each key, oldest first.
    images: BTreeMap<Bytes, Vec<Image>>,
    /// The revision of the last entry that added a before-image.
    changed_at: u64,
    /// Before-images of closed views, waiting to be inherited or dropped.
    orphans: VecDeque<ImageRef>,
    bytes: usize,
    bytes_max: usize,
}

/// The views that are open at one revision.
#[derive(Default)]
struct Views {
    count: usize,
    /// How many of the views are exports, whose before-images may be spilled to the engine.
    exports: usize,
    /// The generation that holds their spilled before-images.
    spill_generation: Option<Generation>,
    owned: VecDeque<ImageRef>,
}

struct Image {
    record: Record,
    /// The revision that replaced this version.
    until: u64,
}

/// A reference to a before-image.
struct ImageRef {
    key: Bytes,
    /// The revisions whose views read this before-image from memory.
    visible: Range<u64>,
}

impl Undo {
    pub(crate) fn new(bytes_max: usize) -> Self {
        Self { bytes_max, ..Self::default() }
    }

    pub(crate) fn register(&mut self, revision: u64, is_export: bool) {
        let views = self.open.entry(revision).or_default();
        views.count += 1;
        views.exports += usize::from(is_export);
    }

    pub(crate) fn release(&mut self, revision: u64, is_export: bool) {
        let Some(views) = self.open.get_mut(&revision) else { return };
        views.count -= 1;
        views.exports -= usize::from(is_export);
        if views.count == 0 {
            self.orphans.append(&mut views.owned);
            self.open.remove(&revision);
            self.prune(PRUNE_BATCH);
        }
    }

    pub(crate) fn has_expired(&self, revision: u64) -> bool {
        revision < self.floor
    }

    /// Retains the versions that the entry at `revision` replaces, if open views need them. Returns
    /// true if the size limit made an export expire.
    pub(crate) fn keep<'a>(
        &mut self,
        revision: u64,
        replaced: impl Iterator<Item = (&'a Bytes, &'a Record)>,
    ) -> bool {
        let mut added = 0;
        for (key, record) in replaced {
            let visible = record.revision..revision;
            let Some(owner) = self.owner(&visible) else { continue };
            owner.owned.push_back(ImageRef { key: key.clone(), visible });
            let images = self.images.entry(key.clone()).or_insert_with(|| Vec::with_capacity(1));
            images.push(Image { record: record.clone(), until: revision });
            self.bytes += cost(key, record);
            self.changed_at = revision;
            added += 1;
        }
        let mut export_expired = false;
        // Prune more than was added, so that the backlog from closed views shrinks.
        while !self.prune(PRUNE_BATCH.max(2 * added))
            && self.bytes > self.bytes_max
            && let Some((oldest, views)) = self.open.pop_first()
        {
            self.floor = oldest + 1;
            self.orphans = views.owned;
            export_expired |= views.exports > 0;
        }
        export_expired
    }

    /// The before-image that a view at `revision` sees, if the record has changed since.
    pub(crate) fn before(&self, revision: u64, key: &[u8]) -> Option<&Record> {
        visible_at(self.images.get(key)?, revision)
    }

    /// Like [`Undo::before`], for every key in `from..to`.
    pub(crate) fn range(
        &self,
        revision: u64,
        from: &[u8],
        to: &[u8],
    ) -> impl Iterator<Item = (&Bytes, &Record)> {
        self.images
            .range::<[u8], _>(bounds(from, if self.changed_at > revision { to } else { from }))
            .filter_map(move |(key, images)| Some((key, visible_at(images, revision)?)))
    }

    /// Prunes a bounded number of closed views' before-images, because no entry can be applied
    /// meanwhile. Returns true if more remain.
    pub(crate) fn prune_some(&mut self) -> bool {
        self.prune(PRUNE_BATCH)
    }

    fn prune(&mut self, limit: usize) -> bool {
        for _ in 0..limit {
            let Some(owned) = self.orphans.pop_front() else { break };
            self.reassign(owned);
        }
        if self.orphans.is_empty() {
            self.orphans.shrink_to(PRUNE_BATCH);
        }
        !self.orphans.is_empty()
    }

    /// Passes a before-image to the newest view that needs it, or drops it.
    fn reassign(&mut self, owned: ImageRef) {
        if let Some(owner) = self.owner(&owned.visible) {
            return owner.owned.push_back(owned);
        }
        let images = self.images.get_mut(&owned.key).expect("every reference has a before-image");
        let image =
            images.remove(images.partition_point(|image| image.until <= owned.visible.start));
        if images.is_empty() {
            self.images.remove(&owned.key);
        }
        self.bytes -= cost(&owned.key, &image.record);
    }

    fn owner(&mut self, visible: &Range<u64>) -> Option<&mut Views> {
        let (newest, views) = self.open.range_mut(..visible.end).next_back()?;
        visible.contains(newest).then_some(views)
    }

    /// Whether a background flush should spill before-images to the engine.
    pub(crate) fn is_half_full(&self) -> bool {
        self.bytes > self.bytes_max / 2
    }

    /// Whether the next entry must wait until before-images are spilled.
    pub(crate) fn must_spill(&self) -> bool {
        self.bytes > self.bytes_max / 4 * 3 && self.exports().next().is_some()
    }

    /// The revision and spill generation of each export that has before-images to spill, newest
    /// first. It skips revisions that also have an ordinary view, which needs them in memory.
    pub(crate) fn exports(&self) -> impl Iterator<Item = (u64, Option<Generation>)> {
        let can_spill = |views: &Views| views.exports == views.count && !views.owned.is_empty();
        let exports = self.open.iter().rev().filter(move |(_, views)| can_spill(views));
        exports.map(|(revision, views)| (*revision, views.spill_generation))
    }

    pub(crate) fn spill_generation(&self, revision: u64) -> Option<Generation> {
        self.open.get(&revision)?.spill_generation
    }

    pub(crate) fn spill_generations(&self) -> Vec<Generation> {
        self.open.values().filter_map(|views| views.spill_generation).collect()
    }

    /// Returns about `bytes_max` of the before-images owned by the export at `revision`. From now
    /// on, that export also reads from the generation `spill_generation`.
    pub(crate) fn begin_spill(
        &mut self,
        revision: u64,
        spill_generation: Generation,
        bytes_max: usize,
    ) -> Vec<(Bytes, Record)> {
        let Some(views) = self.open.get_mut(&revision) else { return Vec::new() };
        views.spill_generation = Some(spill_generation);
        let (mut spilled, mut bytes) = (Vec::new(), 0);
        for ImageRef { key, .. } in &views.owned {
            let record = visible_at(&self.images[key], revision)
                .expect("every reference has a before-image");
            spilled.push((key.clone(), record.clone()));
            bytes += cost(key, record);
            if bytes >= bytes_max {
                break;
            }
        }
        spilled
    }

    /// Releases `count` spilled before-images, which stay in memory only if older views need them.
    /// Returns false if the export has ended.
    pub(crate) fn end_spill(&mut self, revision: u64, count: usize) -> bool {
        let Some(views) = self.open.get_mut(&revision) else { return false };
        for ImageRef { key, visible } in views.owned.drain(..count).collect::<Vec<_>>() {
            self.reassign(ImageRef { key, visible: visible.start..revision });
        }
        true
    }

    #[cfg(test)]
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }
}

fn visible_at(images: &[Image], revision: u64) -> Option<&Record> {
    let image = images.get(images.partition_point(|image| image.until <= revision))?;
    (image.record.revision <= revision).then_some(&image.record)
}

fn cost(key: &Bytes, record: &Record) -> usize {
    key.len() + record.value.len() + RECORD_OVERHEAD_BYTES
}

/// Before-images pruned per step, which takes about 2 ms.
const PRUNE_BATCH: usize = 1_024;
