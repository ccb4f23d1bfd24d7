//! The engine that nodes have by default: keys in a redb tree, long values in a log beside it.
//!
//! A B-tree copies a page for each pair that changes. With long values in it there is a page for nearly every
//! pair, and few of them in memory. So those are appended to a [`value_log`], and the [`tree`] holds their places
//! (L. Lu et al., *WiscKey*, FAST 2016). While many long values come, batches are *gathered* in memory and
//! committed together: then a page of places is copied once for several of them.
//!
//! What it holds is derived state, so nothing relies on a sync. A process that is killed loses what was gathered,
//! and the engine stands at the end of an earlier batch. After a machine that ended, whoever opens the state
//! checks all of it against the set hash.

mod held;
mod tree;
mod value_log;

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, RwLock, RwLockReadGuard, RwLockWriteGuard};

use bytes::Bytes;

use self::held::{Held, Place};
pub(super) use self::tree::FILE;
use self::tree::Tree;
use self::value_log::ValueLog;
use super::super::overlay::{bounds, successor};
use super::{EngineError, StateEngine, Verified, Writes};

/// redb and a value log in a directory of their own.
///
/// Its invariant: what is gathered goes before what the tree holds, and neither has a place in a segment that was
/// removed. No lock that a reader takes is held while a file is written.
pub(crate) struct RedbEngine {
    tree: Tree,
    values: ValueLog,
    gathered: RwLock<Pairs>,
    writer: Mutex<Writer>,
    /// Whether [`StateEngine::verify`] is past the tree.
    tree_verified: AtomicBool,
}

/// None is a deletion.
type Pairs = BTreeMap<Vec<u8>, Option<Held>>;

/// What only the one who writes needs.
#[derive(Default)]
struct Writer {
    /// Memory that gathered pairs take, at most.
    gathered_bytes: usize,
    compaction: Option<Compaction>,
    /// Why nothing more is written: each new try of a batch would append it again.
    failure: Option<String>,
}

/// A walk through the tree that moves what is live in some segments to the log's end, a step with each batch.
/// Steps are in proportion to what batches append: deleting takes next to no space, so that a full disk allows it.
struct Compaction {
    segments: BTreeSet<u32>,
    next: Vec<u8>,
}

impl RedbEngine {
    /// Opens or makes its files in `directory`, which is there, and checks all that they hold. It keeps up to
    /// `cache_bytes` of the tree in memory.
    ///
    /// # Errors
    /// Where they are not what was written. Damaged files may make redb panic: the owner watches a crash marker.
    pub(crate) fn open(directory: &Path, cache_bytes: u64) -> Result<Self, EngineError> {
        let engine = Self {
            tree: Tree::open(directory, cache_bytes)?,
            values: ValueLog::open(directory).map_err(failure)?,
            gathered: RwLock::default(),
            writer: Mutex::default(),
            tree_verified: AtomicBool::new(false),
        };
        let mut next = Some(Vec::new());
        while let Some(from) = next {
            let stretch = engine.tree.stretch(&from)?;
            for (_, place) in &stretch.places {
                engine.live_value(*place)?;
            }
            engine.values.count(stretch.places.into_iter().map(|(_, place)| place), &[]);
            next = stretch.next;
        }
        engine.values.remove_dead().map_err(failure)?;
        Ok(engine)
    }

    fn held(&self, key: &[u8]) -> Result<Option<Held>, EngineError> {
        let gathered = self.gathered().get(key).cloned();
        gathered.map_or_else(|| self.tree.get(key), Ok)
    }

    /// The value of a key under which `held` was found a moment ago.
    fn value(&self, key: &[u8], mut held: Option<Held>) -> Result<Option<Bytes>, EngineError> {
        loop {
            let place = match held {
                None => return Ok(None),
                Some(Held::Short(value)) => return Ok(Some(value)),
                Some(Held::Long(place)) => place,
            };
            if let Some(value) = self.values.read(place).map_err(failure)? {
                return Ok(Some(value.into()));
            }
            // Its segment has gone since, so it was replaced or moved.
            // This is repeated only where a whole segment comes and goes each time.
            held = self.held(key)?;
            if held == Some(Held::Long(place)) {
                return Err(failure(self.values.note_damage(place.segment)));
            }
        }
    }

    /// For whoever knows that nobody else writes.
    fn live_value(&self, place: Place) -> Result<Vec<u8>, EngineError> {
        let value = self.values.read(place).map_err(failure)?;
        value.ok_or_else(|| failure(self.values.note_damage(place.segment)))
    }

