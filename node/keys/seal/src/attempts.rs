//! Root token generation and rekeying: the operations that share holders authorize on an unsealed
//! cluster.
//!
//! At most one attempt of each kind is in progress. An attempt is bound to the leader's Raft term
//! and to the seal record's revision. If either changes, the attempt is discarded and the holders
//! start again. Submitted shares are kept only in locked memory.

use std::sync::Arc;

use conclave_barrier::SealRecord;
use conclave_ports::Rng;
use zeroize::Zeroizing;

use crate::ceremony::{Progress, make_nonce};
use crate::error::{SealError, invalid};
use crate::rekey_attempt::{RekeyAttempt, RekeyPlan, RekeyStatus, RekeyStep};
use crate::shamir::Share;
use crate::share_set::{ShareSet, shamir_recipient};

/// The Raft term and the seal record under which the leader handles a request.
#[derive(Clone, Copy)]
pub struct Leadership<'a> {
    /// The Raft term in which this node is the leader.
    pub term: u64,
    /// The current seal record, read behind a read barrier in that term.
    pub record: &'a SealRecord,
}

/// The result of submitting a share for root token generation.
pub enum RootStep {
    /// More shares are needed.
    More,
    /// The shares are valid. The caller may create a root token, and must encode it with this
    /// one-time pad.
    Granted(Zeroizing<String>),
}

/// The root generation and rekey attempts in progress. It does no I/O and reads no clock.
pub struct Attempts {
    rng: Arc<dyn Rng>,
    term: u64,
    root: Option<RootAttempt>,
    rekey: Option<RekeyAttempt>,
}

struct RootAttempt {
    nonce: String,
    /// The revision of the seal record when the attempt started.
    revision: u64,
    otp: Zeroizing<String>,
    submitted: ShareSet,
}

impl Attempts {
    /// Starts with no attempt in progress.
    pub fn new(rng: Arc<dyn Rng>) -> Self {
        Self { rng, term: 0, root: None, rekey: None }
    }

    /// Discards all attempts and their shares. A node calls this when it seals.
    pub fn forget(&mut self) {
        (self.root, self.rekey) = (None, None);
    }

    fn discard_stale(&mut self, leadership: Leadership<'_>) {
        if self.term != leadership.term {
            self.forget();
            self.term = leadership.term;
        }
        self.root.take_if(|attempt| attempt.revision != leadership.record.revision);
        self.rekey.take_if(|attempt| attempt.is_stale(leadership.record));
    }

    /// The progress of root token generation. The nonce is empty if there is no attempt.
    pub fn root_progress(&mut self, leadership: Leadership<'_>) -> Progress {
        self.discard_stale(leadership);
        let progress = |attempt: &RootAttempt| Progress {
            given: attempt.submitted.count(),
            nonce: attempt.nonce.clone(),
        };
        self.root.as_ref().map(progress).unwrap_or_default()
    }

    /// Starts root token generation. `otp` is the one-time pad for the token.
    ///
    /// # Errors
    /// `Invalid` if an attempt is in progress or the cluster has no shares.
    pub fn start_root(
        &mut self,
        leadership: Leadership<'_>,
        otp: Zeroizing<String>,
    ) -> Result<Progress, SealError> {
        self.discard_stale(leadership);
        shamir_recipient(leadership.record)?;
        if self.root.is_some() {
            return invalid("root generation already in progress; finish it, or cancel it first");
        }
        let nonce = make_nonce(&*self.rng);
        let revision = leadership.record.revision;
        self.root = Some(RootAttempt { nonce, revision, otp, submitted: ShareSet::default() });
        Ok(self.root_progress(leadership))
    }

    /// Cancels root token generation, if it is in progress. A given `nonce` must match.
    ///
    /// # Errors
    /// `Invalid` if the nonce is wrong.
    pub fn cancel_root(
        &mut self,
        leadership: Leadership<'_>,
        nonce: Option<&str>,
    ) -> Result<(), SealError> {
        self.discard_stale(leadership);
        if let (Some(attempt), Some(nonce)) = (&self.root, nonce) {
            check_nonce(&attempt.nonce, nonce)?;
        }
        self.root = None;
        Ok(())
    }

    /// Submits a share for root token generation. The attempt lasts until [`Self::end_root`], so
    /// the holders can resubmit if the token could not be stored.
    ///
    /// # Errors
    /// `Invalid` if there is no attempt, the nonce is wrong, or the share is malformed or a
    /// duplicate; the attempt is unchanged. `WrongShares` if the combined shares do not unwrap the
    /// root key; all are discarded, and the error does not reveal which one was wrong.
    pub fn submit_root_share(
        &mut self,
        leadership: Leadership<'_>,
        nonce: &str,
        share: Share,
    ) -> Result<RootStep, SealError> {
        self.discard_stale(leadership);
        let (index, recipient) = shamir_recipient(leadership.record)?;
        let Some(attempt) = &mut self.root else {
            return invalid("no root generation in progress; start one first");
        };
        check_nonce(&attempt.nonce, nonce)?;
        add_new(&mut attempt.submitted, share)?;
        if attempt.submitted.count() < recipient.threshold {
            return Ok(RootStep::More);
        }
        let unwrapped = attempt.submitted.unwrap_root_key(leadership.record, index);
        attempt.submitted.clear();
        unwrapped.map(|_| RootStep::Granted(attempt.otp.clone()))
    }

