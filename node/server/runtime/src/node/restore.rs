//! A verified state on its way through the log: a begin, its records in order, a commit. It becomes
//! the state in one step, by the commit; whatever fails before that has changed nothing.

use std::collections::VecDeque;
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use conclave_core::{Error, ErrorCode};
use conclave_ports::Ports;
use conclave_proto::v1;
use conclave_proto::v1::cluster_change::Kind;
use conclave_raft::{ProposeError, Proposed, Raft};
use conclave_store::snapshot::SnapshotReader;
use conclave_store::state::{CHUNK_DIGEST_FIRST, ChunkDigest, Outcome, derive_chunk_digest};
use futures::FutureExt as _;
use futures::future::BoxFuture;
use prost::Message as _;

use super::backup::disk_full;

mod replacement;

pub(super) use replacement::Replacement;

/// Makes this the state of the cluster that `raft` leads, under an id that no other restore has.
/// Returns the revision of the commit.
///
/// # Errors
/// Nothing was restored, and the error says so; or, with [`ErrorCode::OutcomeUnknown`], the epoch
/// tells whether it was.
pub async fn restore(
    raft: &Raft,
    ports: &Ports,
    id: [u8; 16],
    state: &mut SnapshotReader,
) -> Result<u64, Error> {
    restore_with(raft, ports, id, state, None).await
}

/// [`restore`], with one record that takes the place of the backup's.
pub(super) async fn restore_with(
    raft: &Raft,
    ports: &Ports,
    id: [u8; 16],
    state: &mut SnapshotReader,
    replacement: Option<Replacement>,
) -> Result<u64, Error> {
    let raft = raft.clone();
    let propose = move |command| {
        let raft = raft.clone();
        async move { raft.propose(command).await }.boxed()
    };
    Restore { propose: &propose, id, ports }.run(state, replacement).await
}

/// One restore on its way through the log.
struct Restore<'a> {
    propose: &'a Propose<'a>,
    id: [u8; 16],
    ports: &'a Ports,
}

/// Consensus, as a restore needs it.
type Propose<'a> = dyn Fn(v1::Command) -> Proposal + Send + Sync + 'a;
type Proposal = BoxFuture<'static, Result<Proposed, ProposeError>>;

impl Restore<'_> {
    /// Puts a verified state through the log. Returns the revision of the commit. Whatever fails
    /// before that was proposed has changed nothing.
    async fn run(
        &self,
        state: &mut SnapshotReader,
        replacement: Option<Replacement>,
    ) -> Result<u64, Error> {
        let header = match &replacement {
            Some(replacement) => tokio::task::block_in_place(|| replacement.header(state))?,
            None => state.header().clone(),
        };
        let begin = v1::RestoreBegin { restore_id: self.id(), header: Some(header) };
        let staged = async {
            self.begin(Kind::RestoreBegin(begin)).await?;
            self.send_chunks(state, replacement).await
        };
        if let Err(error) = staged.await {
            self.abort().await;
            return Err(unless_unknown(error));
        }
        self.propose(Kind::RestoreCommit(v1::RestoreCommit { restore_id: self.id() })).await
    }

    fn id(&self) -> Bytes {
        Bytes::copy_from_slice(&self.id)
    }

    /// A leader that began just now refuses until it knows the cluster's time. Nothing was sent yet, so
    /// that is waited out.
    async fn begin(&self, begin: Kind) -> Result<u64, Error> {
        let mut pauses = 0..BEGIN_PAUSES_MAX;
        loop {
            let begun = self.enqueue(begin.clone()).await?.await;
            if !matches!(begun, Err(ProposeError::NotLeader)) || pauses.next().is_none() {
                return settle(begun);
            }
            self.ports.clock.sleep(BEGIN_PAUSE).await;
        }
    }

    async fn propose(&self, kind: Kind) -> Result<u64, Error> {
        let proposal = self.enqueue(kind).await?;
        settle(proposal.await)
    }

    /// A few chunks at a time are on their way. They are queued in their order, and the log keeps it.
    async fn send_chunks(
        &self,
        state: &mut SnapshotReader,
        mut replacement: Option<Replacement>,
    ) -> Result<(), Error> {
        let mut chunks = Chunks::new();
        let mut waiting: VecDeque<Proposal> = VecDeque::new();
        loop {
            let records = tokio::task::block_in_place(|| state.next_chunk());
            let records = records.map_err(|error| Error::internal(error.to_string()))?;
            let ended = records.is_none();
            let mut records = records.map(|chunk| chunk.records).unwrap_or_default();
            Replacement::splice(&mut replacement, &mut records, ended);
            let mut complete = chunks.push(Some(records));
            if ended {
                complete.extend(chunks.push(None));
            }
            for chunk in complete {
                if waiting.len() == CHUNKS_IN_FLIGHT_MAX
                    && let Some(oldest) = waiting.pop_front()
                {
                    settle(oldest.await)?;
                }
                let chunk = v1::RestoreChunk { restore_id: self.id(), chunk: Some(chunk) };
                waiting.push_back(self.enqueue(Kind::RestoreChunk(chunk)).await?);
            }
            if ended {
                break;
            }
        }
        for proposal in waiting {
            settle(proposal.await)?;
        }
        Ok(())
    }

    /// Queues a proposal before it returns; waits while the queue is full.
    async fn enqueue(&self, kind: Kind) -> Result<Proposal, Error> {
        let command = v1::Command {
            cluster: Some(v1::ClusterChange { kind: Some(kind) }),
            ..v1::Command::default()
        };
        for _ in 0..QUEUE_ATTEMPTS_MAX {
            let mut proposal = (self.propose)(command.clone());
            // What refuses at once was not queued.
            match futures::poll!(&mut proposal) {
                Poll::Ready(Err(ProposeError::Busy)) => {
                    self.ports.clock.sleep(QUEUE_PAUSE).await;
                }
                Poll::Ready(done) => return Ok(std::future::ready(done).boxed()),
                Poll::Pending => return Ok(proposal),
            }
        }
        Err(Error::new(ErrorCode::Busy, "too many pending requests; nothing changed, try again"))
    }

    /// What was staged ends by itself after a while, too.
    async fn abort(&self) {
        let abort = v1::RestoreAbort { restore_id: self.id() };
        if let Err(error) = self.propose(Kind::RestoreAbort(abort)).await {
            tracing::info!(error = error.message, "failed to abort a restore; it will expire");
        }
    }
}

