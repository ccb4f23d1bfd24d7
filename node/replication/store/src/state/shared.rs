//! State shared by the threads that apply entries, flush changes and read, and the read path across
//! its layers.
//!
//! The lock order is `apply_lock`, `flush_lock`, `memory`. The `memory` lock is held briefly, and
//! never across an engine call.
//!
//! The layers are the *undo buffer*, with the old record versions (*before-images*) that open views
//! need; the *overlay*, with changes that are not flushed yet; and the storage *engine* (redb or
//! sled). A snapshot export's before-images may be *spilled* from memory to the engine.
//!
//! The engine stores a record as a *head*, with its revision and the start of its value, and
//! further *parts* if the value is long. A *generation* is a key prefix under which the engine
//! holds one complete set of records. A *revision* is a log index. A *read point* is the revision
//! at which a reader, or *view*, sees the state. The *scrub* is the background check of all
//! records.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, RwLock, RwLockReadGuard, RwLockWriteGuard, TryLockError};
use std::time::Duration;

use bytes::Bytes;

use super::engine::StateEngine;
use super::engine::cache::CachedEngine;
use super::epoch::EPOCH_FIRST;
use super::hash::{SetHash, StateHash};
use super::key_filter::KeyFilter;
use super::overlay::{Overlay, successor};
use super::record::{Generation, Head, LAYOUT, Meta, Record};
use super::restore::{ActiveRestore, free_generation};
use super::revision_cache::RevisionCache;
use super::scrub::Round;
use super::types::{Applied, StateConfig, StateError};
use super::undo::Undo;
use crate::v1::{LogId, StoredMembership};

pub(crate) struct Shared {
    pub(crate) engine: Arc<dyn StateEngine>,
    pub(crate) config: StateConfig,
    pub(crate) boot_id: [u8; 16],
    apply_lock: Mutex<ApplyState>,
    flush_lock: Mutex<FlushState>,
    memory: RwLock<Memory>,
}

/// State guarded by the apply lock.
#[derive(Default)]
pub(crate) struct ApplyState {
    /// No idempotency session expires before this time on the leader's clock. 0 forces a check.
    pub(crate) next_expiry_ms: u64,
    pub(crate) revisions: RevisionCache,
}

/// State guarded by the flush lock.
#[derive(Default)]
pub(crate) struct FlushState {
    pub(crate) batches_since_sync: u32,
}

pub(crate) struct Memory {
    /// Incremented whenever the whole state is replaced, which expires all open views.
    pub(crate) replaced: u64,
    pub(crate) generation: Generation,
    pub(crate) position: Position,
    /// See [`Meta::written_in_boot`].
    written_in_boot: Option<Bytes>,
    /// The newest entry that may have written one of the server's own (core) rows, such as tokens
    /// and policies.
    pub(crate) core_revision: u64,
    /// Whether something was applied since the last [`Memory::freeze`].
    pub(crate) unflushed: bool,
    pub(crate) overlay: Overlay,
    /// A Bloom filter over all keys. After a restart, it is `None` until an export or scrub
    /// completes.
    pub(crate) filter: Option<Arc<KeyFilter>>,
    /// The replacement filter, which the newest export or a scrub is building.
    pub(crate) next_filter: Option<Arc<KeyFilter>>,
    pub(crate) undo: Undo,
    pub(crate) checkpoint_entries: u64,
    pub(crate) checkpoints: VecDeque<(u64, StateHash)>,
    /// Generations that imports and a restore are filling.
    pub(crate) staging: BTreeSet<Generation>,
    /// Whether the engine may contain obsolete generations.
    pub(crate) garbage: bool,
    /// The scrub round in progress.
    pub(crate) scrub: Option<Round>,
    /// The number of scrub rounds started.
    pub(crate) scrubs: u64,
}

/// A summary of the state after the newest applied entry.
#[derive(Clone, Default)]
pub(crate) struct Position {
    pub(crate) log_id: Option<LogId>,
    pub(crate) membership: Option<StoredMembership>,
    pub(crate) stamped_ms: u64,
    pub(crate) hash: SetHash,
    pub(crate) record_count: u64,
    /// The sum of [`Record::snapshot_bytes`].
    pub(crate) live_bytes: u64,
    /// The cluster's epoch, which rises with each restore and quorum recovery. 0 means the first
    /// epoch.
    pub(crate) epoch: u64,
    pub(crate) restore: ActiveRestore,
}

