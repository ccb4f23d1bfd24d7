//! The flattened JSON serialization (RFC 7515, section 7.2.2).

use aws_lc_rs::hmac;
use serde::Deserialize;

use crate::base64url::decode;
use crate::{Algorithm, Error};

/// A JWS whose signature has not been verified. The caller interprets the header.
#[derive(Deserialize)]
pub struct Jws {
    protected: String,
    payload: String,
    signature: String,
}

impl Jws {
    /// Decodes the protected header.
    ///
    /// # Errors
    /// [`Error::Base64`].
    pub fn header(&self) -> Result<Vec<u8>, Error> {
        decode(&self.protected)
    }

    /// Returns the payload if `key` signed it with `algorithm`. `key` is a SubjectPublicKeyInfo, a
    /// PKCS #1 key, a SEC 1 point or a raw Ed25519 key.
    ///
    /// # Errors
    /// [`Error::Signature`] or [`Error::Base64`].
    pub fn verify(&self, algorithm: Algorithm, key: &[u8]) -> Result<Vec<u8>, Error> {
        self.payload_if(|message, signature| algorithm.verifies(key, message, signature))
    }

    /// Returns the payload if `secret` authenticates it with the HMAC that `alg` names.
    ///
    /// # Errors
    /// [`Error::Algorithm`] if `alg` is not an HMAC, [`Error::Signature`] or [`Error::Base64`].
    pub fn verify_mac(&self, alg: &str, secret: &[u8]) -> Result<Vec<u8>, Error> {
        let algorithm = match alg {
            "HS256" => hmac::HMAC_SHA256,
            "HS384" => hmac::HMAC_SHA384,
            "HS512" => hmac::HMAC_SHA512,
            _ => return Err(Error::Algorithm),
        };
        let key = hmac::Key::new(algorithm, secret);
        self.payload_if(|message, tag| hmac::verify(&key, message, tag).is_ok())
    }

    fn payload_if(&self, is_valid: impl FnOnce(&[u8], &[u8]) -> bool) -> Result<Vec<u8>, Error> {
        let signing_input = format!("{}.{}", self.protected, self.payload);
        if !is_valid(signing_input.as_bytes(), &decode(&self.signature)?) {
            return Err(Error::Signature);
        }
        decode(&self.payload)
    }
}
