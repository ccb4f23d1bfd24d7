//! Sends a snapshot to a peer, and resumes where the peer stopped if the link drops.
//!
//! openraft retries with the newest snapshot, which on a busy leader differs each time. The sender
//! therefore retries by itself for as long as the peer holds part of this snapshot. The open file
//! stays readable after newer snapshots have replaced it.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use conclave_ports::Elapsed;
use conclave_proto::v1;
use conclave_proto::v1::snapshot_part::Part;
use conclave_store::snapshot::{SnapshotReader, SnapshotStore};
use futures::{StreamExt, stream};
use openraft::AsyncRuntime;

use crate::log_retention::SnapshotTransfer;
use crate::network::Network;
use crate::snapshot::read_chunk;
use crate::snapshot_partial::RESUME_TIMEOUT;
use crate::{PeerError, Target};

/// An attempt fails if the peer takes no data for this long.
const IDLE_TIMEOUT: Duration = Duration::from_secs(120);
/// Extends that limit for each chunk, because the peer imports all of them before it responds. This
/// allows an import at 5 MiB/s.
const IMPORT_TIME_PER_CHUNK: Duration = Duration::from_millis(50);

/// The transfer of one snapshot to one peer.
pub(crate) struct SnapshotSender<'a> {
    network: &'a Network,
    target: &'a Target,
    start: v1::SnapshotStart,
    transfer: SnapshotTransfer,
    /// The number of chunks that the peer has confirmed. `reader` is positioned after them.
    offset: u64,
    reader: SnapshotReader,
    source: Arc<Source>,
    /// When the transfer is abandoned, unless the peer confirms more chunks.
    deadline: Duration,
}

/// Reads chunks, and records the outcome for the sender.
struct Source {
    store: SnapshotStore,
    /// The number of the chunk read last.
    position: AtomicU64,
    is_damaged: AtomicBool,
}

impl<'a> SnapshotSender<'a> {
    pub(crate) fn new(
        network: &'a Network,
        target: &'a Target,
        vote: v1::Vote,
        reader: SnapshotReader,
    ) -> Self {
        let start = v1::SnapshotStart {
            from: network.from,
            vote: Some(vote),
            header: Some(reader.header().clone()),
            recovery: network.epoch.recovery(),
        };
        let store = network.snapshots.clone();
        Self {
            network,
            target,
            start,
            transfer: SnapshotTransfer {
                last_index: reader.header().last_log_id.map_or(0, |id| id.index),
                snapshot_bytes: reader.file_bytes().unwrap_or(0),
                log_bytes_written: network.log.metrics().bytes,
            },
            offset: 0,
            reader,
            source: Arc::new(Source { store, position: 0.into(), is_damaged: false.into() }),
            deadline: Duration::ZERO,
        }
    }

    /// Returns the peer's response, or an error if the transfer must start again.
    pub(crate) async fn run<R: AsyncRuntime>(mut self) -> Result<v1::SnapshotReply, PeerError> {
        let SnapshotTransfer { last_index: index, snapshot_bytes: bytes, .. } = self.transfer;
        let node_id = self.target.node_id;
        // The reservation outlasts an attempt by a minute, so a dead peer does not hold the log.
        let mut attempt = self.network.retention.begin(node_id, self.transfer);
        let mut offset = self.offer().await?;
        let mut has_progressed = true;
        loop {
            tracing::info!(node_id, index, bytes, from_chunk = offset, "sending a snapshot");
            let error = match self.send_from::<R>(offset).await {
                Ok(reply) => {
                    tracing::info!(node_id, index, "snapshot sent");
                    return Ok(reply);
                }
                Err(error) => error,
            };
            tracing::warn!(node_id, index, %error, "sending a snapshot failed");
            drop(attempt);
            if has_progressed {
                self.deadline = self.network.ports.clock.monotonic() + RESUME_TIMEOUT;
            }
            offset = self.reconnect().await.ok_or(error)?;
            attempt = self.network.retention.begin(node_id, self.transfer);
            has_progressed = offset > self.offset;
        }
    }

