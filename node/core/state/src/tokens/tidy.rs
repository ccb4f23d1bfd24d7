//! The stored request for a token sweep, with pending revocations by prefix.

use conclave_barrier::Transaction;
use prost::Message;

use super::record::TokenRecord;
use crate::{Error, errors, expiration, mounts, rows, transaction};

/// Revokes the tokens that were created below a path up to `ordered_ms`. Tags are never reused.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct PrefixRevocation {
    /// The namespace ID; empty for the root namespace.
    #[prost(bytes = "vec", tag = "1")]
    pub namespace: Vec<u8>,
    /// The common parent of the auth mount's tokens; empty for tokens that no login issued.
    #[prost(bytes = "vec", tag = "2")]
    pub method: Vec<u8>,
    /// A prefix of whole segments. For logins it is relative to the mount, which can be moved.
    #[prost(string, tag = "3")]
    pub path: String,
    /// When the revocation was requested. Tokens that were created later stay valid.
    #[prost(uint64, tag = "4")]
    pub ordered_ms: u64,
}

impl PrefixRevocation {
    /// Whether it selects this token. A token without an expiry has no lease and is never selected.
    pub fn selects(&self, token: &TokenRecord) -> bool {
        let method: &[u8] = if token.mount_path_bytes > 0 { &token.parent } else { &[] };
        let path = token.path.get(token.mount_path_bytes as usize..).unwrap_or_default();
        token.expires_ms > 0
            && token.created_ms <= self.ordered_ms
            && token.namespace == self.namespace
            && method == self.method
            && expiration::is_below(path, &self.path)
    }
}

/// A requested sweep. Tags are never reused.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct TidyRequest {
    /// Valid tokens that the sweep must also revoke.
    #[prost(message, repeated, tag = "1")]
    pub orders: Vec<PrefixRevocation>,
}

/// Requests a sweep.
pub fn request(tx: &mut Transaction) -> Result<(), Error> {
    let pending = load(tx)?.unwrap_or_default();
    store(tx, &pending)
}

/// The pending request, if any.
pub fn load(tx: &mut Transaction) -> Result<Option<TidyRequest>, Error> {
    rows::read(tx, &rows::token_tidy())
}

/// Replaces the pending request.
pub fn store(tx: &mut Transaction, pending: &TidyRequest) -> Result<(), Error> {
    rows::write(tx, &rows::token_tidy(), pending)
}

/// Deletes the cubbyhole of an earlier token with the same ID.
pub(super) fn empty_cubbyhole(tx: &mut Transaction, hash: &[u8; 32]) -> Result<(), Error> {
    let (mut rows, mut directory) = (Vec::new(), mounts::cubbyholes());
    directory.segments.push(rows::encode(hash));
    transaction::collect_rows(tx, &directory, &mut rows)?;
    if rows.len() >= transaction::ROWS_MAX {
        return Err(Error::invalid(
            "an earlier token with this ID still has too much stored data; tidy the token store, \
             or use another ID",
        ));
    }
    rows.iter().try_for_each(|row| tx.delete(row)).map_err(errors::from_barrier)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn golden_layout() {
        let order = PrefixRevocation {
            namespace: vec![1],
            method: vec![2],
            path: "p".into(),
            ordered_ms: 3,
        };
        let pending = super::TidyRequest { orders: vec![order] };
        assert_eq!(hex::encode(pending.encode_to_vec()), "0a0b0a01011201021a01702003");
    }
}
