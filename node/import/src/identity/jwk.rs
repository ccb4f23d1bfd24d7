//! Parses the JSON Web Keys in which Vault stores OIDC key pairs (RFC 7518, section 6).

use std::sync::Arc;

use aws_lc_rs::signature::{self, EcdsaKeyPair, Ed25519KeyPair};
use conclave_jose::{Algorithm, Jwk, KeyType, PublicKey, SigningKey, base64url};
use conclave_oidc::import::Pair;
use der::Encode;
use der::asn1::UintRef;
use serde::Deserialize;
use serde_json::Value;

use crate::{Error, Result};

pub(super) fn public(jwk: &Value) -> Result<Pair<PublicKey>> {
    let (id, algorithm, key) = parse(jwk).ok_or_else(malformed)?;
    Ok(Pair::new(id, algorithm, key))
}

pub(super) fn private(jwk: &Value) -> Result<Pair<Arc<SigningKey>>> {
    let (id, algorithm, public) = parse(jwk).ok_or_else(malformed)?;
    let key = signing_key(jwk, algorithm, &public).ok_or_else(malformed)?;
    Ok(Pair::new(id, algorithm, Arc::new(key)))
}

fn parse(jwk: &Value) -> Option<(String, Algorithm, PublicKey)> {
    let algorithm = Algorithm::named(jwk["alg"].as_str()?)?;
    let members = Jwk::deserialize(jwk).ok()?;
    let key = members.public_key().ok()?;
    let id = jwk["kid"].as_str()?.to_owned();
    (members.key_type()? == algorithm.key_type()).then_some((id, algorithm, key))
}

/// The library checks that the private key matches the public one.
fn signing_key(jwk: &Value, algorithm: Algorithm, public: &PublicKey) -> Option<SigningKey> {
    let member = |name: &str| base64url::decode(jwk[name].as_str()?).ok();
    let on_curve = |curve| {
        let pair =
            EcdsaKeyPair::from_private_key_and_public_key(curve, &member("d")?, &public.value);
        pair.ok()?.to_pkcs8v1().ok()
    };
    let pkcs8 = match algorithm.key_type() {
        KeyType::Rsa => {
            // PKCS #1 is a sequence of the version and these members (RFC 8017, appendix A.1.2).
            let members = ["n", "e", "d", "p", "q", "dp", "dq", "qi"].map(member);
            let integers =
                [Some(vec![0])].into_iter().chain(members).collect::<Option<Vec<_>>>()?;
            let integers: der::Result<Vec<_>> =
                integers.iter().map(|it| UintRef::new(it)).collect();
            return SigningKey::from_pkcs1(algorithm, &integers.ok()?.to_der().ok()?).ok();
        }
        KeyType::P256 => on_curve(&signature::ECDSA_P256_SHA256_FIXED_SIGNING)?,
        KeyType::P384 => on_curve(&signature::ECDSA_P384_SHA384_FIXED_SIGNING)?,
        KeyType::P521 => on_curve(&signature::ECDSA_P521_SHA512_FIXED_SIGNING)?,
        KeyType::Ed25519 => {
            let pair = Ed25519KeyPair::from_seed_and_public_key(&member("d")?, &public.value);
            pair.ok()?.to_pkcs8v1().ok()?
        }
        _ => return None,
    };
    SigningKey::from_pkcs8(algorithm, pkcs8.as_ref()).ok()
}

fn malformed() -> Error {
    Error::failed("a key pair has an unknown format")
}
