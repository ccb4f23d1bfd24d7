//! Receives an uploaded backup, verifies it, and restores it on the leader.

use std::fs::File;
use std::io::{self, Write as _};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use conclave_barrier::Route;
use conclave_core::{Core, Error, ErrorCode, Request, Response};
use conclave_gateway::SnapshotBytes;
use conclave_proto::v1;
use futures::StreamExt as _;
use futures::stream;
use tonic::Status;

use super::plan::RestoreOptions;
use super::{Backups, blocking, from_io};
use crate::backup::{BackupError, Verified, verify};
use crate::errors::{no_leader, outcome_unknown};
use crate::forwarding::wire::{decrypt_reply, decrypt_request, encrypt_reply, encrypt_request};
use crate::hand_over;
use crate::peer::ForwardError;
use crate::restore::restore_with;
use crate::running::Running;

impl Backups {
    /// Restores a client's backup. A follower streams it to the leader.
    pub(crate) async fn restore(
        &self,
        request: Request,
        force: bool,
        bytes: SnapshotBytes,
    ) -> Result<Response, Error> {
        let phase = self.base.phase();
        let (running, core) = phase.serving()?;
        let options = RestoreOptions::new(&request, force);
        let mut audit = self.authorize(running, core, request).await?;
        let restored = if running.raft.status().is_leader {
            self.restore_as_leader(running, core, options, bytes).await
        } else {
            self.forward_restore(running, core, audit.request(), bytes).await
        };
        audit.finish(restored).await
    }

    /// Verifies a backup on this node, and reports what restoring it would do.
    pub(crate) async fn preview(
        &self,
        request: Request,
        force: bool,
        bytes: SnapshotBytes,
    ) -> Result<Response, Error> {
        let phase = self.base.phase();
        let (running, core) = phase.serving()?;
        let options = RestoreOptions::new(&request, force);
        let mut audit = self.authorize(running, core, request).await?;
        let preview = async {
            let _permit = self.permits.restore()?;
            let backup = self.receive(bytes).await?;
            let plan = self.plan_restore(running, core, &backup, options).await?;
            Ok(plan.into_response(0, running.state.applied().epoch))
        };
        audit.finish(preview.await).await
    }

    /// Restores a backup that a member has forwarded to this node as the leader.
    ///
    /// # Errors
    /// As [`crate::forwarding::Forwarder::serve_forwarded`].
    pub(crate) async fn serve_forwarded(
        &self,
        request: v1::ForwardRequest,
        bytes: SnapshotBytes,
    ) -> Result<v1::ForwardReply, Status> {
        let phase = self.base.phase();
        let (running, core) =
            phase.serving().map_err(|error| Status::unavailable(error.to_string()))?;
        let cipher = core.barrier().peer_cipher();
        let route = Route { from: request.from, to: running.node_id };
        let (request, id) = decrypt_request(cipher, route, &request.sealed)
            .map_err(|error| Status::permission_denied(error.to_string()))?;
        let served = async {
            let mut request = request?;
            request.forwarded_from = running.member_name(route.from);
            let options = RestoreOptions::new(&request, request.path.ends_with(FORCE_SUFFIX));
            let mut audit = self.authorize(running, core, request).await?;
            let restored = self.restore_as_leader(running, core, options, bytes).await;
            audit.finish(restored).await
        };
        encrypt_reply(cipher, route.back(), id, served.await)
            .map_err(|error| Status::internal(error.to_string()))
    }

    async fn forward_restore(
        &self,
        running: &Running,
        core: &Core,
        request: &Request,
        bytes: SnapshotBytes,
    ) -> Result<Response, Error> {
        let leader = running.remote_leader().ok_or_else(no_leader)?;
        let cipher = core.barrier().peer_cipher();
        let route = Route { from: running.node_id, to: leader.node_id };
        let (message, id) = encrypt_request(cipher, route, request)?;
        // An interrupted upload ends the stream early, and fails verification on the leader.
        let bytes = bytes.take_while(|part| std::future::ready(part.is_ok()));
        let bytes = bytes.filter_map(|part| std::future::ready(part.ok()));
        let pieces = bytes.flat_map(|part| stream::iter(split(part))).boxed();
        match self.transport.restore(&leader, message, pieces).await {
            Ok(reply) => decrypt_reply(cipher, route.back(), id, &reply),
            Err(
                error @ (ForwardError::NotSent { .. }
                | ForwardError::Refused { .. }
                | ForwardError::Stranger { .. }),
            ) => {
                tracing::debug!(%error, "a restore was not forwarded");
                Err(no_leader())
            }
            Err(error @ ForwardError::Lost { .. }) => {
                tracing::debug!(%error, "a forwarded restore got no response");
                Err(outcome_unknown())
            }
        }
    }

