//! The default storage engine: a redb B-tree, with large values in a separate value log.
//!
//! A copy-on-write B-tree copies a page for each changed key-value pair. With large values inline,
//! nearly every pair has its own page, and few pages fit in memory. Large values are therefore
//! appended to a [`value_log`], and the [`tree`] stores pointers to them (L. Lu et al., *WiscKey*,
//! FAST 2016). The value log is split into *segment* files. While many large values arrive,
//! *batches* (calls of `write`) are buffered in memory and committed together, so that several
//! pointers share one page copy.
//!
//! A snapshot and the Raft log can rebuild the state, so nothing relies on a sync. A killed process
//! loses the buffered batches, which leaves the engine at an earlier batch boundary. Opening
//! then verifies a chain of checksums: from the tree's root to each page, and from each pointer to
//! its value. After a machine crash, the state also verifies every record against the stored hash of
//! all records. After a clean shutdown, opening only compares the files with the [`close_record`].

mod close_record;
mod reclaim;
mod stored_value;
mod tree;
mod value_log;

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, RwLock, RwLockReadGuard, RwLockWriteGuard};

use bytes::Bytes;

use self::stored_value::{StoredValue, ValuePointer};
pub(super) use self::tree::FILE;
use self::tree::Tree;
use self::value_log::ValueLog;
use super::super::overlay::{bounds, successor};
use super::page_file::PageFile;
use super::{EngineError, StateEngine, Verified, Writes};

/// A redb tree and a value log in one directory.
///
/// Invariant: a buffered pair takes precedence over the tree, and neither points into a deleted
/// segment. No lock that readers need is held while a file is written.
pub(crate) struct RedbEngine {
    directory: PathBuf,
    /// Whether the files matched the close record when they were opened.
    was_closed: bool,
    cache_bytes: u64,
    /// Replaced when it is [repacked](reclaim).
    tree: RwLock<Arc<Tree>>,
    values: ValueLog,
    buffered: RwLock<Pairs>,
    writer: Mutex<Writer>,
    /// Whether [`StateEngine::verify`] has finished the tree and moved on to the value log.
    tree_verified: AtomicBool,
}

/// Key-value pairs to commit. `None` is a deletion.
type Pairs = BTreeMap<Vec<u8>, Option<StoredValue>>;

/// State guarded by the write lock.
#[derive(Default)]
struct Writer {
    /// An upper bound for the memory used by buffered pairs.
    buffered_bytes: usize,
    /// The bytes appended for buffered pairs. The values that they replace cannot be deleted yet.
    appended_bytes: u64,
    /// The buffer for appending to the value log.
    pages: Vec<u8>,
    compaction: Option<Compaction>,
    repack: Option<reclaim::Repack>,
    /// By how much the last repacked tree exceeded its estimated size, as long keys make it do.
    estimate_factor: u64,
    /// The first write error. Later writes fail too, because each retry would append its values
    /// again.
    failure: Option<String>,
}

/// An incremental scan of the tree that moves the live values of some segments to the end of the
/// value log. Each batch advances it in proportion to the bytes that the batch appends. Deletions
/// thus need almost no space, and still work on a full disk.
struct Compaction {
    segments: BTreeSet<u32>,
    next: Vec<u8>,
}

impl RedbEngine {
    /// Opens or creates the engine in the existing `directory`, and verifies all its data. The
    /// tree's cache holds up to `cache_bytes`.
    ///
    /// # Errors
    /// If the files are corrupt. Corrupt files can also make redb panic, so the caller must detect
    /// a crash during this call at the next start.
    pub(crate) fn open(directory: &Path, cache_bytes: u64) -> Result<Self, EngineError> {
        let file = Tree::open_file(&directory.join(FILE))?;
        reclaim::remove_copy(directory)?;
        let values = ValueLog::open(directory).map_err(failure)?;
        let live_bytes = match close_record::take(directory) {
            Some(record) => close_record::check(&record, &digests(&file, &values)?),
            None => {
                // The full check reads in key order, which is slow unless the files are cached.
                file.read_ahead();
                values.read_ahead();
                None
            }
        };
        let engine = Self {
            directory: directory.to_owned(),
            was_closed: live_bytes.is_some(),
            cache_bytes,
            tree: RwLock::new(Arc::new(Tree::open(file, cache_bytes, live_bytes.is_some())?)),
            values,
            buffered: RwLock::default(),
            writer: Mutex::default(),
            tree_verified: AtomicBool::new(false),
        };
        match live_bytes {
            Some(live_bytes) => engine.values.set_live_bytes(live_bytes),
            None => engine.check_values()?,
        }
        engine.values.remove_dead().map_err(failure)?;
        Ok(engine)
    }

