//! What the applier, the flusher and the readers share, and how each finds a record.
//!
//! One applier at a time holds `apply_turn`, one flusher `flush_turn` (taken after the former);
//! `memory` is locked last and only for moments, never across an engine call.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, RwLock, RwLockReadGuard, RwLockWriteGuard, TryLockError};
use std::time::Duration;

use bytes::Bytes;

use super::engine::StateEngine;
use super::engine::recent::RecentEngine;
use super::epoch::EPOCH_FIRST;
use super::hash::{SetHash, StateHash};
use super::key_filter::KeyFilter;
use super::overlay::{Overlay, successor};
use super::record::{Generation, Head, LAYOUT, Meta, Record};
use super::restore::{UnderWay, free_generation};
use super::revisions::Revisions;
use super::scrub::Round;
use super::types::{Applied, StateConfig, StateError};
use super::undo::Undo;
use crate::v1::{LogId, StoredMembership};

pub(crate) struct Shared {
    pub(crate) engine: Arc<dyn StateEngine>,
    pub(crate) config: StateConfig,
    pub(crate) boot_id: [u8; 16],
    apply_turn: Mutex<ApplyTurn>,
    flush_turn: Mutex<FlushTurn>,
    memory: RwLock<Memory>,
}

/// What only the applier needs.
#[derive(Default)]
pub(crate) struct ApplyTurn {
    /// Before this stamped time no session can be due. A hint: 0 makes the applier look.
    pub(crate) next_expiry_ms: u64,
    pub(crate) revisions: Revisions,
}

/// What only the flusher needs.
#[derive(Default)]
pub(crate) struct FlushTurn {
    pub(crate) batches_since_sync: u32,
}

pub(crate) struct Memory {
    /// Counts how often everything was replaced: a view opened before has expired.
    pub(crate) replaced: u64,
    pub(crate) generation: Generation,
    pub(crate) position: Position,
    /// The newest entry that may have written a row of the core: see [`super::View::core_revision`].
    pub(crate) core_revision: u64,
    /// Whether something was applied since the overlay was last frozen.
    pub(crate) unflushed: bool,
    pub(crate) overlay: Overlay,
    /// Holds the key of every record; none where a state was opened, and neither copied nor scrubbed yet.
    pub(crate) filter: Option<Arc<KeyFilter>>,
    /// The next one, which the newest copy of the state is filling, or a scrub.
    pub(crate) next_filter: Option<Arc<KeyFilter>>,
    pub(crate) undo: Undo,
    pub(crate) checkpoint_entries: u64,
    pub(crate) checkpoints: VecDeque<(u64, StateHash)>,
    /// Generations that imports and a restore are filling.
    pub(crate) staging: BTreeSet<Generation>,
    /// Whether generations that nobody needs may be left in the engine.
    pub(crate) garbage: bool,
    /// The scrub under way.
    pub(crate) scrub: Option<Round>,
    /// Rounds begun so far.
    pub(crate) scrubs: u64,
}

/// Where the newest applied entry left the state.
#[derive(Clone, Default)]
pub(crate) struct Position {
    pub(crate) log_id: Option<LogId>,
    pub(crate) membership: Option<StoredMembership>,
    pub(crate) stamped_ms: u64,
    pub(crate) hash: SetHash,
    pub(crate) record_count: u64,
    /// The cluster's epoch; 0 stands for the first.
    pub(crate) epoch: u64,
    pub(crate) restore: UnderWay,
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
            restore: self.restore.as_deref().cloned(),
        }
    }

    pub(crate) fn applied(&self) -> Applied {
        Applied {
            log_id: self.log_id,
            membership: self.membership.clone(),
            stamped_ms: self.stamped_ms,
            state_hash: self.hash.value(),
            epoch: self.epoch(),
        }
    }
}

/// At which revision a reader looks.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Ticket {
    pub(crate) replaced: u64,
    pub(crate) revision: u64,
    /// Whether before-images may have been moved to the engine for this reader.
    pub(crate) exported: bool,
}

/// A record met by a scan; the engine's long values are not joined yet.
pub(crate) enum Found {
    Record(Record),
    Head(Head),
}

impl Found {
    pub(crate) fn value_bytes(&self) -> usize {
        match self {
            Self::Record(record) => record.value.len(),
            Self::Head(head) => head.bytes,
        }
    }
}

