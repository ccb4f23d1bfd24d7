//! ACME's rules for signed requests and account keys (RFC 8555, section 6.2), and their errors.

use conclave_jose::{self as jose, Algorithm, base64url, flattened};
use conclave_x509::{KeyType, PublicKey};
use prost::Message;
use serde::Deserialize;
use serde::de::DeserializeOwned;

use super::problem::{Kind, Problem};

pub(super) use conclave_jose::Jwk;
pub(super) use conclave_jose::base64url::encode;

/// A signed message whose signature has not been verified.
#[derive(Deserialize)]
#[serde(transparent)]
pub(super) struct Jws(flattened::Jws);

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
        let header: Header = parse(&self.0.header().map_err(problem)?)?;
        Kind::Malformed.unless(header.crit.is_none(), "JWS extensions are not supported")?;
        Ok(header)
    }

    /// Returns the payload if `jwk` signed it.
    pub(super) fn verify(&self, jwk: &Jwk) -> Result<Vec<u8>, Problem> {
        let key = public_key(jwk)?;
        let key_type = key.key_type().and(jwk.key_type());
        let algorithm = Algorithm::named(&self.header()?.alg)
            .filter(|algorithm| Some(algorithm.key_type()) == key_type)
            .ok_or_else(|| Kind::BadSignatureAlgorithm.because("alg does not fit the key"))?;
        self.0.verify(algorithm, key.as_bytes()).map_err(problem)
    }

    /// Returns the payload if `secret` authenticates it.
    pub(super) fn verify_mac(&self, secret: &[u8]) -> Result<Vec<u8>, Problem> {
        self.0.verify_mac(&self.header()?.alg, secret).map_err(problem)
    }
}

/// Converts an account key to the form that CSRs and certificates have.
pub(super) fn public_key(jwk: &Jwk) -> Result<PublicKey, Problem> {
    if jwk.encoded_len() > JWK_BYTES_MAX {
        return Err(problem(jose::Error::Key));
    }
    let jose::PublicKey { value, exponent, .. } = jwk.public_key().map_err(problem)?;
    let key = match jwk.key_type() {
        Some(jose::KeyType::Rsa) => PublicKey::rsa(&value, &exponent).ok(),
        Some(jose::KeyType::P256) => PublicKey::new(KeyType::P256, &value).ok(),
        Some(jose::KeyType::P384) => PublicKey::new(KeyType::P384, &value).ok(),
        Some(jose::KeyType::P521) => PublicKey::new(KeyType::P521, &value).ok(),
        Some(jose::KeyType::Ed25519) => PublicKey::new(KeyType::Ed25519, &value).ok(),
        _ => None,
    };
    key.filter(|key| !matches!(key.key_type(), Some(KeyType::Rsa(..2048))))
        .ok_or_else(|| problem(jose::Error::Key))
}

pub(super) fn parse<T: DeserializeOwned>(json: &[u8]) -> Result<T, Problem> {
    serde_json::from_slice(json).map_err(|error| Kind::Malformed.because(error))
}

pub(super) fn decode(text: &str) -> Result<Vec<u8>, Problem> {
    base64url::decode(text).map_err(problem)
}

fn problem(error: jose::Error) -> Problem {
    match error {
        jose::Error::Algorithm => Kind::BadSignatureAlgorithm.because("alg must be an HMAC"),
        jose::Error::Key => Kind::BadPublicKey.because("unsupported key type or size"),
        jose::Error::Signature => Kind::Unauthorized.because(error),
        _ => Kind::Malformed.because(error),
    }
}

/// Enough for RSA with 8,192 bits.
const JWK_BYTES_MAX: usize = 2048;
