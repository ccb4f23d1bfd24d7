//! JSON Web Signatures (RFC 7515), Keys (RFC 7517) and Algorithms (RFC 7518), on aws-lc-rs.
//!
//! | To | Use |
//! |---|---|
//! | Verify another issuer's JWT | [`Token`] and [`VerifyingKey`], which tolerate common deviations |
//! | Issue a JWT, or verify one of our own | [`compact`], [`SigningKey`] and [`PublicKey`] |
//! | Verify an ACME request | [`flattened`] and [`Jwk`] |
//!
//! A payload is returned only after its signature has been verified. Callers check the claims.
//! This crate does no I/O and reads no clock.
//!
//! aws-lc-rs does not accept an injected random generator, so keys and randomized signatures differ
//! between runs of one simulation seed.

mod algorithm;
pub mod base64url;

mod jwk;
mod public_key;
mod signing_key;
mod verifying_key;

pub mod compact;
pub mod flattened;
mod token;

pub use algorithm::{Algorithm, KeyType};
pub use jwk::{Jwk, JwkSet};
pub use public_key::PublicKey;
pub use signing_key::SigningKey;
pub use token::Token;
pub use verifying_key::VerifyingKey;

/// Why an operation failed. It never contains a part of a key or a message.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// A value is not unpadded base64url.
    #[error("a field is not base64url")]
    Base64,
    /// The operation does not support the algorithm.
    #[error("unsupported algorithm")]
    Algorithm,
    /// A key has an unsupported type, or cannot be generated, parsed or used.
    #[error("the key is unusable")]
    Key,
    /// The signature does not match the message and the key.
    #[error("the JWS signature is invalid")]
    Signature,
}

#[cfg(test)]
mod tests;