impl Position {
    pub(crate) fn epoch(&self) -> u64 {
        self.epoch.max(EPOCH_FIRST)
    }

    pub(crate) fn index(&self) -> u64 {
        self.log_id.map_or(0, |id| id.index)
    }

    pub(crate) fn meta(&self, generation: Generation) -> Meta {
        Meta {
            format: LAYOUT,
            generation: u32::from(generation.0),
            log_id: self.log_id,
            membership: self.membership.clone(),
            stamped_ms: self.stamped_ms,
            state_hash: Bytes::copy_from_slice(&self.hash.value().0),
            record_count: self.record_count,
            closed_in_boot: None,
            live_bytes: None,
            written_in_boot: None,
            restore: self.restore.as_deref().cloned(),
        }
    }

    pub(crate) fn applied(&self) -> Applied {
        Applied {
            log_id: self.log_id,
            membership: self.membership.clone(),
            stamped_ms: super::stamp::time_of(self.stamped_ms),
            state_hash: self.hash.value(),
            epoch: self.epoch(),
        }
    }
}

/// The revision at which a reader sees the state. It is local, and unrelated to Raft's ReadIndex.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ReadPoint {
    pub(crate) replaced: u64,
    pub(crate) revision: u64,
    /// Whether the reader is an export, whose before-images may be spilled to the engine.
    pub(crate) is_export: bool,
}

/// A scan result: a complete record from memory, or only a record's head from the engine.
pub(crate) enum Scanned {
    Record(Record),
    Head(Head),
}

impl Scanned {
    pub(crate) fn value_bytes(&self) -> usize {
        match self {
            Self::Record(record) => record.value.len(),
            Self::Head(head) => head.bytes,
        }
    }
}

/// One page of a scan, in key order.
pub(crate) struct Page {
    pub(crate) found: Vec<(Bytes, Scanned)>,
    /// The start of the next page, or `None` at the end. An empty page need not be the last.
    pub(crate) next: Option<Bytes>,
}

impl Shared {
    pub(crate) fn new(
        engine: Arc<dyn StateEngine>,
        config: StateConfig,
        boot_id: [u8; 16],
        generation: Generation,
        position: Position,
        garbage: bool,
    ) -> Self {
        let staging = position.restore.iter().map(|restore| restore.generation()).collect();
        let is_empty = position.record_count == 0;
        let memory = Memory {
            replaced: 0,
            generation,
            core_revision: position.index(),
            position,
            written_in_boot: engine.was_verified().then(|| Bytes::copy_from_slice(&boot_id)),
            unflushed: false,
            overlay: Overlay::new(engine.batch_bytes()),
            filter: is_empty.then(|| Arc::new(KeyFilter::with_capacity(0))),
            next_filter: None,
            undo: Undo::new(config.undo_bytes_max),
            checkpoint_entries: config.checkpoint_entries.max(1),
            checkpoints: VecDeque::new(),
            staging,
            garbage,
            scrub: None,
            scrubs: 0,
        };
        Self {
            engine: Arc::new(CachedEngine::new(engine)),
            config,
            boot_id,
            apply_lock: Mutex::default(),
            flush_lock: Mutex::default(),
            memory: RwLock::new(memory),
        }
    }

