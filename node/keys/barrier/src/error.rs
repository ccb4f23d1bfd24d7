//! The barrier's errors.

use crate::ledger::LedgerError;

/// A barrier operation failed. No variant contains a name, a value or a key.
#[derive(Debug, thiserror::Error)]
pub enum BarrierError {
    /// The replicated storage below the barrier failed or rejected the operation.
    #[error(transparent)]
    Ledger(#[from] LedgerError),
    /// The key does not decrypt the root key or the keyring.
    #[error("the key does not unseal this cluster")]
    WrongKey,
    /// The cluster has no stored root key or keyring yet.
    #[error("this cluster is not initialized")]
    NotInitialized,
    /// The storage already holds a root key or other data.
    #[error("this cluster is already initialized")]
    AlreadyInitialized,
    /// A record cannot be decrypted or parsed: it was moved, corrupted or encrypted with a lost
    /// key.
    #[error("cannot decrypt a record: {0}")]
    Damaged(String),
    /// A path is empty, too long or otherwise invalid.
    #[error("{0}")]
    BadName(String),
    /// A value exceeds the size limit.
    #[error("the value has {bytes} bytes, the limit is {bytes_max}")]
    TooLarge {
        /// The size of the value.
        bytes: usize,
        /// The limit.
        bytes_max: usize,
    },
}

/// Shorthand for [`BarrierError::Damaged`].
pub(crate) fn damaged(what: &str) -> BarrierError {
    BarrierError::Damaged(what.to_owned())
}
