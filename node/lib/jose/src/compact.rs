//! The compact serialization (RFC 7515, section 7.1).
//!
//! ```text
//! signing input = base64url(header) ‖ "." ‖ base64url(payload)
//! JWS           = signing input ‖ "." ‖ base64url(signature of the signing input)
//! ```

use zeroize::Zeroizing;

use crate::base64url::{decode, encode};
use crate::{Algorithm, Error, PublicKey, SigningKey};

/// Signs a payload. **`header` must be JSON whose `alg` is the key's algorithm.**
///
/// # Errors
/// [`Error::Key`] if aws-lc-rs fails.
pub fn sign(key: &SigningKey, header: &[u8], payload: &[u8]) -> Result<String, Error> {
    let signing_input = Zeroizing::new([encode(header), encode(payload)].join("."));
    let signature = encode(key.sign(signing_input.as_bytes())?);
    Ok([signing_input.as_str(), &signature].join("."))
}

/// A strictly decoded JWS whose signature has not been verified. The caller interprets the header.
pub struct Jws<'a> {
    header: Vec<u8>,
    /// It may contain a credential.
    payload: Zeroizing<Vec<u8>>,
    signature: Vec<u8>,
    signing_input: &'a str,
}

impl<'a> Jws<'a> {
    /// Returns `None` unless `text` has at most `bytes_max` bytes and three base64url parts.
    pub fn parse(text: &'a str, bytes_max: usize) -> Option<Self> {
        if text.len() > bytes_max {
            return None;
        }
        let parts = Parts::split(text)?;
        Some(Self {
            header: decode(parts.header).ok()?,
            payload: Zeroizing::new(decode(parts.payload).ok()?),
            signature: decode(parts.signature).ok()?,
            signing_input: parts.signing_input,
        })
    }

    /// The decoded header.
    pub fn header(&self) -> &[u8] {
        &self.header
    }

    /// Returns the payload if `key` signed it with `algorithm`.
    pub fn verify(&self, algorithm: Algorithm, key: &PublicKey) -> Option<&[u8]> {
        let key = key.encoded_as(algorithm.key_type())?;
        let is_valid = algorithm.verifies(&key, self.signing_input.as_bytes(), &self.signature);
        is_valid.then_some(self.payload.as_slice())
    }
}

/// The parts of a JWS, still encoded.
pub(crate) struct Parts<'a> {
    pub(crate) header: &'a str,
    pub(crate) payload: &'a str,
    pub(crate) signature: &'a str,
    pub(crate) signing_input: &'a str,
}

impl<'a> Parts<'a> {
    /// Returns `None` unless there are exactly three parts.
    pub(crate) fn split(text: &'a str) -> Option<Self> {
        let (signing_input, signature) = text.rsplit_once('.')?;
        let (header, payload) = signing_input.split_once('.')?;
        (!payload.contains('.')).then_some(Self { header, payload, signature, signing_input })
    }
}
