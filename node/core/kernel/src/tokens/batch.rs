//! Batch tokens, which carry their own encrypted record.

use conclave_barrier::Barrier;
use conclave_ports::Ports;
use prost::Message;
use zeroize::Zeroizing;

use super::record::{Kind, TokenRecord};
use super::{BATCH_TEXT_BYTES_MAX, stateless};
use crate::Error;

const PREFIX: &str = "hvb.";
/// The AEAD associated data of batch tokens. A new format needs a new value.
const FORMAT: &[u8] = b"conclave batch token 1";

pub(super) fn encrypt(
    barrier: &Barrier,
    ports: &Ports,
    record: &TokenRecord,
) -> Result<Zeroizing<String>, Error> {
    let ciphertext =
        stateless::encrypt(barrier, ports, FORMAT, Zeroizing::new(record.encode_to_vec()))?;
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

/// Decrypts a batch token. `None` unless this cluster issued it.
pub(super) fn decrypt(barrier: &Barrier, text: &str) -> Option<TokenRecord> {
    let decrypted = stateless::decrypt(barrier, FORMAT, text.strip_prefix(PREFIX)?)?;
    let record = TokenRecord::decode(decrypted.record.as_slice()).ok()?;
    (record.kind() == Kind::Batch).then_some(record)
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
    fn a_modified_or_truncated_batch_token_is_rejected() {
        let fixture = Fixture::default();
        let text = encrypt(&fixture.barrier, &fixture.ports, &record()).unwrap();
        assert_eq!(decrypt(&fixture.barrier, &text), Some(record()));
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
        let make = |record: &TokenRecord| encrypt(&fixture.barrier, &fixture.ports, record);
        assert_ne!(make(&record()).unwrap(), make(&record()).unwrap());
        let long = TokenRecord { display_name: "x".repeat(BATCH_TEXT_BYTES_MAX), ..record() };
        assert!(make(&long).is_err());
    }
}
