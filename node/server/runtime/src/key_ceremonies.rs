//! Root token generation and rekeying, for which operators submit key shares to the leader.
//!
//! Submitted shares are kept in locked memory, and only while this node stays the leader and
//! unsealed. They are never stored. A rekey takes effect with one log entry.

use std::sync::{Arc, Mutex, MutexGuard};

use bytes::Bytes;
use conclave_barrier::internal::replace_root_key;
use conclave_barrier::ledger::LedgerError;
use conclave_barrier::{
    BarrierError, NewRoot, Recipient, Rekeyed, RootKey, SealRecord, make_recipient,
};
use conclave_core::internal::keep_cluster_response;
use conclave_core::key_ceremonies::{
    KeyCeremonies, RekeyPlan, RekeyProgress, RekeyStep, RootProgress, RootStep, ShareSet,
};
use conclave_core::{Core, Error, ErrorCode};
use conclave_seal::internal::{KeyCheck, Presented, authorizing_key};
use conclave_seal::{
    Attempts, Leadership, RekeyStatus, Seals, Share, is_automatic, share_recipient,
    static_recipient_of,
};
use futures::future::BoxFuture;

use crate::base::Base;
use crate::config::Seal;
use crate::errors::{from_barrier, from_seal, no_leader, outcome_unknown};
use crate::kept_rekey::KeptRekey;
use crate::seal_migration::SealMigrator;

/// Holds the root token generation and the rekey that are in progress.
pub(crate) struct Ceremonies {
    base: Arc<Base>,
    seals: Arc<Seals>,
    migrator: Arc<SealMigrator>,
    attempts: Mutex<Attempts>,
    key_check: Mutex<KeyCheck>,
    pub(crate) kept: Arc<KeptRekey>,
}

impl KeyCeremonies for Ceremonies {
    fn are_open(&self) -> bool {
        self.base.config.vault_compat
    }

    fn split(&self, secret: &[u8], shares: u8, threshold: u8) -> Result<Vec<Share>, Error> {
        conclave_seal::shamir::split(&*self.base.ports.rng, secret, shares, threshold)
            .map_err(from_seal)
    }

    fn combine(&self, shares: &[Share]) -> Result<Share, Error> {
        conclave_seal::shamir::combine(shares).map_err(from_seal)
    }

    fn root_step(&self, step: RootStep) -> Result<RootProgress, Error> {
        let (term, record) = self.leader_state()?;
        let leadership = Leadership { term, record: &record };
        let mut attempts = self.attempts();
        let mut granted = None;
        match step {
            RootStep::Look => {}
            RootStep::Start { otp } => {
                attempts.start_root(leadership, otp).map_err(from_seal)?;
            }
            RootStep::Cancel { nonce } => {
                attempts.cancel_root(leadership, nonce.as_deref()).map_err(from_seal)?;
            }
            RootStep::End { nonce } => attempts.end_root(&nonce),
            RootStep::Give { nonce, share } => {
                let step =
                    attempts.submit_root_share(leadership, &nonce, share).map_err(from_seal)?;
                if let conclave_seal::RootStep::Granted(otp) = step {
                    self.kept.shares_used(&record);
                    granted = Some(otp);
                }
            }
        }
        let progress = attempts.root_progress(leadership);
        let required = required(&record);
        // Once the threshold is reached the shares are discarded, so report the threshold as the
        // count.
        let given = if granted.is_some() { required } else { progress.given };
        Ok(RootProgress { nonce: progress.nonce, given, required, granted })
    }

    fn rekey_step(
        &self,
        set: ShareSet,
        step: RekeyStep,
    ) -> BoxFuture<'_, Result<RekeyProgress, Error>> {
        Box::pin(self.run_rekey_step(set, step))
    }

    fn create_recovery_shares(
        &self,
        plan: RekeyPlan,
    ) -> BoxFuture<'_, Result<RekeyProgress, Error>> {
        Box::pin(async move {
            let (term, record) = self.leader_state()?;
            let leadership = Leadership { term, record: &record };
            let RekeyPlan { shares, threshold, verify } = plan;
            let plan = conclave_seal::RekeyPlan { shares, threshold, verify };
            let made = self.attempts().make_first_shares(leadership, plan).map_err(from_seal)?;
            let status = self.attempts().rekey_status(leadership);
            self.finish_rekey_step(made, status, record).await
        })
    }

    fn rotate_root_key(&self) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async {
            let (_, record) = self.leader_state()?;
            let key = RootKey::make(&*self.base.ports.rng);
            let new = NewRoot { key, recipients: Vec::new(), revision: record.revision };
            self.commit_root_key(new, &record, None).await
        })
    }
}

