//! Wrapping tokens as JWTs, signed with ES256 (RFC 7518 §3.4). The key is the cluster secret
//! `wrapping-jwt`, created on first use.
//!
//! The token in `jti` is the credential; the signature protects the address to which it is sent.
//! The library accepts only its own random generator, so keys are not reproducible in a seeded
//! simulation.

use std::borrow::Cow;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use conclave_barrier::Transaction;
use ring::rand::SystemRandom;
use ring::signature::{self, EcdsaKeyPair, KeyPair as _, UnparsedPublicKey};
use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;

use crate::{Error, cluster_secrets};

/// The only accepted header, which prevents algorithm confusion.
const HEADER: &str = r#"{"alg":"ES256","typ":"JWT"}"#;

/// The private key's name among the secrets of the cluster.
const KEY: &str = "wrapping-jwt";

/// The value of the type claim.
const KIND: &str = "wrapping";

const TEXT_BYTES_MAX: usize = 2048;

/// The JWT's payload, which is not encrypted.
#[derive(Serialize, Deserialize)]
pub(crate) struct Claims<'a> {
    /// The accessor of a wrapped token.
    pub(crate) accessor: Cow<'a, str>,
    /// The address for unwrapping.
    pub(crate) addr: Cow<'a, str>,
    /// The expiry, in seconds since the Unix epoch.
    pub(crate) exp: u64,
    /// The creation time.
    pub(crate) iat: u64,
    /// The wrapping token.
    pub(crate) jti: Cow<'a, str>,
    #[serde(rename = "type")]
    pub(crate) kind: Cow<'a, str>,
}

impl Default for Claims<'_> {
    fn default() -> Self {
        let (accessor, addr, jti) = Default::default();
        Self { accessor, addr, exp: 0, iat: 0, jti, kind: KIND.into() }
    }
}

/// Signs the claims.
pub(crate) fn seal(tx: &mut Transaction, claims: &Claims<'_>) -> Result<Zeroizing<String>, Error> {
    let claims = serde_json::to_vec(claims)
        .map(Zeroizing::new)
        .map_err(|_| Error::internal("the claims of a wrapping token are no JSON"))?;
    let encode = |bytes: &[u8]| URL_SAFE_NO_PAD.encode(bytes);
    let text = Zeroizing::new(format!("{}.{}", encode(HEADER.as_bytes()), encode(&claims)));
    let signature = make_key(tx)?.sign(&SystemRandom::new(), text.as_bytes());
    let signature = signature.map_err(|_| Error::internal("a wrapping token cannot be signed"))?;
    Ok(Zeroizing::new(format!("{}.{}", *text, encode(signature.as_ref()))))
}

/// Verifies a JWT and returns its wrapping token.
pub(super) fn open(tx: &mut Transaction, text: &str) -> Result<Option<Zeroizing<String>>, Error> {
    let Some(signed) = Signed::parse(text) else { return Ok(None) };
    let Some(key) = key(tx)? else { return Ok(None) };
    let public = UnparsedPublicKey::new(&signature::ECDSA_P256_SHA256_FIXED, key.public_key());
    let holds = public.verify(signed.message.as_bytes(), &signed.signature).is_ok();
    let claims = serde_json::from_slice(&signed.claims).ok().filter(|_| holds);
    let claims = claims.filter(|claims: &Claims<'_>| claims.kind == KIND);
    Ok(claims.map(|claims| Zeroizing::new(claims.jti.into_owned())))
}

/// A parsed JWT whose signature is not yet verified.
struct Signed<'a> {
    message: &'a str,
    claims: Zeroizing<Vec<u8>>,
    signature: Vec<u8>,
}

impl<'a> Signed<'a> {
    fn parse(text: &'a str) -> Option<Self> {
        let decode = |part: &str| URL_SAFE_NO_PAD.decode(part).ok();
        let (message, signature) =
            text.rsplit_once('.').filter(|_| text.len() <= TEXT_BYTES_MAX)?;
        let (header, claims) = message.split_once('.')?;
        let is_ours = decode(header)? == HEADER.as_bytes();
        let claims = Zeroizing::new(decode(claims)?);
        is_ours.then_some(Self { message, claims, signature: decode(signature)? })
    }
}

fn key(tx: &mut Transaction) -> Result<Option<EcdsaKeyPair>, Error> {
    let kept = cluster_secrets::get(tx, KEY)?;
    kept.map(|kept| read_key(&kept)).transpose()
}

/// Loads the signing key, or creates it in `tx`.
fn make_key(tx: &mut Transaction) -> Result<EcdsaKeyPair, Error> {
    if let Some(key) = key(tx)? {
        return Ok(key);
    }
    let made = EcdsaKeyPair::generate_pkcs8(ALGORITHM, &SystemRandom::new());
    let made = made.map_err(|_| Error::internal("no key for wrapping tokens can be made"))?;
    cluster_secrets::put(tx, KEY, made.as_ref())?;
    read_key(made.as_ref())
}

fn read_key(pkcs8: &[u8]) -> Result<EcdsaKeyPair, Error> {
    EcdsaKeyPair::from_pkcs8(ALGORITHM, pkcs8, &SystemRandom::new())
        .map_err(|_| Error::internal("the key of wrapping tokens cannot be read"))
}

const ALGORITHM: &signature::EcdsaSigningAlgorithm = &signature::ECDSA_P256_SHA256_FIXED_SIGNING;

#[cfg(test)]
mod tests {

    use super::*;
    use crate::testing::Fixture;

    #[test]
    fn row_112_no_byte_of_a_wrapping_jwt_can_be_changed() {
        let fixture = Fixture::default();
        let mut tx = fixture.barrier.transaction(fixture.barrier.ledger().view());
        let claims = Claims { jti: "hvs.x".into(), exp: 9, ..Claims::default() };
        let text = seal(&mut tx, &claims).unwrap();
        let mut opened = |text: &str| open(&mut tx, text).unwrap().map(|token| token.to_string());
        assert_eq!(opened(&text).as_deref(), Some("hvs.x"));
        for at in 0..text.len() {
            let mut forged = text.as_bytes().to_vec();
            forged[at] = if forged[at] == b'A' { b'B' } else { b'A' };
            let forged = String::from_utf8(forged).unwrap();
            assert_eq!(opened(&forged), None, "byte {at}");
        }
        let (_, rest) = text.split_once('.').unwrap();
        for header in [r#"{"alg":"none"}"#, r#"{"alg":"HS256","typ":"JWT"}"#] {
            let header = URL_SAFE_NO_PAD.encode(header);
            assert_eq!(opened(&format!("{header}.{rest}")), None);
        }
        let other = Claims { kind: "other".into(), ..claims };
        let other = seal(&mut tx, &other).unwrap();
        assert!(open(&mut tx, &other).unwrap().is_none(), "of another kind");
    }
}