/// Where an answer was lost before the commit was proposed, it is known what became of the restore.
fn unless_unknown(error: Error) -> Error {
    match error.code {
        ErrorCode::OutcomeUnknown => unchanged("a response from the quorum was lost"),
        _ => error,
    }
}

fn unchanged(why: &str) -> Error {
    Error::new(ErrorCode::Unavailable, format!("{why}; nothing was restored, try again"))
}

/// What became of one of a restore's entries.
fn settle(proposed: Result<Proposed, ProposeError>) -> Result<u64, Error> {
    match proposed {
        Ok(Proposed { outcome: Outcome::Applied { .. } | Outcome::Nothing, revision }) => {
            Ok(revision)
        }
        Ok(_) => Err(unchanged("the restore was aborted or superseded")),
        Err(ProposeError::NotLeader) => Err(unchanged("the leader changed")),
        Err(ProposeError::Busy) => Err(unchanged("too many pending requests")),
        Err(ProposeError::Full) => Err(disk_full("no voter has enough space".into())),
        Err(ProposeError::Unknown) => Err(Error::new(
            ErrorCode::OutcomeUnknown,
            "the restore may or may not have taken place; check the epoch (`conclave operator members`)",
        )),
        Err(error) => Err(Error::internal(error.to_string())),
    }
}

/// Cuts a backup's records anew: a chunk of a file may be longer than an entry.
struct Chunks {
    number: u64,
    digest: ChunkDigest,
    records: Vec<v1::SnapshotRecord>,
    bytes: usize,
}

impl Chunks {
    fn new() -> Self {
        Self { number: 0, digest: CHUNK_DIGEST_FIRST, records: Vec::new(), bytes: 0 }
    }

    /// The chunks that these records complete; all that is left where there are no more.
    fn push(&mut self, records: Option<Vec<v1::SnapshotRecord>>) -> Vec<v1::SnapshotChunk> {
        let mut complete = Vec::new();
        let ended = records.is_none();
        for record in records.unwrap_or_default() {
            let bytes = record.encoded_len();
            if !self.records.is_empty() && self.bytes + bytes > CHUNK_BYTES_MAX {
                complete.push(self.close());
            }
            self.bytes += bytes;
            self.records.push(record);
        }
        if ended && !self.records.is_empty() {
            complete.push(self.close());
        }
        complete
    }

    fn close(&mut self) -> v1::SnapshotChunk {
        let records = std::mem::take(&mut self.records);
        self.bytes = 0;
        self.digest = derive_chunk_digest(&self.digest, &records);
        let number = self.number;
        self.number += 1;
        v1::SnapshotChunk { number, records, digest: Bytes::copy_from_slice(&self.digest) }
    }
}

const CHUNKS_IN_FLIGHT_MAX: usize = 4;
const CHUNK_BYTES_MAX: usize = 256 << 10;
const BEGIN_PAUSES_MAX: u32 = 20;
const BEGIN_PAUSE: Duration = Duration::from_millis(100);
const QUEUE_ATTEMPTS_MAX: u32 = 1000;
const QUEUE_PAUSE: Duration = Duration::from_millis(10);

#[cfg(test)]
mod tests;
