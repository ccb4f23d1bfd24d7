//! Builds, serves and imports snapshots.
//!
//! openraft learns of a snapshot only after it has been written, synced and read back, by
//! [`SnapshotStore::save`] or at the end of a transfer. The log is purged only behind such a
//! snapshot.

use std::io;
use std::marker::PhantomData;
use std::sync::Weak;
use std::time::Duration;

use conclave_proto::v1;
use conclave_proto::v1::snapshot_part::Part;
use conclave_store::snapshot::{Newest, SnapshotError, SnapshotReader, SnapshotStore};
use conclave_store::state::{Export, State, StateError};
use futures::StreamExt;
use openraft::{AsyncRuntime, RaftSnapshotBuilder};
use tokio::sync::OwnedSemaphorePermit;

use crate::blocking;
use crate::convert::decode;
use crate::types::{CommittedLeader, Membership, TypeConfig};
use crate::{PeerError, SnapshotParts};

/// openraft's snapshot type: the metadata and a handle to the file.
pub(crate) type Snapshot = openraft::Snapshot<CommittedLeader, Membership, StoredSnapshot>;

/// A handle to a snapshot on disk.
pub(crate) struct StoredSnapshot(pub(crate) SnapshotReader);

impl StoredSnapshot {
    pub(crate) fn into_snapshot(reader: SnapshotReader) -> io::Result<Snapshot> {
        let meta = decode::snapshot_meta(reader.header()).map_err(io::Error::other)?;
        Ok(Snapshot { meta, snapshot: StoredSnapshot(reader) })
    }
}

/// The newest snapshot, which [`crate::compaction`] may not have verified yet. It must not be
/// imported.
pub(crate) async fn current<R: AsyncRuntime>(
    snapshots: &SnapshotStore,
    state: &State,
) -> io::Result<Newest> {
    if let Some(reader) = snapshots.unverified_behind(state) {
        return Ok(Newest::Snapshot(reader));
    }
    let snapshots = snapshots.clone();
    blocking::run::<R, _>(move || snapshots.newest()).await?.map_err(io::Error::other)
}

/// Streams a snapshot to a peer that requested it. `permit` is held until the stream ends.
pub(crate) fn served_parts(
    node_id: u64,
    reader: SnapshotReader,
    store: SnapshotStore,
    permit: OwnedSemaphorePermit,
) -> SnapshotParts {
    let header = Some(reader.header().clone());
    // A starting node ignores the `vote` and `recovery` fields, so they stay unset.
    let start = v1::SnapshotStart { from: node_id, header, ..v1::SnapshotStart::default() };
    let chunks = futures::stream::unfold(Some((reader, store, permit)), move |rest| async move {
        let (mut reader, store, permit) = rest?;
        match reader.next_chunk() {
            Ok(chunk) => {
                let part = v1::SnapshotPart { part: Some(Part::Chunk(chunk?)) };
                Some((Ok(part), Some((reader, store, permit))))
            }
            Err(error) => {
                // Have the store verify its files again, so that the next request gets a sound one.
                store.distrust();
                Some((Err(PeerError::Refused { node_id, reason: error.to_string() }), None))
            }
        }
    });
    let start = v1::SnapshotPart { part: Some(Part::Start(Box::new(start))) };
    futures::stream::iter([Ok(start)]).chain(chunks).boxed()
}

/// Reads the next chunk on the blocking pool, and returns it with the reader. `None` at the end.
pub(crate) async fn read_chunk<R: AsyncRuntime>(
    mut reader: SnapshotReader,
) -> Result<Option<(v1::SnapshotChunk, SnapshotReader)>, SnapshotError> {
    let reading = move || reader.next_chunk().map(|chunk| chunk.map(|chunk| (chunk, reader)));
    blocking::run::<R, _>(reading).await?
}

/// Builds a snapshot from a point-in-time view of the state, while entries continue to be applied.
pub(crate) struct SnapshotBuilder<R> {
    export: Option<Result<Export, StateError>>,
    state: State,
    snapshots: SnapshotStore,
    cluster_id: Vec<u8>,
    alive: Weak<()>,
    runtime: PhantomData<fn() -> R>,
}

impl<R> SnapshotBuilder<R> {
    /// Captures the current state. `alive` expires when the node stops.
    pub(crate) fn new(
        state: &State,
        snapshots: SnapshotStore,
        cluster_id: Vec<u8>,
        alive: Weak<()>,
    ) -> Self {
        let export = Some(state.export());
        Self { export, state: state.clone(), snapshots, cluster_id, alive, runtime: PhantomData }
    }
}

