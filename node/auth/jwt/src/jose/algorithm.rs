//! The signature algorithms of RFC 7518 and RFC 8037 that use public keys.

use aws_lc_rs::digest::{self, SHA256, SHA384, SHA512};
use aws_lc_rs::signature::{self, VerificationAlgorithm};
use base64::Engine;

use super::BASE64URL;

/// A signature algorithm. `none` and the HMAC algorithms are absent on purpose: with them, anyone who
/// knows the public key could sign.
pub(crate) struct Algorithm {
    pub(crate) name: &'static str,
    pub(super) verification: &'static dyn VerificationAlgorithm,
    digest: &'static digest::Algorithm,
}

impl Algorithm {
    pub(crate) fn named(name: &str) -> Option<&'static Self> {
        ALGORITHMS.iter().find(|algorithm| algorithm.name == name)
    }

    /// `base64url(left half of H(value))`: the `at_hash` and `c_hash` of OpenID Connect Core 3.1.3.6.
    pub(crate) fn half_hash(&self, value: &str) -> String {
        let hash = digest::digest(self.digest, value.as_bytes());
        BASE64URL.encode(&hash.as_ref()[..hash.as_ref().len() / 2])
    }

    const fn new(
        name: &'static str,
        verification: &'static dyn VerificationAlgorithm,
        digest: &'static digest::Algorithm,
    ) -> Self {
        Self { name, verification, digest }
    }
}

pub(super) static ALGORITHMS: [Algorithm; 10] = [
    Algorithm::new("RS256", &signature::RSA_PKCS1_2048_8192_SHA256, &SHA256),
    Algorithm::new("RS384", &signature::RSA_PKCS1_2048_8192_SHA384, &SHA384),
    Algorithm::new("RS512", &signature::RSA_PKCS1_2048_8192_SHA512, &SHA512),
    Algorithm::new("PS256", &signature::RSA_PSS_2048_8192_SHA256, &SHA256),
    Algorithm::new("PS384", &signature::RSA_PSS_2048_8192_SHA384, &SHA384),
    Algorithm::new("PS512", &signature::RSA_PSS_2048_8192_SHA512, &SHA512),
    Algorithm::new("ES256", &signature::ECDSA_P256_SHA256_FIXED, &SHA256),
    Algorithm::new("ES384", &signature::ECDSA_P384_SHA384_FIXED, &SHA384),
    Algorithm::new("ES512", &signature::ECDSA_P521_SHA512_FIXED, &SHA512),
    Algorithm::new("EdDSA", &signature::ED25519, &SHA512),
];
