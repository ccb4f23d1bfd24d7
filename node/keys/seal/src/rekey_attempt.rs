//! A rekey attempt, which replaces the shares and the root key.
//!
//! ```text
//! current shares ──threshold──→ new shares ─────────────────────────────→ installed
//!                                   └─ returned ── threshold verified ──┘
//! ```
//!
//! One log entry installs the new shares, so exactly one set is valid at any time. Without
//! verification, the new shares are returned only after they are installed, so the caller keeps
//! them, encrypted with the old shares' key. With verification, they are returned first and
//! installed once a threshold of them has been submitted back.
//!
//! A *recipient* is one copy of the root key in the seal record, wrapped with one seal's key.

use conclave_barrier::{NewRoot, Recipient, RootKey, SealRecord, make_recipient};
use conclave_memory::SecretBytes;
use conclave_ports::Rng;
use zeroize::Zeroizing;

use crate::attempts::{add_new, check_nonce};
use crate::ceremony::{Progress, make_nonce, make_shamir};
use crate::error::{SealError, invalid};
use crate::shamir::{self, Share};
use crate::share_set::{ShareSet, shamir_recipient, validate_share};

/// The parameters of a rekey.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct RekeyPlan {
    /// The number of new shares.
    pub shares: u8,
    /// The number of new shares needed to unseal.
    pub threshold: u8,
    /// Whether a threshold of the new shares must be submitted before they are installed.
    pub verify: bool,
}

/// The progress of a rekey.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct RekeyStatus {
    /// The current shares submitted so far. The nonce is empty if no rekey is in progress.
    pub progress: Progress,
    /// The parameters of the rekey in progress.
    pub plan: RekeyPlan,
    /// The new shares submitted so far. The nonce is empty unless a verification is in progress.
    pub verification: Progress,
}

/// The result of submitting a share for a rekey.
pub enum RekeyStep {
    /// More shares are needed.
    More,
    /// The caller must distribute the new shares for verification. The old shares are still valid.
    Verify {
        /// The new shares.
        shares: Vec<Share>,
        /// The nonce to submit them with.
        nonce: String,
    },
    /// The caller must install this root key, whose only recipient so far is the new shares.
    ///
    /// The commit may fail, so resubmitting an accepted share returns this step again until the
    /// attempt is ended.
    Replace {
        /// The root key to install.
        root: NewRoot,
        /// The new shares, to return once the root key is installed, even if the attempt has ended
        /// by then. Empty if `Verify` already returned them.
        shares: Vec<Share>,
    },
}

/// A rekey in progress.
pub(crate) struct RekeyAttempt {
    nonce: String,
    /// The revision of the seal record when the attempt started.
    revision: u64,
    plan: RekeyPlan,
    submitted: ShareSet,
    new_keys: Option<NewKeys>,
}

/// The new root key and shares, generated once the rekey is authorized.
struct NewKeys {
    root_key: RootKey,
    recipient: Recipient,
    /// Empty if the shares were already returned for verification.
    shares: Vec<SecretBytes>,
    verification: Option<Verification>,
}

struct Verification {
    nonce: String,
    submitted: ShareSet,
    passed: bool,
}

impl RekeyAttempt {
    pub(crate) fn new(rng: &dyn Rng, plan: RekeyPlan, revision: u64) -> Result<Self, SealError> {
        shamir::check_threshold(plan.shares, plan.threshold)?;
        let nonce = make_nonce(rng);
        Ok(Self { nonce, revision, plan, submitted: ShareSet::default(), new_keys: None })
    }

    pub(crate) fn nonce(&self) -> &str {
        &self.nonce
    }

    /// The key of the current shares, once they have authorized the rekey.
    pub(crate) fn authorizing_key(&self) -> Option<Share> {
        self.new_keys.as_ref().and_then(|_| self.submitted.combine().ok())
    }

    /// Whether something other than this attempt has changed the seal record since it started.
    pub(crate) fn is_stale(&self, record: &SealRecord) -> bool {
        let is_own = |new_keys: &NewKeys| record.recipients.contains(&new_keys.recipient);
        record.revision != self.revision && !self.new_keys.as_ref().is_some_and(is_own)
    }

    pub(crate) fn status(&self) -> RekeyStatus {
        let verification =
            self.new_keys.as_ref().and_then(|new_keys| new_keys.verification.as_ref());
        RekeyStatus {
            progress: Progress { given: self.submitted.count(), nonce: self.nonce.clone() },
            plan: self.plan,
            verification: verification.map(Verification::progress).unwrap_or_default(),
        }
    }