impl Ceremonies {
    pub(crate) fn new(
        base: &Arc<Base>,
        seals: &Arc<Seals>,
        migrator: &Arc<SealMigrator>,
        kept: Arc<KeptRekey>,
    ) -> Arc<Self> {
        Arc::new(Self {
            base: base.clone(),
            seals: seals.clone(),
            migrator: migrator.clone(),
            attempts: Mutex::new(Attempts::new(base.ports.rng.clone())),
            key_check: Mutex::default(),
            kept,
        })
    }

    /// Discards all attempts and their shares.
    pub(crate) fn reset(&self) {
        self.attempts().forget();
        *self.key_check() = KeyCheck::default();
    }

    /// Checks a copy of the static key, or one share. Also returns the record that it was checked
    /// against.
    pub(crate) fn present_key(&self, text: &str) -> Result<(Presented, SealRecord), Error> {
        let (term, record) = self.leader_state()?;
        let presented = self.key_check().present(Leadership { term, record: &record }, text);
        let presented = presented.map_err(from_seal)?;
        if let Presented::Shares(_) = presented {
            self.kept.shares_used(&record);
        }
        Ok((presented, record))
    }

    fn key_check(&self) -> MutexGuard<'_, KeyCheck> {
        self.key_check.lock().expect("no code panics while it holds the check")
    }

    async fn run_rekey_step(&self, set: ShareSet, step: RekeyStep) -> Result<RekeyProgress, Error> {
        let (term, record) = self.leader_state()?;
        if !matches!(step, RekeyStep::Look) {
            check_set(set, &record)?;
        }
        if matches!(step, RekeyStep::Start(_)) {
            // Fail now, before any share is submitted, if the seals cannot wrap a new key.
            self.wrap_new_root(&RootKey::make(&*self.base.ports.rng), None, &record).await?;
        }
        let leadership = Leadership { term, record: &record };
        let (next, status) = self.apply_rekey_step(leadership, step)?;
        self.finish_rekey_step(next, status, record).await
    }

    async fn finish_rekey_step(
        &self,
        next: conclave_seal::RekeyStep,
        status: RekeyStatus,
        record: SealRecord,
    ) -> Result<RekeyProgress, Error> {
        match next {
            conclave_seal::RekeyStep::More => Ok(progress(status, &record, Vec::new(), false)),
            conclave_seal::RekeyStep::Verify { shares, .. } => {
                self.kept.shares_used(&record);
                Ok(progress(status, &record, shares, false))
            }
            conclave_seal::RekeyStep::Replace { root, shares } => {
                let progress = progress(status, &record, shares, true);
                let response = self.response_to_keep(&progress)?;
                self.commit_root_key(root, &record, response).await?;
                self.attempts().end_rekey(&progress.nonce);
                Ok(progress)
            }
        }
    }

    /// Encrypts new shares that nobody has received yet with the old ones, if there are any.
    fn response_to_keep(&self, progress: &RekeyProgress) -> Result<Option<Bytes>, Error> {
        if progress.new_shares.is_empty() || progress.required == 0 {
            return Ok(None);
        }
        let old_key = authorizing_key(&self.attempts(), &progress.nonce);
        let old_key =
            old_key.ok_or_else(|| Error::invalid("the rekey was canceled; start again"))?;
        keep_cluster_response(self.base.core()?.kernel(), &old_key, progress)
    }

    /// Wraps the new root key for the configured seals, and commits it. If the commit's outcome is
    /// unknown, the operator can submit the last share again.
    async fn commit_root_key(
        &self,
        mut new: NewRoot,
        record: &SealRecord,
        response: Option<Bytes>,
    ) -> Result<(), Error> {
        new.recipients = self.wrap_new_root(&new.key, new.recipients.pop(), record).await?;
        let phase = self.base.phase();
        let (_, core) = phase.serving()?;
        match replace_root_key(core.barrier(), &new, response).await.map_err(from_rekey_error)? {
            Rekeyed::InForce => Ok(()),
            Rekeyed::Overtaken => Err(Error::invalid(
                "the seal configuration changed during the operation; start again",
            )),
            Rekeyed::Lacks(kind) => {
                let set = if is_automatic(record) { "recovery" } else { "root" };
                Err(Error::invalid(format!(
                    "the {kind} seal could not unseal a new root key; rotate the root key and the \
                     shares together at sys/rotate/{set}/init"
                )))
            }
        }
    }

    /// Wraps a new root key for each seal, and appends the copy wrapped for `shares`. The seals
    /// must be those in `record`: newer ones would lock out members that are not configured with
    /// them yet.
    async fn wrap_new_root(
        &self,
        key: &RootKey,
        shares: Option<Recipient>,
        record: &SealRecord,
    ) -> Result<Vec<Recipient>, Error> {
        let (rng, id) = (&*self.base.ports.rng, &record.cluster_id);
        let failed = |error| Error::invalid(format!("a new root key needs every seal: {error}"));
        let has_shares_only = record.recipients.iter().all(|one| one.kind == "shamir");
        let is_single = !matches!(self.base.config.seal, Seal::Blocks(_));
        if has_shares_only || is_single && self.seals.has_layout_of(record) {
            // During a static key rotation, this selects the previous key, which `record` still
            // uses.
            let own = static_recipient_of(&self.base.config.seal.to_provider(), record)
                .map_err(failed)?;
            let own = own.map(|own| make_recipient(key, id, &own, rng));
            return Ok(own.into_iter().chain(shares).collect());
        }
        let keys = self.seals.make_keys().await.map_err(failed)?;
        if !self.seals.is_current(record, &keys).await.map_err(failed)? {
            self.migrator.check_soon();
            return Err(Error::invalid(
                "a seal migration is in progress; try again when it is complete",
            ));
        }
        Ok(keys.wrap(key, id, shares, rng))
    }

    /// Applies a step to the rekey in memory. Returns the next action and the rekey's progress.
    fn apply_rekey_step(
        &self,
        leadership: Leadership<'_>,
        step: RekeyStep,
    ) -> Result<(conclave_seal::RekeyStep, RekeyStatus), Error> {
        let mut attempts = self.attempts();
        let mut next = Ok(conclave_seal::RekeyStep::More);
        match step {
            RekeyStep::Look => {}
            RekeyStep::Start(RekeyPlan { shares, threshold, verify }) => {
                let plan = conclave_seal::RekeyPlan { shares, threshold, verify };
                attempts.start_rekey(leadership, plan).map_err(from_seal)?;
            }
            RekeyStep::Cancel { nonce } => {
                attempts.cancel_rekey(leadership, nonce.as_deref()).map_err(from_seal)?;
            }
            RekeyStep::RestartVerification => {
                attempts.restart_verification(leadership).map_err(from_seal)?;
            }
            RekeyStep::Give { nonce, share } => {
                next = attempts.submit_rekey_share(leadership, &nonce, share);
            }
            RekeyStep::Verify { nonce, share } => {
                next = attempts.submit_verification_share(leadership, &nonce, share);
            }
        }
        Ok((next.map_err(from_seal)?, attempts.rekey_status(leadership)))
    }

    /// The current Raft term and seal record. Fails unless this node is the unsealed leader.
    fn leader_state(&self) -> Result<(u64, SealRecord), Error> {
        let phase = self.base.phase();
        let (running, core) = phase.serving()?;
        let status = running.raft.status();
        if !status.is_leader {
            return Err(no_leader());
        }
        Ok((status.term, unmasked_record(core)?))
    }

    fn attempts(&self) -> MutexGuard<'_, Attempts> {
        self.attempts.lock().expect("no code panics while it holds the attempts")
    }
}

