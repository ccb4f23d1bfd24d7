//! Public JSON Web Keys and key sets (RFC 7517), and thumbprints (RFC 7638).

use aws_lc_rs::digest::{SHA256, digest};
use prost::Message;
use serde::{Deserialize, Serialize};

use crate::base64url::{decode, encode};
use crate::{Algorithm, Error, KeyType, PublicKey};

/// The members that define a public key (RFC 7518, section 6), in the order that a thumbprint
/// requires. ACME accounts store it, so tags are never reused.
#[derive(Clone, PartialEq, Message, Serialize, Deserialize)]
#[serde(default)]
pub struct Jwk {
    #[prost(string, tag = "1")]
    #[serde(skip_serializing_if = "String::is_empty")]
    crv: String,
    #[prost(string, tag = "2")]
    #[serde(skip_serializing_if = "String::is_empty")]
    e: String,
    #[prost(string, tag = "3")]
    kty: String,
    #[prost(string, tag = "4")]
    #[serde(skip_serializing_if = "String::is_empty")]
    n: String,
    #[prost(string, tag = "5")]
    #[serde(skip_serializing_if = "String::is_empty")]
    x: String,
    #[prost(string, tag = "6")]
    #[serde(skip_serializing_if = "String::is_empty")]
    y: String,
}

impl Jwk {
    /// Encodes a key of the given type.
    pub fn new(key_type: KeyType, key: &PublicKey) -> Self {
        let (kty, crv) = key_type.names();
        let jwk = Self { kty: kty.into(), crv: crv.into(), ..Self::default() };
        match key_type {
            KeyType::Rsa => Self { n: encode(&key.value), e: encode(&key.exponent), ..jwk },
            KeyType::Ed25519 => Self { x: encode(&key.value), ..jwk },
            KeyType::P256 | KeyType::P384 | KeyType::P521 => {
                let point = key.value.get(1..).unwrap_or_default();
                let (x, y) = point.split_at(point.len() / 2);
                Self { x: encode(x), y: encode(y), ..jwk }
            }
        }
    }

    /// The type, if it is supported.
    pub fn key_type(&self) -> Option<KeyType> {
        KeyType::named(&self.kty, &self.crv)
    }

    /// Decodes the members. It does not check that they form a valid key.
    ///
    /// # Errors
    /// [`Error::Key`] if the type is unsupported, or [`Error::Base64`].
    pub fn public_key(&self) -> Result<PublicKey, Error> {
        Ok(match self.key_type().ok_or(Error::Key)? {
            KeyType::Rsa => PublicKey { value: decode(&self.n)?, exponent: decode(&self.e)? },
            KeyType::Ed25519 => PublicKey::on_curve(decode(&self.x)?),
            KeyType::P256 | KeyType::P384 | KeyType::P521 => {
                PublicKey::on_curve([vec![4], decode(&self.x)?, decode(&self.y)?].concat())
            }
        })
    }

    /// `base64url(SHA-256(JSON of the members))`, as in RFC 7638. The members are hashed as they
    /// were received, so **one key can have several thumbprints**.
    pub fn thumbprint(&self) -> String {
        encode(digest(&SHA256, &serde_json::to_vec(self).unwrap_or_default()))
    }
}

/// A key set to publish. [`VerifyingKey::from_jwks`](crate::VerifyingKey::from_jwks) reads one.
#[derive(Default, Serialize)]
pub struct JwkSet {
    keys: Vec<Entry>,
}

#[derive(Serialize)]
struct Entry {
    r#use: &'static str,
    kid: String,
    alg: &'static str,
    #[serde(flatten)]
    key: Jwk,
}

impl JwkSet {
    /// Adds a key that verifies signatures of `algorithm`.
    pub fn push(&mut self, id: &str, algorithm: Algorithm, key: &PublicKey) {
        let key = Jwk::new(algorithm.key_type(), key);
        self.keys.push(Entry { r#use: "sig", kid: id.to_owned(), alg: algorithm.name(), key });
    }
}
