//! Revokes credentials that have no record of their own: OIDC sign-ins and client certificates.
//!
//! Each gets a tombstone among the tokens, as a batch token does, until it would have expired.

use conclave_barrier::{Barrier, HashPurpose, Transaction};

use crate::Error;
use crate::tokens::{self, TokenRecord};

/// The digest that identifies a credential by its text, such as a code or a serial number.
pub fn digest(barrier: &Barrier, text: &str) -> Vec<u8> {
    barrier.keyed_hash(HashPurpose::Fingerprint, text.as_bytes())[..16].to_vec()
}

/// Denies the credential in every namespace until `expires_ms`.
pub fn add(tx: &mut Transaction, digest: &[u8], now_ms: u64, expires_ms: u64) -> Result<(), Error> {
    let record = TokenRecord { created_ms: now_ms, expires_ms, ..TokenRecord::default() };
    tokens::revoke_batch(tx, digest, &record)
}

/// Whether the credential is denied. The result is a condition of the commit.
pub fn contains(tx: &mut Transaction, digest: &[u8]) -> Result<bool, Error> {
    Ok(!digest.is_empty() && tokens::is_batch_revoked(tx, digest)?)
}
