//! Replicates a verified backup through the log: a begin entry, the records in order, and a commit.
//!
//! The commit entry replaces the state in one step. A failure before it changes nothing.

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

use crate::errors::{internal, no_space_for_backup};

mod records;
mod replacement;

pub(crate) use records::Records;
pub(crate) use replacement::Replacement;

/// Replaces the state of the cluster that `raft` leads, and returns the revision of the commit.
/// `id` must be unique among restores.
///
/// # Errors
/// After [`ErrorCode::OutcomeUnknown`], the cluster's epoch shows whether the restore took place.
/// After any other error it did not.
pub async fn restore(
    raft: &Raft,
    ports: &Ports,
    id: [u8; 16],
    state: &mut SnapshotReader,
) -> Result<u64, Error> {
    let records = Records::of_backup(state, Replacement::default())?;
    restore_with(raft, ports, id, records, None).await
}

/// Like [`restore`], for any records. With a `term`, it commits only while this node still leads in
/// that term, so that no other leader can have acknowledged a write meanwhile.
pub(crate) async fn restore_with(
    raft: &Raft,
    ports: &Ports,
    id: [u8; 16],
    records: Records<'_>,
    term: Option<u64>,
) -> Result<u64, Error> {
    let may_commit = || term.is_none_or(|term| raft.status().term == term);
    Restore { propose: &proposer(raft), id, ports }.run(records, may_commit).await
}

/// Discards the records that an interrupted restore has left staged, which would otherwise prevent
/// every export until they expire. It begins a restore of `header`, and aborts it.
pub(crate) async fn discard_staged(
    raft: &Raft,
    ports: &Ports,
    header: &v1::SnapshotHeader,
) -> Result<(), Error> {
    let restore = Restore { propose: &proposer(raft), id: ports.random(), ports };
    let begin = v1::RestoreBegin { restore_id: restore.id(), header: Some(header.clone()) };
    restore.begin(Kind::RestoreBegin(begin)).await.map_err(unless_unknown)?;
    restore.abort().await;
    Ok(())
}

fn proposer(raft: &Raft) -> impl Fn(v1::Command) -> Proposal + Send + Sync + use<> {
    let raft = raft.clone();
    move |command| {
        let raft = raft.clone();
        async move { raft.propose(command).await }.boxed()
    }
}

struct Restore<'a> {
    propose: &'a Propose<'a>,
    id: [u8; 16],
    ports: &'a Ports,
}

/// Proposes a command to Raft. Tests replace it.
type Propose<'a> = dyn Fn(v1::Command) -> Proposal + Send + Sync + 'a;
type Proposal = BoxFuture<'static, Result<Proposed, ProposeError>>;

