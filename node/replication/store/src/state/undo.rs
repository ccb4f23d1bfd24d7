//! What open views still need of the past: before-images of records that changed since.
//!
//! A version of a record lives from the entry that wrote it to before the one that replaces or deletes it. It
//! is kept exactly as long as a view within that life is open. A view that finds no image reads the newest
//! version, and where that is of a later entry the record was absent: so new records cost nothing here.
//!
//! Each image has a *keeper*, the newest view that needs it. When that ends, the next older one takes it over,
//! or it is dropped. Above the byte bound the oldest views expire; but what a copy keeps is moved to the engine
//! before, so that a copy comes to its end however much is written meanwhile, unless another view stays open
//! for as much as the bound holds.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;

use bytes::Bytes;

use super::overlay::{RECORD_OVERHEAD_BYTES, bounds};
use super::record::{Generation, Record};

/// The before-images, and the views that keep them.
#[derive(Default)]
pub(crate) struct Undo {
    open: BTreeMap<u64, Views>,
    /// Views below this revision have expired.
    floor: u64,
    /// Per key, oldest first.
    images: BTreeMap<Bytes, Vec<Image>>,
    /// The entry that left the newest of them.
    changed_at: u64,
    /// What ended views have kept, and nobody has looked at since.
    left: VecDeque<Kept>,
    bytes: usize,
    bytes_max: usize,
}

/// Those that are open at one revision.
#[derive(Default)]
struct Views {
    count: usize,
    /// How many of them are copies, whose images may be moved to the engine.
    copies: usize,
    /// Where to.
    slot: Option<Generation>,
    kept: VecDeque<Kept>,
}

struct Image {
    record: Record,
    /// The entry that replaced it.
    until: u64,
}

/// Names an image.
struct Kept {
    key: Bytes,
    /// The revisions that read it here.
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

    /// Keeps what open views need of the records that the entry at `revision` replaces. True where a copy
    /// expired.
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
        // More than was added, so that what an ended view leaves behind becomes less.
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

    /// What a view at `revision` sees of a record that it had, and that was replaced or deleted since.
    pub(crate) fn before(&self, revision: u64, key: &[u8]) -> Option<&Record> {
        alive_at(self.images.get(key)?, revision)
    }

    /// As [`Undo::before`], for every key from `from` to before `to`.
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

    /// Goes through some of what ended views have left; true where there is more. Applies wait meanwhile, so a
    /// long copy is not forgotten at once.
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

    /// Finds an image its keeper, or drops it.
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

    /// Whether the flusher should move images to the engine.
    pub(crate) fn is_half_full(&self) -> bool {
        self.bytes > self.bytes_max / 2
    }

    /// Whether the applier cannot go on before some are moved.
    pub(crate) fn must_spill(&self) -> bool {
        self.bytes > self.bytes_max / 4 * 3 && self.exports().next().is_some()
    }

    /// The copies that have images to move, newest first, and where they have moved some. Any other view of the
    /// same revision needs them here.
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

    /// About `bytes_max` of the images that the copy at `revision` keeps. From now on it looks in `slot`, too.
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

    /// The engine holds so many of them now; they stay only for older views. False where the copy has ended.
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

/// Images looked at in one go: some two milliseconds' worth.
const PRUNED_AT_ONCE: usize = 1_024;
