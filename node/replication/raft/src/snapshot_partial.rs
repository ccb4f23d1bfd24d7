//! Keeps a partly received snapshot between connections, so that its transfer can resume.
//!
//! A snapshot is identified by its header, and an offset is a number of chunks. Each chunk's digest
//! covers all earlier chunks, so parts of two snapshots cannot be combined.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use conclave_ports::Clock;
use conclave_proto::v1;
use conclave_store::snapshot::{SnapshotError, SnapshotReader, SnapshotReceiver, SnapshotStore};
use openraft::AsyncRuntime;
use prost::Message;

use crate::{SnapshotProgress, blocking};

/// How long a receiver waits for the next chunk: the largest takes this long at 64 kbit/s. The
/// transport notices a dead sender within seconds.
pub(crate) const CHUNK_TIMEOUT: Duration = Duration::from_secs(180);
/// How long both ends keep an interrupted transfer that makes no progress.
pub(crate) const RESUME_TIMEOUT: Duration = Duration::from_secs(300);

/// The one snapshot that a node is receiving.
pub(crate) struct IncomingSnapshot {
    store: SnapshotStore,
    clock: Arc<dyn Clock>,
    /// Set once a chunk is stored.
    kept: Mutex<Option<Arc<PartialSnapshot>>>,
    /// The header and file size in the latest offer.
    offered: Mutex<Option<(v1::SnapshotHeader, u64)>>,
}

/// A snapshot's file. Disk operations share it, so that it survives a cancelled request.
pub(crate) struct PartialSnapshot {
    header: v1::SnapshotHeader,
    /// Locked during disk operations.
    stage: Mutex<Stage>,
    received: Mutex<Received>,
}

enum Stage {
    Receiving(Box<SnapshotReceiver>),
    /// Kept in case the sender missed the response.
    Stored(Box<SnapshotReader>),
    Failed,
}

#[derive(Clone, Copy, Default)]
struct Received {
    chunks: u64,
    records: u64,
    bytes: u64,
    /// When the latest chunk arrived.
    at: Duration,
}

/// Why a snapshot was not stored.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ReceiveError {
    #[error("the stream ended before the last chunk")]
    Interrupted,
    #[error("the partial snapshot was discarded")]
    Discarded,
    #[error(transparent)]
    Store(#[from] SnapshotError),
}

impl IncomingSnapshot {
    pub(crate) fn new(store: SnapshotStore, clock: Arc<dyn Clock>) -> Self {
        Self { store, clock, kept: Mutex::default(), offered: Mutex::default() }
    }

    /// Records a snapshot's size, and returns the number of its chunks that are already stored.
    pub(crate) fn offer(&self, header: v1::SnapshotHeader, file_bytes: u64) -> u64 {
        let stored = self.position().filter(|(kept, _)| *kept == header);
        *lock(&self.offered) = Some((header, file_bytes));
        stored.map_or(0, |(_, chunks)| chunks)
    }

    /// The kept snapshot's header and number of chunks.
    pub(crate) fn position(&self) -> Option<(v1::SnapshotHeader, u64)> {
        lock(&self.kept).as_ref().map(|kept| (kept.header.clone(), kept.received().chunks))
    }

    /// Continues the kept snapshot if it has this header. Otherwise deletes it and starts anew.
    pub(crate) fn open(
        &self,
        header: v1::SnapshotHeader,
    ) -> Result<Arc<PartialSnapshot>, ReceiveError> {
        self.discard_if(|kept| kept.header != header);
        if let Some(kept) = lock(&self.kept).clone() {
            return Ok(kept);
        }
        let stage = Mutex::new(Stage::Receiving(Box::new(self.store.receive(header.clone())?)));
        Ok(Arc::new(PartialSnapshot { header, stage, received: Mutex::default() }))
    }

    /// Stores the next chunk, or skips one that is already stored.
    pub(crate) async fn push<R: AsyncRuntime>(
        &self,
        partial: &Arc<PartialSnapshot>,
        chunk: v1::SnapshotChunk,
    ) -> Result<(), ReceiveError> {
        lock(&partial.received).at = self.clock.monotonic();
        self.write::<R, _>(partial, move |partial| partial.push(chunk)).await
    }