    /// Verifies each value that the tree points to, and counts it as live.
    fn check_values(&self) -> Result<(), EngineError> {
        let mut next = Some(Vec::new());
        while let Some(from) = next {
            let scan = self.tree().scan(&from)?;
            for (_, pointer) in &scan.pointers {
                self.live_value(*pointer)?;
            }
            let live = scan.pointers.into_iter().map(|(_, pointer)| pointer);
            self.values.update_live_bytes(live, &[]);
            next = scan.next;
        }
        Ok(())
    }

    fn lookup(&self, key: &[u8]) -> Result<Option<StoredValue>, EngineError> {
        let buffered = self.buffered().get(key).cloned();
        buffered.map_or_else(|| self.tree().get(key), Ok)
    }

    /// Resolves `stored`, the result of a recent lookup of `key`, to the value.
    fn value(
        &self,
        key: &[u8],
        mut stored: Option<StoredValue>,
    ) -> Result<Option<Bytes>, EngineError> {
        loop {
            let pointer = match stored {
                None => return Ok(None),
                Some(StoredValue::Inline(value)) => return Ok(Some(value)),
                Some(StoredValue::Pointer(pointer)) => pointer,
            };
            if let Some(value) = self.values.read(pointer).map_err(failure)? {
                return Ok(Some(value.into()));
            }
            // The segment was deleted after the lookup, so the value was replaced or moved. Each
            // further retry needs another whole segment to be created and deleted.
            stored = self.lookup(key)?;
            if stored == Some(StoredValue::Pointer(pointer)) {
                return Err(failure(self.values.mark_damaged(pointer.segment)));
            }
        }
    }

    /// Reads a value from the value log. **No other thread may be writing.**
    fn live_value(&self, pointer: ValuePointer) -> Result<Vec<u8>, EngineError> {
        let value = self.values.read(pointer).map_err(failure)?;
        value.ok_or_else(|| failure(self.values.mark_damaged(pointer.segment)))
    }

    /// Up to `limit` pairs in `from..to`, including deletions, and the key to continue from if
    /// there may be more. The buffer is read before the tree, so a concurrent commit cannot hide a
    /// pair.
    fn page(
        &self,
        from: &[u8],
        to: &[u8],
        limit: usize,
    ) -> Result<(Pairs, Option<Vec<u8>>), EngineError> {
        let copy = |(key, stored): (&Vec<u8>, &Option<StoredValue>)| (key.clone(), stored.clone());
        let mut buffered: Pairs =
            self.buffered().range::<[u8], _>(bounds(from, to)).take(limit).map(copy).collect();
        let mut pairs = self.tree().range(from, Some(to), limit)?;
        pairs.append(&mut buffered);
        // The first `limit` keys of the union are among the first `limit` keys of each source.
        let next = pairs.keys().nth(limit - 1).map(|last| Vec::from(successor(last)));
        if let Some(next) = &next {
            pairs.split_off(next);
        }
        Ok((pairs, next))
    }

    /// Appends the large values to the value log and buffers all pairs, which makes them readable.
    /// Returns the number of bytes appended.
    fn buffer(&self, writer: &mut Writer, writes: Writes) -> Result<usize, EngineError> {
        let is_long = |value: &[u8]| value.len() > INLINE_BYTES_MAX;
        let values = writes.iter().filter_map(|(_, value)| value.as_deref());
        let long: Vec<_> = values.filter(|value| is_long(value)).collect();
        let bytes_before = self.values.bytes();
        let mut pointers =
            self.values.append(&long, &mut writer.pages).map_err(failure)?.into_iter();
        for (key, value) in writes {
            writer.buffered_bytes += key.len() + BUFFERED_OVERHEAD_BYTES;
            let stored = value.map(|value| {
                if is_long(&value) {
                    return StoredValue::Pointer(pointers.next().expect("one per large value"));
                }
                writer.buffered_bytes += value.len();
                StoredValue::Inline(value.into())
            });
            self.buffered_mut().insert(key, stored);
        }
        let appended_bytes = self.values.bytes() - bytes_before;
        writer.appended_bytes += appended_bytes;
        Ok(appended_bytes as usize)
    }

    fn is_buffer_full(&self, writer: &Writer) -> bool {
        let appended_bytes_max = APPENDED_BYTES_MIN.max(self.values.bytes() / APPENDED_SHARE);
        writer.buffered_bytes >= BUFFERED_BYTES_MAX || writer.appended_bytes >= appended_bytes_max
    }