/// The seal record of an unsealed node, with any additional seal's encryption removed, so that key
/// shares alone can decrypt it.
pub(crate) fn unmasked_record(core: &Core) -> Result<SealRecord, Error> {
    let (record, root_key) = core.barrier().current_seal().map_err(from_barrier)?;
    Ok(conclave_seal::unmasked(record, &root_key))
}

fn from_rekey_error(error: BarrierError) -> Error {
    match error {
        BarrierError::Ledger(LedgerError::OutcomeUnknown) => outcome_unknown(),
        BarrierError::Ledger(LedgerError::NotLeader) => no_leader(),
        BarrierError::Ledger(error) => Error::new(
            ErrorCode::Unavailable,
            format!("the old keys are still active ({error}); send this request again"),
        ),
        error => from_barrier(error),
    }
}

/// Checks that `set` names the cluster's type of shares: recovery shares with auto-unseal, and
/// otherwise unseal shares.
fn check_set(set: ShareSet, record: &SealRecord) -> Result<(), Error> {
    match (set, is_automatic(record)) {
        (ShareSet::Unseal, false) | (ShareSet::Recovery, true) => Ok(()),
        (ShareSet::Unseal, true) => Err(Error::invalid(
            "the cluster uses auto-unseal; replace its recovery shares with sys/rekey-recovery-key",
        )),
        (ShareSet::Recovery, false) => Err(Error::invalid(
            "this seal has no recovery shares; replace the unseal shares with sys/rekey",
        )),
    }
}

fn required(record: &SealRecord) -> u8 {
    share_recipient(record).map_or(0, |recipient| recipient.threshold)
}

fn progress(
    status: RekeyStatus,
    record: &SealRecord,
    new_shares: Vec<Share>,
    replaced: bool,
) -> RekeyProgress {
    let conclave_seal::RekeyPlan { shares, threshold, verify } = status.plan;
    RekeyProgress {
        nonce: status.progress.nonce,
        given: status.progress.given,
        required: required(record),
        plan: RekeyPlan { shares, threshold, verify },
        verification_nonce: status.verification.nonce,
        verified: status.verification.given,
        new_shares,
        replaced,
    }
}
