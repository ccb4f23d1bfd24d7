//! Seal migration and seal key rotation: the leader re-wraps the root key for the configured seals.
//!
//! 1. Every unsealed node compares the *seal record*, which stores the wrapped copies of the root
//!    key, with its configured seals. If they differ, it prepares a [`Migration`].
//! 2. The new configuration may be a mistake, so it needs approval. Between two auto-unseal seals,
//!    it is enough that the old one is still configured. Otherwise operators approve by submitting
//!    key shares with `unseal -migrate`.
//! 3. The leader sends the members a *trial*: a test record that wraps a random key with the new
//!    seals. It waits until every running member has decrypted it, so a rolling restart never
//!    leaves a member that cannot unseal.
//! 4. One log entry replaces the seal record. Nothing is stored before, so a crash needs no
//!    recovery.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use conclave_barrier::{Recipient, RootKey, SealRecord};
use conclave_core::Error;
use conclave_seal::{SealError, SealKeys, Seals, is_automatic, share_recipient, unmasked};

use crate::base::Base;
use crate::phase::Phase;
use crate::running::Running;

/// Owns this node's part in migrations. [`crate::announce`] carries the trial to the members.
pub(crate) struct SealMigrator {
    base: Arc<Base>,
    seals: Arc<Seals>,
    state: Mutex<State>,
}

/// A prepared migration: the seal record to replace, and the keys of the new seals.
pub(crate) struct Migration {
    from: SealRecord,
    keys: SealKeys,
    /// The test record that members must decrypt first. Its `cluster_id` is random, and serves as
    /// its ID.
    pub(crate) trial: SealRecord,
}

/// What operators approved by submitting key shares: only a static key rotation, or (with
/// `migrate`) any seal migration. The approval is not tied to one seal record, because a restarted
/// node may verify the shares before it has applied the latest record.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Consent {
    StaticKey,
    Migration,
}

/// Why the configured seals may not unseal this node after a restart.
#[derive(Clone)]
pub(crate) enum SealFault {
    /// A key cannot be read, or a key service fails. Holds the error.
    Unusable(String),
    /// They work, but the seal record has others, and no migration is approved.
    Differs,
}

#[derive(Default)]
struct State {
    /// The result of the last comparison of the seal record with the configuration.
    fault: Option<SealFault>,
    prepared: Option<Arc<Migration>>,
    /// Identifies, by its wrapped root keys, the seal record whose replacement is approved.
    approved: Vec<Recipient>,
    /// The operators' approval. It is cleared once the seal record matches the configuration.
    consent: Option<Consent>,
    /// Whether the shares of the current unseal attempt were submitted with `migrate`.
    attempt_migrates: bool,
    /// The seal record that was last compared with the configuration, and when to compare it again.
    checked: Option<(SealRecord, Duration)>,
    received_trial: Option<SealRecord>,
    passed_trial: Option<[u8; 16]>,
    warning_due: Duration,
}

impl SealMigrator {
    pub(crate) fn new(base: &Arc<Base>, seals: &Arc<Seals>) -> Arc<Self> {
        Arc::new(Self { base: base.clone(), seals: seals.clone(), state: Mutex::default() })
    }

    /// Spawns the periodic task that decrypts the leader's test record, if any, and compares the
    /// seal record with the configuration.
    pub(crate) fn spawn(self: &Arc<Self>) {
        self.base.spawn_periodic("seal checks", self, POLL_INTERVAL, (), |this, ()| {
            Box::pin(async move {
                this.take_trial().await;
                this.check_seals().await;
            })
        });
    }

    /// Makes the periodic task compare the seal record with the configuration on its next run.
    pub(crate) fn check_soon(&self) {
        self.state().checked = None;
    }

    /// Discards the prepared migration and its keys, and forces a new check of the seals.
    pub(crate) fn reset(&self) {
        let mut state = self.state();
        (state.prepared, state.checked, state.fault) = (None, None, None);
    }

    /// What the last check of the seals found. Only an unsealed node checks them.
    pub(crate) fn fault(&self) -> Option<SealFault> {
        self.state().fault.clone()
    }

    /// Requires all shares of an unseal attempt to have the same `migrate` flag, so that everyone
    /// who submits one has approved the migration.
    pub(crate) fn check_intent(&self, migrate: bool, attempt_has_begun: bool) -> Result<(), Error> {
        let mut state = self.state();
        if attempt_has_begun && state.attempt_migrates != migrate {
            return Err(Error::invalid(
                "'migrate' must be the same for all shares; reset the attempt to change it",
            ));
        }
        state.attempt_migrates = migrate;
        Ok(())
    }