    /// Advances the running compaction by about `bytes_max`. Returns true if that completed it.
    fn compact(&self, writer: &mut Writer, bytes_max: usize) -> Result<bool, EngineError> {
        let Some(Compaction { segments, next }) = writer.compaction.take() else {
            return Ok(false);
        };
        let (mut next, mut moved, mut spent_bytes) = (Some(next), Writes::new(), 0);
        while let Some(from) = next.take_if(|_| spent_bytes < bytes_max) {
            let scan = self.tree().scan(&from)?;
            next = scan.next;
            for (key, pointer) in scan.pointers {
                if spent_bytes >= bytes_max {
                    next = Some(key);
                    break;
                }
                if segments.contains(&pointer.segment) && !self.buffered().contains_key(&key) {
                    moved.push((key, Some(self.live_value(pointer)?)));
                    spent_bytes += pointer.bytes as usize;
                }
            }
            spent_bytes += SCAN_COST_BYTES;
        }
        self.buffer(writer, moved)?;
        writer.compaction = next.map(|next| Compaction { segments, next });
        Ok(writer.compaction.is_none())
    }

    /// Commits the buffered pairs to the tree. Only then is each segment's live size known, so this
    /// also deletes dead segments and may start a compaction.
    fn commit(&self, writer: &mut Writer) -> Result<(), EngineError> {
        if self.buffered().is_empty() {
            return Ok(());
        }
        if self.is_durable() {
            self.values.sync().map_err(failure)?;
        }
        let replaced = self.tree().write(&self.buffered())?;
        writer.repack.iter().try_for_each(|repack| repack.write(&self.buffered()))?;
        let committed = std::mem::take(&mut *self.buffered_mut());
        (writer.buffered_bytes, writer.appended_bytes) = (0, 0);
        let added = committed.values().flatten().filter_map(StoredValue::pointer);
        self.values.update_live_bytes(added, &replaced);
        self.values.remove_dead().map_err(failure)?;
        if writer.compaction.is_none() {
            let segments = self.values.sparsest(self.tolerated_bytes()?);
            writer.compaction =
                (!segments.is_empty()).then_some(Compaction { segments, next: Vec::new() });
        }
        Ok(())
    }

    /// Runs `write` under the write lock. After an error, all writes fail until the engine is
    /// reopened.
    fn with_writer<T>(
        &self,
        write: impl FnOnce(&mut Writer) -> Result<T, EngineError>,
    ) -> Result<T, EngineError> {
        let mut writer = self.writer.lock().expect("the lock is not poisoned");
        if let Some(earlier) = &writer.failure {
            return Err(failure(earlier));
        }
        write(&mut writer).inspect_err(|EngineError(what)| writer.failure = Some(what.clone()))
    }

    /// The size of dead values that is not worth a compaction.
    fn tolerated_bytes(&self) -> Result<u64, EngineError> {
        Ok(self.tree().pair_count()? * DEAD_BYTES_PER_PAIR)
    }

    fn is_durable(&self) -> bool {
        self.tree().is_durable.load(Ordering::Acquire)
    }

    fn tree(&self) -> Arc<Tree> {
        Arc::clone(&self.tree.read().expect("the lock is not poisoned"))
    }

    fn buffered(&self) -> RwLockReadGuard<'_, Pairs> {
        self.buffered.read().expect("the lock is not poisoned")
    }

    fn buffered_mut(&self) -> RwLockWriteGuard<'_, Pairs> {
        self.buffered.write().expect("the lock is not poisoned")
    }
}

