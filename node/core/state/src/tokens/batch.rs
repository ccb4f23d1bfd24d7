//! Batch tokens, which carry their own encrypted record.
//!
//! Revoking one stores a tombstone among the token records, which the sweep deletes when the token
//! has expired. Only requests with a batch token look for it.

use conclave_barrier::{Barrier, Path, Transaction};
use conclave_ports::Ports;
use conclave_records::internal::ancestry::Ancestry;
use conclave_records::internal::clock::SetBacks;
use prost::Message;
use zeroize::Zeroizing;

use super::record::{Kind, TokenRecord};
use super::{BATCH_TEXT_BYTES_MAX, stateless};
use crate::{Error, errors, rows};

/// The feature level from which every member looks for the tombstones of batch tokens.
pub const BATCH_REVOCATION_LEVEL: u32 = 5;

/// The leading bytes of a batch token's hash that identify it.
const ID_BYTES: usize = 16;

const PREFIX: &str = "hvb.";
/// The AEAD associated data of batch tokens. A new format needs a new value.
const FORMAT: &[u8] = b"conclave batch token 1";

/// Follows a batch token's record, as one more field of it.
#[derive(Message)]
struct Era {
    /// How often the cluster time had been set back when the token was issued.
    #[prost(uint64, tag = "100")]
    set_backs: u64,
}

/// The token string of a new batch token.
pub(super) fn issue(
    barrier: &Barrier,
    ports: &Ports,
    tx: &Transaction,
    record: &TokenRecord,
) -> Result<Zeroizing<String>, Error> {
    encrypt(barrier, ports, record, SetBacks::load(tx.view().as_ref())?.steps.len() as u64)
}

fn encrypt(
    barrier: &Barrier,
    ports: &Ports,
    record: &TokenRecord,
    set_backs: u64,
) -> Result<Zeroizing<String>, Error> {
    let mut plaintext = Zeroizing::new(record.encode_to_vec());
    plaintext.extend(Era { set_backs }.encode_to_vec());
    let ciphertext = stateless::encrypt(barrier, ports, FORMAT, plaintext)?;
    let text = Zeroizing::new(format!("{PREFIX}{}", *ciphertext));
    if text.len() > BATCH_TEXT_BYTES_MAX {
        return Err(Error::invalid(format!(
            "the batch token would have {} bytes, the limit is {BATCH_TEXT_BYTES_MAX}; use fewer \
             policies, less metadata or a service token",
            text.len()
        )));
    }
    Ok(text)
}

/// Decrypts a batch token's record and its [`Era`]. `None` unless this cluster issued it.
pub(super) fn decrypt(barrier: &Barrier, text: &str) -> Option<(TokenRecord, u64)> {
    let decrypted = stateless::decrypt(barrier, FORMAT, text.strip_prefix(PREFIX)?)?;
    let record = TokenRecord::decode(decrypted.record.as_slice()).ok()?;
    let Era { set_backs } = Era::decode(decrypted.record.as_slice()).ok()?;
    (record.kind() == Kind::Batch).then_some((record, set_backs))
}

/// Corrects a batch token's times for each set-back since its issue. It is revoked if it had expired
/// by a time at which its tombstone may have been erased, or if it is newer than a restored backup.
pub(super) fn corrected(
    tx: &Transaction,
    mut record: TokenRecord,
    set_backs: u64,
) -> Result<TokenRecord, Error> {
    let ancestry = Ancestry::load(tx.view().as_ref())?;
    record.revoked_alone |=
        !ancestry.includes_after(record.uses_epoch, set_backs, record.created_ms);
    for step in SetBacks::load(tx.view().as_ref())?.after(set_backs) {
        record.revoked_alone |= !record.lives(step.erased_ms);
        if step.is_wrong(record.created_ms) {
            record.created_ms = step.event(record.created_ms);
            record.expires_ms = step.deadline(record.expires_ms);
        }
    }
    Ok(record)
}

/// Revokes a batch token, given at least the first 16 bytes of its hash. Its leases belong to its
/// parent, and stay. The cluster must have [`BATCH_REVOCATION_LEVEL`].
pub fn revoke_batch(tx: &mut Transaction, hash: &[u8], record: &TokenRecord) -> Result<(), Error> {
    rows::write(tx, &tombstone_row(hash), &record.tombstone())
}

/// Whether [`revoke_batch`] has revoked the token. The result is a condition of the commit.
pub fn is_batch_revoked(tx: &mut Transaction, hash: &[u8]) -> Result<bool, Error> {
    Ok(tx.revision_of(&tombstone_row(hash)).map_err(errors::from_barrier)? > 0)
}

pub(super) fn tombstone_row(hash: &[u8]) -> Path {
    let (mut padded, length) = ([0; 32], hash.len().min(ID_BYTES));
    padded[..length].copy_from_slice(&hash[..length]);
    rows::token(&padded)
}

#[cfg(test)]
mod tests {
    use base64::Engine;
    use base64::engine::general_purpose::URL_SAFE_NO_PAD;

    use super::*;
    use crate::testing::Fixture;
    use crate::tokens::BATCH_TEXT_BYTES_MAX;

    fn record() -> TokenRecord {
        TokenRecord {
            policies: vec!["p".into()],
            kind: Kind::Batch as i32,
            expires_ms: 5,
            ..TokenRecord::default()
        }
    }

    #[test]
    fn golden_tombstone() {
        let name = "_____________________wAAAAAAAAAAAAAAAAAAAAA";
        assert_eq!(tombstone_row(&[0xff; 32]).segments, ["tokens", name]);
        assert_eq!(hex::encode(record().tombstone().encode_to_vec()), "4805a80102");
        assert_eq!(hex::encode(Era { set_backs: 1 }.encode_to_vec()), "a00601");
    }

    #[test]
    fn a_modified_or_truncated_batch_token_is_rejected() {
        let fixture = Fixture::default();
        let text = encrypt(&fixture.barrier, &fixture.ports, &record(), 2).unwrap();
        assert_eq!(decrypt(&fixture.barrier, &text), Some((record(), 2)));
        let bytes = URL_SAFE_NO_PAD.decode(text.strip_prefix(PREFIX).unwrap()).unwrap();
        for at in 0..bytes.len() * 8 {
            let mut forged = bytes.clone();
            forged[at / 8] ^= 1 << (at % 8);
            let forged = format!("{PREFIX}{}", URL_SAFE_NO_PAD.encode(forged));
            assert_eq!(decrypt(&fixture.barrier, &forged), None, "bit {at}");
        }
        for length in 0..text.len() {
            assert_eq!(decrypt(&fixture.barrier, &text[..length]), None, "{length} bytes of it");
        }
    }

    #[test]
    fn batch_tokens_are_unique_and_bounded_in_size() {
        let fixture = Fixture::default();
        let make = |record: &TokenRecord| encrypt(&fixture.barrier, &fixture.ports, record, 0);
        assert_ne!(make(&record()).unwrap(), make(&record()).unwrap());
        let long = TokenRecord { display_name: "x".repeat(BATCH_TEXT_BYTES_MAX), ..record() };
        assert!(make(&long).is_err());
    }
}
