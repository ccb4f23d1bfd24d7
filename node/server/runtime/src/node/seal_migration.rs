//! Seal migration and seal key rotation: the leader re-wraps the root key for the configured seals.
//!
//! 1. Every unsealed node compares the seal record with its configuration, and prepares a
//!    [`Migration`] if they differ.
//! 2. A configuration may be a mistake, so it needs approval. Between automatic seals, it is enough
//!    that the old seal is still configured. Otherwise share holders approve with `unseal -migrate`.
//! 3. The leader announces a trial: a random key under the new seals. It waits until every running
//!    member has decrypted it, so a rolling restart never leaves a member that cannot unseal.
//! 4. One log entry replaces the record. Nothing is stored before, so a crash needs no recovery.

use std::sync::{Arc, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use conclave_barrier::{Recipient, RootKey, SealRecord};
use conclave_seal::{SealError, SealKeys, is_automatic, share_recipient, unmasked};

use super::auto_unseal::has_static_key;
use super::phase::Phase;
use super::{Node, Running};

/// New seal keys for a seal record.
pub(super) struct Migration {
    from: SealRecord,
    keys: SealKeys,
    /// Its random `cluster_id` identifies it.
    pub(super) trial: SealRecord,
}

/// What share holders approved. It is not tied to one record, because a node that has just restarted
/// may check their shares before it has applied the latest.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Consent {
    StaticKey,
    Migration,
}

/// A node's part in migrations.
#[derive(Default)]
pub(super) struct Migrations {
    prepared: Option<Arc<Migration>>,
    /// The recipients of the record that may be replaced.
    approved: Vec<Recipient>,
    /// Lasts until the record matches the configuration.
    pub(super) consent: Option<Consent>,
    /// Whether the shares of the current unseal attempt were submitted with `migrate`.
    pub(super) attempt_migrates: bool,
    /// The record that was compared last, and when to compare it again.
    checked: Option<(SealRecord, Duration)>,
    received_trial: Option<SealRecord>,
    passed_trial: Option<[u8; 16]>,
    warning_due: Duration,
}

impl Migrations {
    pub(super) fn check_now(&mut self) {
        self.checked = None;
    }

    /// Drops the prepared keys, and has the seals checked again.
    pub(super) fn reset(&mut self) {
        (self.prepared, self.checked) = (None, None);
    }
}

impl Node {
    /// Checks the seals and answers trials until the node is dropped.
    pub(super) fn spawn_seal_checks(self: &Arc<Self>) {
        let (node, clock) = (Arc::downgrade(self), self.ports.clock.clone());
        let checks = async move {
            while let Some(node) = node.upgrade() {
                node.take_trial().await;
                node.check_seals().await;
                drop(node);
                clock.sleep(POLL_INTERVAL).await;
            }
        };
        self.ports.spawn.spawn("seal checks", Box::pin(checks));
    }

    /// Whether the record is known to differ from the configured seals.
    pub(super) fn is_migrating(&self, record: &SealRecord) -> bool {
        !self.seal.has_layout_of(record)
            || self.migrations().prepared.as_ref().is_some_and(|one| one.from == *record)
    }

    /// Allows the leader to replace this record, once an operator has shown the authority.
    fn approve_migration(&self, record: &SealRecord) {
        let mut migrations = self.migrations();
        migrations.approved.clone_from(&record.recipients);
        migrations.check_now();
    }

    /// A forced restore approves the migration from the backup's automatic seal.
    pub(super) fn approve_seal_key(&self, running: &Running) {
        let record = self.seal_record(running).ok().filter(is_automatic);
        if let Some(record) = record.filter(|_| self.seal.is_automatic()) {
            self.approve_migration(&record);
        }
    }

    /// Whether a migration from `record` would only exchange one static key for another.
    fn replaces_static_key(&self, record: &SealRecord) -> bool {
        self.config.seal.name() == "static"
            && has_static_key(record)
            && self.seal.has_layout_of(record)
    }

    /// The approved migration that this node is to commit as leader.
    pub(super) fn pending_migration(&self) -> Option<Arc<Migration>> {
        let leads = matches!(self.phase(), Phase::Unsealed(running, _) if running.raft.leads());
        let migrations = self.migrations();
        migrations
            .prepared
            .clone()
            .filter(|one| leads && one.from.recipients == migrations.approved)
    }

    /// Replaces the seal record. After a failure the migration is still pending, and is retried.
    pub(super) async fn commit_migration(&self, migration: &Migration) {
        let Phase::Unsealed(_, core) = self.phase() else { return };
        let current = core.barrier().current_seal().ok();
        let Some((record, root_key)) = current.filter(|(record, _)| *record == migration.from)
        else {
            return;
        };
        let mut record = unmasked(record, &root_key);
        let shares = share_recipient(&record).cloned();
        record.recipients =
            migration.keys.wrap(&root_key, &record.cluster_id, shares, &*self.ports.rng);
        match core.barrier().replace_seal(record).await {
            Ok(true) if self.replaces_static_key(&migration.from) => tracing::info!(
                "static seal key replaced; the previous key is now needed only for older backups"
            ),
            Ok(true) => tracing::info!(
                seal = self.config.seal.name(),
                "seal migration complete; the previous seal is now needed only for older backups"
            ),
            Ok(false) => {}
            Err(error) => tracing::warn!(%error, "failed to replace the seal record; retrying"),
        }
    }