impl StateEngine for RedbEngine {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        self.value(key, self.lookup(key)?)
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
            for (key, stored) in pairs {
                found.extend(self.value(&key, stored)?.map(|value| (key, value.into())));
            }
        }
        Ok(found)
    }

    fn write(&self, writes: Writes) -> Result<(), EngineError> {
        self.with_writer(|writer| {
            let appended_bytes = self.buffer(writer, writes)?;
            let is_compacted = self.compact(writer, COMPACTION_FACTOR * appended_bytes)?;
            let is_full = self.is_buffer_full(writer);
            if appended_bytes < BUFFERING_BYTES_MIN || is_compacted || is_full {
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
        self.tree().file.sync_above(UNSYNCED_BYTES_MAX).map_err(failure)
    }

    fn batch_bytes(&self) -> usize {
        BATCH_BYTES
    }

    fn flush(&self) -> Result<(), EngineError> {
        self.with_writer(|writer| self.commit(writer))
    }

    fn reclaim(&self, live_bytes: u64, room_bytes: u64) -> Result<bool, EngineError> {
        let is_short = room_bytes / 2 < live_bytes;
        let has_worked = self.with_writer(|writer| {
            if self.is_durable() {
                return Ok(false);
            }
            let compacted = self.reclaim_values(writer, room_bytes, is_short)?;
            Ok(self.reclaim_tree(writer, live_bytes, room_bytes)? || compacted)
        })?;
        if has_worked && self.size_bytes() > SMALL_FILES_BYTES {
            self.pace()?;
        }
        Ok(has_worked)
    }

    fn set_durable(&self, is_durable: bool) -> Result<bool, EngineError> {
        self.with_writer(|writer| {
            self.commit(writer)?;
            self.values.sync().map_err(failure)?;
            self.tree().file.sync().map_err(failure)?;
            self.tree().is_durable.store(is_durable, Ordering::Release);
            Ok(true)
        })
    }

    fn close(&self) -> Result<(), EngineError> {
        self.with_writer(|writer| {
            self.commit(writer)?;
            self.tree().save_allocator()?;
            let digests = digests(&self.tree().file, &self.values)?;
            // A slow request may keep this engine alive while the node reopens the files.
            self.tree().file.unlock().map_err(failure)?;
            close_record::write(&self.directory, &digests, &self.values.live_bytes())
                .map_err(failure)
        })
    }

    fn was_closed(&self) -> bool {
        self.was_closed
    }

    fn was_verified(&self) -> bool {
        true
    }

    fn verify(&self, bytes_max: usize) -> Result<Verified, EngineError> {
        if !self.tree_verified.load(Ordering::Relaxed) {
            match self.tree().file.verify(bytes_max).map_err(failure)? {
                Verified::Whole => self.tree_verified.store(true, Ordering::Relaxed),
                other => return Ok(other),
            }
        }
        let verified = self.values.verify(bytes_max).map_err(failure)?;
        self.tree_verified.store(verified != Verified::Whole, Ordering::Relaxed);
        Ok(verified)
    }

    fn is_corrupted(&self) -> bool {
        self.tree().file.is_damaged() || self.values.is_damaged()
    }

    fn clear(&self) -> Result<(), EngineError> {
        self.with_writer(|writer| {
            self.tree().clear()?;
            self.buffered_mut().clear();
            *writer = Writer::default();
            reclaim::remove_copy(&self.directory)?;
            self.values.set_live_bytes(std::iter::repeat(0));
            self.values.remove_dead().map_err(failure)
        })
    }

    fn size_bytes(&self) -> u64 {
        self.tree().file.allocated_bytes().unwrap_or(0) + self.values.bytes()
    }
}

/// The digests of all files, concatenated.
fn digests(tree: &PageFile, values: &ValueLog) -> Result<Vec<u8>, EngineError> {
    let mut digests = values.digests().map_err(failure)?;
    digests.extend_from_slice(tree.digest().map_err(failure)?.as_ref());
    Ok(digests)
}

fn open_or_create(path: &Path) -> std::io::Result<File> {
    File::options().read(true).write(true).create(true).truncate(false).open(path)
}

fn failure(error: impl std::fmt::Display) -> EngineError {
    EngineError(error.to_string())
}

/// Values up to this size are stored in the tree. Several share a page, and scans read them with
/// their keys.
const INLINE_BYTES_MAX: usize = 512;
/// In a large batch, adjacent keys share a page copy and a hot key is written only once.
const BATCH_BYTES: usize = 1 << 20;
/// A batch that appends less to the value log is committed immediately, because small writes gain
/// nothing from buffering.
const BUFFERING_BYTES_MIN: usize = 256 << 10;
/// Room for about 20,000 value pointers.
const BUFFERED_BYTES_MAX: usize = 3 << 20;
/// Buffered pairs are committed once their values take an eighth of the value log, or this much.
const APPENDED_BYTES_MIN: u64 = 8 << 20;
const APPENDED_SHARE: u64 = 8;
/// Memory overhead of a buffered pair.
const BUFFERED_OVERHEAD_BYTES: usize = 96;
/// Bytes that compaction moves per byte appended. It must outrun the appends.
const COMPACTION_FACTOR: usize = 2;
/// The compaction budget charged for one step of the tree scan. At this rate, writers append 8
/// bytes per stored pair during a full scan.
const SCAN_COST_BYTES: usize = 128 << 10;
/// Dead values that cause no compaction. It scans the whole tree, so it must free space in
/// proportion, or a few hot records would keep a large tree under constant scans.
const DEAD_BYTES_PER_PAIR: u64 = 56;
/// Limit of unsynced data. The kernel would otherwise buffer 30 seconds of writes, and then stall
/// the Raft log while it writes them back.
const UNSYNCED_BYTES_MAX: u64 = 2 << 20;
/// Smaller files are not synced after a write. They cannot build a large backlog, and a hot page
/// reaches the disk once or never.
const SMALL_FILES_BYTES: u64 = 256 << 20;

#[cfg(test)]
mod tests;
