//! Read-only access to a state machine on which no Raft runs.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use conclave_barrier::ledger::{
    Batch, BoxFuture, Child, Committed, Key, Ledger, LedgerError, LedgerView, ReadPoint, Row,
};
use conclave_barrier::{BackupSeal, Barrier, BarrierError, SealRecord};
use conclave_ports::Ports;
use conclave_proto::v1;
use conclave_proto::v1::entry::Payload;
use conclave_raft::RaftParts;
use conclave_seal::Seals;
use conclave_store::state::row_record_key;
use prost::Message as _;

use crate::ledger::view_of;

/// A node's seal record. After a power cut, only its snapshot or log may have it: the state is not
/// rebuilt until Raft starts.
pub(crate) fn seal_record(parts: &RaftParts) -> anyhow::Result<Option<SealRecord>> {
    let view = view_of(&parts.state);
    if let Some(record) = conclave_barrier::seal_record(&*view)? {
        return Ok(Some(record));
    }
    let ([key, _], mut value, mut from) = (BackupSeal::rows(), None, 0);
    if let Some(snapshot) = parts.snapshots.latest()? {
        from = snapshot.header().last_log_id.map_or(0, |id| id.index + 1);
        let found = snapshot.find_values(&[row_record_key(&key.segments, key.flat)])?;
        value = found.into_values().next();
    }
    parts.log.for_each_from(from, |entry| {
        let Some(Payload::Command(bytes)) = entry.payload else { return };
        for write in v1::Command::decode(bytes).unwrap_or_default().writes {
            if write.key.is_some_and(|written| written.segments[..] == key.segments[..]) {
                value = write.value;
            }
        }
    })?;
    let replaced = BTreeMap::from([(key, value.map(|value| Row { value, revision: from }))]);
    Ok(conclave_barrier::seal_record(&StoredState { view, replaced })?)
}

/// Unseals the state of a replaced cluster with a root key of this one, or else with this node's
/// seals. Returns `None` if neither opens it. It blocks.
pub(crate) fn open(
    old: &Arc<dyn LedgerView>,
    current: &Barrier,
    seals: &Seals,
    ports: &Ports,
) -> Result<Option<Barrier>, BarrierError> {
    let ledger: Arc<dyn Ledger> =
        Arc::new(StoredState { view: old.clone(), replaced: BTreeMap::new() });
    match current.open_fork(&ledger) {
        Err(BarrierError::WrongKey) => {}
        opened => return opened.map(Some),
    }
    let record = conclave_barrier::seal_record(&**old)?.ok_or(BarrierError::NotInitialized)?;
    let key = tokio::runtime::Handle::current().block_on(seals.unseal(&record));
    let key = key.inspect_err(|error| tracing::warn!(%error, "no seal opens the set-aside data"));
    key.ok().flatten().map(|key| Barrier::open(ledger, ports.clone(), key)).transpose()
}

/// Unseals that state with the current keyring, which has the data keys from before the promotion.
pub(crate) fn open_shared(
    view: Arc<dyn LedgerView>,
    current: &Barrier,
    ports: &Ports,
) -> Result<Barrier, BarrierError> {
    let (keys, mut replaced) = (current.ledger().view(), BTreeMap::new());
    for key in BackupSeal::rows() {
        replaced.insert(key.clone(), keys.get(&key)?);
    }
    Barrier::open(Arc::new(StoredState { view, replaced }), ports.clone(), current.root_key())
}

/// One view with some rows replaced, as a ledger that never changes.
#[derive(Clone)]
struct StoredState {
    view: Arc<dyn LedgerView>,
    replaced: BTreeMap<Key, Option<Row>>,
}

impl Ledger for StoredState {
    fn view(&self) -> Arc<dyn LedgerView> {
        Arc::new(self.clone())
    }

    fn read_barrier(&self) -> BoxFuture<'_, Result<ReadPoint, LedgerError>> {
        Box::pin(async { Err(LedgerError::Unavailable) })
    }

    fn write_point(&self) -> Option<ReadPoint> {
        None
    }

    fn commit(&self, _: Batch) -> BoxFuture<'_, Result<Committed, LedgerError>> {
        Box::pin(async { Err(LedgerError::NotLeader) })
    }
}

impl LedgerView for StoredState {
    fn revision(&self) -> u64 {
        self.view.revision()
    }

    fn stamped_ms(&self) -> u64 {
        self.view.stamped_ms()
    }

    fn epoch(&self) -> u64 {
        self.view.epoch()
    }

    fn get(&self, key: &Key) -> Result<Option<Row>, LedgerError> {
        self.replaced.get(key).map_or_else(|| self.view.get(key), |row| Ok(row.clone()))
    }

    fn directory_revision(&self, directory: &[Bytes]) -> Result<u64, LedgerError> {
        self.view.directory_revision(directory)
    }

    fn flat_names(
        &self,
        directory: &[Bytes],
        after: Option<&Bytes>,
        limit: usize,
    ) -> Result<Vec<Bytes>, LedgerError> {
        self.view.flat_names(directory, after, limit)
    }

    fn children(
        &self,
        directory: &[Bytes],
        after: Option<&Child>,
        limit: usize,
    ) -> Result<Vec<Child>, LedgerError> {
        self.view.children(directory, after, limit)
    }
}
