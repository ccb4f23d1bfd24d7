//! An in-memory ledger without replication.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use conclave_barrier::MountId;
use conclave_barrier::ledger::{
    Batch, Child, Committed, Condition, EventPage, Key, Ledger, LedgerError, LedgerView, ReadPoint,
    Row, SessionChange, Write,
};
use conclave_records::internal::clock::{self, ClockHold};
use conclave_records::reserve::{self, Level, Reserve};
use futures::future::{BoxFuture, pending, ready};

use super::START_MS;

#[derive(Clone, Default)]
struct State {
    revision: u64,
    core_revision: u64,
    stamped_ms: u64,
    rows: BTreeMap<Key, Row>,
    directories: BTreeMap<Vec<Bytes>, u64>,
    sessions: BTreeMap<Bytes, Session>,
    /// The change history, which is complete after the revision `events_after`.
    events: Vec<Row>,
    events_after: u64,
    restores: u64,
    epoch_began_ms: u64,
    /// When the epoch began, if a promotion began it.
    promoted: Option<ReadPoint>,
    /// Counts the rows and names that were read, across all views.
    reads: Arc<AtomicU64>,
}

#[derive(Clone, Default)]
struct Session {
    owner: Bytes,
    ttl_ms: u64,
    expiry_ms: u64,
    requests: BTreeMap<u64, (Bytes, Bytes, u64)>,
}

/// The session limit per owner.
pub const SESSIONS_MAX: usize = 3;

/// Faults to inject into the next call.
#[derive(Default)]
pub struct Faults {
    pub barrier: Option<LedgerError>,
    pub commit: Option<LedgerError>,
    /// The commit takes effect, but its reply is lost.
    pub lose_reply: bool,
    /// The next read barrier never returns.
    pub hang_barrier: bool,
    pub hang_commit: bool,
}

type BeforeCommit = Box<dyn FnMut() + Send>;

/// An in-memory ledger without replication.
pub struct MemoryLedger {
    state: Mutex<Arc<State>>,
    pub now_ms: AtomicU64,
    /// How far the time was set back since a wall clock last read it. That clock must not move.
    pub(super) set_back_ms: AtomicU64,
    pub faults: Mutex<Faults>,
    /// Runs before a batch is applied, to simulate a concurrent write.
    pub before_commit: Mutex<Option<BeforeCommit>>,
    pub barriers: AtomicU64,
    pub commits: AtomicU64,
    /// Whether this node acts as the leader, so that writes may skip the read barrier.
    pub leads: AtomicBool,
    /// Whether this node reports that it is a follower.
    pub follows: AtomicBool,
    /// How full the disk is.
    pub level: Mutex<Level>,
    reserve: Reserve,
    /// The stale state that this node sees until its next read barrier.
    behind: Mutex<Option<Arc<State>>>,
    entry_bytes: Mutex<Vec<usize>>,
}

impl MemoryLedger {
    /// The IDs of the path keys in use: the first byte of each encrypted name.
    pub fn name_key_ids(&self) -> BTreeSet<u8> {
        let state = self.state.lock().unwrap();
        let names = state.rows.keys().filter_map(|key| key.segments.get(2)?.first().copied());
        names.filter(|id| *id != 0).collect()
    }

    /// The rows that have encrypted names, with their revisions.
    pub fn named_rows(&self) -> BTreeMap<Key, u64> {
        let state = self.state.lock().unwrap();
        let is_named = |key: &Key| key.segments.get(2).is_some_and(|name| name[0] != 0);
        let named = state.rows.iter().filter(|(key, _)| is_named(key));
        named.map(|(key, row)| (key.clone(), row.revision)).collect()
    }

    /// How many rows have this as their first segment.
    pub fn count_below(&self, first: &[u8]) -> usize {
        let state = self.state.lock().unwrap();
        state.rows.keys().filter(|key| *key.segments[0] == *first).count()
    }

