//! Implements [`Ledger`], the barrier's storage interface, on Raft and the store. It is the only
//! link between the plaintext and ciphertext halves of a node, and it only converts types, guards
//! the reserve of a full disk, and holds commits during a restore.
//!
//! A panic in Raft or the store must stop the node, not just the calling request. So each call that
//! does more than read a field runs under `panics::critical`.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use conclave_barrier::ledger::{
    Batch, BoxFuture, Child, Committed, Condition, EventPage, Key, Ledger, LedgerError, LedgerView,
    ReadPoint, RequestId, Row, SessionChange, Write,
};
use conclave_core::reserve::{self, Claim, Level, Reserve};
use conclave_ports::Ports;
use conclave_proto::v1;
use conclave_raft::{ProposeError, Raft, ReadError};
use conclave_store::state::{self, Outcome, State, StateError, View};
use tokio::sync::{RwLock, RwLockWriteGuard};

use crate::data_dir::Space;
use crate::panics::{critical, critical_future};

/// A node's replicated key-value state.
pub struct RaftLedger {
    raft: Raft,
    state: State,
    space: Option<Arc<Space>>,
    reserve: Reserve,
    /// Each commit shares it, and a restore takes it alone.
    gate: RwLock<()>,
    /// Limits the wait at the gate. It is set before the gate first closes.
    ports: OnceLock<Ports>,
}

impl RaftLedger {
    /// `state` must be the state machine that `raft` applies to.
    pub fn new(raft: Raft, state: State) -> Self {
        let (reserve, gate, ports) = Default::default();
        Self { raft, state, space: None, reserve, gate, ports }
    }

    /// Lets writes with a claim use the reserve of this disk.
    pub(crate) fn with_space(self, space: Arc<Space>) -> Self {
        Self { space: Some(space), ..self }
    }

    /// Waits for the running commits, and holds new ones until the result is dropped. A restore would
    /// lose whatever is acknowledged after it has read the state that it replaces.
    pub(crate) async fn hold_commits(&self, ports: &Ports) -> RwLockWriteGuard<'_, ()> {
        self.ports.get_or_init(|| ports.clone());
        self.gate.write().await
    }

    /// Waits for the end of a hold. The batch may then be for a state that no longer exists, so its
    /// request must run again.
    async fn wait_out_hold(&self) -> Result<Committed, LedgerError> {
        let ports = self.ports.get().ok_or(LedgerError::Busy)?;
        let opened = ports.within(HOLD_WAIT_MAX, self.gate.read()).await;
        opened.map(|_| Committed::ConditionFailed).map_err(|_| LedgerError::Busy)
    }

    /// Checks that the disk has room for `batch`. Returns whether it may use the reserve.
    fn admit(&self, batch: &Batch) -> Result<bool, LedgerError> {
        let Some(space) = &self.space else { return Ok(false) };
        let level = match space.is_full() {
            false => Level::Free,
            true if self.follows() => return Err(LedgerError::NotLeader),
            true if space.has_half_reserve() => Level::FirstHalf,
            true => Level::SecondHalf { reserve_bytes: space.reserve_bytes() },
        };
        let claim = reserve::current();
        match self.reserve.admits(level, claim, batch, self) {
            true => Ok(claim != Claim::Ordinary),
            false => Err(LedgerError::DiskFull),
        }
    }
}

impl Ledger for RaftLedger {
    fn view(&self) -> Arc<dyn LedgerView> {
        view_of(&self.state)
    }

    fn core_revision(&self) -> u64 {
        self.state.core_revision()
    }

    fn read_barrier(&self) -> BoxFuture<'_, Result<ReadPoint, LedgerError>> {
        critical_future(async move {
            let point = self.raft.read_barrier().await.map_err(from_read_error)?;
            Ok(ReadPoint { revision: point.index, leader_ms: point.leader_ms })
        })
    }

    fn wait_applied(&self, revision: u64) -> BoxFuture<'_, ()> {
        self.raft.wait_applied(revision)
    }

    fn follows(&self) -> bool {
        !self.raft.leads()
    }

    fn is_full(&self) -> bool {
        self.space.as_ref().is_some_and(|space| space.is_full())
    }

    fn write_point(&self) -> Option<ReadPoint> {
        let point = self.raft.write_point()?;
        Some(ReadPoint { revision: point.index, leader_ms: point.leader_ms })
    }

    fn commit(&self, batch: Batch) -> BoxFuture<'_, Result<Committed, LedgerError>> {
        critical_future(async move {
            let Ok(_open) = self.gate.try_read() else {
                return Box::pin(self.wait_out_hold()).await;
            };
            let _write = match &self.space {
                Some(space) => Some(space.start_write(reserve::entry_bytes(&batch)).await),
                None => None,
            };
            let proposal = match self.admit(&batch)? {
                true => self.raft.propose_from_reserve(into_command(batch)),
                false => self.raft.propose(into_command(batch)),
            };
            let proposed = proposal.await.map_err(from_propose_error)?;
            Ok(from_outcome(proposed.revision, proposed.outcome))
        })
    }

    fn set_time_back(
        &self,
        writes: Vec<Write>,
        time_ms: u64,
    ) -> BoxFuture<'_, Result<Committed, LedgerError>> {
        critical_future(async move {
            let Ok(_open) = self.gate.try_read() else {
                return Box::pin(self.wait_out_hold()).await;
            };
            let command = into_command(Batch { writes, ..Batch::default() });
            let proposed = self.raft.set_time_back(command, time_ms).await;
            let proposed = proposed.map_err(from_propose_error)?;
            Ok(from_outcome(proposed.revision, proposed.outcome))
        })
    }
}

