//! The numbers of a public key, in the form in which they are stored.

use aws_lc_rs::encoding::AsDer;
use aws_lc_rs::rsa::PublicKeyComponents;
use prost::Message;

use crate::KeyType;

/// A public key without its type. Tags are never reused.
#[derive(Clone, PartialEq, Eq, Message)]
#[non_exhaustive]
pub struct PublicKey {
    /// The big-endian RSA modulus, the curve point `04 ‖ x ‖ y`, or the 32 bytes of an Ed25519 key.
    #[prost(bytes = "vec", tag = "1")]
    pub value: Vec<u8>,
    /// The big-endian RSA exponent. Empty for other types.
    #[prost(bytes = "vec", tag = "2")]
    pub exponent: Vec<u8>,
}

impl PublicKey {
    pub(crate) fn on_curve(value: Vec<u8>) -> Self {
        Self { value, exponent: Vec::new() }
    }

    /// The encoding that aws-lc-rs parses: a SubjectPublicKeyInfo for RSA, otherwise the value.
    pub(crate) fn encoded_as(&self, key_type: KeyType) -> Option<Vec<u8>> {
        if key_type != KeyType::Rsa {
            return Some(self.value.clone());
        }
        let components = PublicKeyComponents { n: &self.value, e: &self.exponent };
        Some(components.as_der().ok()?.as_ref().to_vec())
    }
}