/// A stretch of the state in key order.
pub(crate) struct Page {
    pub(crate) found: Vec<(Bytes, Found)>,
    /// Where the next page begins; none at the end. A page may be empty and not the last.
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
            unflushed: false,
            overlay: Overlay::new(engine.batch_bytes()),
            filter: is_empty.then(|| Arc::new(KeyFilter::with_room(0))),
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
            engine: Arc::new(RecentEngine::new(engine)),
            config,
            boot_id,
            apply_turn: Mutex::default(),
            flush_turn: Mutex::default(),
            memory: RwLock::new(memory),
        }
    }

    pub(crate) fn apply_turn(&self) -> MutexGuard<'_, ApplyTurn> {
        self.apply_turn.lock().expect("no applier panics in its turn")
    }

    pub(crate) fn flush_turn(&self) -> MutexGuard<'_, FlushTurn> {
        self.flush_turn.lock().expect("no flusher panics in its turn")
    }

    /// The same for an applier that has no room; none as soon as the flusher has made some. One that is
    /// behind goes from batch to batch, so who waited for the lock would wait for all of them.
    pub(crate) fn flush_turn_while(
        &self,
        is_full: impl Fn(&Memory) -> bool,
    ) -> Option<MutexGuard<'_, FlushTurn>> {
        while is_full(&self.read()) {
            match self.flush_turn.try_lock() {
                Err(TryLockError::WouldBlock) => std::thread::sleep(ROOM_PAUSE),
                turn => return Some(turn.expect("no flusher panics in its turn")),
            }
        }
        None
    }

    pub(crate) fn read(&self) -> RwLockReadGuard<'_, Memory> {
        self.memory.read().expect("nothing panics while the state is locked")
    }

    pub(crate) fn write(&self) -> RwLockWriteGuard<'_, Memory> {
        self.memory.write().expect("nothing panics while the state is locked")
    }

    /// The newest state of a record. **Only in the applier's turn**: nothing else changes records.
    pub(crate) fn newest(&self, key: &[u8]) -> Result<Option<Record>, StateError> {
        let generation = {
            let memory = self.read();
            if memory.filter.as_ref().is_some_and(|filter| !filter.may_hold(key)) {
                return Ok(None);
            }
            if let Some(record) = memory.overlay.get(key) {
                return Ok(record.clone());
            }
            memory.generation
        };
        // Only the applier adds to the overlay, so the engine's record is the newest one.
        generation.load(&*self.engine, key)
    }

    /// A record as it was at the ticket's revision.
    pub(crate) fn record_at(
        &self,
        ticket: Ticket,
        key: &[u8],
    ) -> Result<Option<Record>, StateError> {
        let found = self.unspilled_record_at(ticket, key);
        // A spilled image is looked for last, so that one on its way is not missed.
        let Some(slot) = self.slot(ticket)? else { return found };
        let spilled = slot.load(&*self.engine, key);
        // What an expired copy had spilled may be gone.
        self.read().check(ticket)?;
        spilled?.map_or(found, |record| Ok(Some(record)))
    }

    /// Where before-images for this reader may have been moved to.
    fn slot(&self, ticket: Ticket) -> Result<Option<Generation>, StateError> {
        if !ticket.exported {
            return Ok(None);
        }
        let memory = self.read();
        memory.check(ticket)?;
        Ok(memory.undo.slot(ticket.revision))
    }

    fn unspilled_record_at(
        &self,
        ticket: Ticket,
        key: &[u8],
    ) -> Result<Option<Record>, StateError> {
        let generation = {
            let memory = self.read();
            memory.check(ticket)?;
            if let Some(record) = memory.undo.before(ticket.revision, key) {
                return Ok(Some(record.clone()));
            }
            if let Some(newest) = memory.overlay.get(key) {
                return Ok(newest.clone().filter(|record| record.revision <= ticket.revision));
            }
            memory.generation
        };
        let loaded = self.load_at(ticket, generation, key);
        if let Ok(Some(_)) = loaded {
            return loaded;
        }
        // Absent, newer or broken: unless this record changed while we read, that is the truth.
        let memory = self.read();
        memory.check(ticket)?;
        memory.undo.before(ticket.revision, key).map_or(loaded, |record| Ok(Some(record.clone())))
    }

    /// The engine's record, unless a later entry than the ticket's wrote it.
    fn load_at(
        &self,
        ticket: Ticket,
        generation: Generation,
        key: &[u8],
    ) -> Result<Option<Record>, StateError> {
        let Some(bytes) = self.engine.get(&generation.head(key))? else { return Ok(None) };
        let head = self.head_at(ticket, key, bytes)?;
        head.map(|head| generation.complete(&*self.engine, key, head)).transpose()
    }

    /// The same of a head. A damaged revision would make its record look absent, so it is checked.
    fn head_at(
        &self,
        ticket: Ticket,
        key: &[u8],
        bytes: Bytes,
    ) -> Result<Option<Head>, StateError> {
        let damaged = |what: &str| StateError::Damaged(what.into());
        let head = Head::parse(bytes).ok_or_else(|| damaged("a record's head is malformed"))?;
        if head.revision <= ticket.revision {
            return Ok(Some(head));
        }
        if head.revision > self.read().position.index() {
            return Err(damaged("a record's revision is above every applied entry"));
        }
        // The other parts of a long one may have gone already; it is left to the engine's checksums and the scrub.
        if !head.is_long() {
            head.into_record(key)?;
        }
        Ok(None)
    }

    /// Reserves a generation with nothing in it.
    pub(crate) fn reserve_generation(&self) -> Result<Generation, StateError> {
        let mut flusher = self.flush_turn();
        loop {
            let (current, taken) = {
                let memory = self.read();
                (memory.generation, memory.staging.clone())
            };
            if let Some(free) = free_generation(&*self.engine, current, &taken)? {
                self.write().staging.insert(free);
                return Ok(free);
            }
            // Every one holds something; what is left of replaced states is in the way.
            if !self.read().garbage {
                return Err(StateError::Snapshot("too many imports are in progress".into()));
            }
            self.flush_in(&mut flusher)?;
            self.sweep_garbage()?;
        }
    }

    /// About `limit` records from `from` to before `to`, at the ticket's revision. The order of
    /// the three looks matters: what the overlay does not hold at the first, the engine holds at
    /// the second, unless it changed meanwhile, which the third finds in the undo.
    pub(crate) fn page_at(
        &self,
        ticket: Ticket,
        from: &[u8],
        to: &[u8],
        limit: usize,
    ) -> Result<Page, StateError> {
        let (overlaid, generation) = {
            let memory = self.read();
            memory.check(ticket)?;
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
            let record = record.filter(|record| record.revision <= ticket.revision);
            merged.insert(key, record.map(Candidate::Record));
        }
        let changed = {
            let memory = self.read();
            memory.check(ticket)?;
            let upper: &[u8] = end.as_deref().unwrap_or(to);
            let changed = memory.undo.range(ticket.revision, from, upper).take(limit);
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
        self.merge_spilled(ticket, from, to, &mut end, limit, &mut merged)?;
        if let Some(end) = &end {
            merged.split_off(end);
        }
        let mut found = Vec::with_capacity(merged.len());
        for (key, candidate) in merged {
            let seen = match candidate {
                None => None,
                Some(Candidate::Record(record)) => Some(Found::Record(record)),
                Some(Candidate::Engine(bytes)) => {
                    self.head_at(ticket, &key, bytes.into())?.map(Found::Head)
                }
            };
            found.extend(seen.map(|seen| (key, seen)));
        }
        Ok(Page { found, next: end.filter(|end| end.as_ref() < to) })
    }

    /// Puts before-images that were moved to the engine in the place of what a page found, and
    /// ends the page at the last one where there are too many.
    fn merge_spilled(
        &self,
        ticket: Ticket,
        from: &[u8],
        to: &[u8],
        end: &mut Option<Bytes>,
        limit: usize,
        merged: &mut BTreeMap<Bytes, Option<Candidate>>,
    ) -> Result<(), StateError> {
        let Some(slot) = self.slot(ticket)? else { return Ok(()) };
        let upper = slot.head(end.as_deref().unwrap_or(to));
        let pairs = self.engine.range(&slot.head(from), &upper, limit)?;
        if pairs.len() == limit
            && let Some((last, _)) = pairs.last()
        {
            *end = Some(successor(&Generation::logical(last.clone())));
        }
        for (key, value) in pairs {
            merged.insert(Generation::logical(key), Some(Candidate::Engine(value)));
        }
        self.read().check(ticket)
    }
}

