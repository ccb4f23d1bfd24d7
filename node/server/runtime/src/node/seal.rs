//! Unsealing with shares, and sealing.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use conclave_barrier::ledger::Ledger;
use conclave_barrier::{BackupSeal, Barrier, BarrierError, RootKey, SealRecord};
use conclave_core::{Core, CoreParts, Error, ErrorCode};
use conclave_gateway::NodeStatus;
use conclave_raft::Readiness;
use conclave_seal::{SealError, is_automatic};
use conclave_store::identity::IdentityError;
use conclave_store::snapshot::SnapshotReader;
use conclave_store::state::row_record_key;
use serde_json::json;
use zeroize::Zeroizing;

use super::ceremony_log::status_fields;
use super::phase::{Phase, halted, not_initialized, starting};
use super::seal_migration::Consent;
use super::{Node, Running};

impl Node {
    /// Takes one share; opens the barrier once enough are there.
    ///
    /// What an API enabled is not known before the barrier is open: both records are in the logs that
    /// the configuration names.
    pub(super) async fn take_share(
        &self,
        share: Zeroizing<Vec<u8>>,
        reset: bool,
        migrate: bool,
    ) -> Result<NodeStatus, Error> {
        let fields = if migrate { json!({"migrate": true}) } else { json!({"reset": reset}) };
        let trail = self.begin_ceremony("sys/unseal", fields).await?;
        let taken = self.take_logged_share(share, reset, migrate).await;
        trail.end(taken.as_ref().map(status_fields)).await;
        taken
    }

    async fn take_logged_share(
        &self,
        share: Zeroizing<Vec<u8>>,
        reset: bool,
        migrate: bool,
    ) -> Result<NodeStatus, Error> {
        self.greeted().await;
        self.catch_up_with_the_seal().await;
        let _one = self.transition.lock().await;
        let (running, core) = match self.phase() {
            Phase::Alone => return self.answer_with(share, reset).await,
            Phase::Greeting(_) => return Err(starting()),
            Phase::Out(outside) => return Err(outside.refusal()),
            Phase::Halted(_) => return Err(halted()),
            Phase::Unsealed(running, core) => (running, Some(core)),
            Phase::Sealed(running) => (running, None),
        };
        if reset {
            self.ceremony().reset();
            return Ok(self.node_status());
        }
        let record = self.seal_record(&running)?;
        let for_shares = match &core {
            None => self.seal.unmask(record.clone()).await.map_err(seal_unavailable)?,
            Some(core) if migrate && self.is_migrating(&record) => unmasked_record(core)?,
            Some(_) => return Ok(self.node_status()),
        };
        self.require_same_intent(migrate)?;
        let root_key = self.ceremony().give(&for_shares, share).map_err(from_seal_error)?;
        let Some(root_key) = root_key else { return Ok(self.node_status()) };
        self.migrations().consent =
            Some(if migrate { Consent::Migration } else { Consent::StaticKey });
        self.migrations().check_now();
        if core.is_none() {
            self.open_barrier(&running, root_key)?;
            self.identities.set_sealed_on_purpose(false).map_err(from_disk_error)?;
        }
        Ok(self.node_status())
    }

    /// A migration needs the approval of every share holder who takes part.
    fn require_same_intent(&self, migrate: bool) -> Result<(), Error> {
        let has_begun = self.ceremony().progress().given > 0;
        let mut migrations = self.migrations();
        if has_begun && migrations.attempt_migrates != migrate {
            return Err(Error::invalid(
                "'migrate' must be the same for all shares; reset the attempt to change it",
            ));
        }
        migrations.attempt_migrates = migrate;
        Ok(())
    }

    /// Seals this node and keeps it sealed, across restarts too, until somebody unseals it.
    pub(super) async fn seal_on_purpose(&self) -> Result<(), Error> {
        let _one = self.transition.lock().await;
        // A node that waits for space is to come back sealed.
        *self.kept_root_key() = None;
        let Phase::Unsealed(running, core) = self.phase() else { return Ok(()) };
        self.identities.set_sealed_on_purpose(true).map_err(from_disk_error)?;
        self.auto_unseal().sealed_since_start = true;
        if running.raft.status().is_leader
            && let Err(error) = running.raft.transfer_leadership().await
        {
            tracing::warn!(%error, "leadership was not transferred; this node remains the leader while sealed");
        }
        drop(core);
        self.seal_now(running, "requested by an operator");
        Ok(())
    }

    /// Drops every key. The caller holds the transition lock.
    pub(super) fn seal_now(&self, running: Arc<Running>, why: &str) {
        running.raft.set_readiness(Readiness::Sealed);
        self.set_phase(Phase::Sealed(running));
        self.ceremony().reset();
        self.forget_attempts();
        self.migrations().reset();
        self.auto_unseal().failure.clear();
        tracing::warn!(why, "this node is sealed");
    }

