//! Downloads and restores snapshots as streams.

use std::io::{self, Read};

use bytes::Bytes;
use conclave_proto::v1::operator_client::OperatorClient;
use conclave_proto::v1::restore_snapshot_part::Part;
use conclave_proto::v1::{
    RestoreSnapshotPart, RestoreSnapshotStart, SaveSnapshotRequest, SnapshotBytes,
};
use tokio::sync::mpsc;
use tonic::Streaming;
use tonic::codegen::tokio_stream::wrappers::ReceiverStream;

use crate::cluster::Route;
use crate::error::Error;
use crate::operator::Operator;
use crate::retry::{Failure, Replay};
use crate::runtime;

/// A snapshot being downloaded. **It is incomplete until [`SnapshotDownload::next`] returns
/// `None`.**
pub struct SnapshotDownload {
    chunks: Streaming<SnapshotBytes>,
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
        match self.chunks.message().await {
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
        let chunks = client
            .send_read(|channel| {
                let request = client.request(SaveSnapshotRequest {});
                async move { OperatorClient::new(channel).save_snapshot(request).await }
            })
            .await?;
        Ok(SnapshotDownload { chunks })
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
                let messages = |file| parts(start, move |data| part(Part::Data(data)), file);
                let request = open().map(|file| client.request(messages(file)));
                async move {
                    let request = request.map_err(reopen_failed)?;
                    OperatorClient::new(channel).restore_snapshot(request).await
                }
            })
            .await?;
        Ok(Restored { revision: restored.revision, epoch: restored.epoch })
    }
}

/// Streams the messages of a restore. A read error ends the stream early, and the cluster then
/// rejects the incomplete snapshot.
pub(crate) fn parts<T: Send + 'static>(
    start: T,
    data: impl Fn(Bytes) -> T + Send + 'static,
    mut file: impl Read + Send + 'static,
) -> ReceiverStream<T> {
    let (sender, receiver) = mpsc::channel(PARTS_WAITING_MAX);
    runtime::spawn_blocking(move || {
        let mut next = Some(start);
        while let Some(message) = next {
            if sender.blocking_send(message).is_err() {
                return;
            }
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
    ReceiverStream::new(receiver)
}

pub(crate) fn reopen_failed(error: io::Error) -> tonic::Status {
    tonic::Status::invalid_argument(format!("cannot reopen the snapshot: {error}"))
}

pub(crate) fn unreadable(error: io::Error) -> Error {
    Error::Argument { message: format!("cannot read the snapshot: {error}") }
}

const PART_BYTES: usize = 256 << 10;
const PARTS_WAITING_MAX: usize = 4;