/// A view of a state machine's newest revision, which needs no Raft.
pub(crate) fn view_of(state: &State) -> Arc<dyn LedgerView> {
    Arc::new(RaftView { view: critical(|| state.view()), state: state.clone() })
}

/// The number of rows that this process has read.
pub(crate) fn rows_read() -> u64 {
    ROWS_READ.load(Ordering::Relaxed)
}

/// How long a write waits for a restore before it is refused.
const HOLD_WAIT_MAX: Duration = Duration::from_secs(10);

/// Cheaper than a counter of the metrics recorder.
static ROWS_READ: AtomicU64 = AtomicU64::new(0);

struct RaftView {
    view: View,
    state: State,
}

impl LedgerView for RaftView {
    fn revision(&self) -> u64 {
        self.view.revision()
    }

    fn core_revision(&self) -> u64 {
        self.view.core_revision()
    }

    fn stamped_ms(&self) -> u64 {
        self.view.stamped_ms()
    }

    fn epoch(&self) -> u64 {
        self.state.time_and_epoch().1
    }

    fn epoch_began_ms(&self) -> Result<u64, LedgerError> {
        Ok(read(|| self.state.epochs())?.last().map_or(0, |change| change.stamped_ms))
    }

    fn recovery(&self) -> Result<Option<ReadPoint>, LedgerError> {
        let last = if self.epoch() > 1 { read(|| self.state.epochs())?.pop() } else { None };
        let last = last.filter(|change| change.cause() == v1::epoch_change::Cause::Recovered);
        Ok(last.and_then(|it| {
            Some(ReadPoint { revision: it.log_id?.index, leader_ms: it.stamped_ms })
        }))
    }

    fn get(&self, key: &Key) -> Result<Option<Row>, LedgerError> {
        ROWS_READ.fetch_add(1, Ordering::Relaxed);
        let row = read(|| self.view.get_at(&key.segments, key.flat))?;
        Ok(row.map(|row| Row { value: row.value, revision: row.revision }))
    }

    fn directory_revision(&self, directory: &[Bytes]) -> Result<u64, LedgerError> {
        read(|| self.view.directory_revision(directory))
    }

    fn flat_names(
        &self,
        directory: &[Bytes],
        after: Option<&Bytes>,
        limit: usize,
    ) -> Result<Vec<Bytes>, LedgerError> {
        read(|| self.view.flat_names(directory, after, limit))
    }

    fn children(
        &self,
        directory: &[Bytes],
        after: Option<&Child>,
        limit: usize,
    ) -> Result<Vec<Child>, LedgerError> {
        let after = after
            .map(|child| state::Child { name: child.name.clone(), directory: child.directory });
        let children = read(|| self.view.children(directory, after.as_ref(), limit))?;
        Ok(children
            .into_iter()
            .map(|child| Child { name: child.name, directory: child.directory })
            .collect())
    }

    fn events(&self, after: u64, bytes_max: usize) -> Result<Option<EventPage>, LedgerError> {
        let page = read(|| self.view.events(after, bytes_max))?;
        Ok(page.map(|(rows, revision)| {
            let rows = rows.into_iter().map(|row| Row { value: row.value, revision: row.revision });
            EventPage { rows: rows.collect(), revision }
        }))
    }

    fn tally(&self, directory: &[Bytes]) -> Result<(u64, Vec<Bytes>), LedgerError> {
        read(|| self.view.tally(directory))
    }
}

fn read<T>(read: impl FnOnce() -> Result<T, StateError>) -> Result<T, LedgerError> {
    critical(read).map_err(from_state_error)
}

