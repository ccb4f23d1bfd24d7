//! What holders of shares decide on the leader: a root token, new shares with a new root key.
//!
//! What was given stands in this node's locked memory, for as long as it leads without a break and
//! is unsealed. Nothing of it is written anywhere; what a rekey brings about is one entry.

use conclave_barrier::ledger::{Ledger as _, LedgerError};
use conclave_barrier::{
    BarrierError, NewRoot, Recipient, Rekeyed, RootKey, SealRecord, make_recipient,
};
use conclave_core::key_ceremonies::{
    KeyCeremonies, RekeyPlan, RekeyProgress, RekeyStep, RootProgress, RootStep, ShareSet,
};
use conclave_core::{Error, ErrorCode};
use conclave_seal::{
    Attempts, RekeyStatus, Seat, Share, is_automatic, share_recipient, static_recipient_of,
};
use futures::future::BoxFuture;

use super::Node;
use super::dispatch::no_leader;
use super::forward::outcome_unknown;
use super::phase::Phase;
use super::seal::{from_barrier, from_seal_error, unmasked_record};
use crate::config::Seal;

impl KeyCeremonies for Node {
    fn are_open(&self) -> bool {
        self.config.vault_compat
    }

    fn split(&self, secret: &[u8], shares: u8, threshold: u8) -> Result<Vec<Share>, Error> {
        conclave_seal::shamir::split(&*self.ports.rng, secret, shares, threshold)
            .map_err(from_seal_error)
    }

    fn combine(&self, shares: &[Share]) -> Result<Share, Error> {
        conclave_seal::shamir::combine(shares).map_err(from_seal_error)
    }

    fn root_step(&self, step: RootStep) -> Result<RootProgress, Error> {
        let (term, record) = self.chair()?;
        let seat = Seat { term, record: &record };
        let mut attempts = self.attempts();
        let mut granted = None;
        match step {
            RootStep::Look => {}
            RootStep::Start { otp } => {
                attempts.start_root(seat, otp).map_err(from_seal_error)?;
            }
            RootStep::Cancel { nonce } => {
                attempts.cancel_root(seat, nonce.as_deref()).map_err(from_seal_error)?;
            }
            RootStep::End { nonce } => attempts.end_root(&nonce),
            RootStep::Give { nonce, share } => {
                let step = attempts.give_to_root(seat, &nonce, share).map_err(from_seal_error)?;
                if let conclave_seal::RootStep::Granted(otp) = step {
                    granted = Some(otp);
                }
            }
        }
        let progress = attempts.root_progress(seat);
        let required = required(&record);
        // The shares that granted it are forgotten, and were enough.
        let given = if granted.is_some() { required } else { progress.given };
        Ok(RootProgress { nonce: progress.nonce, given, required, granted })
    }

    fn rekey_step(
        &self,
        set: ShareSet,
        step: RekeyStep,
    ) -> BoxFuture<'_, Result<RekeyProgress, Error>> {
        Box::pin(self.take_rekey_step(set, step))
    }

    fn create_recovery_shares(
        &self,
        plan: RekeyPlan,
    ) -> BoxFuture<'_, Result<RekeyProgress, Error>> {
        Box::pin(async move {
            let (term, record) = self.chair()?;
            let seat = Seat { term, record: &record };
            let RekeyPlan { shares, threshold, verify } = plan;
            let plan = conclave_seal::RekeyPlan { shares, threshold, verify };
            let made = self.attempts().make_first_shares(seat, plan).map_err(from_seal_error)?;
            let status = self.attempts().rekey_status(seat);
            self.finish_rekey_step(made, status, record).await
        })
    }

    fn rotate_root_key(&self) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async {
            let (_, record) = self.chair()?;
            let key = RootKey::make(&*self.ports.rng);
            let new = NewRoot { key, recipients: Vec::new(), revision: record.revision };
            self.put_in_force(new, &record).await
        })
    }
}

impl Node {
    async fn take_rekey_step(
        &self,
        set: ShareSet,
        step: RekeyStep,
    ) -> Result<RekeyProgress, Error> {
        let (term, record) = self.chair()?;
        if !matches!(step, RekeyStep::Look) {
            check_set(set, &record)?;
        }
        if matches!(step, RekeyStep::Start(_)) {
            // Refused before anybody gives a share.
            self.wrap_new_root(&RootKey::make(&*self.ports.rng), None, &record).await?;
        }
        let seat = Seat { term, record: &record };
        let (taken, status) = self.give(seat, step)?;
        self.finish_rekey_step(taken, status, record).await
    }

    async fn finish_rekey_step(
        &self,
        taken: conclave_seal::RekeyStep,
        status: RekeyStatus,
        record: SealRecord,
    ) -> Result<RekeyProgress, Error> {
        match taken {
            conclave_seal::RekeyStep::More => Ok(progress(status, &record, Vec::new(), false)),
            conclave_seal::RekeyStep::Verify { shares, .. } => {
                Ok(progress(status, &record, shares, false))
            }
            conclave_seal::RekeyStep::Replace { root, shares } => {
                self.put_in_force(root, &record).await?;
                self.attempts().end_rekey(&status.progress.nonce);
                Ok(progress(status, &record, shares, true))
            }
        }
    }

