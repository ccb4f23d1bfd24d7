//! Algorithms and key encodings. Nothing here knows about storage or requests.

pub(crate) mod hash;
pub(crate) mod symmetric;

pub(crate) mod ecdsa;
pub(crate) mod rsa;
mod rsa_padding;

pub(crate) mod der;
pub(crate) mod wrap;

use aws_lc_rs::error::Unspecified;
use conclave_mount::EngineError;
use zeroize::Zeroizing;

/// Bytes that are erased on drop.
pub(crate) type Secret = Zeroizing<Vec<u8>>;

/// Returns `length` bytes from the library's CSPRNG.
pub(crate) fn make_secret(length: usize) -> Result<Secret, EngineError> {
    let mut bytes = Zeroizing::new(vec![0; length]);
    aws_lc_rs::rand::fill(&mut bytes).map_err(failed)?;
    Ok(bytes)
}

/// The error for a library call that valid arguments cannot make fail.
pub(crate) fn failed(_: Unspecified) -> EngineError {
    EngineError::internal("transit: a cryptographic operation failed")
}

/// Vault's errors for a ciphertext that is damaged, or was made with another key.
pub(crate) const AEAD_FAILURE: &str = "cipher: message authentication failed";
pub(crate) const RSA_FAILURE: &str = "failed to RSA decrypt the ciphertext";
