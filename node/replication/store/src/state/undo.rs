//! The undo buffer: old record versions (*before-images*) that open views still need.
//!
//! A version is visible from the revision that wrote it until the one that replaces or deletes it.
//! It is retained while a view in that range is open. A view that finds no before-image reads the
//! newest version. If that is newer than the view, the record did not exist yet, so inserts need no
//! before-image.
//!
//! Each before-image is owned by the newest view that needs it. When that view closes, the next
//! older one that needs it inherits it. Otherwise it is dropped.
//!
//! Above the size limit, the oldest views expire. An export's before-images are spilled to the
//! engine first. An export therefore completes under any write load, unless another open view
//! retains enough to fill the buffer.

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
    left: VecDeque<Kept>,
    bytes: usize,
    bytes_max: usize,
}

/// The views that are open at one revision.
#[derive(Default)]
struct Views {
    count: usize,
    /// How many of the views are exports, whose before-images may be spilled to the engine.
    copies: usize,
    /// The generation that holds their spilled before-images.
    slot: Option<Generation>,
    kept: VecDeque<Kept>,
}

struct Image {
    record: Record,
    /// The revision that replaced this version.
    until: u64,
}

/// A reference to a before-image.
struct Kept {
    key: Bytes,
    /// The revisions whose views read this before-image from memory.
    life: Range<u64>,
}

impl Undo {
    pub(crate) fn new(bytes_max: usize) -> Self {
        Self { bytes_max, ..Self::default() }
    }

    pub(crate) fn register(&mut self, revision: u64, exported: bool) {
        let views = self.open.entry(revision).or_default();
        views.count += 1;
        views.copies += usize::from(exported);
    }

    pub(crate) fn release(&mut self, revision: u64, exported: bool) {
        let Some(views) = self.open.get_mut(&revision) else { return };
        views.count -= 1;
        views.copies -= usize::from(exported);
        if views.count == 0 {
            self.left.append(&mut views.kept);
            self.open.remove(&revision);
            self.prune(PRUNED_AT_ONCE);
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
            let life = record.revision..revision;
            let Some(keeper) = self.keeper(&life) else { continue };
            keeper.kept.push_back(Kept { key: key.clone(), life });
            let images = self.images.entry(key.clone()).or_insert_with(|| Vec::with_capacity(1));
            images.push(Image { record: record.clone(), until: revision });
            self.bytes += cost(key, record);
            self.changed_at = revision;
            added += 1;
        }
        let mut copy_expired = false;
        // Prune more than was added, so that the backlog from closed views shrinks.
        while !self.prune(PRUNED_AT_ONCE.max(2 * added))
            && self.bytes > self.bytes_max
            && let Some((oldest, views)) = self.open.pop_first()
        {
            self.floor = oldest + 1;
            self.left = views.kept;
            copy_expired |= views.copies > 0;
        }
        copy_expired
    }

    /// The before-image that a view at `revision` sees, if the record has changed since.
    pub(crate) fn before(&self, revision: u64, key: &[u8]) -> Option<&Record> {
        alive_at(self.images.get(key)?, revision)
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
            .filter_map(move |(key, images)| Some((key, alive_at(images, revision)?)))
    }

    /// Prunes a bounded number of closed views' before-images, because apply is blocked meanwhile.
    /// Returns true if more remain.
    pub(crate) fn prune_some(&mut self) -> bool {
        self.prune(PRUNED_AT_ONCE)
    }

    fn prune(&mut self, limit: usize) -> bool {
        for _ in 0..limit {
            let Some(kept) = self.left.pop_front() else { break };
            self.hand_on(kept);
        }
        if self.left.is_empty() {
            self.left.shrink_to(PRUNED_AT_ONCE);
        }
        !self.left.is_empty()
    }

    /// Passes a before-image to the newest view that needs it, or drops it.
    fn hand_on(&mut self, kept: Kept) {
        if let Some(keeper) = self.keeper(&kept.life) {
            return keeper.kept.push_back(kept);
        }
        let images = self.images.get_mut(&kept.key).expect("what is kept has its image");
        let image = images.remove(images.partition_point(|image| image.until <= kept.life.start));
        if images.is_empty() {
            self.images.remove(&kept.key);
        }
        self.bytes -= cost(&kept.key, &image.record);
    }

    fn keeper(&mut self, life: &Range<u64>) -> Option<&mut Views> {
        let (newest, views) = self.open.range_mut(..life.end).next_back()?;
        life.contains(newest).then_some(views)
    }

    /// Whether the flusher should spill before-images to the engine.
    pub(crate) fn is_half_full(&self) -> bool {
        self.bytes > self.bytes_max / 2
    }

    /// Whether apply must wait until before-images are spilled.
    pub(crate) fn must_spill(&self) -> bool {
        self.bytes > self.bytes_max / 4 * 3 && self.exports().next().is_some()
    }

    /// The revision and spill generation of each export that has before-images to spill, newest
    /// first. It skips revisions that also have an ordinary view, which needs them in memory.
    pub(crate) fn exports(&self) -> impl Iterator<Item = (u64, Option<Generation>)> {
        let can_spill = |views: &Views| views.copies == views.count && !views.kept.is_empty();
        let copies = self.open.iter().rev().filter(move |(_, views)| can_spill(views));
        copies.map(|(revision, views)| (*revision, views.slot))
    }

    pub(crate) fn slot(&self, revision: u64) -> Option<Generation> {
        self.open.get(&revision)?.slot
    }

    pub(crate) fn slots(&self) -> Vec<Generation> {
        self.open.values().filter_map(|views| views.slot).collect()
    }

    /// Returns about `bytes_max` of the before-images owned by the export at `revision`. From now
    /// on, that export also reads from the generation `slot`.
    pub(crate) fn begin_spill(
        &mut self,
        revision: u64,
        slot: Generation,
        bytes_max: usize,
    ) -> Vec<(Bytes, Record)> {
        let Some(views) = self.open.get_mut(&revision) else { return Vec::new() };
        views.slot = Some(slot);
        let (mut spilled, mut bytes) = (Vec::new(), 0);
        for Kept { key, .. } in &views.kept {
            let record = alive_at(&self.images[key], revision).expect("what is kept has its image");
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
        for Kept { key, life } in views.kept.drain(..count).collect::<Vec<_>>() {
            self.hand_on(Kept { key, life: life.start..revision });
        }
        true
    }

    #[cfg(test)]
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }
}

fn alive_at(images: &[Image], revision: u64) -> Option<&Record> {
    let image = images.get(images.partition_point(|image| image.until <= revision))?;
    (image.record.revision <= revision).then_some(&image.record)
}

fn cost(key: &Bytes, record: &Record) -> usize {
    key.len() + record.value.len() + RECORD_OVERHEAD_BYTES
}

/// Before-images pruned per step, which takes about 2 ms.
const PRUNED_AT_ONCE: usize = 1_024;
