//! Wrapping tokens as JWTs, signed with ES256 (RFC 7518 §3.4). The key is the cluster secret
//! `wrapping-jwt`, created on first use.
//!
//! The token in `jti` is the credential; the signature protects the address to which it is sent.

use std::borrow::Cow;

use conclave_barrier::Transaction;
use conclave_jose::{Algorithm, PublicKey, SigningKey, compact};
use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;

use crate::{Error, cluster_secrets};

/// The exact header selects the key and the algorithm, which prevents algorithm confusion.
const HEADER: &str = r#"{"alg":"ES256","typ":"JWT"}"#;

const ALGORITHM: Algorithm = Algorithm::Es256;

/// The name of the cluster secret that holds the private key, as PKCS #8.
const KEY: &str = "wrapping-jwt";

/// The header of imported tokens, which Vault signed.
const IMPORTED_HEADER: &str = r#"{"alg":"ES512","typ":"JWT"}"#;

/// The name of the cluster secret that holds their public key. Only an import creates it.
pub(super) const IMPORTED_KEY: &str = "imported-wrapping-jwt";

/// The value of the type claim.
const KIND: &str = "wrapping";

const JWT_BYTES_MAX: usize = 2048;

/// The JWT's payload, which is not encrypted.
#[derive(Serialize, Deserialize)]
pub struct Claims<'a> {
    /// The accessor of a wrapped token.
    pub accessor: Cow<'a, str>,
    /// The address for unwrapping.
    pub addr: Cow<'a, str>,
    /// The expiry, in seconds since the Unix epoch.
    pub exp: u64,
    /// The creation time.
    pub iat: u64,
    /// The wrapping token.
    pub jti: Cow<'a, str>,
    /// Always `wrapping`.
    #[serde(rename = "type")]
    pub kind: Cow<'a, str>,
}

impl Default for Claims<'_> {
    fn default() -> Self {
        let (accessor, addr, jti) = Default::default();
        Self { accessor, addr, exp: 0, iat: 0, jti, kind: KIND.into() }
    }
}

/// Signs the claims, and creates the signing key if there is none.
pub fn sign(tx: &mut Transaction, claims: &Claims<'_>) -> Result<Zeroizing<String>, Error> {
    let claims = serde_json::to_vec(claims)
        .map(Zeroizing::new)
        .map_err(|_| Error::internal("cannot serialize the claims of a wrapping token"))?;
    compact::sign(&load_or_make_key(tx)?, HEADER.as_bytes(), &claims)
        .map(Zeroizing::new)
        .map_err(|_| Error::internal("cannot sign a wrapping token"))
}

/// Verifies a JWT and returns its wrapping token.
pub(super) fn verify(tx: &mut Transaction, jwt: &str) -> Result<Option<Zeroizing<String>>, Error> {
    let Some(jws) = compact::Jws::parse(jwt, JWT_BYTES_MAX) else { return Ok(None) };
    let (algorithm, key) = match std::str::from_utf8(jws.header()) {
        Ok(HEADER) => (ALGORITHM, load_key(tx)?.map(|key| key.public_key())),
        Ok(IMPORTED_HEADER) => (Algorithm::Es512, load_imported_key(tx)?),
        _ => return Ok(None),
    };
    let Some(payload) = key.and_then(|key| jws.verify(algorithm, &key)) else { return Ok(None) };
    let claims = serde_json::from_slice(payload).ok();
    let claims = claims.filter(|claims: &Claims<'_>| claims.kind == KIND);
    Ok(claims.map(|claims| Zeroizing::new(claims.jti.into_owned())))
}

fn load_or_make_key(tx: &mut Transaction) -> Result<SigningKey, Error> {
    if let Some(key) = load_key(tx)? {
        return Ok(key);
    }
    let failed = |_| Error::internal("cannot generate the signing key of wrapping tokens");
    let key = SigningKey::generate(ALGORITHM).map_err(failed)?;
    cluster_secrets::put(tx, KEY, &key.to_pkcs8().map_err(failed)?)?;
    Ok(key)
}

fn load_key(tx: &mut Transaction) -> Result<Option<SigningKey>, Error> {
    let pkcs8 = cluster_secrets::get(tx, KEY)?;
    let key = pkcs8.map(|pkcs8| SigningKey::from_pkcs8(ALGORITHM, &pkcs8)).transpose();
    key.map_err(|_| Error::internal("cannot parse the signing key of wrapping tokens"))
}

fn load_imported_key(tx: &mut Transaction) -> Result<Option<PublicKey>, Error> {
    Ok(cluster_secrets::get(tx, IMPORTED_KEY)?.map(|point| {
        let mut key = PublicKey::default();
        key.value.clone_from(&point);
        key
    }))
}

#[cfg(test)]
mod tests {
    use conclave_jose::base64url;
    use ring::rand::SystemRandom;
    use ring::signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, KeyPair as _};

    use super::*;
    use crate::testing::Fixture;

    #[test]
    fn no_byte_of_a_wrapping_jwt_can_be_changed() {
        let fixture = Fixture::default();
        let mut tx = fixture.barrier.transaction(fixture.barrier.ledger().view());
        let claims = Claims { jti: "hvs.x".into(), exp: 9, ..Claims::default() };
        let jwt = sign(&mut tx, &claims).unwrap();
        let mut token_of = |jwt: &str| verify(&mut tx, jwt).unwrap().map(|token| token.to_string());
        assert_eq!(token_of(&jwt).as_deref(), Some("hvs.x"));
        for at in 0..jwt.len() {
            let mut forged = jwt.as_bytes().to_vec();
            forged[at] = if forged[at] == b'A' { b'B' } else { b'A' };
            let forged = String::from_utf8(forged).unwrap();
            assert_eq!(token_of(&forged), None, "byte {at}");
        }
        let (_, rest) = jwt.split_once('.').unwrap();
        for header in [r#"{"alg":"none"}"#, r#"{"alg":"HS256","typ":"JWT"}"#] {
            let header = base64url::encode(header);
            assert_eq!(token_of(&format!("{header}.{rest}")), None);
        }
        let other = Claims { kind: "other".into(), ..claims };
        let other = sign(&mut tx, &other).unwrap();
        assert!(verify(&mut tx, &other).unwrap().is_none(), "of another kind");
    }

    /// Nodes of earlier releases generate and parse the stored key with ring.
    #[test]
    fn the_stored_key_is_interchangeable_with_ring() {
        let (curve, random) = (&ECDSA_P256_SHA256_FIXED_SIGNING, SystemRandom::new());
        let from_ring = EcdsaKeyPair::generate_pkcs8(curve, &random).unwrap();
        let ours = SigningKey::generate(ALGORITHM).unwrap().to_pkcs8().unwrap();
        for pkcs8 in [from_ring.as_ref(), ours.as_slice()] {
            let key = SigningKey::from_pkcs8(ALGORITHM, pkcs8).unwrap();
            let ring_key = EcdsaKeyPair::from_pkcs8(curve, pkcs8, &random).unwrap();
            assert_eq!(key.public_key().value, ring_key.public_key().as_ref());
        }
    }
}
