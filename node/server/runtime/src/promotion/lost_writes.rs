//! Opens the data that a returned node set aside, and carries its lost writes to the leader.

use std::sync::{Arc, Weak};
use std::time::Duration;

use conclave_barrier::ledger::Ledger as _;
use conclave_barrier::{Barrier, Route};
use conclave_core::Error;
use conclave_lost_writes::internal::compare;
use conclave_lost_writes::{FEATURE_LEVEL, Report, Returned, Wait};
use conclave_promotion::Transport;
use conclave_proto::v1;
use conclave_proto::v1::epoch_change::Cause;
use conclave_proto::v1::promotion_request::Step;
use conclave_seal::Seals;
use conclave_store::disk::{Disk, RealDisk};
use conclave_store::state::State;
use prost::Message as _;
use tokio::sync::{mpsc, oneshot};

use super::retried;
use crate::base::Base;
use crate::config::Storage;
use crate::data_dir::Returning;
use crate::errors::{internal, sealed, with_detail};
use crate::recovery::read_files;
use crate::stored_state;

/// Reports and uploads the node's lost writes. Returns what to wait for if some remain.
pub(super) async fn upload(
    base: &Arc<Base>,
    seals: &Arc<Seals>,
    peers: &dyn Transport,
    returning: Returning,
) -> Result<Option<Wait>, Error> {
    let running = base.phase().serving()?.0.clone();
    let mut node = Returned::default();
    node.node_id = running.node_id;
    node.now_ms = running.ledger.read_barrier().await.map_err(retried)?.leader_ms;
    let (messages, mut outbox) = mpsc::channel(1);
    let (epochs, current) =
        (running.state.epochs().map_err(retried)?, Arc::downgrade(base.core()?.barrier()));
    let old_data = OldData {
        base: base.clone(),
        seals: seals.clone(),
        returning,
        epochs,
        current,
        node,
        messages,
    };
    let reader = tokio::task::spawn_blocking(move || old_data.upload());
    while let Some((message, reply)) = outbox.recv().await {
        let delivery = async {
            send(base, peers, &message).await?;
            running.raft.read_barrier().await.map(drop).map_err(retried)
        };
        drop(reply.send(delivery.await));
    }
    reader.await.map_err(retried)?
}

/// The blocking part of an upload.
struct OldData {
    base: Arc<Base>,
    seals: Arc<Seals>,
    returning: Returning,
    /// The current cluster's.
    epochs: Vec<v1::EpochChange>,
    current: Weak<Barrier>,
    node: Returned,
    messages: mpsc::Sender<(Vec<u8>, Reply)>,
}

type Reply = oneshot::Sender<Result<(), Error>>;

impl OldData {
    fn upload(mut self) -> Result<Option<Wait>, Error> {
        self.node.report = self.new_report(0);
        let state = match self.replay() {
            Ok(state) => state,
            Err(error) => return self.report_unreadable(&error),
        };
        let outcome = match self.unseal(&state) {
            Ok(Some(old)) => self.compare(&Arc::new(old), &state),
            Ok(None) => self.report().map(|()| None),
            Err(error) => self.report_unreadable(&error),
        };
        state.close().map_err(retried).and(outcome)
    }

    fn replay(&mut self) -> anyhow::Result<State> {
        let storage = &self.base.config.storage;
        let path = self.returning.old_data(&storage.path);
        anyhow::ensure!(path.is_dir(), "{} was deleted", path.display());
        let disk: Arc<dyn Disk> = Arc::new(RealDisk::open(&path)?);
        let files = read_files(&disk, &Storage { path, ..storage.clone() })?;
        let (state, shared) = files.replay(&self.returning.successor)?;
        self.node.shared = shared;
        Ok(state)
    }

    /// Returns `None` if the node has no entry that the cluster lacks.
    fn unseal(&mut self, state: &State) -> anyhow::Result<Option<Barrier>> {
        let Some(last) = state.applied_id().filter(|id| id.index > self.node.shared) else {
            return Ok(None);
        };
        (self.node.report, self.node.term) =
            (self.new_report(last.index - self.node.shared), last.term);
        let current = self.current.upgrade().ok_or_else(sealed).map_err(with_detail)?;
        let (view, ports) = (crate::ledger::view_of(state), &self.base.ports);
        let own = stored_state::open(&view, &current, &self.seals, ports)?;
        self.node.check_seal(&*view, &current, own.is_some())?;
        Ok(Some(own.map_or_else(|| stored_state::open_shared(view, &current, ports), Ok)?))
    }

