//! The key shares that unseal a cluster or a namespace.

use zeroize::Zeroizing;

/// A key share.
pub type Share = Zeroizing<Vec<u8>>;

/// The parameters of the rekey.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct RekeyPlan {
    /// The number of new shares.
    pub shares: u8,
    /// The number of required shares.
    pub threshold: u8,
    /// Whether the new shares must be verified before they take effect.
    pub verify: bool,
}