    /// Receives and verifies the whole backup before it proposes anything.
    async fn restore_as_leader(
        &self,
        running: &Running,
        core: &Core,
        options: RestoreOptions,
        bytes: SnapshotBytes,
    ) -> Result<Response, Error> {
        let _permit = self.permits.restore()?;
        let backup = self.receive(bytes).await?;
        // No key or credential may be created or rotated between the plan, which lists the discarded
        // ones, and the reservation of their names.
        let _hold = hand_over::prepare(&self.base, Duration::MAX).await;
        let mut plan = self.plan_restore(running, core, &backup, options).await?;
        let (force, ports) = (options.force, &self.base.ports);
        // Each byte is stored three times: in the log, the staged state and the next snapshot.
        self.require_free_bytes(backup.manifest.state_bytes.saturating_mul(3))?;
        tracing::warn!(
            index = backup.manifest.index, signed_by = %backup.signed_by, force,
            "a backup is being restored"
        );
        let (mut state, id, pause) = (backup.state, ports.random(), Some(plan.replacement()));
        let backup_ms = state.header().stamped_ms;
        let rollback =
            if plan.is_own { Some(core.prepare_rollback(backup_ms).await) } else { None };
        let revision = restore_with(&running.raft, ports, id, &mut state, pause).await?;
        let epoch = running.state.applied().epoch;
        let (paused, undone) = (plan.pause.is_paused(), plan.undone.count());
        tracing::warn!(revision, epoch, paused, undone, "a backup was restored");
        if let Some(rollback) = rollback {
            plan.warnings.extend(core.finish_rollback(rollback).await);
        }
        if force {
            self.migrator.approve_after_restore(running);
        }
        // The restore rolled back the data key's encryption count, so rotate the key. If this
        // leader cannot decrypt the restored keyring, it seals itself and rotates after the next
        // unseal.
        if let Err(error) = core.maintain().await {
            tracing::warn!(%error, "the data key has not been rotated after the restore yet");
        }
        Ok(plan.into_response(revision, epoch))
    }

    /// Writes the upload to the spool directory and verifies it.
    async fn receive(&self, mut bytes: SnapshotBytes) -> Result<Verified, Error> {
        let dir = self.spool.make_dir().map_err(from_io)?;
        let path = dir.path().join("backup.tar.gz");
        let (mut file, path) = blocking(move || File::create_new(&path).map(|file| (file, path)))
            .await
            .map_err(from_io)?;
        let mut batch = BytesMut::new();
        loop {
            let part = bytes.next().await.transpose().map_err(from_upload)?;
            let ended = part.is_none();
            batch.extend_from_slice(&part.unwrap_or_default());
            if batch.len() >= BATCH_BYTES || ended {
                self.require_free_bytes(batch.len() as u64)?;
                let full = std::mem::take(&mut batch);
                let written = blocking(move || file.write_all(&full).map(|()| file));
                file = written.await.map_err(from_io)?;
            }
            if ended {
                break;
            }
        }
        let verified = blocking(move || {
            Ok(File::open(path).map_err(BackupError::from).and_then(|file| verify(file, dir)))
        });
        verified.await.map_err(from_io)?.map_err(from_backup)
    }
}

/// Splits `part` into pieces that each fit into a peer message.
fn split(mut part: Bytes) -> Vec<Bytes> {
    let mut pieces = Vec::with_capacity(1);
    while part.len() > BATCH_BYTES {
        pieces.push(part.split_to(BATCH_BYTES));
    }
    pieces.push(part);
    pieces
}

fn from_backup(error: BackupError) -> Error {
    match error {
        BackupError::Io(error) => from_io(error),
        other => Error::invalid(format!("the backup was refused and nothing changed: {other}")),
    }
}

fn from_upload(error: io::Error) -> Error {
    let code = match error.kind() {
        io::ErrorKind::FileTooLarge => ErrorCode::TooLarge,
        _ => ErrorCode::InvalidRequest,
    };
    Error::new(code, format!("the backup upload was incomplete and nothing changed: {error}"))
}

/// Ends the API path of a forced restore.
const FORCE_SUFFIX: &str = "-force";
/// The size of one write to disk, or of one message to the leader.
const BATCH_BYTES: usize = 1 << 20;