    /// Why the restore of this state would seal every node, if it would.
    pub(super) async fn restore_would_seal(
        &self,
        running: &Running,
        core: &Core,
        state: &SnapshotReader,
    ) -> Result<Option<String>, Error> {
        let keys = BackupSeal::rows().map(|key| row_record_key(&key.segments, key.flat));
        let found = tokio::task::block_in_place(|| state.find_values(&keys));
        let mut found = found.map_err(|error| Error::internal(error.to_string()))?;
        let values: [Bytes; 2] = keys.map(|key| found.remove(&key).unwrap_or_default());
        let backup = core.barrier().backup_seal(values).map_err(from_barrier)?;
        let current = self.seal_record(running)?;
        let is_unattended = self.seal.is_automatic() && is_automatic(&current);
        let failed = |error| format!("the configured seals do not open it ({error})");
        Ok(match self.seal.unseal(&backup.record).await {
            Ok(Some(_)) => None,
            // The seal is unavailable with or without the restore, and the nodes stay unsealed.
            Err(_) if backup.root_key_known && self.seal.unseal(&current).await.is_err() => None,
            Err(error) => Some(failed(error)),
            Ok(None) if !backup.root_key_known => {
                Some("it is encrypted with a root key that the nodes do not hold".to_owned())
            }
            Ok(None) if is_unattended => Some("its seal needs key shares".to_owned()),
            Ok(None) => self.seal.unmask(backup.record).await.err().map(failed),
        })
    }

    /// Opens the barrier and the core and begins to serve. The caller holds the transition lock.
    pub(super) fn open_barrier(
        &self,
        running: &Arc<Running>,
        root_key: RootKey,
    ) -> Result<(), Error> {
        let ledger: Arc<dyn Ledger> = running.ledger.clone();
        let barrier = Barrier::open(ledger, self.ports.clone(), root_key).map_err(from_barrier)?;
        self.serve_with(running, Arc::new(barrier))
    }

    /// Begins to serve with an open barrier.
    pub(super) fn serve_with(
        &self,
        running: &Arc<Running>,
        barrier: Arc<Barrier>,
    ) -> Result<(), Error> {
        let parts = CoreParts {
            barrier,
            engines: self.engines(),
            operator: self.me(),
            audit_places: self.audit.clone(),
            ports: self.ports.clone(),
            workers: Arc::new(self.workers.clone()),
        };
        let core = Core::open_with(parts, self.config.settings.clone())?;
        self.follow_authority(running, &core);
        self.delay_promotions(running);
        self.set_phase(Phase::Unsealed(running.clone(), Arc::new(core)));
        self.tell_readiness(running);
        // Their work is done, however the node was unsealed.
        self.ceremony().reset();
        *self.unseal_key() = None;
        *self.kept_root_key() = None;
        tracing::info!("this node is unsealed");
        Ok(())
    }

    /// Says what an unsealed node can do. The caller holds the transition lock.
    pub(super) fn tell_readiness(&self, running: &Running) {
        let full = self.has_no_space();
        self.told_full.store(full, Ordering::Release);
        let readiness = if full { Readiness::Full } else { Readiness::Ready };
        running.raft.set_readiness(readiness);
    }

    /// Whether the disk of the data takes nothing, or for a while no audit log that must: then another node
    /// had better lead.
    pub(super) fn has_no_space(&self) -> bool {
        let audit_blocks = |core: &Core| {
            core.audit_blocked_for().is_some_and(|blocked| blocked >= AUDIT_BLOCKED_MAX)
        };
        self.space.is_full()
            || matches!(self.phase(), Phase::Unsealed(_, core) if audit_blocks(&core))
    }

    /// The seal record as this node has it.
    pub(super) fn seal_record(&self, running: &Running) -> Result<SealRecord, Error> {
        let view = running.ledger.view();
        conclave_barrier::seal_record(view.as_ref()).map_err(from_barrier)?.ok_or_else(|| {
            Error::new(
                ErrorCode::Unavailable,
                "this node has not received the cluster's state yet; try again once it has caught up",
            )
        })
    }

    pub(super) fn ceremony(&self) -> std::sync::MutexGuard<'_, conclave_seal::Ceremony> {
        self.ceremony.lock().expect("no code panics while it holds the ceremony")
    }
}

/// The seal record of an unsealed node, in the form that shares decrypt.
pub(super) fn unmasked_record(core: &Core) -> Result<SealRecord, Error> {
    let (record, root_key) = core.barrier().current_seal().map_err(from_barrier)?;
    Ok(conclave_seal::unmasked(record, &root_key))
}

pub(super) fn seal_unavailable(error: SealError) -> Error {
    Error::new(ErrorCode::Unavailable, error.to_string())
}

pub(super) fn from_barrier(error: BarrierError) -> Error {
    match error {
        BarrierError::WrongKey => Error::invalid(
            "the key does not unseal this cluster; check that the shares belong to it",
        ),
        BarrierError::NotInitialized => not_initialized(),
        BarrierError::AlreadyInitialized => Error::invalid("Vault is already initialized"),
        other => Error::internal(other.to_string()),
    }
}

pub(super) fn from_seal_error(error: SealError) -> Error {
    match error {
        SealError::Invalid(_) | SealError::WrongShares => Error::invalid(error.to_string()),
        SealError::Provider(detail) => Error::internal(detail),
    }
}

pub(super) fn from_disk_error(error: IdentityError) -> Error {
    Error::internal(format!("the data directory cannot be written: {error}"))
}

/// How long a leader's audit log may refuse requests before another node is to lead.
const AUDIT_BLOCKED_MAX: Duration = Duration::from_secs(2);
