//! Moves what was applied to the engine, in batches that end at an entry boundary.
//!
//! A batch carries the metadata of its boundary, so wherever a crash leaves the engine between two
//! batches it says which entry it stands at, and Raft replays the rest.

use super::engine::Writes;
use super::overlay::Frozen;
use super::record::{Generation, Meta, SLOT_FIRST, SLOT_LAST};
use super::shared::{FlushTurn, Shared};
use super::types::StateError;
use super::undo::Undo;

impl Shared {
    /// Moves everything applied so far; true where a whole batch was applied meanwhile, or where
    /// remains of a replaced state or an ended copy are left to delete.
    pub(crate) fn flush(&self) -> Result<bool, StateError> {
        let mut turn = self.flush_turn();
        let batches = turn.batches_since_sync;
        self.flush_in(&mut turn)?;
        // No further batch may come to bring the next sync about.
        if batches > 0 && batches == turn.batches_since_sync {
            self.sync(&mut turn)?;
        }
        self.clear_up(&mut turn)
    }

    /// As [`Self::flush`], but moves the oldest batch alone, unless something is left to delete: the
    /// metadata of every batch but the newest may still name it.
    pub(crate) fn flush_batch(&self) -> Result<bool, StateError> {
        let mut turn = self.flush_turn();
        if self.read().garbage {
            self.flush_in(&mut turn)?;
        } else {
            self.flush_oldest(&mut turn)?;
        }
        self.clear_up(&mut turn)
    }

    /// The flush of an applier that filled the overlay: one batch, no clearing up.
    pub(crate) fn flush_inline(&self) -> Result<(), StateError> {
        let bytes_max = self.config.overlay_bytes_max;
        let turn = self.flush_turn_while(|memory| memory.overlay.bytes() >= bytes_max);
        turn.map_or(Ok(()), |mut turn| self.flush_oldest(&mut turn))
    }

    /// Moves the oldest batch; where none is closed yet, what there is.
    fn flush_oldest(&self, turn: &mut FlushTurn) -> Result<(), StateError> {
        let frozen = {
            let mut memory = self.write();
            if memory.overlay.frozen().is_none() {
                memory.freeze();
            }
            memory.overlay.frozen()
        };
        frozen.map_or(Ok(()), |frozen| self.write_frozen(turn, &frozen))
    }

    /// What a flusher does beside moving batches; true where it should be called again at once.
    fn clear_up(&self, turn: &mut FlushTurn) -> Result<bool, StateError> {
        let spilled = self.spill(Undo::is_half_full)?;
        let swept = self.sweep_garbage()?;
        if turn.batches_since_sync >= SYNC_BATCHES {
            self.sync(turn)?;
        }
        let mut memory = self.write();
        let pruned = memory.undo.prune_some();
        Ok(memory.overlay.has_batch() || spilled || swept || pruned)
    }

    fn sync(&self, turn: &mut FlushTurn) -> Result<(), StateError> {
        self.engine.flush()?;
        turn.batches_since_sync = 0;
        Ok(())
    }

    /// The spill of an applier that filled the undo: until there is room.
    pub(crate) fn spill_inline(&self) -> Result<(), StateError> {
        let Some(_turn) = self.flush_turn_while(|memory| memory.undo.must_spill()) else {
            return Ok(());
        };
        while self.spill(Undo::must_spill)? {}
        Ok(())
    }

    /// Moves everything applied and syncs, then marks the state as closed in good order. One that
    /// turned out to be corrupted is in none, whatever is written to it.
    pub(crate) fn close(&self) -> Result<(), StateError> {
        if self.engine.is_corrupted() {
            return Err(StateError::Damaged(
                "the engine returned data that was never written".into(),
            ));
        }
        let _applier = self.apply_turn();
        let mut turn = self.flush_turn();
        self.flush_in(&mut turn)?;
        self.engine.flush()?;
        let mut meta = {
            let memory = self.read();
            memory.position.meta(memory.generation)
        };
        meta.closed_in_boot = Some(bytes::Bytes::copy_from_slice(&self.boot_id));
        self.write_meta(&meta)
    }

    /// Writes metadata alone and syncs it.
    pub(crate) fn write_meta(&self, meta: &Meta) -> Result<(), StateError> {
        let mut writes = Writes::new();
        meta.write(&mut writes);
        self.engine.write(writes)?;
        Ok(self.engine.flush()?)
    }

    pub(crate) fn flush_in(&self, turn: &mut FlushTurn) -> Result<(), StateError> {
        // Batches that wait go first: the active layer builds on them.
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
            self.write_frozen(turn, &frozen)?;
            // Applies go on meanwhile, and would else wait for all of these batches.
            self.spill(Undo::is_half_full)?;
        }
    }

    fn write_frozen(&self, turn: &mut FlushTurn, frozen: &Frozen) -> Result<(), StateError> {
        let mut writes = Writes::with_capacity(frozen.layer.len() + 1);
        for (key, pending) in &frozen.layer {
            frozen.generation.write(&mut writes, key, pending.stored(), pending.record.as_ref());
        }
        frozen.meta.write(&mut writes);
        self.engine.write(writes)?;
        turn.batches_since_sync += 1;
        self.write().overlay.thaw();
        Ok(())
    }

    /// Moves before-images that an open copy needs to the engine, in a generation of their own,
    /// where `wanted` says so of the undo: however long the copy takes and whatever is written
    /// meanwhile, it comes to an end in bounded memory. True where some were moved. **In the
    /// flusher's turn.**
    fn spill(&self, wanted: fn(&Undo) -> bool) -> Result<bool, StateError> {
        if !wanted(&self.read().undo) {
            return Ok(false);
        }
        let free = self.free_slot()?;
        let with_slot = |(revision, own): (u64, Option<_>)| Some((revision, own.or(free)?));
        let export = self.read().undo.exports().find_map(with_slot);
        let Some((revision, slot)) = export else { return Ok(false) };
        let images = self.write().undo.begin_spill(revision, slot, SPILL_BYTES);
        let mut writes = Writes::with_capacity(images.len());
        for (key, record) in &images {
            slot.write(&mut writes, key, None, Some(record));
        }
        self.engine.write_in_parts(writes)?;
        let mut memory = self.write();
        let is_open = memory.undo.end_spill(revision, images.len());
        memory.garbage |= !is_open;
        Ok(is_open)
    }

    /// A generation for before-images with nothing in it.
    fn free_slot(&self) -> Result<Option<Generation>, StateError> {
        let taken = self.read().undo.slots();
        for number in SLOT_FIRST..=SLOT_LAST {
            let free = !taken.contains(&Generation(number))
                && self.engine.range(&[number], &[number + 1], 1)?.is_empty();
            if free {
                return Ok(Some(Generation(number)));
            }
        }
        Ok(None)
    }

    /// Deletes one batch of a generation that is neither in force nor being filled; true where
    /// there was one.
    pub(crate) fn sweep_garbage(&self) -> Result<bool, StateError> {
        // Imports begin and end in the flusher's turn, so what is kept stays so.
        let kept = {
            let memory = self.read();
            if !memory.garbage {
                return Ok(false);
            }
            let mut kept = memory.staging.clone();
            kept.extend(memory.undo.slots());
            kept.insert(memory.generation);
            kept
        };
        for number in (1..=SLOT_LAST).filter(|number| !kept.contains(&Generation(*number))) {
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
/// Before-images moved to the engine at once, by their bytes.
const SPILL_BYTES: usize = 1 << 20;
/// Pairs deleted at once of a state that was replaced.
const GARBAGE_BATCH: usize = 1_024;
