//! Fetches a peer's snapshot at start-up, when the log is purged and no local snapshot is usable.
//!
//! The node must keep its vote and its remaining log, because a leader may have counted its
//! acknowledgements. If it restarted empty, committed entries could be lost. It therefore fetches
//! the purged prefix as a snapshot *before* Raft starts, and keeps its identity.
//!
//! This is safe because a snapshot holds only committed entries: a local entry that it contradicts
//! was never committed. A snapshot that ends before the log begins is useless, so the node waits,
//! without participating, until a peer has a recent enough one.
//!
//! The snapshot is verified like one from a leader: each chunk is checked, the file is read back,
//! and the hash of its records is compared with the header's. Mutual TLS authenticates the header.

use std::io;
use std::time::Duration;

use conclave_proto::v1;
use conclave_proto::v1::snapshot_part::Part;
use conclave_store::snapshot::SnapshotReader;
use futures::StreamExt;
use futures::stream::BoxStream;
use openraft::AsyncRuntime;

use crate::convert::decode;
use crate::convert::decode::Malformed;
use crate::snapshot_partial::{CHUNK_TIMEOUT, IncomingSnapshot};
use crate::{PeerError, RaftConfig, RaftParts, StartupHandshake, Target};

/// How long to wait for the peer's response.
const OPEN_TIMEOUT: Duration = Duration::from_secs(30);
/// How long an interrupted transfer waits for its peer. Another peer would start from the beginning.
const RECONNECT_TIMEOUT: Duration = Duration::from_secs(15);
/// The maximum backoff between passes over the peers.
const BACKOFF_MAX: Duration = Duration::from_secs(10);

type Parts = BoxStream<'static, Result<v1::SnapshotPart, PeerError>>;

/// Fetches and stores a snapshot that includes the entry at `min_index`. Retries indefinitely.
///
/// # Errors
/// This node knows no peers.
pub(crate) async fn snapshot<R: AsyncRuntime>(
    config: &RaftConfig,
    parts: &RaftParts,
    min_index: u64,
) -> io::Result<SnapshotReader> {
    let peers = StartupHandshake::new(config, parts).peers();
    if peers.is_empty() {
        return Err(io::Error::other(
            "the log begins after the newest usable snapshot, and no member is known that could \
             send one. Run `conclaved rejoin --config FILE` to move this node's data aside and \
             join again",
        ));
    }
    let incoming = IncomingSnapshot::new(parts.snapshots.clone(), parts.ports.clock.clone());
    let mut backoff = config.election_timeout_max;
    loop {
        for target in &peers {
            match fetch_resuming::<R>(config, parts, &incoming, target, min_index).await {
                Ok(reader) => {
                    tracing::info!(node_id = target.node_id, "fetched a snapshot from a peer");
                    return Ok(reader);
                }
                Err(why) => tracing::warn!(
                    node_id = target.node_id,
                    reach = min_index,
                    why,
                    "this node's snapshots are damaged and this peer sent none; trying other peers"
                ),
            }
        }
        parts.ports.clock.sleep(backoff).await;
        backoff = (backoff * 2).min(BACKOFF_MAX);
    }
}

/// Fetches from one peer, and resumes for as long as the attempts store more chunks.
async fn fetch_resuming<R: AsyncRuntime>(
    config: &RaftConfig,
    parts: &RaftParts,
    incoming: &IncomingSnapshot,
    target: &Target,
    min_index: u64,
) -> Result<SnapshotReader, String> {
    let (clock, mut deadline) = (&parts.ports.clock, Duration::ZERO);
    loop {
        let before = incoming.position();
        let why = match fetch_from::<R>(config, parts, incoming, target, min_index).await {
            Ok(reader) => return Ok(reader),
            Err(why) => why,
        };
        let Some(progress) = incoming.progress(0) else { return Err(why) };
        if incoming.position() != before {
            deadline = clock.monotonic() + RECONNECT_TIMEOUT;
        } else if clock.monotonic() >= deadline {
            return Err(why);
        }
        let (node_id, percent) = (target.node_id, progress.percent);
        tracing::warn!(node_id, percent, why, "fetching a snapshot failed; resuming");
        clock.sleep(config.election_timeout_max).await;
    }
}

async fn fetch_from<R: AsyncRuntime>(
    config: &RaftConfig,
    parts: &RaftParts,
    incoming: &IncomingSnapshot,
    target: &Target,
    min_index: u64,
) -> Result<SnapshotReader, String> {
    let request = v1::FetchSnapshotRequest { from: config.node_id, reach_index: min_index };
    let (header, chunks) = incoming.position().unzip();
    let request =
        v1::ResumeFetchRequest { request: Some(request), header, chunks: chunks.unwrap_or(0) };
    let opening = parts.transport.resume_fetch(target, request);
    let timed_out = |_| "the peer stopped responding".to_owned();
    let mut stream: Parts =
        parts.ports.within(OPEN_TIMEOUT, opening).await.map_err(timed_out)?.map_err(message)?;
    let Some(Part::Start(start)) = next_part(parts, &mut stream).await? else {
        return Err("a snapshot must begin with its header".to_owned());
    };
    let header = checked_header(config, *start, min_index).map_err(message)?;
    let partial = incoming.open(header).map_err(message)?;
    while let Some(part) = next_part(parts, &mut stream).await? {
        let Part::Chunk(chunk) = part else { return Err("duplicate snapshot header".to_owned()) };
        incoming.push::<R>(&partial, chunk).await.map_err(message)?;
    }
    incoming.finish::<R>(&partial).await.map_err(message)
}

async fn next_part(parts: &RaftParts, stream: &mut Parts) -> Result<Option<Part>, String> {
    let part = parts.ports.within(CHUNK_TIMEOUT, stream.next()).await;
    match part.map_err(|_| "the peer stopped responding".to_owned())? {
        None => Ok(None),
        Some(part) => {
            part.map_err(message)?.part.map(Some).ok_or_else(|| "an empty part".to_owned())
        }
    }
}

fn checked_header(
    config: &RaftConfig,
    start: v1::SnapshotStart,
    min_index: u64,
) -> Result<v1::SnapshotHeader, Malformed> {
    let header = start.header.ok_or(Malformed("no header"))?;
    let last = decode::checked_log_id(header.last_log_id.as_ref())?;
    decode::snapshot_meta(&header)?;
    if !config.cluster_id.is_empty() && header.cluster_id != config.cluster_id {
        return Err(Malformed("a snapshot of another cluster"));
    }
    if last.is_none_or(|last| last.index < min_index) {
        return Err(Malformed("a snapshot that ends before the log begins"));
    }
    Ok(header)
}

fn message(error: impl ToString) -> String {
    error.to_string()
}
