//! Downloads and restores snapshots as streams.

use std::io::{self, Read};
use std::time::Duration;

use bytes::Bytes;
use conclave_proto::v1::operator_client::OperatorClient;
use conclave_proto::v1::restore_snapshot_part::Part;
use conclave_proto::v1::{
    RestoreSnapshotPart, RestoreSnapshotStart, SaveSnapshotRequest, SnapshotBytes,
};
use tokio::sync::{mpsc, watch};
use tonic::codegen::tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, Streaming};

use crate::cluster::Route;
use crate::error::Error;
use crate::operator::Operator;
use crate::retry::{Failure, Replay};
use crate::runtime;

/// A snapshot being downloaded. **It is incomplete until [`SnapshotDownload::next`] returns
/// `None`.**
pub struct SnapshotDownload {
    chunks: Streaming<SnapshotBytes>,
    stall_max: Duration,
}

/// The result of a restore.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Restored {
    /// The log index at which the snapshot took effect.
    pub revision: u64,
    /// The cluster's epoch after the restore.
    pub epoch: u64,
}

impl SnapshotDownload {
    /// Returns the next chunk, or `None` at the end of the snapshot.
    ///
    /// # Errors
    /// The download was interrupted; discard what was received.
    pub async fn next(&mut self) -> Result<Option<Bytes>, Error> {
        let message = runtime::within(self.stall_max, self.chunks.message()).await;
        match message.unwrap_or_else(|| Err(Status::unavailable(no_progress(self.stall_max)))) {
            Ok(chunk) => Ok(chunk.map(|chunk| chunk.data)),
            Err(status) => Err(match Failure::from(status) {
                Failure::Refused { code, message, data } => Error::Refused { code, message, data },
                Failure::NotSent { message }
                | Failure::Rejected { message }
                | Failure::Lost { message } => Error::Unreachable { attempts: 1, message },
            }),
        }
    }
}

impl Operator {
    /// Downloads a signed snapshot that contains every write acknowledged before the call.
    pub async fn save_snapshot(&self) -> Result<SnapshotDownload, Error> {
        let client = self.client.long_running();
        let stall_max = self.client.shared.timeouts.stall();
        let chunks = client.send_read(|channel| {
            let request = client.request(SaveSnapshotRequest {});
            async move { OperatorClient::new(channel).save_snapshot(request).await }
        });
        let chunks = runtime::within(stall_max, chunks)
            .await
            .ok_or_else(|| Error::Unreachable { attempts: 1, message: no_progress(stall_max) })??;
        Ok(SnapshotDownload { chunks, stall_max })
    }

    /// Replaces the cluster's data with a snapshot, which is fully verified first. `open` must
    /// return the snapshot from its start, and is called again for each retry. `force` accepts a
    /// snapshot of another cluster; all nodes are then sealed and need that cluster's keys, and the
    /// cluster is paused until [`Self::resume`].
    pub async fn restore_snapshot<R>(
        &self,
        force: bool,
        open: impl Fn() -> io::Result<R>,
    ) -> Result<Restored, Error>
    where
        R: Read + Send + 'static,
    {
        let client = self.client.long_running();
        // Open the file before sending anything, so that a missing file is a local error.
        open().map_err(unreadable)?;
        let restored = client
            .call(Route::Leader, Replay::Once, |channel| {
                let part = |part| RestoreSnapshotPart { part: Some(part) };
                let start = part(Part::Start(RestoreSnapshotStart { force }));
                let upload = open()
                    .map(|file| Upload::start(start, move |data| part(Part::Data(data)), file));
                let client = &client;
                async move {
                    let (upload, parts) = upload.map_err(reopen_failed)?;
                    let mut service = OperatorClient::new(channel);
                    upload.watch(self, service.restore_snapshot(client.request(parts))).await
                }
            })
            .await?;
        Ok(Restored { revision: restored.revision, epoch: restored.epoch })
    }
}

/// The progress of a restore's upload. The channel closes after the last part.
pub(crate) struct Upload(watch::Receiver<()>);

impl Upload {
    /// Streams the messages of a restore. A read error ends the stream early, and the cluster then
    /// rejects the incomplete snapshot.
    pub(crate) fn start<T: Send + 'static>(
        start: T,
        data: impl Fn(Bytes) -> T + Send + 'static,
        mut file: impl Read + Send + 'static,
    ) -> (Self, ReceiverStream<T>) {
        let (progress, watched) = watch::channel(());
        let (sender, receiver) = mpsc::channel(PARTS_WAITING_MAX);
        runtime::spawn_blocking(move || {
            let mut next = Some(start);
            while let Some(message) = next {
                if sender.blocking_send(message).is_err() {
                    return;
                }
                progress.send_replace(());
                let mut chunk = vec![0; PART_BYTES];
                next = match file.read(&mut chunk) {
                    Ok(0) | Err(_) => None,
                    Ok(read) => {
                        chunk.truncate(read);
                        Some(data(chunk.into()))
                    }
                };
            }
        });
        (Self(watched), ReceiverStream::new(receiver))
    }

    /// Waits for the response, unless the upload stalls.
    pub(crate) async fn watch<T>(
        mut self,
        operator: &Operator,
        response: impl Future<Output = Result<T, Status>>,
    ) -> Result<T, Status> {
        let stall_max = operator.client.shared.timeouts.stall();
        let stalled = async {
            while let Some(progress) = runtime::within(stall_max, self.0.changed()).await {
                progress.ok()?;
            }
            Some(Status::unavailable(no_progress(stall_max)))
        };
        tokio::select! {
            response = response => response,
            Some(error) = stalled => Err(error),
        }
    }
}

fn no_progress(limit: Duration) -> String {
    format!("the snapshot transfer made no progress for {} s", limit.as_secs())
}

pub(crate) fn reopen_failed(error: io::Error) -> Status {
    Status::invalid_argument(format!("cannot reopen the snapshot: {error}"))
}

pub(crate) fn unreadable(error: io::Error) -> Error {
    Error::Argument { message: format!("cannot read the snapshot: {error}") }
}

const PART_BYTES: usize = 256 << 10;
const PARTS_WAITING_MAX: usize = 4;
