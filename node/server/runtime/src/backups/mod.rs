//! Saves, previews and restores backups, on request or on a schedule.
//!
//! `conclave-backup` defines the file format, and [`crate::restore`] replicates a verified state.

mod audited_stream;
mod download;
mod findings;
mod merge;
mod plan;
mod proofs;
mod replaced;
mod restore;
mod room;
mod schedule;
mod scratch;
mod stored_status;

use std::io;
use std::sync::Arc;
use std::time::Duration;

use conclave_core::{Core, Error, ErrorCode, Request, Response};
use conclave_gateway::SnapshotBytes;
use conclave_seal::Seals;
use conclave_store::disk::Disk;
use conclave_store::snapshot::SnapshotError;
use conclave_store::state::StateError;
use futures::StreamExt as _;
use futures::stream;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, SemaphorePermit};

use crate::backup::{BackupError, BackupInfo, BackupKey, BackupWriter, Spool};
use crate::base::Base;
use crate::errors::{internal, no_space_for_backup};
use crate::forwarding::wait_for_leader;
use crate::peer::TonicTransport;
use crate::running::Running;
use crate::seal_migration::SealMigrator;
use audited_stream::AuditedStream;
use download::Download;

pub(crate) use proofs::Proofs;
pub(crate) use schedule::BackupScheduler;

/// Owns the spool directory, which holds backups' temporary files, and limits how many saves and
/// restores run at once.
pub(crate) struct Backups {
    base: Arc<Base>,
    disk: Arc<dyn Disk>,
    transport: Arc<TonicTransport>,
    seals: Arc<Seals>,
    migrator: Arc<SealMigrator>,
    spool: Spool,
    permits: Permits,
}

struct Permits {
    saves: Arc<Semaphore>,
    restores: Semaphore,
}

impl Backups {
    pub(crate) fn new(
        base: &Arc<Base>,
        disk: &Arc<dyn Disk>,
        transport: &Arc<TonicTransport>,
        seals: &Arc<Seals>,
        migrator: &Arc<SealMigrator>,
        spool: Spool,
    ) -> Arc<Self> {
        Arc::new(Self {
            base: base.clone(),
            disk: disk.clone(),
            transport: transport.clone(),
            seals: seals.clone(),
            migrator: migrator.clone(),
            spool,
            permits: Permits::new(),
        })
    }

    /// Streams a backup from this node. It includes every write acknowledged before the call.
    pub(crate) async fn save(&self, request: Request) -> Result<SnapshotBytes, Error> {
        let phase = self.base.phase();
        let (running, core) = phase.serving()?;
        let mut audit = self.authorize(running, core, request).await?;
        let revision = audit.revision();
        let begun = async {
            let permit = self.permits.save()?;
            self.flush_history(core).await;
            let export = self.prepare_export(running, core, Some(revision))?;
            let mut download = Download::start(export, permit, self.base.ports.clone());
            Ok((download.next().await.map_err(internal)?, download))
        };
        let (first, download) = match begun.await {
            Ok(begun) => begun,
            Err(error) => return Err(audit.fail(error).await),
        };
        let rest = stream::unfold(Some((download, audit)), |unfinished| async move {
            let (mut download, mut audit) = unfinished?;
            let error = match download.next().await {
                Ok(Some(piece)) => return Some((Ok(piece), Some((download, audit)))),
                // End of the archive: the download succeeds only if its completion is audited.
                Ok(None) => io::Error::other(audit.finish(Ok(Response::empty())).await.err()?),
                Err(error) => {
                    tracing::warn!(%error, "a backup failed during its download");
                    let logged = Error::new(ErrorCode::Unavailable, "the backup was interrupted");
                    let _ = audit.fail(logged).await;
                    error
                }
            };
            Some((Err(error), None))
        });
        Ok(stream::iter(first.map(Ok)).chain(rest).boxed())
    }

    /// Authorizes and audits a streaming request. It waits for a leader first, because a streamed
    /// body cannot be replayed for a retry.
    async fn authorize(
        &self,
        running: &Running,
        core: &Core,
        request: Request,
    ) -> Result<AuditedStream, Error> {
        let request = Arc::new(request);
        self.base.check_not_initializing()?;
        wait_for_leader(&self.base, running).await;
        let admitted = core.admit(&request).await?;
        Ok(AuditedStream::new(admitted, request, self.base.ports.clone()))
    }

    /// Brings the members' pending access history into this node's state. It is the only record of
    /// credentials that are not stored. A failure must not prevent a backup: its restore reports a gap.
    async fn flush_history(&self, core: &Core) {
        let ports = &self.base.ports;
        drop(ports.within(HISTORY_WAIT_MAX, core.kernel().operator.flush_history()).await);
        drop(ports.within(HISTORY_WAIT_MAX, core.barrier().ledger().read_barrier()).await);
    }