impl Restore<'_> {
    async fn run(
        &self,
        mut records: Records<'_>,
        may_commit: impl Fn() -> bool,
    ) -> Result<u64, Error> {
        let header = Some(records.header.clone());
        let begin = v1::RestoreBegin { restore_id: self.id(), header };
        let staged = async {
            self.begin(Kind::RestoreBegin(begin)).await?;
            self.send_chunks(&mut records).await
        };
        let staged = staged.await.and_then(|()| match may_commit() {
            true => Ok(()),
            false => Err(unchanged("the leader changed")),
        });
        if let Err(error) = staged {
            self.abort().await;
            return Err(unless_unknown(error));
        }
        self.propose(Kind::RestoreCommit(v1::RestoreCommit { restore_id: self.id() })).await
    }

    fn id(&self) -> Bytes {
        Bytes::copy_from_slice(&self.id)
    }

    /// Proposes the begin entry, and retries on `NotLeader`: a new leader rejects proposals until
    /// it knows the cluster time. Retrying is safe, because no data is staged yet.
    async fn begin(&self, begin: Kind) -> Result<u64, Error> {
        let mut pauses = 0..BEGIN_PAUSES_MAX;
        loop {
            let begun = self.enqueue(begin.clone()).await?.await;
            if !matches!(begun, Err(ProposeError::NotLeader)) || pauses.next().is_none() {
                return into_revision(begun);
            }
            self.ports.clock.sleep(BEGIN_PAUSE).await;
        }
    }

    async fn propose(&self, kind: Kind) -> Result<u64, Error> {
        let proposal = self.enqueue(kind).await?;
        into_revision(proposal.await)
    }

    /// Proposes the backup's records, with up to [`CHUNKS_IN_FLIGHT_MAX`] chunks in flight. Raft
    /// appends them in the order in which they are queued.
    async fn send_chunks(&self, source: &mut Records<'_>) -> Result<(), Error> {
        let mut chunks = Chunks::new();
        let mut waiting: VecDeque<Proposal> = VecDeque::new();
        loop {
            let (records, ended) = tokio::task::block_in_place(|| source.next_part())?;
            let mut complete = chunks.push(Some(records));
            if ended {
                complete.extend(chunks.push(None));
            }
            for chunk in complete {
                if waiting.len() == CHUNKS_IN_FLIGHT_MAX
                    && let Some(oldest) = waiting.pop_front()
                {
                    into_revision(oldest.await)?;
                }
                let chunk = v1::RestoreChunk { restore_id: self.id(), chunk: Some(chunk) };
                waiting.push_back(self.enqueue(Kind::RestoreChunk(chunk)).await?);
            }
            if ended {
                break;
            }
        }
        for proposal in waiting {
            into_revision(proposal.await)?;
        }
        Ok(())
    }

    /// Queues a proposal, waiting while Raft's queue is full. Returns the future of its result.
    async fn enqueue(&self, kind: Kind) -> Result<Proposal, Error> {
        let command = v1::Command {
            cluster: Some(v1::ClusterChange { kind: Some(kind) }),
            ..v1::Command::default()
        };
        for _ in 0..QUEUE_ATTEMPTS_MAX {
            let mut proposal = (self.propose)(command.clone());
            // The first poll either queues the proposal or refuses it.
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

    /// Discards the staged data. A failure is only logged, because staged data also expires.
    async fn abort(&self) {
        let abort = v1::RestoreAbort { restore_id: self.id() };
        if let Err(error) = self.propose(Kind::RestoreAbort(abort)).await {
            tracing::info!(error = error.message, "failed to abort a restore; it will expire");
        }
    }
}

/// Converts `OutcomeUnknown` to `Unavailable`. Until the commit entry is proposed, the restore has
/// certainly not taken effect.
fn unless_unknown(error: Error) -> Error {
    match error.code {
        ErrorCode::OutcomeUnknown => unchanged("a response from the quorum was lost"),
        _ => error,
    }
}

fn unchanged(why: &str) -> Error {
    Error::new(ErrorCode::Unavailable, format!("{why}; nothing was restored, try again"))
}

/// The revision of one of the restore's entries, or the error for the client.
fn into_revision(proposed: Result<Proposed, ProposeError>) -> Result<u64, Error> {
    match proposed {
        Ok(Proposed { outcome: Outcome::Applied { .. } | Outcome::Nothing, revision }) => {
            Ok(revision)
        }
        Ok(_) => Err(unchanged("the restore was aborted or superseded")),
        Err(ProposeError::NotLeader) => Err(unchanged("the leader changed")),
        Err(ProposeError::Busy) => Err(unchanged("too many pending requests")),
        Err(ProposeError::Full) => Err(no_space_for_backup("no voter has enough space".into())),
        Err(ProposeError::Unknown) => Err(Error::new(
            ErrorCode::OutcomeUnknown,
            "the restore may or may not have taken place; check the epoch (`conclave operator members`)",
        )),
        Err(error) => Err(internal(error)),
    }
}

/// Regroups a backup's records, because a chunk of the file may be too large for a log entry.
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

    /// Adds records, and returns the chunks that are now full. `None` flushes the last, partial
    /// chunk.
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
