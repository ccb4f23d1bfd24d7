//! Derives IDs and keys from a request's random bytes.
//!
//! `derived = HMAC-SHA256(unique, purpose)` (RFC 2104). Values for different purposes are
//! independent, and a retry after a write conflict derives the same values.

use ring::hmac;

/// 32 bytes for one purpose.
pub(super) fn derive(unique: &[u8; 16], purpose: &str) -> [u8; 32] {
    keyed_hash(unique, purpose)
}

/// A derived UUID with 122 random bits (RFC 9562, version 4).
pub(super) fn derive_id(unique: &[u8; 16], purpose: &str) -> String {
    to_id(&derive(unique, purpose))
}

/// `HMAC-SHA256(key, text)`.
pub(super) fn keyed_hash(key: &[u8], text: &str) -> [u8; 32] {
    let tag = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key), text.as_bytes());
    tag.as_ref().try_into().expect("SHA-256 has 32 bytes")
}

/// The first half of a hash as a version 4 UUID.
pub(super) fn to_id(hash: &[u8; 32]) -> String {
    let half = hash[..16].try_into().expect("half of 32 bytes");
    uuid::Builder::from_random_bytes(half).into_uuid().to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// RFC 4231, test case 2. A change invalidates all existing secret IDs.
    #[test]
    fn test_vectors() {
        let hash = keyed_hash(b"Jefe", "what do ya want for nothing?");
        let expected = "5bdcc146bf60754e6a042426089575c75a003f089d2739839dec58b964ec3843";
        assert_eq!(hex::encode(hash), expected);
        assert_eq!(to_id(&hash), "5bdcc146-bf60-454e-aa04-2426089575c7");
    }
}