impl<R: AsyncRuntime> RaftSnapshotBuilder<TypeConfig<R>> for SnapshotBuilder<R> {
    type SnapshotData = StoredSnapshot;

    /// Builds the snapshot, and retries while the disk is full or a backup is being restored,
    /// because an error would stop Raft. Each attempt fills up a nearly full disk, so the retries
    /// back off.
    async fn build_snapshot(&mut self) -> io::Result<Snapshot> {
        let mut intervals = 1;
        loop {
            let export = self.export.take().unwrap_or_else(|| self.state.export());
            let export = match export {
                Err(StateError::Restoring) => {
                    back_off::<R>(1, &self.alive).await?;
                    continue;
                }
                export => export.map_err(io::Error::other)?,
            };
            let (snapshots, cluster_id) = (self.snapshots.clone(), self.cluster_id.clone());
            match blocking::run::<R, _>(move || store(&snapshots, export, &cluster_id)).await? {
                Ok(reader) => return StoredSnapshot::into_snapshot(reader),
                Err(error) if is_transient(&error) => {
                    tracing::warn!(%error, "restarting the snapshot");
                    back_off::<R>(intervals, &self.alive).await?;
                    intervals = RETRY_INTERVALS_MAX.min(2 * intervals);
                }
                Err(error) => return Err(into_io(error)),
            }
        }
    }
}

/// Sleeps for `intervals` retry intervals. Fails if the node stops meanwhile, because the builder's
/// handle to the state would keep a restart from opening its files.
async fn back_off<R: AsyncRuntime>(intervals: u32, alive: &Weak<()>) -> io::Result<()> {
    for _ in 0..intervals {
        R::sleep(RETRY_INTERVAL).await;
        if alive.strong_count() == 0 {
            return Err(io::Error::other("the node stopped before the snapshot was built"));
        }
    }
    Ok(())
}

/// Whether a retry can succeed: the disk was full, or the state was replaced while it was being
/// copied.
fn is_transient(error: &SnapshotError) -> bool {
    use io::ErrorKind::{QuotaExceeded, StorageFull};
    match error {
        SnapshotError::Io(error) => matches!(error.kind(), StorageFull | QuotaExceeded),
        SnapshotError::State(error) => {
            matches!(error, StateError::ViewExpired | StateError::Restoring)
        }
        _ => false,
    }
}

/// Converts to an I/O error, preserving the `ErrorKind` of a disk error.
fn into_io(error: SnapshotError) -> io::Error {
    match error {
        SnapshotError::Io(error) => error,
        other => io::Error::other(other),
    }
}

/// The initial delay between attempts to build a snapshot.
const RETRY_INTERVAL: Duration = Duration::from_millis(500);
/// The maximum backoff in retry intervals, which is 30 seconds.
const RETRY_INTERVALS_MAX: u32 = 60;

/// Stores a point-in-time copy of the state as a snapshot, and opens it.
pub(crate) fn save(
    snapshots: &SnapshotStore,
    export: Export,
    cluster_id: &[u8],
) -> io::Result<SnapshotReader> {
    store(snapshots, export, cluster_id).map_err(into_io)
}

fn store(
    snapshots: &SnapshotStore,
    export: Export,
    cluster_id: &[u8],
) -> Result<SnapshotReader, SnapshotError> {
    // Use the returned reader rather than the latest snapshot, which may be one from the leader
    // that is not installed yet.
    let reader = snapshots.save(export, cluster_id)?;
    let header = reader.header();
    let index = header.last_log_id.map_or(0, |id| id.index);
    metrics::counter!("conclave_snapshots_total").increment(1);
    metrics::gauge!("conclave_snapshot_last_index").set(index as f64);
    tracing::info!(index, records = header.record_count, "snapshot stored");
    Ok(reader)
}

/// Replaces the state with the contents of a stored snapshot.
pub(crate) fn import(state: &State, reader: SnapshotReader) -> io::Result<()> {
    let mut reader = reader.danger_unchecked();
    let header = reader.header().clone();
    let index = header.last_log_id.as_ref().map_or(0, |id| id.index);
    let mut import = state.import(header).map_err(io::Error::other)?;
    while let Some(chunk) = reader.next_chunk().map_err(io::Error::other)? {
        import.push(chunk).map_err(io::Error::other)?;
    }
    import.finish().map_err(io::Error::other)?;
    tracing::info!(index, "snapshot imported");
    Ok(())
}
