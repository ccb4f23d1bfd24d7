//! Flushes applied changes to the storage *engine* (redb or sled), in atomic batches that each hold
//! whole log entries.
//!
//! Each batch includes the metadata of its last entry. After a crash, the engine therefore knows
//! which entry it reflects, and Raft replays the rest.
//!
//! The *overlay* buffers applied changes in memory: an *active* layer, and *frozen* batches that
//! wait to be written. The *undo buffer* holds the old record versions (*before-images*) that open
//! readers need. A snapshot *export* reads for long, so its before-images may be *spilled*: moved
//! to the engine. A *generation* is a key prefix under which the engine holds one complete set of
//! records. Generations that are no longer used are *garbage*.

use super::engine::Writes;
use super::overlay::Frozen;
use super::record::{Generation, Meta, SPILL_GENERATION_FIRST, SPILL_GENERATION_LAST};
use super::shared::{FlushState, Shared};
use super::types::StateError;
use super::undo::Undo;

impl Shared {
    /// Flushes the whole overlay. Returns true if more work is ready: a new full batch, or garbage
    /// from a replaced state or a finished export.
    pub(crate) fn flush(&self) -> Result<bool, StateError> {
        let mut flusher = self.flush_lock();
        let batches = flusher.batches_since_sync;
        self.flush_locked(&mut flusher)?;
        // The state is idle, so sync now instead of waiting for more batches.
        if batches > 0 && batches == flusher.batches_since_sync {
            self.sync(&mut flusher)?;
        }
        self.maintain(&mut flusher)
    }

    /// Like [`Self::flush`], but writes only the oldest batch. If there is garbage to delete, it
    /// writes all batches, because an older batch's metadata may still refer to that garbage.
    pub(crate) fn flush_batch(&self) -> Result<bool, StateError> {
        let mut flusher = self.flush_lock();
        if self.read().garbage {
            self.flush_locked(&mut flusher)?;
        } else {
            self.flush_oldest(&mut flusher)?;
        }
        self.maintain(&mut flusher)
    }

    /// Flushes one batch from the apply thread when the overlay is full. Skips maintenance.
    pub(crate) fn flush_inline(&self) -> Result<(), StateError> {
        let bytes_max = self.config.overlay_bytes_max;
        let flusher = self.flush_lock_while(|memory| memory.overlay.bytes() >= bytes_max);
        flusher.map_or(Ok(()), |mut flusher| self.flush_oldest(&mut flusher))
    }

    /// Writes the oldest frozen batch, or the active layer if none is frozen.
    fn flush_oldest(&self, flusher: &mut FlushState) -> Result<(), StateError> {
        let frozen = {
            let mut memory = self.write();
            if memory.overlay.frozen().is_none() {
                memory.freeze();
            }
            memory.overlay.frozen()
        };
        frozen.map_or(Ok(()), |frozen| self.write_frozen(flusher, &frozen))
    }

    /// Runs a step of maintenance: spills, deletes garbage, syncs, and drops unneeded
    /// before-images. Returns true if more work is ready.
    fn maintain(&self, flusher: &mut FlushState) -> Result<bool, StateError> {
        let spilled = self.spill(Undo::is_half_full)?;
        let swept = self.collect_garbage()?;
        if flusher.batches_since_sync >= SYNC_BATCHES {
            self.sync(flusher)?;
        }
        let mut memory = self.write();
        let pruned = memory.undo.prune_some();
        Ok(memory.overlay.has_batch() || spilled || swept || pruned)
    }

    fn sync(&self, flusher: &mut FlushState) -> Result<(), StateError> {
        self.engine.flush()?;
        flusher.batches_since_sync = 0;
        Ok(())
    }

    /// Spills before-images from the apply thread until the undo buffer has room.
    pub(crate) fn spill_inline(&self) -> Result<(), StateError> {
        let Some(_flusher) = self.flush_lock_while(|memory| memory.undo.must_spill()) else {
            return Ok(());
        };
        while self.spill(Undo::must_spill)? {}
        Ok(())
    }

    /// Flushes and syncs everything, then records a clean shutdown. A corrupt state is never marked
    /// clean, because the next start would skip verifying it.
    pub(crate) fn close(&self) -> Result<(), StateError> {
        if self.engine.is_corrupted() {
            return Err(StateError::Damaged(
                "the engine returned data that was never written".into(),
            ));
        }
        let _applier = self.apply_lock();
        let mut flusher = self.flush_lock();
        self.flush_locked(&mut flusher)?;
        self.engine.flush()?;
        let mut meta = {
            let memory = self.read();
            let live_bytes = Some(memory.position.live_bytes);
            Meta { live_bytes, ..memory.position.meta(memory.generation) }
        };
        meta.closed_in_boot = Some(bytes::Bytes::copy_from_slice(&self.boot_id));
        self.write_meta(&meta)?;
        if let Err(error) = self.engine.close() {
            tracing::warn!(%error, "the next start must check the whole state");
        }
        Ok(())
    }