    pub fn new() -> Self {
        Self {
            state: Mutex::default(),
            now_ms: AtomicU64::new(START_MS),
            set_back_ms: AtomicU64::new(0),
            faults: Mutex::default(),
            before_commit: Mutex::default(),
            barriers: AtomicU64::new(0),
            commits: AtomicU64::new(0),
            leads: AtomicBool::new(false),
            follows: AtomicBool::new(false),
            level: Mutex::default(),
            reserve: Reserve::default(),
            behind: Mutex::default(),
            entry_bytes: Mutex::default(),
        }
    }

    /// Runs `elsewhere` as if on another node. This node sees its writes after the next read
    /// barrier.
    pub fn unseen<T>(&self, elsewhere: impl FnOnce() -> T) -> T {
        let before = self.state.lock().unwrap().clone();
        let done = elsewhere();
        *self.behind.lock().unwrap() = Some(before);
        done
    }

    /// All bytes that would be on disk.
    pub fn all_bytes(&self) -> Vec<u8> {
        let state = self.state.lock().unwrap();
        let mut all = Vec::new();
        for (key, row) in &state.rows {
            key.segments.iter().for_each(|segment| all.extend_from_slice(segment));
            all.extend_from_slice(&row.value);
        }
        for session in state.sessions.values() {
            for (fingerprint, reply, _) in session.requests.values() {
                all.extend_from_slice(fingerprint);
                all.extend_from_slice(reply);
            }
        }
        all
    }

    /// Takes a backup, and returns a function that restores it.
    pub fn back_up(self: &Arc<Self>) -> impl FnOnce() + Send + use<> {
        let (ledger, backup) = (self.clone(), self.state.lock().unwrap().clone());
        move || {
            let mut state = ledger.state.lock().unwrap();
            let State { revision, restores, .. } = **state;
            *state = Arc::new(State { revision, restores, ..State::clone(&backup) });
            drop(state);
            ledger.restore();
        }
    }

    /// Starts a new epoch with the rows of `source` and these further ones, like a restore.
    pub fn restore_from(&self, source: &Self, added: impl IntoIterator<Item = (Key, Bytes)>) {
        let source = source.state.lock().unwrap().clone();
        let mut guard = self.state.lock().unwrap();
        let state = Arc::make_mut(&mut guard);
        (state.rows, state.directories) = (source.rows.clone(), source.directories.clone());
        state.stamped_ms = state.stamped_ms.max(self.now_ms.load(Ordering::Relaxed));
        added.into_iter().for_each(|(key, value)| state.write(key, Some(value)));
        drop(guard);
        self.restore();
    }

    /// Starts a new epoch with the same rows, like the restore of a current backup.
    pub fn restore(&self) {
        let mut state = self.state.lock().unwrap();
        let state = Arc::make_mut(&mut state);
        state.revision += 1;
        state.restores += 1;
        state.epoch_began_ms = self.now_ms.load(Ordering::Relaxed);
        state.promoted = None;
        state.discard_events();
        let revision = state.revision;
        state.core_revision = revision;
        state.rows.values_mut().for_each(|row| row.revision = revision);
        state.directories.values_mut().for_each(|directory| *directory = revision);
        state.sessions.clear();
    }

    /// An independent ledger with the same state and time.
    #[must_use]
    pub fn copy(&self) -> Self {
        let state = Mutex::new(self.state.lock().unwrap().clone());
        Self { state, now_ms: self.now_ms.load(Ordering::Relaxed).into(), ..Self::new() }
    }

    /// Starts a new epoch in which rows keep their revisions, like a forced promotion.
    pub fn promote(&self) {
        let mut state = self.state.lock().unwrap();
        let state = Arc::make_mut(&mut state);
        state.revision += 1;
        state.restores += 1;
        state.epoch_began_ms = state.stamped_ms;
        state.promoted = Some(ReadPoint { revision: state.revision, leader_ms: state.stamped_ms });
        state.discard_events();
    }