    /// Requests the number of chunks that the peer has. The transport logs an unreachable peer.
    async fn offer(&self) -> Result<u64, PeerError> {
        let Network { transport, ports, idle_timeout, .. } = self.network;
        let start = Some(self.start.clone());
        let offer = v1::SnapshotOffer { start, file_bytes: self.transfer.snapshot_bytes };
        let reply = ports.within(*idle_timeout, transport.offer_snapshot(self.target, offer)).await;
        let reply = reply.unwrap_or_else(|Elapsed| Err(self.failure("the offer timed out")));
        if let Err(PeerError::Refused { node_id, reason }) = &reply {
            tracing::warn!(node_id, reason, "a peer refused a snapshot");
        }
        Ok(reply?.chunks)
    }

    /// Waits for the peer and returns its offset, or `None` if resuming is impossible or useless.
    async fn reconnect(&self) -> Option<u64> {
        let Network { ports, log, retry, .. } = self.network;
        for delay in retry.delays() {
            ports.clock.sleep(delay).await;
            let is_outdated =
                log.state().purged.is_some_and(|id| id.index > self.transfer.last_index);
            if is_outdated || self.source.is_damaged.load(Ordering::Acquire) {
                break;
            }
            let is_late = ports.clock.monotonic() > self.deadline;
            match self.offer().await {
                Ok(offset) if offset > self.offset => return Some(offset),
                Ok(offset @ 1..) if offset == self.offset && !is_late => return Some(offset),
                Err(PeerError::Unreachable { .. }) if !is_late => {}
                Ok(_) | Err(_) => break,
            }
        }
        None
    }

    /// Streams the chunks from `offset` on, and waits for as long as the transfer makes progress.
    async fn send_from<R: AsyncRuntime>(
        &mut self,
        offset: u64,
    ) -> Result<v1::SnapshotReply, PeerError> {
        while self.offset < offset {
            let Some((_, reader)) = self.source.clone().read::<R>(self.reader.clone()).await else {
                break;
            };
            (self.offset, self.reader) = (self.offset + 1, reader);
        }
        let source = self.source.clone();
        let chunks =
            stream::unfold(self.reader.clone(), move |reader| source.clone().read::<R>(reader));
        let start = stream::iter([Part::Start(Box::new(self.start.clone()))]);
        let parts = start.chain(chunks).map(|part| v1::SnapshotPart { part: Some(part) });
        let Network { transport, ports, .. } = self.network;
        let mut sending = transport.snapshot(self.target, parts.boxed());
        let node_id = self.target.node_id;
        let progress =
            || (self.source.position.load(Ordering::Acquire), transport.delivery_count(node_id));
        loop {
            let before @ (chunks, _) = progress();
            let import_time = IMPORT_TIME_PER_CHUNK * u32::try_from(chunks).unwrap_or(u32::MAX);
            match ports.within(IDLE_TIMEOUT + import_time, &mut sending).await {
                Ok(reply) => return reply,
                Err(Elapsed) if progress() != before => {}
                Err(Elapsed) => return Err(self.failure("the transfer makes no progress")),
            }
        }
    }

    fn failure(&self, reason: &str) -> PeerError {
        PeerError::Unreachable { node_id: self.target.node_id, reason: reason.to_owned() }
    }
}

impl Source {
    /// The next chunk. A read error ends the stream early, and the peer rejects the snapshot.
    async fn read<R: AsyncRuntime>(
        self: Arc<Self>,
        reader: SnapshotReader,
    ) -> Option<(Part, SnapshotReader)> {
        match read_chunk::<R>(reader).await {
            Ok(read) => {
                let (chunk, reader) = read?;
                self.position.store(chunk.number, Ordering::Release);
                Some((Part::Chunk(chunk), reader))
            }
            Err(error) => {
                tracing::error!(%error, "cannot read a stored snapshot; another one will be sent to the peer");
                self.store.distrust();
                self.is_damaged.store(true, Ordering::Release);
                None
            }
        }
    }
}