    pub(crate) fn submit(
        &mut self,
        rng: &dyn Rng,
        record: &SealRecord,
        share: Share,
    ) -> Result<RekeyStep, SealError> {
        if let Some(new_keys) = &self.new_keys {
            return self.resubmit(new_keys, share);
        }
        let (index, recipient) = shamir_recipient(record)?;
        add_new(&mut self.submitted, share)?;
        if self.submitted.count() < recipient.threshold {
            return Ok(RekeyStep::More);
        }
        self.submitted.unwrap_root_key(record, index).inspect_err(|_| self.submitted.clear())?;
        self.generate_keys(rng, record)
    }

    /// Generates the new shares and root key. The rekey must already be authorized.
    pub(crate) fn generate_keys(
        &mut self,
        rng: &dyn Rng,
        record: &SealRecord,
    ) -> Result<RekeyStep, SealError> {
        let (new, shares) = make_shamir(rng, self.plan.shares, self.plan.threshold)?;
        let root_key = RootKey::make(rng);
        let recipient = make_recipient(&root_key, &record.cluster_id, &new, rng);
        if self.plan.verify {
            let verification = Verification::new(rng);
            let nonce = verification.nonce.clone();
            let verification = Some(verification);
            self.new_keys = Some(NewKeys { root_key, recipient, shares: Vec::new(), verification });
            return Ok(RekeyStep::Verify { shares, nonce });
        }
        let shares = shares.into_iter().map(SecretBytes::new).collect();
        let new_keys = NewKeys { root_key, recipient, shares, verification: None };
        let step = self.replace(&new_keys);
        self.new_keys = Some(new_keys);
        Ok(step)
    }

    /// Handles a share after the new keys were generated. Only a share that authorized the rekey
    /// can retry the installation.
    fn resubmit(&self, new_keys: &NewKeys, share: Share) -> Result<RekeyStep, SealError> {
        if new_keys.verification.is_some() {
            return invalid(
                "the rekey is awaiting verification; submit the new shares to the verify endpoint",
            );
        }
        if !self.submitted.has(&validate_share(share)?) {
            return invalid("the threshold was reached; submit the last share again");
        }
        Ok(self.replace(new_keys))
    }

    pub(crate) fn restart_verification(&mut self, rng: &dyn Rng) -> Result<(), SealError> {
        let (_, verification) = self.verification()?;
        *verification = Verification::new(rng);
        Ok(())
    }

    pub(crate) fn verify(
        &mut self,
        record: &SealRecord,
        nonce: &str,
        share: Share,
    ) -> Result<RekeyStep, SealError> {
        let threshold = self.plan.threshold;
        let (new, verification) = self.verification()?;
        check_nonce(&verification.nonce, nonce)?;
        if verification.passed {
            if !verification.submitted.has(&validate_share(share)?) {
                return invalid("the threshold was reached; submit the last share again");
            }
        } else {
            add_new(&mut verification.submitted, share)?;
            if verification.submitted.count() < threshold {
                return Ok(RekeyStep::More);
            }
            let proposed = SealRecord { recipients: vec![new], ..record.clone() };
            let unwrapped = verification.submitted.unwrap_root_key(&proposed, 0);
            unwrapped.inspect_err(|_| verification.submitted.clear())?;
            verification.passed = true;
        }
        let new_keys = self.new_keys.as_ref().expect("a verification has new keys");
        Ok(self.replace(new_keys))
    }

    fn verification(&mut self) -> Result<(Recipient, &mut Verification), SealError> {
        let new_keys = self.new_keys.as_mut();
        match new_keys.and_then(|new_keys| {
            Some((new_keys.recipient.clone(), new_keys.verification.as_mut()?))
        }) {
            Some(found) => Ok(found),
            None => invalid("no rekey verification in progress; submit the current shares first"),
        }
    }

    fn replace(&self, new_keys: &NewKeys) -> RekeyStep {
        // Return copies, so that the installation can be retried.
        let (key, recipients) = (new_keys.root_key.danger_copy(), vec![new_keys.recipient.clone()]);
        let root = NewRoot { key, recipients, revision: self.revision };
        let shares = new_keys.shares.iter().map(|share| Zeroizing::new(share.expose().to_vec()));
        RekeyStep::Replace { root, shares: shares.collect() }
    }
}

impl Verification {
    fn new(rng: &dyn Rng) -> Self {
        Self { nonce: make_nonce(rng), submitted: ShareSet::default(), passed: false }
    }

    fn progress(&self) -> Progress {
        Progress { given: self.submitted.count(), nonce: self.nonce.clone() }
    }
}
