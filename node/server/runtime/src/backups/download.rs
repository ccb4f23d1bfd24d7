//! Produces a backup for a client, and keeps the connection busy until the backup is ready.
//!
//! An archive begins with the state's length, so the whole state is exported first. That takes
//! minutes for a large one, and clients and proxies close a connection that is silent for so long.

use std::io;
use std::time::Duration;

use bytes::Bytes;
use conclave_ports::{Elapsed, Ports};
use tokio::runtime::Handle;
use tokio::sync::{OwnedSemaphorePermit, mpsc};

use crate::backup::{BackupWriter, GZIP_EMPTY_BLOCK, GZIP_HEADER};

/// The next part of a backup, or `None` at its end.
type Piece = io::Result<Option<Bytes>>;

/// A backup that a blocking thread writes. That thread also deletes the exported state, which can
/// take seconds.
pub(super) struct Download {
    pieces: mpsc::Receiver<Piece>,
    ports: Ports,
    sent: Sent,
}

#[derive(Clone, Copy, PartialEq)]
enum Sent {
    Nothing,
    Header,
    Data,
}

impl Download {
    /// `permit` is held as long as the export uses the disk, even if the client has disconnected.
    pub(super) fn start(
        export: impl FnOnce() -> io::Result<BackupWriter> + Send + 'static,
        permit: OwnedSemaphorePermit,
        ports: Ports,
    ) -> Self {
        let (sender, pieces) = mpsc::channel(1);
        let timers = ports.clone();
        let send = move |piece| {
            let sent = Handle::current().block_on(timers.within(STALL_MAX, sender.send(piece)));
            let sent = sent.map_err(|Elapsed| io::ErrorKind::TimedOut)?;
            sent.map_err(|_| io::ErrorKind::BrokenPipe)
        };
        tokio::task::spawn_blocking(move || {
            let written = export().and_then(|mut writer| {
                while let Some(piece) = writer.next_piece()? {
                    send(Ok(Some(piece)))?;
                }
                Ok(None)
            });
            drop(permit);
            // This fails only if the client has disconnected or stalled.
            let _ = send(written);
        });
        Self { pieces, ports, sent: Sent::Nothing }
    }

    pub(super) async fn next(&mut self) -> Piece {
        let received = match self.sent {
            Sent::Data => Ok(self.pieces.recv().await),
            _ => self.ports.within(SILENCE_MAX, self.pieces.recv()).await,
        };
        let has_header = self.sent == Sent::Header;
        match received {
            Ok(Some(piece)) => {
                self.sent = Sent::Data;
                let skipped = if has_header { GZIP_HEADER.len() } else { 0 };
                Ok(piece?.map(|piece| piece.slice(skipped..)))
            }
            Ok(None) => Err(io::Error::other("the task that writes the backup has stopped")),
            Err(Elapsed) => {
                self.sent = Sent::Header;
                Ok(Some(if has_header { GZIP_EMPTY_BLOCK } else { GZIP_HEADER }.into()))
            }
        }
    }
}

/// An export that fails within this time gets an error status, and a later failure aborts the
/// response.
const SILENCE_MAX: Duration = Duration::from_secs(2);
/// A client that reads nothing for this long loses its export and its permit.
const STALL_MAX: Duration = Duration::from_secs(300);

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use tokio::sync::{Semaphore, oneshot};

    use super::*;
    use crate::backup::{BackupInfo, SpoolDir, testing};

    /// A download whose export succeeds once the sender is used, and fails if it is dropped.
    fn stalled(permits: &Arc<Semaphore>) -> (Download, oneshot::Sender<()>) {
        let (resume, resumed) = oneshot::channel();
        let export = move || {
            resumed.blocking_recv().map_err(io::Error::other)?;
            let info = BackupInfo {
                cluster_id: testing::CLUSTER,
                cluster_name: "test".into(),
                keyring_term: 1,
                now_ms: testing::NOW_MS,
            };
            let (key, dir) = (testing::key(testing::SEED), SpoolDir::temporary()?);
            BackupWriter::begin(&testing::state(300), info, key, dir).map_err(io::Error::other)
        };
        let permit = permits.clone().try_acquire_owned().unwrap();
        (Download::start(export, permit, conclave_system::ports()), resume)
    }

    #[tokio::test(start_paused = true)]
    async fn the_bytes_sent_during_a_slow_export_are_part_of_a_valid_backup() {
        let (mut download, resume) = stalled(&Arc::new(Semaphore::new(1)));
        let mut backup = Vec::new();
        while backup.len() <= GZIP_HEADER.len() {
            // A paused clock does not advance by itself while the export's thread runs. Timers round
            // up to a millisecond.
            let silence = tokio::time::advance(SILENCE_MAX + Duration::from_millis(1));
            let (piece, ()) = futures::join!(download.next(), silence);
            backup.extend(piece.unwrap().unwrap());
        }
        resume.send(()).unwrap();
        while let Some(piece) = download.next().await.unwrap() {
            backup.extend(piece);
        }
        assert_eq!(testing::check(&backup).unwrap().manifest.index, 301);
    }

    #[tokio::test]
    async fn a_late_failure_does_not_look_like_the_end() {
        let (mut download, resume) = stalled(&Arc::new(Semaphore::new(1)));
        assert_eq!(download.next().await.unwrap().unwrap(), GZIP_HEADER);
        drop(resume);
        while let Ok(piece) = download.next().await {
            assert_eq!(piece.unwrap(), GZIP_EMPTY_BLOCK);
        }
    }

    #[tokio::test]
    async fn an_abandoned_export_keeps_its_permit_until_it_ends() {
        let permits = Arc::new(Semaphore::new(1));
        let (download, resume) = stalled(&permits);
        drop(download);
        assert_eq!(permits.available_permits(), 0);
        resume.send(()).unwrap();
        drop(permits.acquire().await.unwrap());
    }
}