/// What a scan met before it is known whether the undo overrides it.
enum Candidate {
    Record(Record),
    Engine(Vec<u8>),
}

impl Memory {
    /// A ticket for the newest revision that keeps no undo: **only in the applier's turn**.
    pub(crate) fn newest(&self) -> Ticket {
        Ticket { replaced: self.replaced, revision: u64::MAX, exported: false }
    }

    pub(crate) fn check(&self, ticket: Ticket) -> Result<(), StateError> {
        if ticket.replaced != self.replaced || self.undo.has_expired(ticket.revision) {
            return Err(StateError::ViewExpired);
        }
        Ok(())
    }

    /// Makes the newest state of a record visible.
    pub(crate) fn put(&mut self, key: Bytes, before: Option<&Record>, after: Option<Record>) {
        if before.is_none() {
            self.filter.iter().chain(&self.next_filter).for_each(|filter| filter.add(&key));
        }
        self.overlay.put(key, before, after);
    }

    /// An empty filter for whoever is about to meet every key. What appears meanwhile is added to it.
    pub(crate) fn begin_filter(&mut self) -> Arc<KeyFilter> {
        let filter = Arc::new(KeyFilter::with_room(self.position.record_count));
        self.next_filter = Some(Arc::clone(&filter));
        filter
    }

    /// Takes a filter that was filled, unless another was begun or everything replaced since.
    pub(crate) fn adopt_filter(&mut self, filled: &Arc<KeyFilter>) {
        if self.next_filter.as_ref().is_some_and(|next| Arc::ptr_eq(next, filled)) {
            self.filter = self.next_filter.take();
        }
    }

    /// Closes the active layer as a batch that ends with the newest entry.
    pub(crate) fn freeze(&mut self) {
        if std::mem::take(&mut self.unflushed) {
            self.overlay.freeze(self.generation, self.position.meta(self.generation));
        }
    }

    /// Makes a generation that holds all of it the state. **In the applier's and the flusher's
    /// turn.** Open views expire.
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

    pub(crate) fn remember_checkpoint(&mut self) {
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

/// Replicas compare their hashes at multiples of this index, unless a simulation wants it sooner.
pub const CHECKPOINT_ENTRIES: u64 = 1_024;
const CHECKPOINTS_MAX: usize = 64;
/// Between two looks whether there is room.
const ROOM_PAUSE: Duration = Duration::from_millis(1);