    /// Returns the trial's ID if this node has passed it, and otherwise queues the trial.
    pub(super) fn on_trial(&self, trial: SealRecord) -> Option<[u8; 16]> {
        let mut migrations = self.migrations();
        let passed = migrations.passed_trial.filter(|id| *id == trial.cluster_id);
        migrations.received_trial = passed.is_none().then_some(trial);
        passed
    }

    async fn take_trial(&self) {
        let Some(trial) = self.migrations().received_trial.take() else { return };
        let record = self.phase().running().and_then(|running| self.seal_record(running).ok());
        // Such a member does not use the cluster's automatic seal, before or after.
        let is_unaffected = self.seal.all().is_empty()
            && is_automatic(&trial)
            && record.as_ref().is_some_and(is_automatic);
        let decrypts = async {
            Ok::<_, SealError>(
                self.seal.has_layout_of(&trial)
                    && self.seal.is_current(&trial, &self.seal.make_keys().await?).await?,
            )
        };
        match decrypts.await {
            Ok(false) if !is_unaffected => {}
            Ok(_) => self.migrations().passed_trial = Some(trial.cluster_id),
            Err(error) => self.warn_about_seal(&format!("seal migration is blocked: {error}")),
        }
    }

    /// Compares the record with the configuration when either may have changed. This is also the
    /// health check of the key services.
    async fn check_seals(&self) {
        let record = match self.phase() {
            Phase::Unsealed(running, _) => self.seal_record(&running).ok(),
            _ => None,
        };
        let Some(record) = record else { return self.migrations().reset() };
        let now = self.ports.clock.monotonic();
        if self
            .migrations()
            .checked
            .as_ref()
            .is_some_and(|(last, due)| *last == record && now < *due)
        {
            return;
        }
        let outcome = self.prepare_migration(&record).await;
        metrics::gauge!("conclave_seal_healthy").set(f64::from(u8::from(outcome.is_ok())));
        let is_settled = matches!(outcome, Ok(None)) && self.seal.has_key_service();
        let prepared = outcome.unwrap_or_else(|error| {
            self.warn_about_seal(&format!("seal check failed: {error}"));
            None
        });
        let mut migrations = self.migrations();
        migrations.prepared = prepared;
        let interval = if is_settled { CHECK_INTERVAL } else { RETRY_INTERVAL };
        migrations.checked = Some((record, now + interval));
    }

    async fn prepare_migration(
        &self,
        record: &SealRecord,
    ) -> Result<Option<Arc<Migration>>, SealError> {
        let keys = self.seal.make_keys().await?;
        if self.seal.is_current(record, &keys).await? {
            let mut migrations = self.migrations();
            migrations.consent = None;
            if migrations.approved == record.recipients {
                migrations.approved.clear();
            }
            return Ok(None);
        }
        if !self.seal.is_automatic() && share_recipient(record).is_none() {
            let why = "the configured seal needs key shares, and this cluster has none";
            return Err(SealError::Invalid(why.to_owned()));
        }
        let consent = self.migrations().consent;
        if consent == Some(Consent::Migration)
            || consent.is_some() && self.replaces_static_key(record)
            || self.approves_itself(record).await
        {
            self.approve_migration(record);
        } else if self.migrations().approved != record.recipients && !self.seal.all().is_empty() {
            self.warn_about_seal(
                "seal migration awaits approval; run `conclave operator unseal -migrate` on the leader",
            );
        }
        // Members may have passed the earlier trial already.
        let earlier = self.migrations().prepared.clone().filter(|one| one.from == *record);
        if let Some(earlier) = earlier
            && self.seal.is_current(&earlier.trial, &keys).await?
        {
            return Ok(Some(earlier));
        }
        let trial = self.make_trial(&keys);
        Ok(Some(Arc::new(Migration { from: record.clone(), keys, trial })))
    }

    /// A migration that starts or stops requiring shares always needs their holders.
    async fn approves_itself(&self, record: &SealRecord) -> bool {
        match (self.seal.is_automatic(), is_automatic(record)) {
            (true, true) => self.seal.unseal(record).await.is_ok(),
            (false, false) if self.seal.has_layout_of(record) => {
                self.seal.unmask(record.clone()).await.is_ok()
            }
            _ => false,
        }
    }

    fn make_trial(&self, keys: &SealKeys) -> SealRecord {
        let (rng, cluster_id) = (&*self.ports.rng, self.ports.random());
        // A record needs a recipient, even where no automatic seal remains.
        let (kind, wrapped_root_key) = ("shamir".to_owned(), Bytes::new());
        let shares = Recipient { kind, shares: 1, threshold: 1, wrapped_root_key };
        let recipients = keys.wrap(&RootKey::make(rng), &cluster_id, Some(shares), rng);
        SealRecord { cluster_id, cluster_name: String::new(), recipients, revision: 0 }
    }

    fn warn_about_seal(&self, message: &str) {
        let (mut migrations, now) = (self.migrations(), self.ports.clock.monotonic());
        if now >= migrations.warning_due {
            migrations.warning_due = now + WARNING_INTERVAL;
            tracing::warn!("{message}");
        }
    }

    pub(super) fn migrations(&self) -> MutexGuard<'_, Migrations> {
        self.migrations.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

const POLL_INTERVAL: Duration = Duration::from_millis(250);
const RETRY_INTERVAL: Duration = Duration::from_secs(5);
const CHECK_INTERVAL: Duration = Duration::from_secs(600);
const WARNING_INTERVAL: Duration = Duration::from_secs(60);