    pub(crate) fn apply_lock(&self) -> MutexGuard<'_, ApplyState> {
        self.apply_lock.lock().expect("the lock is not poisoned")
    }

    pub(crate) fn flush_lock(&self) -> MutexGuard<'_, FlushState> {
        self.flush_lock.lock().expect("the lock is not poisoned")
    }

    /// Takes the flush lock while a buffer is too full to apply an entry. Returns `None` as soon as
    /// another thread's flush has made room. It polls, because that flush may hold the lock for
    /// many writes.
    pub(crate) fn flush_lock_while(
        &self,
        is_full: impl Fn(&Memory) -> bool,
    ) -> Option<MutexGuard<'_, FlushState>> {
        while is_full(&self.read()) {
            match self.flush_lock.try_lock() {
                Err(TryLockError::WouldBlock) => std::thread::sleep(ROOM_POLL_INTERVAL),
                locked => return Some(locked.expect("the lock is not poisoned")),
            }
        }
        None
    }

    pub(crate) fn read(&self) -> RwLockReadGuard<'_, Memory> {
        self.memory.read().expect("the lock is not poisoned")
    }

    pub(crate) fn write(&self) -> RwLockWriteGuard<'_, Memory> {
        self.memory.write().expect("the lock is not poisoned")
    }

    /// The newest version of a record. **The caller must hold the apply lock.**
    pub(crate) fn newest(&self, key: &[u8]) -> Result<Option<Record>, StateError> {
        let generation = {
            let memory = self.read();
            if memory.filter.as_ref().is_some_and(|filter| !filter.may_contain(key)) {
                return Ok(None);
            }
            if let Some(record) = memory.overlay.get(key) {
                return Ok(record.clone());
            }
            memory.generation
        };
        // Only the apply lock's holder adds to the overlay, so the engine's version is the newest.
        generation.load(&*self.engine, key)
    }

    /// Reads a record as of the read point's revision.
    pub(crate) fn record_at(
        &self,
        read_point: ReadPoint,
        key: &[u8],
    ) -> Result<Option<Record>, StateError> {
        let found = self.unspilled_record_at(read_point, key);
        // Check the spilled before-images last, so that one that is being spilled is not missed.
        let Some(spill_generation) = self.spill_generation(read_point)? else { return found };
        let spilled = spill_generation.load(&*self.engine, key);
        // If the export has expired, its spilled before-images may have been deleted.
        self.read().check(read_point)?;
        spilled?.map_or(found, |record| Ok(Some(record)))
    }

    /// The generation that holds this reader's spilled before-images, if any.
    fn spill_generation(&self, read_point: ReadPoint) -> Result<Option<Generation>, StateError> {
        if !read_point.is_export {
            return Ok(None);
        }
        let memory = self.read();
        memory.check(read_point)?;
        Ok(memory.undo.spill_generation(read_point.revision))
    }

    fn unspilled_record_at(
        &self,
        read_point: ReadPoint,
        key: &[u8],
    ) -> Result<Option<Record>, StateError> {
        let generation = {
            let memory = self.read();
            memory.check(read_point)?;
            if let Some(record) = memory.undo.before(read_point.revision, key) {
                return Ok(Some(record.clone()));
            }
            if let Some(newest) = memory.overlay.get(key) {
                return Ok(newest.clone().filter(|record| record.revision <= read_point.revision));
            }
            memory.generation
        };
        let loaded = self.load_at(read_point, generation, key);
        if let Ok(Some(_)) = loaded {
            return loaded;
        }
        // The engine's record is absent, newer or unreadable. If a concurrent write caused that,
        // the undo buffer has the right version.
        let memory = self.read();
        memory.check(read_point)?;
        memory
            .undo
            .before(read_point.revision, key)
            .map_or(loaded, |record| Ok(Some(record.clone())))
    }

    /// Reads a record from the engine. `None` if it is absent or newer than the read point.
    fn load_at(
        &self,
        read_point: ReadPoint,
        generation: Generation,
        key: &[u8],
    ) -> Result<Option<Record>, StateError> {
        let Some(bytes) = self.engine.get(&generation.head(key))? else { return Ok(None) };
        let head = self.head_at(read_point, key, bytes)?;
        head.map(|head| generation.complete(&*self.engine, key, head)).transpose()
    }

    /// Parses a head, and returns `None` if it is newer than the read point. Such a head is still
    /// verified, because a corrupt revision would make the record look absent.
    fn head_at(
        &self,
        read_point: ReadPoint,
        key: &[u8],
        bytes: Bytes,
    ) -> Result<Option<Head>, StateError> {
        let damaged = |what: &str| StateError::Damaged(what.into());
        let head = Head::parse(bytes).ok_or_else(|| damaged("a record's head is malformed"))?;
        if head.revision <= read_point.revision {
            return Ok(Some(head));
        }
        if head.revision > self.read().position.index() {
            return Err(damaged("a record's revision is above every applied entry"));
        }
        // A multi-part record's other parts may already be deleted. The engine's checksums and the
        // scrub cover that case.
        if !head.is_long() {
            head.into_record(key)?;
        }
        Ok(None)
    }

    /// Reserves an empty generation for an import or restore.
    pub(crate) fn reserve_generation(&self) -> Result<Generation, StateError> {
        let mut flusher = self.flush_lock();
        loop {
            let (current, taken) = {
                let memory = self.read();
                (memory.generation, memory.staging.clone())
            };
            if let Some(free) = free_generation(&*self.engine, current, &taken)? {
                self.write().staging.insert(free);
                return Ok(free);
            }
            // No generation is empty. Delete obsolete generations, and retry.
            if !self.read().garbage {
                return Err(StateError::Snapshot("too many imports are in progress".into()));
            }
            self.flush_locked(&mut flusher)?;
            self.collect_garbage()?;
        }
    }

    /// Reads about `limit` records in `from..to` as of the read point's revision.
    ///
    /// The order of the reads matters: overlay, engine, undo buffer. A record that has left the
    /// overlay is in the engine, and one that changed during the scan is in the undo buffer.
    pub(crate) fn page_at(
        &self,
        read_point: ReadPoint,
        from: &[u8],
        to: &[u8],
        limit: usize,
    ) -> Result<Page, StateError> {
        let (overlaid, generation) = {
            let memory = self.read();
            memory.check(read_point)?;
            (memory.overlay.page(from, to, limit), memory.generation)
        };
        let mut end = overlaid.last.as_deref().map(successor);
        let upper: &[u8] = end.as_deref().unwrap_or(to);
        let pairs = self.engine.range(&generation.head(from), &generation.head(upper), limit)?;
        if pairs.len() == limit
            && let Some((last, _)) = pairs.last()
        {
            end = Some(successor(&Generation::logical(last.clone())));
        }

        let mut merged = BTreeMap::new();
        for (key, value) in pairs {
            merged.insert(Generation::logical(key), Some(Candidate::Engine(value)));
        }
        for (key, record) in overlaid.records {
            let record = record.filter(|record| record.revision <= read_point.revision);
            merged.insert(key, record.map(Candidate::Record));
        }
        let changed = {
            let memory = self.read();
            memory.check(read_point)?;
            let upper: &[u8] = end.as_deref().unwrap_or(to);
            let changed = memory.undo.range(read_point.revision, from, upper).take(limit);
            changed.map(|(key, record)| (key.clone(), record.clone())).collect::<Vec<_>>()
        };
        if changed.len() == limit
            && let Some((last, _)) = changed.last()
        {
            end = Some(successor(last));
        }
        for (key, record) in changed {
            merged.insert(key, Some(Candidate::Record(record)));
        }
        self.merge_spilled(read_point, from, to, &mut end, limit, &mut merged)?;
        if let Some(end) = &end {
            merged.split_off(end);
        }
        let mut found = Vec::with_capacity(merged.len());
        for (key, candidate) in merged {
            let scanned = match candidate {
                None => None,
                Some(Candidate::Record(record)) => Some(Scanned::Record(record)),
                Some(Candidate::Engine(bytes)) => {
                    self.head_at(read_point, &key, bytes.into())?.map(Scanned::Head)
                }
            };
            found.extend(scanned.map(|scanned| (key, scanned)));
        }
        Ok(Page { found, next: end.filter(|end| end.as_ref() < to) })
    }

    /// Merges spilled before-images into a page, overriding other versions. If there are `limit` of
    /// them, the page ends at the last one.
    fn merge_spilled(
        &self,
        read_point: ReadPoint,
        from: &[u8],
        to: &[u8],
        end: &mut Option<Bytes>,
        limit: usize,
        merged: &mut BTreeMap<Bytes, Option<Candidate>>,
    ) -> Result<(), StateError> {
        let Some(spill_generation) = self.spill_generation(read_point)? else { return Ok(()) };
        let upper = spill_generation.head(end.as_deref().unwrap_or(to));
        let pairs = self.engine.range(&spill_generation.head(from), &upper, limit)?;
        if pairs.len() == limit
            && let Some((last, _)) = pairs.last()
        {
            *end = Some(successor(&Generation::logical(last.clone())));
        }
        for (key, value) in pairs {
            merged.insert(Generation::logical(key), Some(Candidate::Engine(value)));
        }
        self.read().check(read_point)
    }
}