    /// Runs a step of returning the engine's unused space. It waits while the engine holds more
    /// than the live state, because the engine could not tell how much of its space is in use.
    pub(crate) fn reclaim(&self, room_bytes: u64) -> Result<bool, StateError> {
        let _flusher = self.flush_lock();
        let live_bytes = {
            let memory = self.read();
            if memory.garbage || !memory.staging.is_empty() {
                return Ok(false);
            }
            memory.position.live_bytes
        };
        Ok(self.engine.reclaim(live_bytes, room_bytes)?)
    }

    /// Writes and syncs only the metadata.
    pub(crate) fn write_meta(&self, meta: &Meta) -> Result<(), StateError> {
        let mut writes = Writes::new();
        meta.write(&mut writes);
        self.engine.write(writes)?;
        Ok(self.engine.flush()?)
    }

    pub(crate) fn flush_locked(&self, flusher: &mut FlushState) -> Result<(), StateError> {
        // Earlier frozen batches must be written first, because the active layer builds on them.
        let until = {
            let mut memory = self.write();
            memory.freeze();
            memory.position.index()
        };
        loop {
            let frozen = self.read().overlay.frozen();
            let Some(frozen) = frozen.filter(|frozen| frozen.index() <= until) else {
                return Ok(());
            };
            self.write_frozen(flusher, &frozen)?;
            // Spill between batches. Otherwise concurrent applies could fill the undo buffer and
            // wait for the whole flush.
            self.spill(Undo::is_half_full)?;
        }
    }

    fn write_frozen(&self, flusher: &mut FlushState, frozen: &Frozen) -> Result<(), StateError> {
        let mut writes = Writes::with_capacity(frozen.layer.len() + 1);
        for (key, pending) in &frozen.layer {
            frozen.generation.write(&mut writes, key, pending.stored(), pending.record.as_ref());
        }
        frozen.meta.write(&mut writes);
        self.engine.write(writes)?;
        flusher.batches_since_sync += 1;
        self.write().overlay.pop_frozen();
        Ok(())
    }

    /// If `wanted` is true of the undo buffer, moves some of an export's before-images to a spill
    /// generation in the engine. An export thus completes in bounded memory, however much is
    /// written concurrently. Returns true if any were moved. **The caller must hold the flush
    /// lock.**
    fn spill(&self, wanted: fn(&Undo) -> bool) -> Result<bool, StateError> {
        if !wanted(&self.read().undo) {
            return Ok(false);
        }
        let free = self.free_spill_generation()?;
        let with_generation = |(revision, own): (u64, Option<_>)| Some((revision, own.or(free)?));
        let export = self.read().undo.exports().find_map(with_generation);
        let Some((revision, spill_generation)) = export else { return Ok(false) };
        let images = self.write().undo.begin_spill(revision, spill_generation, SPILL_BYTES);
        let mut writes = Writes::with_capacity(images.len());
        for (key, record) in &images {
            spill_generation.write(&mut writes, key, None, Some(record));
        }
        self.engine.write_in_parts(writes)?;
        let mut memory = self.write();
        let is_open = memory.undo.end_spill(revision, images.len());
        memory.garbage |= !is_open;
        Ok(is_open)
    }

    /// Finds an unused, empty generation to spill before-images to.
    fn free_spill_generation(&self) -> Result<Option<Generation>, StateError> {
        let taken = self.read().undo.spill_generations();
        for number in SPILL_GENERATION_FIRST..=SPILL_GENERATION_LAST {
            let free = !taken.contains(&Generation(number))
                && self.engine.range(&[number], &[number + 1], 1)?.is_empty();
            if free {
                return Ok(Some(Generation(number)));
            }
        }
        Ok(None)
    }

    /// Deletes one batch from a generation that is not the live state, is not being filled by an
    /// import or restore, and holds no running export's before-images. Returns true if it deleted
    /// anything.
    pub(crate) fn collect_garbage(&self) -> Result<bool, StateError> {
        // Imports start and end under the flush lock, so this set stays valid during the deletion.
        let kept = {
            let memory = self.read();
            if !memory.garbage {
                return Ok(false);
            }
            let mut kept = memory.staging.clone();
            kept.extend(memory.undo.spill_generations());
            kept.insert(memory.generation);
            kept
        };
        for number in
            (1..=SPILL_GENERATION_LAST).filter(|number| !kept.contains(&Generation(*number)))
        {
            let pairs = self.engine.range(&[number], &[number + 1], GARBAGE_BATCH)?;
            if !pairs.is_empty() {
                let deletes = pairs.into_iter().map(|(key, _)| (key, None)).collect();
                self.engine.write_in_parts(deletes)?;
                return Ok(true);
            }
        }
        self.write().garbage = false;
        Ok(false)
    }
}

/// Batches between two syncs: about a second's worth.
const SYNC_BATCHES: u32 = 64;
/// Bytes of before-images per spill.
const SPILL_BYTES: usize = 1 << 20;
/// Pairs deleted per step of garbage collection.
const GARBAGE_BATCH: usize = 1_024;
