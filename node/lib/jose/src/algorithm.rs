//! The public-key signature algorithms of RFC 7518, section 3.1, and RFC 8037.

use aws_lc_rs::digest::{SHA256, SHA384, SHA512, digest};
use aws_lc_rs::signature::{self, UnparsedPublicKey, VerificationAlgorithm};

use crate::base64url;

/// A JWS `alg`. The numbers are stored and never reused.
///
/// `none` and the HMAC algorithms are absent on purpose: with them, anyone who knows the public key
/// could sign.
#[derive(Debug, Clone, Copy, PartialEq, Eq, prost::Enumeration)]
#[repr(i32)]
#[non_exhaustive]
pub enum Algorithm {
    /// RSASSA-PKCS1-v1_5 with SHA-256.
    Rs256 = 0,
    /// RSASSA-PKCS1-v1_5 with SHA-384.
    Rs384 = 1,
    /// RSASSA-PKCS1-v1_5 with SHA-512.
    Rs512 = 2,
    /// ECDSA on P-256 with SHA-256.
    Es256 = 3,
    /// ECDSA on P-384 with SHA-384.
    Es384 = 4,
    /// ECDSA on P-521 with SHA-512.
    Es512 = 5,
    /// Ed25519.
    EdDsa = 6,
    /// RSASSA-PSS with SHA-256.
    Ps256 = 7,
    /// RSASSA-PSS with SHA-384.
    Ps384 = 8,
    /// RSASSA-PSS with SHA-512.
    Ps512 = 9,
}

impl Algorithm {
    pub(crate) const ALL: [Self; 10] = [
        Self::Rs256,
        Self::Rs384,
        Self::Rs512,
        Self::Es256,
        Self::Es384,
        Self::Es512,
        Self::EdDsa,
        Self::Ps256,
        Self::Ps384,
        Self::Ps512,
    ];

    /// Looks up an `alg` value, which is case-sensitive.
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|algorithm| algorithm.name() == name)
    }

    /// The `alg` value, such as `RS256`.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Rs256 => "RS256",
            Self::Rs384 => "RS384",
            Self::Rs512 => "RS512",
            Self::Es256 => "ES256",
            Self::Es384 => "ES384",
            Self::Es512 => "ES512",
            Self::EdDsa => "EdDSA",
            Self::Ps256 => "PS256",
            Self::Ps384 => "PS384",
            Self::Ps512 => "PS512",
        }
    }

    /// The type of key that the algorithm requires.
    pub const fn key_type(self) -> KeyType {
        match self {
            Self::Rs256 | Self::Rs384 | Self::Rs512 => KeyType::Rsa,
            Self::Ps256 | Self::Ps384 | Self::Ps512 => KeyType::Rsa,
            Self::Es256 => KeyType::P256,
            Self::Es384 => KeyType::P384,
            Self::Es512 => KeyType::P521,
            Self::EdDsa => KeyType::Ed25519,
        }
    }

    /// `base64url(left half of H(value))`: the `at_hash` and `c_hash` of OpenID Connect Core,
    /// section 3.3.2.11. `H` is the signature's hash, which for Ed25519 is SHA-512.
    pub fn half_hash(self, value: &str) -> String {
        let function = match self {
            Self::Rs256 | Self::Ps256 | Self::Es256 => &SHA256,
            Self::Rs384 | Self::Ps384 | Self::Es384 => &SHA384,
            Self::Rs512 | Self::Ps512 | Self::Es512 | Self::EdDsa => &SHA512,
        };
        let hash = digest(function, value.as_bytes());
        base64url::encode(&hash.as_ref()[..hash.as_ref().len() / 2])
    }

    /// `key` is a SubjectPublicKeyInfo, a PKCS #1 key, a SEC 1 point or a raw Ed25519 key.
    pub(crate) fn verifies(self, key: &[u8], message: &[u8], signature: &[u8]) -> bool {
        UnparsedPublicKey::new(self.verification(), key).verify(message, signature).is_ok()
    }

    pub(crate) fn verification(self) -> &'static dyn VerificationAlgorithm {
        match self {
            Self::Rs256 => &signature::RSA_PKCS1_2048_8192_SHA256,
            Self::Rs384 => &signature::RSA_PKCS1_2048_8192_SHA384,
            Self::Rs512 => &signature::RSA_PKCS1_2048_8192_SHA512,
            Self::Es256 => &signature::ECDSA_P256_SHA256_FIXED,
            Self::Es384 => &signature::ECDSA_P384_SHA384_FIXED,
            Self::Es512 => &signature::ECDSA_P521_SHA512_FIXED,
            Self::EdDsa => &signature::ED25519,
            Self::Ps256 => &signature::RSA_PSS_2048_8192_SHA256,
            Self::Ps384 => &signature::RSA_PSS_2048_8192_SHA384,
            Self::Ps512 => &signature::RSA_PSS_2048_8192_SHA512,
        }
    }
}

/// The `kty` and `crv` of a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum KeyType {
    /// RSA. Only keys of 2,048 to 8,192 bits verify signatures.
    Rsa,
    /// The NIST curve P-256.
    P256,
    /// The NIST curve P-384.
    P384,
    /// The NIST curve P-521.
    P521,
    /// The Edwards curve of RFC 8032.
    Ed25519,
}

impl KeyType {
    /// `crv` is ignored for RSA.
    pub(crate) fn named(kty: &str, crv: &str) -> Option<Self> {
        let curves = [Self::P256, Self::P384, Self::P521, Self::Ed25519];
        match kty {
            "RSA" => Some(Self::Rsa),
            _ => curves.into_iter().find(|curve| curve.names() == (kty, crv)),
        }
    }

    /// `(kty, crv)`.
    pub(crate) const fn names(self) -> (&'static str, &'static str) {
        match self {
            Self::Rsa => ("RSA", ""),
            Self::P256 => ("EC", "P-256"),
            Self::P384 => ("EC", "P-384"),
            Self::P521 => ("EC", "P-521"),
            Self::Ed25519 => ("OKP", "Ed25519"),
        }
    }
}