    /// Ends the attempt with this nonce, after its root token was stored.
    pub fn end_root(&mut self, nonce: &str) {
        self.root.take_if(|attempt| attempt.nonce == nonce);
    }

    /// The progress of the rekey attempt.
    pub fn rekey_status(&mut self, leadership: Leadership<'_>) -> RekeyStatus {
        self.discard_stale(leadership);
        self.rekey.as_ref().map(RekeyAttempt::status).unwrap_or_default()
    }

    /// Starts a rekey.
    ///
    /// # Errors
    /// `Invalid` if an attempt is in progress, the share count or threshold is invalid, or the
    /// cluster has no shares.
    pub fn start_rekey(
        &mut self,
        leadership: Leadership<'_>,
        plan: RekeyPlan,
    ) -> Result<RekeyStatus, SealError> {
        self.discard_stale(leadership);
        shamir_recipient(leadership.record)?;
        if self.rekey.is_some() {
            return invalid("rekey already in progress; finish it, or cancel it first");
        }
        self.rekey = Some(RekeyAttempt::new(&*self.rng, plan, leadership.record.revision)?);
        Ok(self.rekey_status(leadership))
    }

    /// Generates shares for a cluster that has none, replacing any unfinished attempt to do so.
    /// **The caller must have authorized the request.**
    ///
    /// # Errors
    /// `Invalid` if the cluster has shares, or the share count or threshold is invalid.
    pub fn make_first_shares(
        &mut self,
        leadership: Leadership<'_>,
        plan: RekeyPlan,
    ) -> Result<RekeyStep, SealError> {
        self.discard_stale(leadership);
        if shamir_recipient(leadership.record).is_ok() {
            return invalid("this cluster already has key shares; start a rekey to replace them");
        }
        let attempt = RekeyAttempt::new(&*self.rng, plan, leadership.record.revision)?;
        self.rekey.insert(attempt).generate_keys(&*self.rng, leadership.record)
    }

    /// Cancels the rekey, if one is in progress. A given `nonce` must match.
    ///
    /// # Errors
    /// `Invalid` if the nonce is wrong.
    pub fn cancel_rekey(
        &mut self,
        leadership: Leadership<'_>,
        nonce: Option<&str>,
    ) -> Result<(), SealError> {
        self.discard_stale(leadership);
        if let (Some(attempt), Some(nonce)) = (&self.rekey, nonce) {
            check_nonce(attempt.nonce(), nonce)?;
        }
        self.rekey = None;
        Ok(())
    }

    /// Submits one of the current shares to authorize the rekey.
    ///
    /// # Errors
    /// As [`Self::submit_root_share`].
    pub fn submit_rekey_share(
        &mut self,
        leadership: Leadership<'_>,
        nonce: &str,
        share: Share,
    ) -> Result<RekeyStep, SealError> {
        self.discard_stale(leadership);
        let attempt = self.rekey.as_mut().ok_or_else(no_rekey)?;
        check_nonce(attempt.nonce(), nonce)?;
        attempt.submit(&*self.rng, leadership.record, share)
    }

    /// Restarts the verification of the new shares with a new nonce.
    ///
    /// # Errors
    /// `Invalid` if no verification is in progress.
    pub fn restart_verification(
        &mut self,
        leadership: Leadership<'_>,
    ) -> Result<RekeyStatus, SealError> {
        self.discard_stale(leadership);
        let attempt = self.rekey.as_mut().ok_or_else(no_rekey)?;
        attempt.restart_verification(&*self.rng)?;
        Ok(attempt.status())
    }

    /// Submits one of the new shares, to prove that its holder received it.
    ///
    /// # Errors
    /// As [`Self::submit_root_share`].
    pub fn submit_verification_share(
        &mut self,
        leadership: Leadership<'_>,
        nonce: &str,
        share: Share,
    ) -> Result<RekeyStep, SealError> {
        self.discard_stale(leadership);
        let attempt = self.rekey.as_mut().ok_or_else(no_rekey)?;
        attempt.verify(leadership.record, nonce, share)
    }

    /// Ends the rekey attempt with this nonce, after its root key was installed.
    pub fn end_rekey(&mut self, nonce: &str) {
        self.rekey.take_if(|attempt| attempt.nonce() == nonce);
    }
}

/// The key of the shares that authorized the rekey with this nonce.
pub fn authorizing_key(attempts: &Attempts, nonce: &str) -> Option<Share> {
    attempts.rekey.as_ref().filter(|it| check_nonce(it.nonce(), nonce).is_ok())?.authorizing_key()
}

/// Adds a share, and rejects a duplicate.
pub(crate) fn add_new(submitted: &mut ShareSet, share: Share) -> Result<(), SealError> {
    if submitted.add(share)? {
        Ok(())
    } else {
        invalid("this share was already provided; provide another")
    }
}

/// Compares in constant time, because knowing the nonce lets a caller take part in the attempt.
pub(crate) fn check_nonce(nonce: &str, given: &str) -> Result<(), SealError> {
    let pairs = nonce.bytes().zip(given.bytes());
    let differ = pairs.fold(0, |differ, (a, b)| std::hint::black_box(differ | (a ^ b)));
    if nonce.len() == given.len() && differ == 0 {
        return Ok(());
    }
    invalid("incorrect nonce supplied; use the nonce returned when the attempt was started")
}

fn no_rekey() -> SealError {
    SealError::Invalid("no rekey in progress; start one first".to_owned())
}

#[cfg(test)]
mod tests;
