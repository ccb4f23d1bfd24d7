//! The queue of bulk lease revocations.

use conclave_barrier::Transaction;
use prost::Message;

use crate::{Error, rows};

/// A token that holds leases or is above one that does. Tags are never reused.
#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct TokenIndexRecord {
    /// The next one above it; empty: none.
    #[prost(bytes = "vec", tag = "1")]
    pub(crate) above: Vec<u8>,
    /// Where it stands in the wheel; 0: nowhere, or an earlier version did not note it.
    #[prost(uint64, tag = "2")]
    pub(crate) second: u64,
}

/// A set of leases to revoke. Tags are never reused.
#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct RevocationRecord {
    /// Those of a token and of all below it.
    #[prost(bytes = "vec", tag = "1")]
    pub(crate) token: Vec<u8>,
    /// Those whose ids begin with these segments, where no token is named.
    #[prost(string, tag = "2")]
    pub(crate) path: String,
    /// Of them, those of this mount alone; empty: all.
    #[prost(bytes = "vec", tag = "3")]
    pub(crate) mount: Vec<u8>,
    /// When that was ordered: what was lent later stays.
    #[prost(uint64, tag = "4")]
    pub(crate) ordered_ms: u64,
    /// Whether each revocation is tried only once.
    #[prost(bool, tag = "5")]
    pub(crate) forced: bool,
}

pub(crate) fn enqueue(
    tx: &mut Transaction,
    name: &str,
    record: &RevocationRecord,
) -> Result<(), Error> {
    rows::write(tx, &rows::lease_ending(name), record)
}

/// Queues the revocation of the leases of a token and its descendants.
pub(crate) fn revoke_leases_of(tx: &mut Transaction, token: &[u8; 32]) -> Result<(), Error> {
    if !has_leases(tx, token)? {
        return Ok(());
    }
    let ending = RevocationRecord { token: token.to_vec(), ..RevocationRecord::default() };
    enqueue(tx, &rows::encode(token), &ending)
}

/// Whether the token or a descendant may still have leases.
pub(crate) fn has_leases(tx: &mut Transaction, token: &[u8; 32]) -> Result<bool, Error> {
    Ok(rows::read::<TokenIndexRecord>(tx, &rows::lease_holder(token))?.is_some())
}
