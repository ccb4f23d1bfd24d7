//! Unsealing with key shares, and sealing. `auto.rs` unseals without an operator.

mod auto;
mod cut_off;

use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use conclave_barrier::internal::rekey_response;
use conclave_barrier::ledger::Ledger as _;
use conclave_barrier::{Barrier, RootKey, SealRecord};
use conclave_core::{Error, ErrorCode};
use conclave_raft::Readiness;
use conclave_seal::{Ceremony, Progress, Seals, Share};
use conclave_store::identity::IdentityStore;

use crate::base::{Base, Transition};
use crate::core_launcher::CoreLauncher;
use crate::errors::{from_barrier, from_identity, from_seal};
use crate::key_ceremonies::{Ceremonies, unmasked_record};
use crate::peer_unseal::PeerUnsealer;
use crate::phase::Phase;
use crate::running::Running;
use crate::seal_migration::SealMigrator;

/// Moves the node between [`Phase::Sealed`] and [`Phase::Unsealed`].
pub(crate) struct Unsealer {
    base: Arc<Base>,
    pub(crate) seals: Arc<Seals>,
    identities: IdentityStore,
    launcher: CoreLauncher,
    migrator: Arc<SealMigrator>,
    ceremonies: Arc<Ceremonies>,
    peers: Arc<PeerUnsealer>,
    /// The shares of the current unseal attempt.
    shares: Mutex<Ceremony>,
    /// The old shares of an attempt to fetch a rekey's kept response while the node is sealed.
    old_shares: Mutex<Vec<Share>>,
    auto: Mutex<auto::AutoUnseal>,
    /// A root key kept for the next auto-unseal; see [`Self::retain_root_key`].
    retained_key: Mutex<Option<RootKey>>,
}

impl Unsealer {
    pub(crate) fn new(
        base: &Arc<Base>,
        seals: &Arc<Seals>,
        identities: &IdentityStore,
        launcher: CoreLauncher,
        migrator: &Arc<SealMigrator>,
        ceremonies: &Arc<Ceremonies>,
        peers: &Arc<PeerUnsealer>,
    ) -> Arc<Self> {
        Arc::new(Self {
            base: base.clone(),
            seals: seals.clone(),
            identities: identities.clone(),
            launcher,
            migrator: migrator.clone(),
            ceremonies: ceremonies.clone(),
            peers: peers.clone(),
            shares: Mutex::new(Ceremony::new(base.ports.rng.clone())),
            old_shares: Mutex::default(),
            auto: Mutex::default(),
            retained_key: Mutex::default(),
        })
    }

    /// Waits until this node has the latest seal record, so that shares from before a rekey that it
    /// missed cannot unseal it. Times out without a quorum, when the node could serve no request
    /// anyway.
    pub(crate) async fn wait_for_seal_record(&self) {
        self.base.wait_for_handshake().await;
        if let Phase::Sealed(running) = self.base.phase() {
            let replayed = async {
                while running.is_replaying_seal_record() {
                    self.base.ports.clock.sleep(REPLAY_POLL).await;
                }
            };
            // After a timeout, the share is refused with the reason.
            let _ = self.base.ports.within(REPLAY_MAX, replayed).await;
            let caught_up = running.ledger.read_barrier();
            if self.base.ports.within(CATCH_UP_MAX, caught_up).await.is_err() {
                tracing::info!(
                    "accepting an unseal share without a quorum to confirm the seal configuration"
                );
            }
        }
    }

    /// Accepts one key share, and unseals the node once the threshold is reached. An unsealed node
    /// accepts shares only as approval of a seal migration.
    pub(crate) async fn submit_share(
        &self,
        transition: &Transition<'_>,
        share: Share,
        reset: bool,
        migrate: bool,
    ) -> Result<(), Error> {
        let (running, core) = match self.base.phase() {
            Phase::Unsealed(running, core) => (running, Some(core)),
            Phase::Sealed(running) => (running, None),
            not_running => return not_running.serving().map(drop),
        };
        if reset {
            self.reset_shares();
            return Ok(());
        }
        let record = running.seal_record()?;
        let record = match &core {
            None => self.unmask(record).await?,
            Some(core) if migrate && self.migrator.is_migrating(&record) => unmasked_record(core)?,
            Some(_) => return Ok(()),
        };
        self.migrator.check_intent(migrate, self.progress().given > 0)?;
        let added = self.add_share(&record, share).map_err(|mut error| {
            if matches!(rekey_response(&*running.ledger.view()), Ok(Some(_))) {
                error.message += LOST_RESPONSE_HINT;
            }
            error
        });
        let Some(root_key) = added? else { return Ok(()) };
        self.migrator.record_consent(migrate);
        if core.is_none() {
            self.unseal_with_key(transition, &running, root_key)?;
            self.identities.set_sealed_on_purpose(false).map_err(from_identity)?;
        }
        Ok(())
    }

    /// If the cluster needs both key shares and other seals, removes the seals' layer of encryption
    /// (the *mask*) from `record`, so that the shares can decrypt it. May call a KMS.
    pub(crate) async fn unmask(&self, record: SealRecord) -> Result<SealRecord, Error> {
        let unmasked = self.seals.unmask(record).await;
        unmasked.map_err(|error| Error::new(ErrorCode::Unavailable, error.to_string()))
    }

