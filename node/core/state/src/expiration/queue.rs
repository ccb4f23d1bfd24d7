//! The queue of bulk lease revocations.

use conclave_barrier::Transaction;
use prost::Message;

use super::token_sets;
use crate::{Error, rows};

/// The index record of a token that has leases, or whose descendant has. Tags are never reused.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct TokenIndexRecord {
    /// The parent token's hash, or empty.
    #[prost(bytes = "vec", tag = "1")]
    pub above: Vec<u8>,
    /// The token's expiry index slot; 0 if it has none or an older version did not record it.
    #[prost(uint64, tag = "2")]
    pub second: u64,
}

/// A set of leases to revoke. Tags are never reused.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct RevocationRecord {
    /// Selects the leases of this token and its descendants.
    #[prost(bytes = "vec", tag = "1")]
    pub token: Vec<u8>,
    /// Selects leases by ID prefix if `token` is empty.
    #[prost(string, tag = "2")]
    pub path: String,
    /// Restricts the prefix to this mount, unless empty.
    #[prost(bytes = "vec", tag = "3")]
    pub mount: Vec<u8>,
    /// When the revocation was requested. Leases issued later are not revoked.
    #[prost(uint64, tag = "4")]
    pub ordered_ms: u64,
    /// Whether each revocation is tried only once.
    #[prost(bool, tag = "5")]
    pub forced: bool,
}

/// Queues a revocation, replacing one with the same name.
pub fn enqueue(tx: &mut Transaction, name: &str, record: &RevocationRecord) -> Result<(), Error> {
    rows::write(tx, &rows::lease_ending(name), record)
}

/// Queues the revocation of the leases of a token and its descendants, and frees its quota slot.
pub fn revoke_leases_of(tx: &mut Transaction, token: &[u8; 32]) -> Result<(), Error> {
    if !has_leases(tx, token)? {
        return Ok(());
    }
    token_sets::remove(tx, token)?;
    let revocation = RevocationRecord { token: token.to_vec(), ..RevocationRecord::default() };
    enqueue(tx, &rows::encode(token), &revocation)
}

/// Whether the token or a descendant may still have leases.
pub fn has_leases(tx: &mut Transaction, token: &[u8; 32]) -> Result<bool, Error> {
    Ok(rows::read::<TokenIndexRecord>(tx, &rows::lease_holder(token))?.is_some())
}