    /// Wraps a root key for the automatic seals too, and makes it the cluster's. Where nobody knows which
    /// set of shares is in force afterwards, the last share may be given again.
    async fn put_in_force(&self, mut new: NewRoot, record: &SealRecord) -> Result<(), Error> {
        new.recipients = self.wrap_new_root(&new.key, new.recipients.pop(), record).await?;
        let phase = self.phase();
        let (_, core) = phase.serving()?;
        match core.barrier().replace_root_key(&new).await.map_err(from_rekey_error)? {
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

    /// The recipients of a new root key. Its seals must be the record's: others would lock out the
    /// members that do not have them yet.
    async fn wrap_new_root(
        &self,
        key: &RootKey,
        shares: Option<Recipient>,
        record: &SealRecord,
    ) -> Result<Vec<Recipient>, Error> {
        let (rng, id) = (&*self.ports.rng, &record.cluster_id);
        let failed = |error| Error::invalid(format!("a new root key needs every seal: {error}"));
        let has_shares_only = record.recipients.iter().all(|one| one.kind == "shamir");
        let is_single = !matches!(self.config.seal, Seal::Blocks(_));
        if has_shares_only || is_single && self.seal.has_layout_of(record) {
            // During a static key rotation, this is the previous key.
            let own =
                static_recipient_of(&self.config.seal.to_provider(), record).map_err(failed)?;
            let own = own.map(|own| make_recipient(key, id, &own, rng));
            return Ok(own.into_iter().chain(shares).collect());
        }
        let keys = self.seal.make_keys().await.map_err(failed)?;
        if !self.seal.is_current(record, &keys).await.map_err(failed)? {
            self.migrations().check_now();
            return Err(Error::invalid(
                "a seal migration is in progress; try again when it is complete",
            ));
        }
        Ok(keys.wrap(key, id, shares, rng))
    }

    /// Does what needs no waiting; what is left to do, and how far the attempt is.
    fn give(
        &self,
        seat: Seat<'_>,
        step: RekeyStep,
    ) -> Result<(conclave_seal::RekeyStep, RekeyStatus), Error> {
        let mut attempts = self.attempts();
        let mut taken = Ok(conclave_seal::RekeyStep::More);
        match step {
            RekeyStep::Look => {}
            RekeyStep::Start(RekeyPlan { shares, threshold, verify }) => {
                let plan = conclave_seal::RekeyPlan { shares, threshold, verify };
                attempts.start_rekey(seat, plan).map_err(from_seal_error)?;
            }
            RekeyStep::Cancel { nonce } => {
                attempts.cancel_rekey(seat, nonce.as_deref()).map_err(from_seal_error)?;
            }
            RekeyStep::RestartVerification => {
                attempts.restart_verification(seat).map_err(from_seal_error)?;
            }
            RekeyStep::Give { nonce, share } => {
                taken = attempts.give_to_rekey(seat, &nonce, share);
            }
            RekeyStep::Verify { nonce, share } => {
                taken = attempts.give_to_verification(seat, &nonce, share);
            }
        }
        Ok((taken.map_err(from_seal_error)?, attempts.rekey_status(seat)))
    }

    /// The leadership of this node, and the set of shares in force.
    fn chair(&self) -> Result<(u64, SealRecord), Error> {
        let phase = self.phase();
        let (running, core) = phase.serving()?;
        let status = running.raft.status();
        if !status.is_leader {
            return Err(no_leader());
        }
        Ok((status.term, unmasked_record(core)?))
    }

    /// What a node that is sealed does.
    pub(super) fn forget_attempts(&self) {
        self.attempts().forget();
    }

    fn attempts(&self) -> std::sync::MutexGuard<'_, Attempts> {
        self.attempts.lock().expect("no code panics while it holds the attempts")
    }

    /// Waits until this node has what the cluster decided before, where that can be told: shares
    /// that were replaced while it was away must not open it. Without a quorum it goes on with what
    /// it has: then nothing is served either.
    pub(super) async fn catch_up_with_the_seal(&self) {
        if let Phase::Sealed(running) = self.phase() {
            let newest = running.ledger.read_barrier();
            if self.ports.within(CATCH_UP_MAX, newest).await.is_err() {
                tracing::info!(
                    "accepting an unseal share without a quorum to confirm the seal configuration"
                );
            }
        }
    }
}

/// Where the answer to a share of a rekey is lost, the new shares may be, and no read shows that.
pub(super) fn warn_of_lost_shares(path: &str, error: Error) -> Error {
    const SHARES_OF_REKEYS: [&str; 4] = [
        "sys/rekey/update",
        "sys/rekey-recovery-key/update",
        "sys/rotate/root/update",
        "sys/rotate/recovery/update",
    ];
    if error.code != ErrorCode::OutcomeUnknown || !SHARES_OF_REKEYS.contains(&path) {
        return error;
    }
    Error::new(
        error.code,
        "the response was lost: if this was the last share of a rekey without verification, new \
         shares that nobody has may be active; do not stop any node, submit the share again, and \
         if that fails see \"Lost rekey response\" in docs/sealing.md",
    )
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

/// Where the nodes unseal by a key of their own, the shares are the recovery's.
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

/// A node that has a leader hears from it well within this.
const CATCH_UP_MAX: std::time::Duration = std::time::Duration::from_secs(2);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_lost_answer_to_a_share_of_a_rekey_warns_of_lost_shares() {
        let warns = |path, error| warn_of_lost_shares(path, error).message.contains("nobody has");
        assert!(warns("sys/rekey/update", outcome_unknown()));
        assert!(!warns("sys/rekey/update", no_leader()));
        assert!(!warns("sys/rekey/verify", outcome_unknown()));
    }
}
