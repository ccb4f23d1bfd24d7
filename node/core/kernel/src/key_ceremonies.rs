//! The node's interface for key ceremonies: root token generation and rekeying.
//!
//! Any node accepts a step, and the leader runs it and holds the submitted shares. A leader change
//! cancels the attempt.

use conclave_mount::EngineError as Error;
use futures::future::BoxFuture;
use zeroize::Zeroizing;

pub use conclave_state::{RekeyPlan, Share};

/// A step of root token generation.
pub enum RootStep {
    /// Reads the progress.
    Look,
    /// Starts an attempt.
    Start {
        /// The one-time pad that encodes the root token. It is as long as the token.
        otp: Zeroizing<String>,
    },
    /// Cancels the attempt, if it matches the optional nonce.
    Cancel {
        /// The attempt's nonce.
        nonce: Option<String>,
    },
    /// Submits a key share.
    Give {
        /// The attempt's nonce.
        nonce: String,
        /// One of the current shares.
        share: Share,
    },
    /// Ends the attempt after the token was created.
    End {
        /// The attempt's nonce.
        nonce: String,
    },
}

/// The progress of root token generation.
#[derive(Default)]
pub struct RootProgress {
    /// The attempt's nonce, or empty if none is in progress.
    pub nonce: String,
    /// The number of submitted shares.
    pub given: u8,
    /// The number of required shares.
    pub required: u8,
    /// The one-time pad. Set once the threshold is reached, which authorizes a root token.
    pub granted: Option<Zeroizing<String>>,
}

/// A step of a rekey.
pub enum RekeyStep {
    /// Reads the progress.
    Look,
    /// Starts an attempt.
    Start(RekeyPlan),
    /// Cancels the attempt, if it matches the optional nonce.
    Cancel {
        /// The attempt's nonce.
        nonce: Option<String>,
    },
    /// Submits a key share.
    Give {
        /// The attempt's nonce.
        nonce: String,
        /// One of the current shares.
        share: Share,
    },
    /// Restarts verification.
    RestartVerification,
    /// Submits a new share for verification.
    Verify {
        /// The verification nonce.
        nonce: String,
        /// One of the new shares.
        share: Share,
    },
}

/// The progress of a rekey.
#[derive(Default)]
pub struct RekeyProgress {
    /// The attempt's nonce, or empty if none is in progress.
    pub nonce: String,
    /// The number of submitted shares.
    pub given: u8,
    /// The number of required shares.
    pub required: u8,
    /// The parameters of the rekey.
    pub plan: RekeyPlan,
    /// The verification nonce, or empty if no verification is in progress.
    pub verification_nonce: String,
    /// The number of new shares submitted for verification.
    pub verified: u8,
    /// The new shares. Only one response contains them.
    pub new_shares: Vec<Share>,
    /// Whether the new shares have taken effect.
    pub replaced: bool,
}

/// The kind of shares that a rekey replaces.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ShareSet {
    /// Unseal keys.
    Unseal,
    /// Recovery keys. They authorize ceremonies, and unseal only if auto-unseal fails.
    Recovery,
}

/// The node's operations on key shares. Ceremony steps run on the leader.
pub trait KeyCeremonies: Send + Sync + 'static {
    /// Whether callers without a token may start and cancel attempts, as in older Vault versions.
    fn are_open(&self) -> bool;

    /// Splits a secret into shares, any `threshold` of which reconstruct it.
    ///
    /// # Errors
    /// `InvalidRequest` if the count or threshold is invalid.
    fn split(&self, secret: &[u8], shares: u8, threshold: u8) -> Result<Vec<Share>, Error>;

    /// Reconstructs a secret. Wrong shares yield a wrong secret, so the caller must verify it.
    ///
    /// # Errors
    /// `InvalidRequest` if the shares cannot belong to one set.
    fn combine(&self, shares: &[Share]) -> Result<Share, Error>;

    /// Runs a step of root token generation.
    ///
    /// # Errors
    /// `InvalidRequest` for an invalid step; `NoLeader` if this node is not the leader.
    fn root_step(&self, step: RootStep) -> Result<RootProgress, Error>;

    /// Runs a step of a rekey, which also replaces the root key.
    ///
    /// # Errors
    /// As [`Self::root_step`]. After `OutcomeUnknown`, either the old or the new shares may be
    /// current, and the last share can be submitted again.
    fn rekey_step(
        &self,
        set: ShareSet,
        step: RekeyStep,
    ) -> BoxFuture<'_, Result<RekeyProgress, Error>>;

    /// Creates the first recovery shares of a cluster that has none, with a new root key.
    fn create_recovery_shares(
        &self,
        _plan: RekeyPlan,
    ) -> BoxFuture<'_, Result<RekeyProgress, Error>> {
        Box::pin(async { Err(Error::invalid("this node cannot create recovery shares")) })
    }

    /// Replaces the root key of a cluster that has no shares.
    ///
    /// # Errors
    /// `InvalidRequest` if it has shares, which would become useless, or any error of a write.
    fn rotate_root_key(&self) -> BoxFuture<'_, Result<(), Error>>;
}