    /// Records the operators' approval, once a threshold of valid shares has been submitted.
    pub(crate) fn record_consent(&self, migrate: bool) {
        self.state().consent = Some(if migrate { Consent::Migration } else { Consent::StaticKey });
        self.check_soon();
    }

    /// Whether `sys/seal-status` reports a migration. Always false if only key shares are
    /// configured.
    pub(crate) fn reports_migration(&self, record: &SealRecord) -> bool {
        !self.seals.all().is_empty() && self.is_migrating(record)
    }

    /// Whether the seal record is known to differ from the configured seals.
    pub(crate) fn is_migrating(&self, record: &SealRecord) -> bool {
        !self.seals.has_layout_of(record)
            || self.state().prepared.as_ref().is_some_and(|one| one.from == *record)
    }

    /// Allows this node, as leader, to replace this seal record.
    fn approve_migration(&self, record: &SealRecord) {
        let mut state = self.state();
        state.approved.clone_from(&record.recipients);
        state.checked = None;
    }

    /// After a forced restore, approves migrating from the backup's seal to the configured one, if
    /// both use auto-unseal.
    pub(crate) fn approve_after_restore(&self, running: &Running) {
        let record = running.seal_record().ok().filter(is_automatic);
        if let Some(record) = record.filter(|_| self.seals.is_automatic()) {
            self.approve_migration(&record);
        }
    }

    /// Whether a migration from `record` would only exchange one static key for another.
    fn replaces_static_key(&self, record: &SealRecord) -> bool {
        self.base.config.seal.name() == "static"
            && has_static_key(record)
            && self.seals.has_layout_of(record)
    }

    /// The prepared migration, if it is approved and this node is the leader.
    pub(crate) fn pending(&self) -> Option<Arc<Migration>> {
        let leads =
            matches!(self.base.phase(), Phase::Unsealed(running, _) if running.raft.leads());
        let state = self.state();
        state.prepared.clone().filter(|one| leads && one.from.recipients == state.approved)
    }

    /// Replaces the seal record. After a failure the migration is still pending, and is retried.
    pub(crate) async fn commit(&self, migration: &Migration) {
        let Phase::Unsealed(_, core) = self.base.phase() else { return };
        let current = core.barrier().current_seal().ok();
        let Some((record, root_key)) = current.filter(|(record, _)| *record == migration.from)
        else {
            return;
        };
        let mut record = unmasked(record, &root_key);
        let shares = share_recipient(&record).cloned();
        record.recipients =
            migration.keys.wrap(&root_key, &record.cluster_id, shares, &*self.base.ports.rng);
        match core.barrier().replace_seal(record).await {
            Ok(true) if self.replaces_static_key(&migration.from) => tracing::info!(
                "static seal key replaced; the previous key is now needed only for older backups"
            ),
            Ok(true) => tracing::info!(
                seal = self.base.config.seal.name(),
                "seal migration complete; the previous seal is now needed only for older backups"
            ),
            Ok(false) => {}
            Err(error) => tracing::warn!(%error, "failed to replace the seal record; retrying"),
        }
    }

    /// Handles the leader's test record. Returns its ID if this node has already accepted it, and
    /// otherwise queues it for decryption in the background.
    pub(crate) fn on_trial(&self, trial: SealRecord) -> Option<[u8; 16]> {
        let mut state = self.state();
        let passed = state.passed_trial.filter(|id| *id == trial.cluster_id);
        state.received_trial = passed.is_none().then_some(trial);
        passed
    }

    async fn take_trial(&self) {
        let Some(trial) = self.state().received_trial.take() else { return };
        let record = self.base.phase().running().and_then(|running| running.seal_record().ok());
        // A member with no seal configured is unaffected by a change between auto-unseal seals.
        let is_unaffected = self.seals.all().is_empty()
            && is_automatic(&trial)
            && record.as_ref().is_some_and(is_automatic);
        let decrypts = async {
            Ok::<_, SealError>(
                self.seals.has_layout_of(&trial)
                    && self.seals.is_current(&trial, &self.seals.make_keys().await?).await?,
            )
        };
        match decrypts.await {
            Ok(false) if !is_unaffected => {}
            Ok(_) => self.state().passed_trial = Some(trial.cluster_id),
            Err(error) => self.warn_about_seal(&format!("seal migration is blocked: {error}")),
        }
    }

