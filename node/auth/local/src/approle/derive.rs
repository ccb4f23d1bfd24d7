//! What a request makes, out of its own random bytes.
//!
//! `derived = HMAC-SHA256(unique, purpose)` (RFC 2104): values of different purposes tell nothing of
//! each other, and an attempt that lost a race makes the same ones again.

use ring::hmac;

/// 32 bytes for one purpose.
pub(super) fn derive(unique: &[u8; 16], purpose: &str) -> [u8; 32] {
    keyed_hash(unique, purpose)
}

/// The same as an id that clients know: 122 bits in the form of RFC 9562, version 4.
pub(super) fn derive_id(unique: &[u8; 16], purpose: &str) -> String {
    to_id(&derive(unique, purpose))
}

/// `HMAC-SHA256(key, text)`.
pub(super) fn keyed_hash(key: &[u8], text: &str) -> [u8; 32] {
    let tag = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key), text.as_bytes());
    tag.as_ref().try_into().expect("SHA-256 has 32 bytes")
}

/// The first half of a hash as an id.
pub(super) fn to_id(hash: &[u8; 32]) -> String {
    let half = hash[..16].try_into().expect("half of 32 bytes");
    uuid::Builder::from_random_bytes(half).into_uuid().to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// RFC 4231, test case 2; and a change here ends every secret id.
    #[test]
    fn known_answers() {
        let hash = keyed_hash(b"Jefe", "what do ya want for nothing?");
        let expected = "5bdcc146bf60754e6a042426089575c75a003f089d2739839dec58b964ec3843";
        assert_eq!(hex::encode(hash), expected);
        assert_eq!(to_id(&hash), "5bdcc146-bf60-454e-aa04-2426089575c7");
    }
}