/// A scanned version of a record, which a before-image may still override.
enum Candidate {
    Record(Record),
    Engine(Vec<u8>),
}

impl Memory {
    /// A read point for the newest revision, which retains no before-images. **The caller must hold
    /// the apply lock.**
    pub(crate) fn newest(&self) -> ReadPoint {
        ReadPoint { replaced: self.replaced, revision: u64::MAX, is_export: false }
    }

    pub(crate) fn check(&self, read_point: ReadPoint) -> Result<(), StateError> {
        if read_point.replaced != self.replaced || self.undo.has_expired(read_point.revision) {
            return Err(StateError::ViewExpired);
        }
        Ok(())
    }

    /// Makes a new version of a record visible.
    pub(crate) fn put(&mut self, key: Bytes, before: Option<&Record>, after: Option<Record>) {
        if before.is_none() {
            self.filter.iter().chain(&self.next_filter).for_each(|filter| filter.add(&key));
        }
        let bytes = |record: Option<&Record>| record.map_or(0, |it| it.snapshot_bytes(&key));
        self.position.live_bytes += bytes(after.as_ref());
        self.position.live_bytes = self.position.live_bytes.saturating_sub(bytes(before));
        self.overlay.put(key, before, after);
    }

    /// Starts a new Bloom filter, to which the caller must add every existing key. Keys that are
    /// created concurrently are added automatically.
    pub(crate) fn begin_filter(&mut self) -> Arc<KeyFilter> {
        let filter = Arc::new(KeyFilter::with_capacity(self.position.record_count));
        self.next_filter = Some(Arc::clone(&filter));
        filter
    }