    /// Steps the time forward as a leader does when the wall clocks agree, with a hold if it is far.
    pub fn step_time(&self, to_ms: u64) {
        let from_ms = self.now_ms.fetch_max(to_ms, Ordering::Relaxed);
        let stored = clock::hold(&*self.view()).unwrap();
        if let Some(hold) = ClockHold::after_step(stored, from_ms, to_ms) {
            let writes = vec![clock::hold_write(Some(hold))];
            self.apply(Batch { writes, ..Batch::default() }).unwrap();
        }
    }

    /// Empties the change history, as many further events would.
    pub fn discard_events(&self) {
        Arc::make_mut(&mut self.state.lock().unwrap()).discard_events();
    }

    /// Returns and resets the number of rows and names that were read.
    pub fn take_reads(&self) -> u64 {
        self.state.lock().unwrap().reads.swap(0, Ordering::Relaxed)
    }

    /// Returns and resets the approximate size of each log entry.
    pub fn take_entry_bytes(&self) -> Vec<usize> {
        std::mem::take(&mut self.entry_bytes.lock().unwrap())
    }

    pub fn revision(&self) -> u64 {
        self.state.lock().unwrap().revision
    }

    pub fn row_count(&self) -> usize {
        self.state.lock().unwrap().rows.len()
    }

    pub fn session_count(&self) -> usize {
        self.state.lock().unwrap().sessions.len()
    }

    fn apply(&self, batch: Batch) -> Result<Committed, LedgerError> {
        let rival = self.before_commit.lock().unwrap().take();
        if let Some(mut rival) = rival {
            rival();
            let mut slot = self.before_commit.lock().unwrap();
            slot.get_or_insert(rival);
        }
        self.commits.fetch_add(1, Ordering::Relaxed);
        let now_ms = self.now_ms.load(Ordering::Relaxed);
        self.entry_bytes.lock().unwrap().push(entry_bytes(&batch));
        Arc::make_mut(&mut self.state.lock().unwrap()).apply(batch, now_ms)
    }
}

/// A log entry's approximate size, including the framing of each segment, condition and write.
fn entry_bytes(batch: &Batch) -> usize {
    let path = |segments: &[Bytes]| 12 + segments.iter().map(|one| one.len() + 2).sum::<usize>();
    let conditions = batch.conditions.iter().map(|condition| match condition {
        Condition::Key { key, .. } => path(&key.segments),
        Condition::Children { directory, .. } => path(directory),
    });
    let writes = batch
        .writes
        .iter()
        .map(|write| path(&write.key.segments) + write.value.as_ref().map_or(0, Bytes::len));
    conditions.chain(writes).sum()
}

impl State {
    fn apply(&mut self, batch: Batch, now_ms: u64) -> Result<Committed, LedgerError> {
        self.revision += 1;
        self.stamped_ms = self.stamped_ms.max(now_ms);
        let stamped_ms = self.stamped_ms;
        self.sessions.retain(|_, session| session.expiry_ms > stamped_ms);
        if let Some(id) = &batch.request_id {
            let Some(session) = self.sessions.get_mut(&id.session) else {
                return Ok(Committed::SessionUnknown);
            };
            session.expiry_ms = stamped_ms + session.ttl_ms;
            if let Some((fingerprint, reply, revision)) = session.requests.get(&id.sequence) {
                return Ok(if *fingerprint == id.fingerprint {
                    Committed::Replayed { revision: *revision, reply: reply.clone() }
                } else {
                    Committed::RequestConflict
                });
            }
        }
        if !batch.conditions.iter().all(|condition| self.holds(condition)) {
            return Ok(Committed::ConditionFailed);
        }
        if let Some(change) = batch.session
            && !self.change_session(change)
        {
            return Ok(Committed::SessionLimit);
        }
        for write in batch.writes {
            self.write(write.key, write.value);
        }
        self.events.extend(batch.event.map(|value| Row { value, revision: self.revision }));
        if let Some(id) = batch.request_id {
            let session = self.sessions.get_mut(&id.session).unwrap();
            session.requests.insert(id.sequence, (id.fingerprint, id.reply, self.revision));
        }
        Ok(Committed::Applied { revision: self.revision })
    }