    /// Returns a blocking function that exports the applied state.
    ///
    /// For a client, which needs the state to have reached `revision`, it prefers a copy on disk: a
    /// slow client then keeps no old record versions alive. Otherwise it streams the state.
    fn prepare_export(
        &self,
        running: &Running,
        core: &Core,
        revision: Option<u64>,
    ) -> Result<impl FnOnce() -> io::Result<BackupWriter> + Send + use<>, Error> {
        let seed = core.cluster_secret(BACKUP_SEED)?;
        let key = || {
            let key = seed.as_deref().and_then(|seed| BackupKey::from_seed(seed));
            key.ok_or_else(|| Error::internal("the cluster has no backup signing key"))
        };
        let (copy_key, stream_key) = (key()?, key()?);
        let state = running.state.clone();
        debug_assert!(state.applied_id().map(|id| id.index) >= revision);
        let info = BackupInfo {
            cluster_id: running.cluster_id,
            cluster_name: running.seal_record()?.cluster_name,
            keyring_term: core.barrier().term(),
            now_ms: self.base.ports.clock.wall_ms(),
        };
        let room = revision.and_then(|_| self.require_free_bytes(state.engine_bytes()).ok());
        let dir = room.and_then(|()| self.spool.make_dir().ok());
        let is_framed = self.base.config.emulate_vault
            && core.kernel().operator.feature_level() >= FRAMED_LEVEL;
        Ok(move || {
            let writer = match dir
                .map(|dir| BackupWriter::begin(&state, info.clone(), copy_key, dir))
            {
                None | Some(Err(BackupError::Io(_) | BackupError::State(SnapshotError::Io(_)))) => {
                    BackupWriter::begin_streaming(&state, info, stream_key)
                }
                Some(copied) => copied,
            };
            let writer = writer.map_err(|error| match error {
                BackupError::State(SnapshotError::State(StateError::Restoring)) => {
                    io::Error::other(StateError::Restoring)
                }
                error => io::Error::other(error.to_string()),
            })?;
            Ok(if is_framed { writer.framed() } else { writer })
        })
    }

    fn require_free_bytes(&self, bytes: u64) -> Result<(), Error> {
        let free = self.disk.free_bytes().map_err(from_io)?;
        let needed = bytes.saturating_add(SPARE_BYTES);
        if free >= needed {
            return Ok(());
        }
        Err(no_space_for_backup(format!("at least {needed} bytes are needed, {free} are free")))
    }
}

impl Permits {
    fn new() -> Self {
        Self { saves: Arc::new(Semaphore::new(SAVES_MAX)), restores: Semaphore::new(1) }
    }

    /// Whether no download or restore has temporary files.
    fn are_unused(&self) -> bool {
        self.saves.available_permits() == SAVES_MAX && self.restores.available_permits() == 1
    }

    fn save(&self) -> Result<OwnedSemaphorePermit, Error> {
        self.saves.clone().try_acquire_owned().map_err(|_| {
            Error::new(ErrorCode::Busy, "too many backups are in progress on this node; try again")
        })
    }

    fn restore(&self) -> Result<SemaphorePermit<'_>, Error> {
        self.restores.try_acquire().map_err(|_| {
            Error::new(
                ErrorCode::Busy,
                "another restore is in progress; try again when it has finished",
            )
        })
    }
}

/// Runs file I/O off the async threads.
async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    tokio::task::spawn_blocking(work)
        .await
        .unwrap_or_else(|_| Err(io::Error::other("a task that reads or writes a backup panicked")))
}

fn from_io(error: io::Error) -> Error {
    match error.kind() {
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => {
            no_space_for_backup(error.to_string())
        }
        _ => Error::internal(format!("a backup cannot be read or written: {error}")),
    }
}

/// The name of the internal secret that holds the seed of the backup signing key.
pub(crate) const BACKUP_SEED: &str = "backup-seed";
/// How long an unresponsive member may delay a backup.
const HISTORY_WAIT_MAX: Duration = Duration::from_secs(2);
/// The feature level from which every member can restore a backup in format 2.
const FRAMED_LEVEL: u32 = 6;
/// The most concurrent backup downloads from one node.
const SAVES_MAX: usize = 4;
/// The space that a backup leaves free for the log.
const SPARE_BYTES: u64 = 64 << 20;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_concurrent_restore_is_refused_as_busy() {
        let permits = Permits::new();
        let first = permits.restore().expect("no restore is in progress");
        assert!(permits.restore().is_err_and(|error| error.code == ErrorCode::Busy));
        drop(first);
        assert!(permits.restore().is_ok());
    }
}