    /// Activates a completed filter, unless a newer one was started or the state was replaced.
    pub(crate) fn activate_filter(&mut self, filled: &Arc<KeyFilter>) {
        if self.next_filter.as_ref().is_some_and(|next| Arc::ptr_eq(next, filled)) {
            self.filter = self.next_filter.take();
        }
    }

    /// Sets the overlay's latest changes aside as one atomic write to the engine, which ends with
    /// the newest entry.
    pub(crate) fn freeze(&mut self) {
        if std::mem::take(&mut self.unflushed) {
            self.overlay.freeze(self.generation, self.meta());
        }
    }

    /// The metadata of the newest entry, with what the start after a crash needs to skip its scan.
    pub(crate) fn meta(&self) -> Meta {
        let written_in_boot = self.written_in_boot.clone();
        let live_bytes = written_in_boot.is_some().then_some(self.position.live_bytes);
        Meta { live_bytes, written_in_boot, ..self.position.meta(self.generation) }
    }

    /// Makes a fully staged generation the live state. Open views expire. **The caller must hold
    /// the apply and flush locks.**
    pub(crate) fn replace(&mut self, generation: Generation, position: Position, undo: Undo) {
        self.replaced += 1;
        if let Some(restore) = &self.position.restore {
            self.staging.remove(&restore.generation());
        }
        self.staging.remove(&generation);
        self.generation = generation;
        self.core_revision = position.index();
        self.position = position;
        self.overlay = Overlay::new(self.overlay.batch_bytes());
        (self.filter, self.next_filter) = (None, None);
        self.undo = undo;
        self.garbage = true;
        self.scrub = None;
    }

    pub(crate) fn record_checkpoint(&mut self) {
        let index = self.position.index();
        if index == 0 || !index.is_multiple_of(self.checkpoint_entries) {
            return;
        }
        if self.checkpoints.len() == CHECKPOINTS_MAX {
            self.checkpoints.pop_front();
        }
        self.checkpoints.push_back((index, self.position.hash.value()));
    }
}

/// Default interval, in entries, at which replicas compare state hashes. Simulations use less.
pub const CHECKPOINT_ENTRIES: u64 = 1_024;
const CHECKPOINTS_MAX: usize = 64;
/// Polling interval while applying waits for a flush to make room.
const ROOM_POLL_INTERVAL: Duration = Duration::from_millis(1);