    /// Up to `limit` pairs from `from` on, deletions among them, and the key to go on from where there may be more
    /// before `to`. What is not gathered at the first look, the tree holds at the second.
    fn page(
        &self,
        from: &[u8],
        to: &[u8],
        limit: usize,
    ) -> Result<(Pairs, Option<Vec<u8>>), EngineError> {
        let copy = |(key, held): (&Vec<u8>, &Option<Held>)| (key.clone(), held.clone());
        let mut gathered: Pairs =
            self.gathered().range::<[u8], _>(bounds(from, to)).take(limit).map(copy).collect();
        let stored = self.tree.range(from, to, limit)?;
        let mut pairs: Pairs = stored.into_iter().map(|(key, held)| (key, Some(held))).collect();
        pairs.append(&mut gathered);
        // The first `limit` keys of both are among the first `limit` of each.
        let next = pairs.keys().nth(limit - 1).map(|last| Vec::from(successor(last)));
        if let Some(next) = &next {
            pairs.split_off(next);
        }
        Ok((pairs, next))
    }

    /// Appends the long values and shows all pairs. Returns how much longer the log is.
    fn gather(&self, writer: &mut Writer, writes: Writes) -> Result<usize, EngineError> {
        let is_long = |value: &[u8]| value.len() > SHORT_BYTES_MAX;
        let values = writes.iter().filter_map(|(_, value)| value.as_deref());
        let long: Vec<_> = values.filter(|value| is_long(value)).collect();
        let bytes_before = self.values.bytes();
        let mut places = self.values.append(&long).map_err(failure)?.into_iter();
        for (key, value) in writes {
            writer.gathered_bytes += key.len() + GATHERED_OVERHEAD_BYTES;
            let held = value.map(|value| {
                if is_long(&value) {
                    return Held::Long(places.next().expect("every long value has its place"));
                }
                writer.gathered_bytes += value.len();
                Held::Short(value.into())
            });
            self.gathered_mut().insert(key, held);
        }
        Ok((self.values.bytes() - bytes_before) as usize)
    }

    /// Takes a step of the compaction under way, worth about `bytes_max`; true where it was the last.
    fn compact(&self, writer: &mut Writer, bytes_max: usize) -> Result<bool, EngineError> {
        let Some(Compaction { segments, next }) = writer.compaction.take() else {
            return Ok(false);
        };
        let (mut next, mut moved, mut spent_bytes) = (Some(next), Writes::new(), 0);
        while let Some(from) = next.take_if(|_| spent_bytes < bytes_max) {
            let stretch = self.tree.stretch(&from)?;
            next = stretch.next;
            for (key, place) in stretch.places {
                if spent_bytes >= bytes_max {
                    next = Some(key);
                    break;
                }
                if segments.contains(&place.segment) && !self.gathered().contains_key(&key) {
                    moved.push((key, Some(self.live_value(place)?)));
                    spent_bytes += place.bytes as usize;
                }
            }
            spent_bytes += STRETCH_WORTH_BYTES;
        }
        self.gather(writer, moved)?;
        writer.compaction = next.map(|next| Compaction { segments, next });
        Ok(writer.compaction.is_none())
    }

    /// Moves what is gathered into the tree. Only now it is known what is live in each segment.
    fn commit(&self, writer: &mut Writer) -> Result<(), EngineError> {
        if self.gathered().is_empty() {
            return Ok(());
        }
        let replaced = self.tree.write(&self.gathered())?;
        let committed = std::mem::take(&mut *self.gathered_mut());
        writer.gathered_bytes = 0;
        self.values.count(committed.values().flatten().filter_map(Held::place), &replaced);
        self.values.remove_dead().map_err(failure)?;
        if writer.compaction.is_none() {
            let segments = self.values.sparsest();
            writer.compaction =
                (!segments.is_empty()).then_some(Compaction { segments, next: Vec::new() });
        }
        Ok(())
    }

    /// Writes as the only one. The first error is the last: the engine has to be opened again.
    fn in_turn(
        &self,
        write: impl FnOnce(&mut Writer) -> Result<(), EngineError>,
    ) -> Result<(), EngineError> {
        let mut writer = self.writer.lock().expect("no writer panics in its turn");
        if let Some(earlier) = &writer.failure {
            return Err(failure(earlier));
        }
        write(&mut writer).inspect_err(|EngineError(what)| writer.failure = Some(what.clone()))
    }

