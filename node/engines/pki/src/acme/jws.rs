//! The JSON web signatures and keys that ACME uses (RFC 7515, 7518 and 7638).

use aws_lc_rs::hmac;
use aws_lc_rs::signature::{self, UnparsedPublicKey, VerificationAlgorithm};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use conclave_x509::{Hash, KeyType, PublicKey};
use prost::Message;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::problem::{Kind, Problem};

/// A signed message in the flattened JSON serialization.
#[derive(Deserialize)]
pub(super) struct Jws {
    protected: String,
    payload: String,
    signature: String,
}

#[derive(Deserialize)]
pub(super) struct Header {
    alg: String,
    pub(super) url: String,
    pub(super) nonce: Option<String>,
    pub(super) kid: Option<String>,
    pub(super) jwk: Option<Jwk>,
    crit: Option<Vec<String>>,
}

impl Jws {
    pub(super) fn header(&self) -> Result<Header, Problem> {
        let header: Header = parse(&decode(&self.protected)?)?;
        Kind::Malformed.unless(header.crit.is_none(), "JWS extensions are not supported")?;
        Ok(header)
    }

    /// Returns the payload if `key` signed it.
    pub(super) fn verify(&self, key: &Jwk) -> Result<Vec<u8>, Problem> {
        let key = key.public_key()?;
        let algorithm: &dyn VerificationAlgorithm = match (key.key_type(), &*self.header()?.alg) {
            (Some(KeyType::Rsa(_)), "RS256") => &signature::RSA_PKCS1_2048_8192_SHA256,
            (Some(KeyType::Rsa(_)), "RS384") => &signature::RSA_PKCS1_2048_8192_SHA384,
            (Some(KeyType::Rsa(_)), "RS512") => &signature::RSA_PKCS1_2048_8192_SHA512,
            (Some(KeyType::Rsa(_)), "PS256") => &signature::RSA_PSS_2048_8192_SHA256,
            (Some(KeyType::Rsa(_)), "PS384") => &signature::RSA_PSS_2048_8192_SHA384,
            (Some(KeyType::Rsa(_)), "PS512") => &signature::RSA_PSS_2048_8192_SHA512,
            (Some(KeyType::P256), "ES256") => &signature::ECDSA_P256_SHA256_FIXED,
            (Some(KeyType::P384), "ES384") => &signature::ECDSA_P384_SHA384_FIXED,
            (Some(KeyType::P521), "ES512") => &signature::ECDSA_P521_SHA512_FIXED,
            (Some(KeyType::Ed25519), "EdDSA") => &signature::ED25519,
            _ => return Err(Kind::BadSignatureAlgorithm.because("alg does not fit the key")),
        };
        let key = UnparsedPublicKey::new(algorithm, key.as_bytes());
        self.open(|message, signature| key.verify(message, signature).is_ok())
    }

    /// Returns the payload if `secret` authenticates it.
    pub(super) fn verify_mac(&self, secret: &[u8]) -> Result<Vec<u8>, Problem> {
        let algorithm = match &*self.header()?.alg {
            "HS256" => hmac::HMAC_SHA256,
            "HS384" => hmac::HMAC_SHA384,
            "HS512" => hmac::HMAC_SHA512,
            _ => return Err(Kind::BadSignatureAlgorithm.because("alg must be an HMAC")),
        };
        self.open(|message, tag| {
            hmac::verify(&hmac::Key::new(algorithm, secret), message, tag).is_ok()
        })
    }

    fn open(&self, is_valid: impl FnOnce(&[u8], &[u8]) -> bool) -> Result<Vec<u8>, Problem> {
        let message = format!("{}.{}", self.protected, self.payload);
        let is_valid = is_valid(message.as_bytes(), &decode(&self.signature)?);
        Kind::Unauthorized.unless(is_valid, "the JWS signature is invalid")?;
        decode(&self.payload)
    }
}

/// A public key. The members are in the order that a thumbprint requires.
#[derive(Clone, PartialEq, Message, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Jwk {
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
    pub(super) fn thumbprint(&self) -> String {
        encode(Hash::Sha256.digest(&serde_json::to_vec(self).unwrap_or_default()))
    }

    pub(super) fn public_key(&self) -> Result<PublicKey, Problem> {
        let point = || Ok::<_, Problem>([vec![4], decode(&self.x)?, decode(&self.y)?].concat());
        let key = match (&*self.kty, &*self.crv) {
            _ if self.encoded_len() > JWK_BYTES_MAX => None,
            ("RSA", _) => PublicKey::rsa(&decode(&self.n)?, &decode(&self.e)?).ok(),
            ("EC", "P-256") => PublicKey::new(KeyType::P256, &point()?).ok(),
            ("EC", "P-384") => PublicKey::new(KeyType::P384, &point()?).ok(),
            ("EC", "P-521") => PublicKey::new(KeyType::P521, &point()?).ok(),
            ("OKP", "Ed25519") => PublicKey::new(KeyType::Ed25519, &decode(&self.x)?).ok(),
            _ => None,
        };
        key.filter(|key| !matches!(key.key_type(), Some(KeyType::Rsa(..2048))))
            .ok_or_else(|| Kind::BadPublicKey.because("unsupported key type or size"))
    }
}

pub(super) fn parse<T: DeserializeOwned>(json: &[u8]) -> Result<T, Problem> {
    serde_json::from_slice(json).map_err(|error| Kind::Malformed.because(error))
}

pub(super) fn encode(bytes: impl AsRef<[u8]>) -> String {
    URL_SAFE_NO_PAD.encode(bytes)
}

pub(super) fn decode(text: &str) -> Result<Vec<u8>, Problem> {
    URL_SAFE_NO_PAD.decode(text).map_err(|_| Kind::Malformed.because("a field is not base64url"))
}

/// Enough for RSA with 8,192 bits.
const JWK_BYTES_MAX: usize = 2048;
