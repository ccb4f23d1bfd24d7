//! The long form of an imported service token, which Vault calls server-side consistent.
//!
//! ```text
//! contents = protobuf { 1: token, 2: write index, 3: index epoch }
//! text     = "hvs." ‖ base64url(protobuf { 1: version, 2: HMAC-SHA256(key, contents), 3: contents })
//! ```
//!
//! The token inside is the credential, and is also valid alone. Conclave issues no envelopes, and
//! ignores the index because its reads are linearizable.

use conclave_barrier::Transaction;
use conclave_jose::base64url;
use prost::Message;
use ring::hmac;
use zeroize::Zeroizing;

use super::TEXT_BYTES_MAX;
use crate::{Error, cluster_secrets};

/// The name of the cluster secret that holds the HMAC key. Only an import creates it.
pub(super) const KEY: &str = "token-envelope";

const PREFIX: &str = "hvs.";
const VERSION: u64 = 1;

#[derive(Message)]
#[prost(skip_debug)]
struct Envelope {
    #[prost(uint64, tag = "1")]
    version: u64,
    #[prost(bytes = "vec", tag = "2")]
    mac: Vec<u8>,
    #[prost(bytes = "vec", tag = "3")]
    contents: Vec<u8>,
}

#[derive(Message)]
#[prost(skip_debug)]
struct Contents {
    #[prost(string, tag = "1")]
    token: String,
}

/// Verifies an envelope and returns its token.
pub(super) fn verify(tx: &mut Transaction, text: &str) -> Result<Option<Zeroizing<String>>, Error> {
    let Some(Envelope { mac, contents, .. }) = decode(text) else { return Ok(None) };
    let Some(key) = cluster_secrets::get(tx, KEY)? else { return Ok(None) };
    if hmac::verify(&hmac::Key::new(hmac::HMAC_SHA256, &key), &contents, &mac).is_err() {
        return Ok(None);
    }
    Ok(Contents::decode(contents.as_slice()).ok().map(|contents| Zeroizing::new(contents.token)))
}

/// Accepts only the canonical encoding, because the MAC does not cover the outer message.
fn decode(text: &str) -> Option<Envelope> {
    let encoded = text.strip_prefix(PREFIX).filter(|_| text.len() <= TEXT_BYTES_MAX)?;
    let bytes = Zeroizing::new(base64url::decode(encoded).ok()?);
    let envelope = Envelope::decode(bytes.as_slice()).ok()?;
    (envelope.version == VERSION && envelope.encode_to_vec() == *bytes).then_some(envelope)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::Fixture;

    /// A token from a development server of Vault 2.0.1, and that server's key.
    const TEXT: &str = "hvs.CAESIP2shRk2Zae3t0hGnxAb1my4brXQteOCJeex5VnYgdXNGh4KHGh2cy5BTnhpM24xQ29i\
                        bDRLdFRQZWRyYnRzU0U";
    const HMAC_KEY: &[u8] = b"0a5b96fa-d563-ca63-710d-3b58faa9aa64";

    #[test]
    fn no_bit_of_an_envelope_can_be_changed() {
        let fixture = Fixture::default();
        let mut tx = fixture.barrier.transaction(fixture.barrier.ledger().view());
        assert!(verify(&mut tx, TEXT).unwrap().is_none(), "without an imported key");
        cluster_secrets::put(&mut tx, KEY, HMAC_KEY).unwrap();
        let mut token_of = |text: &str| verify(&mut tx, text).unwrap().map(|it| it.to_string());
        assert_eq!(token_of(TEXT).as_deref(), Some("hvs.ANxi3n1Cobl4KtTPedrbtsSE"));
        let bytes = base64url::decode(&TEXT[PREFIX.len()..]).unwrap();
        let flipped = (0..bytes.len() * 8).map(|bit| {
            let mut forged = bytes.clone();
            forged[bit / 8] ^= 1 << (bit % 8);
            forged
        });
        let with_unknown_field = [&bytes[..], &[0x20, 1]].concat();
        for forged in flipped.chain([with_unknown_field]) {
            assert_eq!(token_of(&format!("{PREFIX}{}", base64url::encode(forged))), None);
        }
        for length in 0..TEXT.len() {
            assert_eq!(token_of(&TEXT[..length]), None, "{length} bytes of it");
        }
    }
}