fn into_key(key: &Key) -> v1::Key {
    v1::Key { segments: key.segments.to_vec(), flat: key.flat }
}

/// `stamped_ms` stays 0, because Raft stamps the leader's time when it proposes.
pub(crate) fn into_command(batch: Batch) -> v1::Command {
    v1::Command {
        request_id: batch.request_id.map(into_request_id),
        conditions: batch.conditions.into_iter().map(into_condition).collect(),
        writes: batch
            .writes
            .into_iter()
            .map(|write| v1::Write { key: Some(into_key(&write.key)), value: write.value })
            .collect(),
        stamped_ms: 0,
        event: batch.event.unwrap_or_default(),
        session: batch.session.map(into_session_change),
        cluster: None,
    }
}

fn into_request_id(id: RequestId) -> v1::RequestId {
    v1::RequestId {
        session: id.session,
        sequence: id.sequence,
        low_water: id.low_water,
        fingerprint: id.fingerprint,
        reply: id.reply,
    }
}

fn into_condition(condition: Condition) -> v1::Condition {
    match condition {
        Condition::Key { key, revision } => state::row_condition(&key.segments, key.flat, revision),
        Condition::Children { directory, revision } => {
            state::directory_condition(&directory, revision)
        }
    }
}

fn into_session_change(change: SessionChange) -> v1::SessionChange {
    use v1::session_change::Kind;
    let kind = match change {
        SessionChange::Open { session, owner, ttl_ms } => {
            Kind::Open(v1::SessionOpen { session, owner, ttl_ms })
        }
        SessionChange::Close { session } => Kind::Close(session),
    };
    v1::SessionChange { kind: Some(kind) }
}

pub(crate) fn from_outcome(revision: u64, outcome: Outcome) -> Committed {
    match outcome {
        Outcome::Nothing => Committed::Applied { revision },
        Outcome::Applied { revision } => Committed::Applied { revision },
        Outcome::ConditionFailed => Committed::ConditionFailed,
        Outcome::Replayed { revision, reply } => Committed::Replayed { revision, reply },
        Outcome::RequestConflict => Committed::RequestConflict,
        Outcome::SessionUnknown => Committed::SessionUnknown,
        Outcome::SessionLimit => Committed::SessionLimit,
        // The barrier never sends restore commands.
        Outcome::RestoreFailed => Committed::ConditionFailed,
    }
}

fn from_propose_error(error: ProposeError) -> LedgerError {
    match error {
        ProposeError::NotLeader => LedgerError::NotLeader,
        ProposeError::Busy => LedgerError::Busy,
        ProposeError::Full => LedgerError::DiskFull,
        ProposeError::Unknown | ProposeError::Stopped(_) => LedgerError::OutcomeUnknown,
        ProposeError::TooLarge { bytes, bytes_max } => LedgerError::TooLarge { bytes, bytes_max },
        ProposeError::Invalid(why) => LedgerError::Invalid(why),
    }
}

fn from_read_error(error: ReadError) -> LedgerError {
    match error {
        ReadError::Unavailable | ReadError::Stopped(_) => LedgerError::Unavailable,
    }
}

fn from_state_error(error: StateError) -> LedgerError {
    match error {
        StateError::ViewExpired => LedgerError::ViewExpired,
        other => LedgerError::Damaged(other.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use conclave_barrier::MountId;
    use conclave_proto::v1::entry::Payload;
    use conclave_store::state::{MemoryEngine, StateConfig};
    use prost::Message;

    use super::*;

    /// The core caches authorization state until its revision rises.
    #[test]
    fn only_writes_to_core_rows_raise_the_core_revision() {
        let config = StateConfig {
            overlay_bytes_max: 1 << 20,
            undo_bytes_max: 1 << 20,
            checkpoint_entries: 1_024,
        };
        let state = State::open(Arc::new(MemoryEngine::new()), config).unwrap();
        let cases = [(MountId::CORE, 1), (MountId([7; 16]), 1), (MountId::CORE, 3)];
        for (index, (mount, expected)) in (1..).zip(cases) {
            let segments = [[9; 16], mount.0, [1; 16]].map(|id| Bytes::copy_from_slice(&id));
            let key = Key { segments: segments.into(), flat: false };
            let writes = vec![Write { key, value: Some(Bytes::new()) }];
            let command = into_command(Batch { writes, ..Batch::default() });
            let id = Some(v1::LogId { term: 1, leader_id: 0, index });
            let payload = Some(Payload::Command(command.encode_to_vec().into()));
            state.apply(&v1::Entry { id, payload }).unwrap();
            assert_eq!(state.core_revision(), expected);
        }
    }
}
