//! The errors of unsealing, rekeying and root token generation.

/// A seal operation failed. No variant contains a share or a key.
#[derive(Debug, thiserror::Error, PartialEq, Eq)]
pub enum SealError {
    /// The request is invalid, such as a threshold out of range or a malformed or duplicate share.
    #[error("{0}")]
    Invalid(String),
    /// The threshold was reached, but the shares do not unwrap the root key. The attempt was reset.
    #[error("the provided shares do not unseal this cluster; the attempt was reset")]
    WrongShares,
    /// A configured key is missing, unreadable or wrong, or a key service failed.
    #[error("cannot use the seal key: {0}")]
    Provider(String),
}

pub(crate) fn invalid<T>(why: &str) -> Result<T, SealError> {
    Err(SealError::Invalid(why.to_owned()))
}