    /// Compares the seal record with the configured seals, when it changes and at intervals. This
    /// is also the KMS health check.
    async fn check_seals(&self) {
        let record = match self.base.phase() {
            Phase::Unsealed(running, _) => running.seal_record().ok(),
            _ => None,
        };
        let Some(record) = record else { return self.reset() };
        let now = self.base.ports.clock.monotonic();
        if self.state().checked.as_ref().is_some_and(|(last, due)| *last == record && now < *due) {
            return;
        }
        let outcome = self.prepare_migration(&record).await;
        metrics::gauge!("conclave_seal_healthy").set(f64::from(u8::from(outcome.is_ok())));
        let is_settled = matches!(outcome, Ok(None)) && self.seals.has_key_service();
        let fault = self.fault_of(&outcome, &record);
        let prepared = outcome.unwrap_or_else(|error| {
            self.warn_about_seal(&format!("seal check failed: {error}"));
            None
        });
        let mut state = self.state();
        (state.prepared, state.fault) = (prepared, fault);
        let interval = if is_settled { CHECK_INTERVAL } else { RETRY_INTERVAL };
        state.checked = Some((record, now + interval));
    }

    /// A node without a `seal` block relies on key shares or on its peers, and has no seal to fail.
    fn fault_of<T>(
        &self,
        outcome: &Result<Option<T>, SealError>,
        record: &SealRecord,
    ) -> Option<SealFault> {
        match outcome {
            _ if self.seals.all().is_empty() => None,
            Err(error) => Some(SealFault::Unusable(error.to_string())),
            Ok(Some(_)) if self.state().approved != record.recipients => Some(SealFault::Differs),
            Ok(_) => None,
        }
    }

    async fn prepare_migration(
        &self,
        record: &SealRecord,
    ) -> Result<Option<Arc<Migration>>, SealError> {
        let keys = self.seals.make_keys().await?;
        if self.seals.is_current(record, &keys).await? {
            let mut state = self.state();
            state.consent = None;
            if state.approved == record.recipients {
                state.approved.clear();
            }
            return Ok(None);
        }
        if !self.seals.is_automatic() && share_recipient(record).is_none() {
            let why = "the configured seal needs key shares, and this cluster has none";
            return Err(SealError::Invalid(why.to_owned()));
        }
        let consent = self.state().consent;
        if consent == Some(Consent::Migration)
            || consent.is_some() && self.replaces_static_key(record)
            || self.approves_itself(record).await
        {
            self.approve_migration(record);
        } else if self.state().approved != record.recipients && !self.seals.all().is_empty() {
            self.warn_about_seal(
                "seal migration awaits approval; run `conclave operator unseal -migrate` on the leader",
            );
        }
        // Reuse the prepared migration, whose test record members may have decrypted already.
        let earlier = self.state().prepared.clone().filter(|one| one.from == *record);
        if let Some(earlier) = earlier
            && self.seals.is_current(&earlier.trial, &keys).await?
        {
            return Ok(Some(earlier));
        }
        let trial = self.make_trial(&keys);
        Ok(Some(Arc::new(Migration { from: record.clone(), keys, trial })))
    }

    /// Whether the migration needs no operator approval, because the old seals are still configured
    /// and work. A change between key shares and auto-unseal always needs approval.
    async fn approves_itself(&self, record: &SealRecord) -> bool {
        match (self.seals.is_automatic(), is_automatic(record)) {
            (true, true) => self.seals.unseal(record).await.is_ok(),
            (false, false) if self.seals.has_layout_of(record) => {
                self.seals.unmask(record.clone()).await.is_ok()
            }
            _ => false,
        }
    }

    fn make_trial(&self, keys: &SealKeys) -> SealRecord {
        let (rng, cluster_id) = (&*self.base.ports.rng, self.base.ports.random());
        // A placeholder Shamir entry keeps the record from being empty if only key shares remain.
        let (kind, wrapped_root_key) = ("shamir".to_owned(), Bytes::new());
        let shares = Recipient { kind, shares: 1, threshold: 1, wrapped_root_key };
        let recipients = keys.wrap(&RootKey::make(rng), &cluster_id, Some(shares), rng);
        SealRecord { cluster_id, cluster_name: String::new(), recipients, revision: 0 }
    }

    fn warn_about_seal(&self, message: &str) {
        let (mut state, now) = (self.state(), self.base.ports.clock.monotonic());
        if now >= state.warning_due {
            state.warning_due = now + WARNING_INTERVAL;
            tracing::warn!("{message}");
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Whether a static key alone decrypts the root key in `record`.
pub(crate) fn has_static_key(record: &SealRecord) -> bool {
    record.recipients.iter().any(|recipient| recipient.kind == "static")
}

const POLL_INTERVAL: Duration = Duration::from_millis(250);
const RETRY_INTERVAL: Duration = Duration::from_secs(5);
const CHECK_INTERVAL: Duration = Duration::from_secs(600);
const WARNING_INTERVAL: Duration = Duration::from_secs(60);