    fn gathered(&self) -> RwLockReadGuard<'_, Pairs> {
        self.gathered.read().expect("nothing panics while it gathers")
    }

    fn gathered_mut(&self) -> RwLockWriteGuard<'_, Pairs> {
        self.gathered.write().expect("nothing panics while it gathers")
    }
}

impl StateEngine for RedbEngine {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        self.value(key, self.held(key)?)
    }

    fn range(
        &self,
        from: &[u8],
        to: &[u8],
        limit: usize,
    ) -> Result<Vec<(Vec<u8>, Vec<u8>)>, EngineError> {
        let (mut found, mut next) = (Vec::new(), Some(from.to_vec()));
        while let Some(from) = next.filter(|from| found.len() < limit && &from[..] < to) {
            let pairs;
            (pairs, next) = self.page(&from, to, limit - found.len())?;
            for (key, held) in pairs {
                found.extend(self.value(&key, held)?.map(|value| (key, value.into())));
            }
        }
        Ok(found)
    }

    fn write(&self, writes: Writes) -> Result<(), EngineError> {
        self.in_turn(|writer| {
            let appended_bytes = self.gather(writer, writes)?;
            let is_compacted = self.compact(writer, MOVED_FACTOR * appended_bytes)?;
            let is_full = writer.gathered_bytes >= GATHERED_BYTES_MAX;
            if appended_bytes < GATHERING_BYTES_MIN || is_compacted || is_full {
                self.commit(writer)?;
            }
            Ok(())
        })?;
        if self.size_bytes() > SMALL_FILES_BYTES {
            self.pace()?;
        }
        Ok(())
    }

    fn pace(&self) -> Result<(), EngineError> {
        self.values.sync_above(UNSYNCED_BYTES_MAX).map_err(failure)?;
        self.tree.file.sync_above(UNSYNCED_BYTES_MAX).map_err(failure)
    }

    fn batch_bytes(&self) -> usize {
        BATCH_BYTES
    }

    fn flush(&self) -> Result<(), EngineError> {
        self.in_turn(|writer| self.commit(writer))
    }

    fn verify(&self, bytes_max: usize) -> Result<Verified, EngineError> {
        if !self.tree_verified.load(Ordering::Relaxed) {
            match self.tree.file.verify(bytes_max).map_err(failure)? {
                Verified::Whole => self.tree_verified.store(true, Ordering::Relaxed),
                other => return Ok(other),
            }
        }
        let verified = self.values.verify(bytes_max).map_err(failure)?;
        self.tree_verified.store(verified != Verified::Whole, Ordering::Relaxed);
        Ok(verified)
    }

    fn is_corrupted(&self) -> bool {
        self.tree.file.is_damaged() || self.values.is_damaged()
    }

    fn clear(&self) -> Result<(), EngineError> {
        self.in_turn(|writer| {
            self.tree.clear()?;
            self.gathered_mut().clear();
            *writer = Writer::default();
            self.values.count_none();
            self.values.remove_dead().map_err(failure)
        })
    }

    fn size_bytes(&self) -> u64 {
        self.tree.file.allocated_bytes().unwrap_or(0) + self.values.bytes()
    }
}

fn open_or_make(path: &Path) -> std::io::Result<File> {
    File::options().read(true).write(true).create(true).truncate(false).open(path)
}

fn failure(error: impl std::fmt::Display) -> EngineError {
    EngineError(error.to_string())
}

/// Several of such values share a page of the tree, and a scan reads them with their keys.
const SHORT_BYTES_MAX: usize = 512;
/// Neighbours share the copy of a page, and what is written often goes down once.
const BATCH_BYTES: usize = 1 << 20;
/// A batch with less of long values is committed at once: few writes, or short ones, gain nothing by waiting.
const GATHERING_BYTES_MIN: usize = 256 << 10;
/// Some 20,000 places.
const GATHERED_BYTES_MAX: usize = 3 << 20;
/// What a gathered pair costs in memory beside its bytes.
const GATHERED_OVERHEAD_BYTES: usize = 96;
/// A compaction moves so many times what batches append: it has to outrun them.
const MOVED_FACTOR: usize = 2;
/// What looking at a stretch of the tree counts for beside that: a long walk lets 64 bytes a pair pile up.
const STRETCH_WORTH_BYTES: usize = 128 << 10;
/// The operating system would keep half a minute's writes, and then keep the disk from the log.
const UNSYNCED_BYTES_MAX: u64 = 2 << 20;
/// Of such files it can keep little: what is written often goes down once, or never.
const SMALL_FILES_BYTES: u64 = 256 << 20;

#[cfg(test)]
mod tests;
