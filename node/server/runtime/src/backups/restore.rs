//! Receives an uploaded backup, verifies it, and restores it on the leader.

use std::fs::File;
use std::io::{self, Write as _};
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use conclave_barrier::Route;
use conclave_barrier::ledger::Ledger as _;
use conclave_core::internal::{Merged, safeguards, without_key_names};
use conclave_core::{Core, Error, ErrorCode, Request, Response, Rollback};
use conclave_gateway::SnapshotBytes;
use conclave_lost_writes::internal::repairs_running;
use conclave_proto::v1;
use futures::StreamExt as _;
use futures::stream;
use tonic::Status;

use super::plan::{Attempt, RestorePlan, RestoreRequest};
use super::replaced::ReplacedFile;
use super::{Backups, blocking, from_io};
use crate::backup::{BackupError, Verified, verify};
use crate::errors::{no_leader, outcome_unknown};
use crate::forwarding::wire::{decrypt_reply, decrypt_request, encrypt_reply, encrypt_request};
use crate::hand_over;
use crate::peer::ForwardError;
use crate::restore::{Records, Replacement, discard_staged, restore_with};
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
        let mut audit = self.authorize(running, core, request).await?;
        let restored = match RestoreRequest::new(core, audit.request(), force) {
            Err(error) => Err(error),
            Ok(request) if running.raft.status().is_leader => {
                self.restore_as_leader(running, core, &request, bytes).await
            }
            Ok(_) => self.forward_restore(running, core, audit.request(), bytes).await,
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
        let choices = RestoreRequest::new(core, &request, force);
        let mut audit = self.authorize(running, core, request).await?;
        let preview = async {
            let (request, _permit) = (&choices?, self.permits.restore()?);
            let backup = &self.receive(bytes).await?;
            let now_ms = cluster_time(running).await?;
            let attempt = Attempt { running, core, backup, request, is_preview: true, now_ms };
            Ok(self.plan_restore(&attempt).await?.response(0, running.state.applied().epoch))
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
            let choices =
                RestoreRequest::new(core, &request, request.path.ends_with(FORCE_SUFFIX))?;
            let mut audit = self.authorize(running, core, request).await?;
            let restored = self.restore_as_leader(running, core, &choices, bytes).await;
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
        core: &Arc<Core>,
        request: &RestoreRequest,
        bytes: SnapshotBytes,
    ) -> Result<Response, Error> {
        let (_permit, ports) = (self.permits.restore()?, &self.base.ports);
        let backup = self.receive(bytes).await?;
        // Each byte is stored three times: in the log, the staged state and the next snapshot.
        self.require_free_bytes(backup.manifest.state_bytes.saturating_mul(3))?;
        // No key or credential may be created or rotated between the plan, which adopts or lists the
        // later ones, and the steps after the commit.
        let outside_calls = hand_over::prepare(&self.base, Duration::MAX).await;
        let has_safeguards = safeguards::is_on(&mut core.kernel().transaction()).unwrap_or(false);
        let anchors = conclave_core::internal::SavedAnchors::read(core.barrier());
        let (mut plan, rollback, revision) = self.install(running, core, request, backup).await?;
        let (epoch, paused) = (running.state.applied().epoch, plan.pause.is_paused());
        let kept = plan.outcome.replaced_state.as_ref().map(|it| &it.path);
        tracing::warn!(revision, epoch, paused, kept, "a backup was restored");
        if let Some(rollback) = rollback {
            plan.warnings.extend(core.finish_rollback(rollback).await);
        }
        if has_safeguards && plan.is_own && plan.merged.is_none() {
            let kept = core.put_cluster_secret(safeguards::RECORD, &vec![1].into()).await;
            plan.warnings.extend(kept.err().map(|_| SAFEGUARDS_UNSURE.to_owned()));
        }
        if plan.seal.root_key_known && plan.merged.is_none() {
            let kept = async { anchors?.write(core.barrier()).await }.await;
            plan.warnings.extend(kept.err().map(|_| ANCHORS_UNSURE.to_owned()));
        }
        if request.force {
            self.migrator.approve_after_restore(running);
        }
        // The restore may have rolled back the data key's encryption count, so rotate the key. If
        // this leader cannot decrypt the restored keyring, it seals itself and rotates after the
        // next unseal.
        if let Err(error) = core.maintain().await {
            tracing::warn!(%error, "the data key has not been rotated after the restore yet");
        }
        drop(outside_calls);
        plan.warnings.extend(ReplacedFile::thin_out(&self.base.config.storage.path));
        if let Some((_, merged)) = plan.merged.take() {
            ports.spawn.spawn("audit of a restore", Box::pin(audit(Arc::downgrade(core), merged)));
            // The caller's next request may need a password that the repair is still checking.
            let deadline = ports.clock.monotonic() + REPAIR_WAIT_MAX;
            while !paused
                && ports.clock.monotonic() < deadline
                && repairs_running(core.kernel()).unwrap_or(false)
            {
                ports.clock.sleep(REPAIR_POLL).await;
            }
        }
        Ok(plan.response(revision, epoch))
    }

    /// Plans the restore and commits it, while no other write is acknowledged. Returns the plan, the
    /// steps that must follow, and the revision of the commit.
    async fn install(
        &self,
        running: &Running,
        core: &Core,
        request: &RestoreRequest,
        mut backup: Verified,
    ) -> Result<(RestorePlan, Option<Rollback>, u64), Error> {
        let (raft, ports) = (&running.raft, &self.base.ports);
        self.flush_history(core).await;
        let _commits = running.ledger.hold_commits(ports).await;
        if running.state.is_restoring() {
            discard_staged(raft, ports, backup.state.header()).await?;
        }
        let (term, now_ms) = (raft.status().term, cluster_time(running).await?);
        let attempt =
            Attempt { running, core, backup: &backup, request, is_preview: false, now_ms };
        let mut plan = self.plan_restore(&attempt).await?;
        tracing::warn!(
            index = backup.manifest.index, signed_by = %backup.signed_by, force = request.force,
            "a backup is being restored"
        );
        let mut rollback = None;
        if plan.is_own {
            let steps = core.prepare_rollback(plan.origin.stamped_ms).await;
            let has_keys = plan.merged.as_ref().is_some_and(|(_, it)| it.is_complete);
            rollback = Some(if has_keys { without_key_names(steps) } else { steps });
        }
        let (rows, state) = (plan.cluster_rows(running), &mut backup.state);
        let records = tokio::task::block_in_place(|| match &plan.merged {
            Some((copy, _)) => Ok(Records::of_merge(copy.finish(rows)?, state.header())),
            None => Records::of_backup(state, Replacement::new(rows)),
        })?;
        let revision = restore_with(raft, ports, ports.random(), records, Some(term)).await;
        if !revision.as_ref().is_err_and(|error| error.code != ErrorCode::OutcomeUnknown) {
            plan.retain_file(self.base.node_name());
        }
        Ok((plan, rollback, revision?))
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

/// Returns the cluster time, once this node has applied every acknowledged write.
async fn cluster_time(running: &Running) -> Result<u64, Error> {
    let point = running.ledger.read_barrier().await.map_err(|_| no_leader())?;
    Ok(point.leader_ms.max(running.state.time_and_epoch().0))
}

/// Audits the repairs of a merge, until the node is sealed.
async fn audit(core: Weak<Core>, mut merged: Merged) {
    while let Some(core) = core.upgrade()
        && merged.audit_next(&core).await
    {}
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

const ANCHORS_UNSURE: &str = "The audit anchors since the backup may be lost, so `audit verify` may \
    miss changes to the records of that time.";
/// Ends the API path of a forced restore.
const FORCE_SUFFIX: &str = "-force";
/// The size of one write to disk, or of one message to the leader.
const BATCH_BYTES: usize = 1 << 20;
/// How long the response waits for the repairs that need an external system.
const REPAIR_WAIT_MAX: Duration = Duration::from_secs(10);
const REPAIR_POLL: Duration = Duration::from_millis(50);
const SAFEGUARDS_UNSURE: &str = "The setting `safeguards` is the backup's, and may be off.";
