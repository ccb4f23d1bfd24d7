//! The stored request for a token sweep, with pending revocations by prefix.

use conclave_barrier::Transaction;
use prost::Message;

use super::record::TokenRecord;
use crate::{Error, errors, expiration, mounts, rows, transaction};

/// Selects the tokens that were created below a path until a time. Tags are never reused.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct PrefixRevocation {
    /// Of the namespace that they were made in; empty: the root.
    #[prost(bytes = "vec", tag = "1")]
    pub namespace: Vec<u8>,
    /// What the tokens of the auth method hang on that gave them; empty: no login did.
    #[prost(bytes = "vec", tag = "2")]
    pub method: Vec<u8>,
    /// Whole segments; of logins relative to the mount, which may move meanwhile.
    #[prost(string, tag = "3")]
    pub path: String,
    /// Tokens that were created later stay valid.
    #[prost(uint64, tag = "4")]
    pub ordered_ms: u64,
}

impl PrefixRevocation {
    /// Whether this is one of them. A token that lives for ever is nobody's lease, and stays.
    pub(crate) fn is_about(&self, token: &TokenRecord) -> bool {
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
    let asked = load(tx)?.unwrap_or_default();
    store(tx, &asked)
}

/// The pending request, if any.
pub fn load(tx: &mut Transaction) -> Result<Option<TidyRequest>, Error> {
    rows::read(tx, &rows::token_tidy())
}

/// Replaces the pending request.
pub fn store(tx: &mut Transaction, asked: &TidyRequest) -> Result<(), Error> {
    rows::write(tx, &rows::token_tidy(), asked)
}

/// Takes away what an earlier token of the same text has kept.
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
        let asked = super::TidyRequest { orders: vec![order] };
        assert_eq!(hex::encode(asked.encode_to_vec()), "0a0b0a01011201021a01702003");
    }
}