    /// Verifies a complete snapshot and adds it to the store. An incomplete one is kept.
    pub(crate) async fn finish<R: AsyncRuntime>(
        &self,
        partial: &Arc<PartialSnapshot>,
    ) -> Result<SnapshotReader, ReceiveError> {
        if partial.received().records < partial.header.record_count {
            return Err(ReceiveError::Interrupted);
        }
        self.write::<R, _>(partial, PartialSnapshot::finish).await
    }

    /// The progress of a snapshot that is ahead of the applied index.
    pub(crate) fn progress(&self, applied: u64) -> Option<SnapshotProgress> {
        let kept = lock(&self.kept).clone().filter(|kept| kept.last_index() > applied)?;
        let (received, records) = (kept.received(), kept.header.record_count);
        let (done, total) = match &*lock(&self.offered) {
            Some((header, bytes)) if *header == kept.header && received.records < records => {
                (received.bytes, *bytes)
            }
            // A leader before version 0.3.0 sends no offer.
            _ => (received.records, records),
        };
        let percent = (done.saturating_mul(100) / total.max(1)).min(100);
        Some(SnapshotProgress { percent: u8::try_from(percent).ok()? })
    }

    /// Releases a snapshot that no request is using, if it is obsolete or its sender has given up.
    pub(crate) fn expire(&self, applied: u64) {
        self.discard_if(|kept| {
            let is_abandoned = self.clock.monotonic() > kept.received().at + RESUME_TIMEOUT;
            Arc::strong_count(kept) == 1 && (is_abandoned || kept.last_index() < applied)
        });
    }

    pub(crate) fn discard(&self) {
        self.discard_if(|_| true);
    }

    fn discard_if(&self, condition: impl FnOnce(&Arc<PartialSnapshot>) -> bool) {
        let discarded = lock(&self.kept).take_if(|kept| condition(kept));
        // Deleting a large file takes time, so the lock is released first.
        drop(discarded);
    }

    /// Runs a disk operation, and keeps the snapshot only if it succeeds.
    async fn write<R: AsyncRuntime, T: Send + 'static>(
        &self,
        partial: &Arc<PartialSnapshot>,
        operation: impl FnOnce(&PartialSnapshot) -> Result<T, ReceiveError> + Send + 'static,
    ) -> Result<T, ReceiveError> {
        let shared = partial.clone();
        let result = blocking::run::<R, _>(move || operation(&shared)).await;
        let result = result.unwrap_or_else(|error| Err(SnapshotError::Io(error).into()));
        *lock(&self.kept) = result.is_ok().then(|| partial.clone());
        result
    }
}

impl PartialSnapshot {
    fn push(&self, chunk: v1::SnapshotChunk) -> Result<(), ReceiveError> {
        let mut stage = lock(&self.stage);
        if chunk.number < self.received().chunks {
            return Ok(());
        }
        let Stage::Receiving(mut receiver) = std::mem::replace(&mut *stage, Stage::Failed) else {
            return Err(ReceiveError::Discarded);
        };
        let (records, bytes) = (chunk.records.len() as u64, chunk.encoded_len() as u64);
        receiver.push(chunk)?;
        *stage = Stage::Receiving(receiver);
        let mut received = lock(&self.received);
        received.chunks += 1;
        received.records += records;
        received.bytes += bytes;
        Ok(())
    }

    fn finish(&self) -> Result<SnapshotReader, ReceiveError> {
        let mut stage = lock(&self.stage);
        let reader = match std::mem::replace(&mut *stage, Stage::Failed) {
            Stage::Receiving(receiver) => receiver.finish()?,
            Stage::Stored(reader) => *reader,
            Stage::Failed => return Err(ReceiveError::Discarded),
        };
        *stage = Stage::Stored(Box::new(reader.clone()));
        Ok(reader)
    }

    fn received(&self) -> Received {
        *lock(&self.received)
    }

    fn last_index(&self) -> u64 {
        self.header.last_log_id.map_or(0, |id| id.index)
    }
}

/// Poisoning is harmless: a panic during a disk operation leaves [`Stage::Failed`].
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
