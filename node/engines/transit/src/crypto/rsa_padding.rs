//! Verifies the RSA signatures that Vault makes and aws-lc-rs cannot check: those with SHA-1,
//! SHA-224, SHA-3 or no hash, and PSS with an unknown salt length.
//!
//! Every value here is public, so variable-time arithmetic is safe.

use num_bigint::BigUint;
use yasna::models::ObjectIdentifier;

use super::der;
use super::hash::Hash;
use super::rsa::{Encoding, Salt};

/// RFC 8017, sections 8.1.2 and 8.2.2. **The modulus must have a multiple of 8 bits.**
pub(super) fn verify(public: &[u8], encoding: Encoding, digest: &[u8], signature: &[u8]) -> bool {
    let Some(encoded) = recover(public, signature) else { return false };
    match encoding {
        Encoding::Pkcs1(None) => is_pkcs1(&encoded, digest),
        Encoding::Pkcs1(Some(hash)) => {
            digest.len() == hash.length() && is_pkcs1(&encoded, &digest_info(hash, digest))
        }
        Encoding::Pss(hash, expected) => pss_salt_length(&encoded, hash, digest)
            .is_some_and(|length| expected == Salt::Auto || expected == Salt::Bytes(length)),
    }
}

/// `SEQUENCE { SEQUENCE { hash, NULL }, digest }`, RFC 8017, section 9.2.
pub(super) fn digest_info(hash: Hash, digest: &[u8]) -> Vec<u8> {
    der::sequence(|info| {
        info.next().write_sequence(|algorithm| {
            algorithm.next().write_oid(&ObjectIdentifier::new(hash.oid()));
            algorithm.next().write_null();
        });
        info.next().write_bytes(digest);
    })
}

/// `signature ^ e mod n`, RFC 8017, section 5.2.2.
fn recover(public: &[u8], signature: &[u8]) -> Option<Vec<u8>> {
    let [modulus, exponent] = der::read_integers(&der::public_key_bytes(public)?)?;
    if signature.len() != modulus.len() || signature >= modulus.as_slice() {
        return None;
    }
    let [s, e, n] = [signature, &exponent, &modulus].map(BigUint::from_bytes_be);
    der::left_pad(&s.modpow(&e, &n).to_bytes_be(), modulus.len())
}

/// Compares with the one valid encoding, `00 01 FF..FF 00 content`; it parses nothing.
fn is_pkcs1(encoded: &[u8], content: &[u8]) -> bool {
    let padding = encoded.len().saturating_sub(content.len() + 3);
    padding >= 8 && encoded == [&[0, 1][..], &vec![0xff; padding], &[0], content].concat()
}

/// EMSA-PSS-VERIFY, RFC 8017, section 9.1.2. Returns the salt length of a valid encoding.
fn pss_salt_length(encoded: &[u8], hash: Hash, digest: &[u8]) -> Option<usize> {
    let body = encoded.strip_suffix(&[0xbc])?;
    let (masked, expected) = body.split_at_checked(body.len().checked_sub(hash.length())?)?;
    if digest.len() != hash.length() || masked.first()? & 0x80 != 0 {
        return None;
    }
    let mask = (0_u32..).flat_map(|block| hash.digest(&[expected, &block.to_be_bytes()].concat()));
    let mut block: Vec<u8> = masked.iter().zip(mask).map(|(byte, mask)| byte ^ mask).collect();
    block[0] &= 0x7f;
    let salt = block[block.iter().position(|byte| *byte != 0)?..].strip_prefix(&[1])?;
    (hash.digest(&[&[0; 8], digest, salt].concat()) == expected).then_some(salt.len())
}
