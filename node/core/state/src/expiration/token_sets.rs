//! The sets of tokens that lease count quotas count.
//!
//! A set is a directory, which stores its row count. A token leaves its set when the revocation of
//! its leases is queued, so it must also be in the index of lease holders.

use bytes::Bytes;
use conclave_barrier::{Path, Transaction};

use crate::{Error, errors, rows};

/// The directory whose rows are the members of `set`.
pub fn directory(set: &str) -> Path {
    rows::quota_tokens(&[set])
}

/// Adds a token that is in no set yet.
pub fn insert(tx: &mut Transaction, set: &str, token: &[u8; 32]) -> Result<(), Error> {
    rows::write(tx, &row(INDEX, token), &set.to_owned())?;
    tx.put(&row(set, token), Bytes::new()).map_err(errors::from_barrier)
}

/// Removes a token from its set, if it has one.
pub(super) fn remove(tx: &mut Transaction, token: &[u8; 32]) -> Result<(), Error> {
    let pointer = row(INDEX, token);
    let Some(set) = rows::read::<String>(tx, &pointer)? else { return Ok(()) };
    tx.delete(&pointer).and_then(|()| tx.delete(&row(&set, token))).map_err(errors::from_barrier)
}

fn row(directory: &str, token: &[u8; 32]) -> Path {
    rows::quota_tokens(&[directory, &rows::encode(token)])
}

/// Maps each token to its set. The names of sets are longer.
const INDEX: &str = "index";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn golden_layout() {
        let token = "A".repeat(43);
        assert_eq!(row(INDEX, &[0; 32]).segments, ["quota-tokens", "index", token.as_str()]);
        assert_eq!(directory("s").segments, ["quota-tokens", "s"]);
    }
}