    fn discard_events(&mut self) {
        (self.events, self.events_after) = (Vec::new(), self.revision);
    }

    fn holds(&self, condition: &Condition) -> bool {
        match condition {
            Condition::Key { key, revision } => {
                self.rows.get(key).map_or(0, |row| row.revision) == *revision
            }
            Condition::Children { directory, revision } => {
                self.directories.get(directory).copied().unwrap_or(0) == *revision
            }
        }
    }

    fn change_session(&mut self, change: SessionChange) -> bool {
        match change {
            SessionChange::Open { session, owner, ttl_ms } => {
                let expiry_ms = self.stamped_ms + ttl_ms;
                if let Some(open) = self.sessions.get_mut(&session) {
                    open.expiry_ms = expiry_ms;
                    return true;
                }
                if self.sessions.values().filter(|s| s.owner == owner).count() == SESSIONS_MAX {
                    return false;
                }
                let requests = BTreeMap::new();
                self.sessions.insert(session, Session { owner, ttl_ms, expiry_ms, requests });
            }
            SessionChange::Close { session } => {
                self.sessions.remove(&session);
            }
        }
        true
    }

    fn write(&mut self, key: Key, value: Option<Bytes>) {
        let revision = self.revision;
        if key.segments.get(1).is_none_or(|mount| **mount == MountId::CORE.0) {
            self.core_revision = revision;
        }
        // A directory changes if a child appears or disappears, which may propagate to its parent.
        let is_put = value.is_some();
        let mut changes = match value {
            Some(value) => self.rows.insert(key.clone(), Row { value, revision }).is_none(),
            None => self.rows.remove(&key).is_some(),
        };
        for length in (0..key.segments.len()).rev() {
            if !changes || key.flat {
                return;
            }
            let directory = &key.segments[..length];
            changes = match is_put || self.rows_below(directory, None).next().is_some() {
                true => self.directories.insert(directory.to_vec(), revision).is_none(),
                false => self.directories.remove(directory).is_some(),
            };
        }
    }

    /// The non-flat rows below a directory, starting at its child `from`.
    fn rows_below(&self, directory: &[Bytes], from: Option<&Bytes>) -> impl Iterator<Item = &Key> {
        let first = Key { segments: directory.iter().chain(from).cloned().collect(), flat: false };
        let keys = self.rows.range(first..).map(|(key, _)| key);
        keys.take_while(move |key| key.segments.starts_with(directory))
            .filter(move |key| !key.flat && key.segments.len() > directory.len())
    }
}

impl Ledger for MemoryLedger {
    fn view(&self) -> Arc<dyn LedgerView> {
        let behind = self.behind.lock().unwrap().clone();
        behind.unwrap_or_else(|| self.state.lock().unwrap().clone())
    }

    fn follows(&self) -> bool {
        self.follows.load(Ordering::Relaxed)
    }

    fn is_full(&self) -> bool {
        *self.level.lock().unwrap() != Level::Free
    }

    fn write_point(&self) -> Option<ReadPoint> {
        let leader_ms = self.now_ms.load(Ordering::Relaxed);
        let leads = self.leads.load(Ordering::Relaxed);
        leads.then(|| ReadPoint { revision: self.revision(), leader_ms })
    }