    /// Adds a share to the unseal attempt, and returns the root key once the threshold is reached.
    /// `record` must be decryptable by shares alone; see [`Self::unmask`].
    pub(crate) fn add_share(
        &self,
        record: &SealRecord,
        share: Share,
    ) -> Result<Option<RootKey>, Error> {
        let root_key = self.shares().submit(record, share).map_err(from_seal)?;
        Ok(root_key.inspect(|_| self.shares_used(record)))
    }

    /// Notes that a threshold of shares has decrypted `record`.
    pub(crate) fn shares_used(&self, record: &SealRecord) {
        self.ceremonies.kept.shares_used(record);
    }

    pub(crate) fn reset_shares(&self) {
        self.shares().reset();
        self.old_shares().clear();
    }

    pub(crate) fn old_shares(&self) -> MutexGuard<'_, Vec<Share>> {
        self.old_shares.lock().expect("no code panics while it holds this")
    }

    pub(crate) fn progress(&self) -> Progress {
        self.shares().progress()
    }

    /// Keeps a root key in memory for the next auto-unseal; `None` discards it. A node needs this
    /// while it waits for disk space, or has joined with the root key but not yet received the
    /// state.
    pub(crate) fn retain_root_key(&self, root_key: Option<RootKey>) {
        *self.retained_key() = root_key;
    }

    /// Lets a node that is not unsealed use this key, unless an operator sealed it. Returns whether
    /// the node is or will be unsealed.
    pub(crate) async fn offer_root_key(&self, root_key: RootKey) -> bool {
        let _transition = self.base.lock_transition().await;
        let may_unseal = !self.identities.sealed_on_purpose();
        if may_unseal && !self.base.phase().is_unsealed() {
            self.retain_root_key(Some(root_key));
        }
        may_unseal
    }

    /// Starts the core on an unsealed barrier, and discards the shares and keys that were held for
    /// unsealing.
    pub(crate) fn start_serving(
        &self,
        transition: &Transition<'_>,
        running: &Arc<Running>,
        barrier: Arc<Barrier>,
    ) -> Result<(), Error> {
        self.launcher.launch(transition, running, barrier)?;
        self.reset_shares();
        self.peers.discard_request_key();
        self.retain_root_key(None);
        tracing::info!("this node is unsealed");
        self.log_as_vault("post-unseal setup complete");
        self.log_as_vault("vault is unsealed");
        metrics::counter!("conclave_core_unseals_total").increment(1);
        Ok(())
    }

    /// Seals the node at an operator's request, and records on disk that it must stay sealed.
    pub(crate) async fn seal_on_request(&self) -> Result<(), Error> {
        let hold = crate::hand_over::prepare(&self.base, SEAL_WAIT_MAX).await;
        let transition = self.base.lock_transition().await;
        // A node that is halted for lack of disk space must not unseal itself when it resumes.
        self.retain_root_key(None);
        let Phase::Unsealed(running, core) = self.base.phase() else { return Ok(()) };
        self.identities.set_sealed_on_purpose(true).map_err(from_identity)?;
        self.auto().sealed_since_start = true;
        hold.iter().for_each(conclave_core::Hold::make_final);
        if running.raft.status().is_leader
            && let Err(error) = running.raft.transfer_leadership().await
        {
            tracing::warn!(%error, "leadership was not transferred; this node remains the leader while sealed");
        }
        drop(core);
        self.seal(&transition, running, "requested by an operator");
        Ok(())
    }

    /// Seals the node: drops the core, and any shares and keys held for an unseal, rekey, root
    /// token generation or seal migration.
    pub(crate) fn seal(&self, _: &Transition<'_>, running: Arc<Running>, why: &str) {
        running.raft.set_readiness(Readiness::Sealed);
        self.base.set_phase(Phase::Sealed(running));
        self.reset_shares();
        self.ceremonies.reset();
        self.migrator.reset();
        self.auto().failure.clear();
        tracing::warn!(why, "this node is sealed");
        self.log_as_vault("vault is sealed");
        metrics::counter!("conclave_core_seals_total").increment(1);
    }

    /// Logs a message that scripts and alert rules for Vault match, often with the prefix `core: `.
    fn log_as_vault(&self, message: &str) {
        if self.base.config.emulate_vault {
            tracing::info!(target: "conclave_core", "{message}");
        }
    }

    fn unseal_with_key(
        &self,
        transition: &Transition<'_>,
        running: &Arc<Running>,
        root_key: RootKey,
    ) -> Result<(), Error> {
        let barrier = Barrier::open(running.ledger.clone(), self.base.ports.clone(), root_key);
        self.start_serving(transition, running, Arc::new(barrier.map_err(from_barrier)?))
    }

    fn shares(&self) -> MutexGuard<'_, Ceremony> {
        self.shares.lock().expect("no code panics while it holds this")
    }

    fn retained_key(&self) -> MutexGuard<'_, Option<RootKey>> {
        self.retained_key.lock().expect("no code panics while it holds this")
    }
}

const LOST_RESPONSE_HINT: &str = "; if the response of the last rekey was lost, fetch it by \
    submitting the old shares to `conclave operator rekey -nonce=NONCE` again";
/// The time limit for catching up before a share is accepted. It is ample if there is a leader.
const CATCH_UP_MAX: Duration = Duration::from_secs(2);
/// Sealing may be an emergency, so it waits only this long for slow outside calls.
const SEAL_WAIT_MAX: Duration = Duration::from_secs(5);
/// The log is replayed after an election.
const REPLAY_MAX: Duration = Duration::from_secs(10);
const REPLAY_POLL: Duration = Duration::from_millis(50);
