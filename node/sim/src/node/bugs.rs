//! Injected bugs. They wrap or tamper with the production components, which stay unmodified.

use std::sync::Arc;

use conclave_barrier::ledger::{
    Batch, BoxFuture, Committed, Ledger, LedgerError, LedgerView, ReadPoint,
};
use conclave_ports::Clock;
use conclave_proto::v1::entry::Payload;
use conclave_proto::v1::{AppendRequest, Command, Entry, Vote};
use conclave_raft::Raft;
use conclave_runtime::ledger::RaftLedger;
use conclave_store::disk::{Disk, MemoryDisk};
use conclave_store::log::{Log, LogConfig};
use futures::StreamExt;
use futures::stream::BoxStream;
use prost::Message;

use super::startup::SEGMENT_BYTES;
use crate::InjectedBug;

/// The append requests that a node receives from the leader.
pub(crate) type Requests = BoxStream<'static, AppendRequest>;

/// A ledger that skips a follower's read barrier or drops a commit's conditions.
pub(super) struct BuggyLedger {
    pub(super) ledger: RaftLedger,
    pub(super) raft: Raft,
    pub(super) bug: InjectedBug,
}

impl Ledger for BuggyLedger {
    fn view(&self) -> Arc<dyn LedgerView> {
        self.ledger.view()
    }

    fn read_barrier(&self) -> BoxFuture<'_, Result<ReadPoint, LedgerError>> {
        if self.bug != InjectedBug::StaleFollowerRead || self.raft.status().is_leader {
            return self.ledger.read_barrier();
        }
        let view = self.ledger.view();
        let point = ReadPoint { revision: view.revision(), leader_ms: view.stamped_ms() };
        Box::pin(std::future::ready(Ok(point)))
    }

    fn follows(&self) -> bool {
        self.ledger.follows()
    }

    fn write_point(&self) -> Option<ReadPoint> {
        self.ledger.write_point()
    }

    fn commit(&self, mut batch: Batch) -> BoxFuture<'_, Result<Committed, LedgerError>> {
        if self.bug == InjectedBug::UncheckedCondition {
            batch.conditions.clear();
        }
        self.ledger.commit(batch)
    }
}

/// Overwrites the leader's timestamp in each command with this replica's wall clock.
pub(super) fn stamp_with(clock: Arc<dyn Clock>, requests: Requests) -> Requests {
    let stamp = move |mut request: AppendRequest| {
        request.entries.iter_mut().for_each(|entry| restamp(entry, clock.wall_ms()));
        request
    };
    requests.map(stamp).boxed()
}

fn restamp(entry: &mut Entry, wall_ms: u64) {
    if let Some(Payload::Command(bytes)) = &mut entry.payload
        && let Ok(mut command) = Command::decode(bytes.clone())
    {
        command.stamped_ms = wall_ms;
        *bytes = command.encode_to_vec().into();
    }
}

/// Simulates a crash between granting a vote and saving it: rewrites the log with the same entries
/// and an older vote. Returns `None` if the vote's term is not above the last entry's.
pub(super) fn forget_vote(disk: &MemoryDisk, boot_id: [u8; 16]) -> Option<()> {
    let config = LogConfig { segment_bytes: SEGMENT_BYTES, cache_bytes_max: 0, boot_id };
    let (log, writer) = Log::open(Arc::new(disk.clone()), config.clone()).ok()?;
    let (state, vote) = (log.state(), log.vote()?);
    let last = state.last.filter(|last| last.term < vote.term)?;
    let from = state.purged.map_or(0, |id| id.index + 1);
    let entries = log.read(from..last.index + 1, usize::MAX).ok()?;
    drop((log, writer));
    for name in disk.list("log").ok()? {
        disk.remove(&format!("log/{name}")).ok()?;
    }
    let (log, mut writer) = Log::open(Arc::new(disk.clone()), config).ok()?;
    let vote = Vote { term: last.term, node_id: vote.node_id, committed: false };
    if let Some(purged) = state.purged {
        log.purge(purged, Box::new(|_| {}));
    }
    log.append(entries, Box::new(|_| {}));
    log.save_vote(vote, Box::new(|_| {}));
    while writer.drain() {}
    Some(())
}