    fn compare(&mut self, old: &Arc<Barrier>, state: &State) -> Result<Option<Wait>, Error> {
        let (node, old_epochs) = (&mut self.node, state.epochs().map_err(retried)?);
        let shared = node.shared;
        let is_later = |it: &&v1::EpochChange| it.log_id.is_some_and(|id| id.index > shared);
        node.fork_ms = self.epochs.iter().find(is_later).map_or(0, |change| change.stamped_ms);
        node.lineage = old_epochs.last().and_then(|change| change.log_id).map_or(0, |id| id.term);
        // A restore rewrites every revision, so nothing shows which cluster changed a row.
        let mut later = self.epochs.iter().chain(&old_epochs).filter(is_later);
        let is_restored = later.any(|change| change.cause() == Cause::Restored);
        if is_restored {
            node.report.warn("the state at the promotion", "a backup has been restored since");
        }
        let engines = self.base.core()?.kernel().engines.clone();
        if is_restored || self.base.core()?.feature_level() < FEATURE_LEVEL {
            if let Err(error) =
                compare(old, self.current.clone(), shared, &engines, &mut node.report)
            {
                node.report.warn("the old data", &error.message);
            }
            return self.report().map(|()| (!is_restored).then(Wait::upgrade));
        }
        let deliver = &mut |message: Vec<u8>| self.deliver(ROWS_LABEL, &message);
        self.node.upload(old, &self.current, &engines, deliver)
    }

    fn report_unreadable(&mut self, error: &anyhow::Error) -> Result<Option<Wait>, Error> {
        self.node.report.warn("the old data", &format!("{error:#}"));
        self.report()?;
        Ok(self.returning.old_data(&self.base.config.storage.path).is_dir().then(Wait::restart))
    }

    /// Sends a report without rows, which a leader of any version accepts.
    fn report(&self) -> Result<(), Error> {
        // Sealing cuts a comparison short.
        self.current.upgrade().ok_or_else(sealed)?;
        self.deliver(REPORT_LABEL, &self.node.report.encode_to_vec())
    }

    fn new_report(&self, entries: u64) -> Report {
        Report::new(self.base.node_name(), self.returning.successor.epoch, entries)
    }

    fn deliver(&self, label: &[u8], message: &[u8]) -> Result<(), Error> {
        let (reply, outcome) = oneshot::channel();
        self.messages.blocking_send(([label, message].concat(), reply)).map_err(retried)?;
        outcome.blocking_recv().map_err(retried)?
    }
}

async fn send(base: &Base, peers: &dyn Transport, message: &[u8]) -> Result<(), Error> {
    let phase = base.phase();
    let (running, core) = phase.serving()?;
    let from = running.node_id;
    let Some(leader) = running.remote_leader() else { return store(base, from, message).await };
    let route = Route { from, to: leader.node_id };
    let encrypted = core.barrier().peer_cipher().encrypt_request(route, message);
    let step = Some(Step::LostWrites(encrypted.map_err(internal)?.0));
    let reply = peers.send(&leader, v1::PromotionRequest { from, step }, SEND_WAIT_MAX).await;
    reply.map(drop).map_err(retried)
}

/// Stores a message of member `from`. Runs on the leader.
pub(super) async fn receive(base: &Base, from: u64, envelope: &[u8]) -> Result<(), Error> {
    let phase = base.phase();
    let (running, core) = phase.serving()?;
    let route = Route { from, to: running.node_id };
    let decrypted = core.barrier().peer_cipher().decrypt_request(route, envelope);
    store(base, from, &decrypted.map_err(internal)?.0).await
}

async fn store(base: &Base, from: u64, message: &[u8]) -> Result<(), Error> {
    let core = base.core()?;
    if let Some(rows) = message.strip_prefix(ROWS_LABEL) {
        return conclave_lost_writes::receive(core.kernel(), from, rows).await;
    }
    let report = message.strip_prefix(REPORT_LABEL).and_then(|bytes| Report::decode(bytes).ok());
    let report = report.ok_or_else(|| Error::invalid("the report is malformed"))?;
    report.store(core.kernel(), from).await
}

/// Forwarded requests use the same key. No protobuf message starts with a zero byte.
const REPORT_LABEL: &[u8] = b"\0lost writes";
const ROWS_LABEL: &[u8] = b"\0lost rows";
const SEND_WAIT_MAX: Duration = Duration::from_secs(30);