    fn read_barrier(&self) -> BoxFuture<'_, Result<ReadPoint, LedgerError>> {
        self.barriers.fetch_add(1, Ordering::Relaxed);
        let mut faults = self.faults.lock().unwrap();
        if std::mem::take(&mut faults.hang_barrier) {
            return Box::pin(pending());
        }
        if let Some(error) = faults.barrier.take() {
            return Box::pin(ready(Err(error)));
        }
        *self.behind.lock().unwrap() = None;
        let leader_ms = self.now_ms.load(Ordering::Relaxed);
        Box::pin(ready(Ok(ReadPoint { revision: self.revision(), leader_ms })))
    }

    fn commit(&self, batch: Batch) -> BoxFuture<'_, Result<Committed, LedgerError>> {
        let (error, lose_reply, hang) = {
            let mut faults = self.faults.lock().unwrap();
            let lose_reply = std::mem::take(&mut faults.lose_reply);
            (faults.commit.take(), lose_reply, std::mem::take(&mut faults.hang_commit))
        };
        if hang {
            return Box::pin(pending());
        }
        if let Some(error) = error {
            return Box::pin(ready(Err(error)));
        }
        let level = *self.level.lock().unwrap();
        if !self.reserve.admits(level, reserve::current(), &batch, self) {
            return Box::pin(ready(Err(LedgerError::DiskFull)));
        }
        let committed = self.apply(batch);
        let reply = if lose_reply { Err(LedgerError::OutcomeUnknown) } else { committed };
        Box::pin(ready(reply))
    }

    fn set_time_back(
        &self,
        writes: Vec<Write>,
        time_ms: u64,
    ) -> BoxFuture<'_, Result<Committed, LedgerError>> {
        let from_ms = self.now_ms.swap(time_ms, Ordering::Relaxed);
        self.set_back_ms.fetch_add(from_ms - time_ms, Ordering::Relaxed);
        {
            let mut state = self.state.lock().unwrap();
            let state = Arc::make_mut(&mut state);
            (state.stamped_ms, state.sessions) = (time_ms, BTreeMap::new());
        }
        Box::pin(ready(self.apply(Batch { writes, ..Batch::default() })))
    }
}

impl LedgerView for State {
    fn revision(&self) -> u64 {
        self.revision
    }

    fn core_revision(&self) -> u64 {
        self.core_revision
    }

    fn stamped_ms(&self) -> u64 {
        self.stamped_ms
    }

    fn epoch(&self) -> u64 {
        1 + self.restores
    }

    fn epoch_began_ms(&self) -> Result<u64, LedgerError> {
        Ok(self.epoch_began_ms)
    }

    fn recovery(&self) -> Result<Option<ReadPoint>, LedgerError> {
        Ok(self.promoted)
    }

    fn get(&self, key: &Key) -> Result<Option<Row>, LedgerError> {
        self.reads.fetch_add(1, Ordering::Relaxed);
        Ok(self.rows.get(key).cloned())
    }

    fn events(&self, after: u64, bytes_max: usize) -> Result<Option<EventPage>, LedgerError> {
        if !(self.events_after..=self.revision).contains(&after) {
            return Ok(None);
        }
        let (mut page, mut bytes) = (EventPage { rows: Vec::new(), revision: self.revision }, 0);
        for row in &self.events[self.events.partition_point(|row| row.revision <= after)..] {
            page.rows.push(row.clone());
            bytes += row.value.len();
            if bytes >= bytes_max {
                page.revision = row.revision;
                break;
            }
        }
        Ok(Some(page))
    }

    fn directory_revision(&self, directory: &[Bytes]) -> Result<u64, LedgerError> {
        Ok(self.directories.get(directory).copied().unwrap_or(0))
    }

    fn flat_names(
        &self,
        directory: &[Bytes],
        after: Option<&Bytes>,
        limit: usize,
    ) -> Result<Vec<Bytes>, LedgerError> {
        let names = self.rows.keys().filter(|key| key.flat && key.segments.len() > directory.len());
        let names = names.filter(|key| key.segments.starts_with(directory));
        let names = names.map(|key| key.segments[directory.len()].clone());
        Ok(names.filter(|name| after.is_none_or(|after| name > after)).take(limit).collect())
    }

    fn children(
        &self,
        directory: &[Bytes],
        after: Option<&Child>,
        limit: usize,
    ) -> Result<Vec<Child>, LedgerError> {
        let mut children = Vec::new();
        for key in self.rows_below(directory, after.map(|child| &child.name)) {
            if children.len() == limit {
                break;
            }
            let name = key.segments[directory.len()].clone();
            let child = Child { name, directory: key.segments.len() > directory.len() + 1 };
            if Some(&child) > children.last().or(after) {
                children.push(child);
            }
        }
        self.reads.fetch_add(children.len() as u64, Ordering::Relaxed);
        Ok(children)
    }
}
