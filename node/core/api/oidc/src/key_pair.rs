//! Key pair generation, signing and JWK encoding.
//!
//! RSA generation cannot use an injected RNG, so keys differ between seeded simulation runs.

use aws_lc_rs::encoding::AsDer;
use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::rsa::KeySize;
use aws_lc_rs::signature::{
    self, EcdsaKeyPair, EcdsaSigningAlgorithm, EcdsaVerificationAlgorithm, Ed25519KeyPair,
    KeyPair as _, RsaEncoding, RsaKeyPair, RsaParameters, RsaPublicKeyComponents,
    UnparsedPublicKey,
};
use conclave_kernel::{Error, rows};
use prost::Message;
use serde::Serialize;
use zeroize::Zeroizing;

use crate::algorithm::Algorithm;

/// Tags are never reused.
#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct PublicKey {
    /// RSA: the modulus; curves: the point, `04 ‖ x ‖ y`; Ed25519: its 32 bytes.
    #[prost(bytes = "vec", tag = "1")]
    value: Vec<u8>,
    /// RSA only.
    #[prost(bytes = "vec", tag = "2")]
    exponent: Vec<u8>,
}

/// The private key is PKCS#8 (RFC 5208), and is zeroized on drop.
pub(crate) struct KeyPair {
    pub(crate) private: Zeroizing<Vec<u8>>,
    pub(crate) public: PublicKey,
}

enum Family {
    Rsa(&'static dyn RsaEncoding, &'static RsaParameters),
    Curve(&'static EcdsaSigningAlgorithm, &'static EcdsaVerificationAlgorithm, &'static str),
    Edwards,
}

fn family(algorithm: Algorithm) -> Family {
    use signature as s;
    match algorithm {
        Algorithm::Rs256 => Family::Rsa(&s::RSA_PKCS1_SHA256, &s::RSA_PKCS1_2048_8192_SHA256),
        Algorithm::Rs384 => Family::Rsa(&s::RSA_PKCS1_SHA384, &s::RSA_PKCS1_2048_8192_SHA384),
        Algorithm::Rs512 => Family::Rsa(&s::RSA_PKCS1_SHA512, &s::RSA_PKCS1_2048_8192_SHA512),
        Algorithm::Es256 => {
            Family::Curve(&s::ECDSA_P256_SHA256_FIXED_SIGNING, &s::ECDSA_P256_SHA256_FIXED, "P-256")
        }
        Algorithm::Es384 => {
            Family::Curve(&s::ECDSA_P384_SHA384_FIXED_SIGNING, &s::ECDSA_P384_SHA384_FIXED, "P-384")
        }
        Algorithm::Es512 => {
            Family::Curve(&s::ECDSA_P521_SHA512_FIXED_SIGNING, &s::ECDSA_P521_SHA512_FIXED, "P-521")
        }
        Algorithm::EdDsa => Family::Edwards,
    }
}

impl KeyPair {
    /// RSA takes up to a second, so call this on a worker thread.
    pub(crate) fn generate(algorithm: Algorithm) -> Result<Self, Error> {
        Self::try_generate(algorithm).map_err(|_| Error::internal("a key pair cannot be made"))
    }

    fn try_generate(algorithm: Algorithm) -> Result<Self, aws_lc_rs::error::Unspecified> {
        let wiped = |bytes: &[u8]| Zeroizing::new(bytes.to_vec());
        let plain = |bytes: &[u8]| PublicKey { value: bytes.to_vec(), exponent: Vec::new() };
        match family(algorithm) {
            Family::Rsa(..) => {
                let pair = RsaKeyPair::generate(KeySize::Rsa2048)?;
                let public = pair.public_key();
                let number = |number: &[u8]| number.to_vec();
                let public = PublicKey {
                    value: number(public.modulus().big_endian_without_leading_zero()),
                    exponent: number(public.exponent().big_endian_without_leading_zero()),
                };
                Ok(Self { private: wiped(pair.as_der()?.as_ref()), public })
            }
            Family::Curve(signing, ..) => {
                let pair = EcdsaKeyPair::generate(signing)?;
                let public = plain(pair.public_key().as_ref());
                Ok(Self { private: wiped(pair.to_pkcs8v1()?.as_ref()), public })
            }
            Family::Edwards => {
                let pair = Ed25519KeyPair::generate()?;
                let public = plain(pair.public_key().as_ref());
                Ok(Self { private: wiped(pair.to_pkcs8v1()?.as_ref()), public })
            }
        }
    }
}

/// Returns a signature in JWS format (RFC 7518 §3.3-3.4, RFC 8037 §3.1).
pub(crate) fn sign(algorithm: Algorithm, private: &[u8], message: &[u8]) -> Result<Vec<u8>, Error> {
    let fault = || Error::internal("a private key for identity tokens cannot be used");
    let random = SystemRandom::new();
    match family(algorithm) {
        Family::Rsa(encoding, _) => {
            let pair = RsaKeyPair::from_pkcs8(private).map_err(|_| fault())?;
            let mut signature = vec![0; pair.public_modulus_len()];
            pair.sign(encoding, &random, message, &mut signature).map_err(|_| fault())?;
            Ok(signature)
        }
        Family::Curve(signing, ..) => {
            let pair = EcdsaKeyPair::from_pkcs8(signing, private).map_err(|_| fault())?;
            let signature = pair.sign(&random, message).map_err(|_| fault())?;
            Ok(signature.as_ref().to_vec())
        }
        Family::Edwards => {
            let pair = Ed25519KeyPair::from_pkcs8(private).map_err(|_| fault())?;
            Ok(pair.sign(message).as_ref().to_vec())
        }
    }
}

/// A public key as a member of a key set (RFC 7517 §4).
#[derive(Serialize)]
pub(crate) struct Jwk<'a> {
    #[serde(rename = "use")]
    purpose: &'static str,
    kty: &'static str,
    kid: &'a str,
    alg: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    crv: Option<&'static str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    n: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    e: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    x: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    y: Option<String>,
}

impl PublicKey {
    pub(crate) fn verifies(&self, algorithm: Algorithm, message: &[u8], signature: &[u8]) -> bool {
        let Self { value, exponent } = self;
        match family(algorithm) {
            Family::Rsa(_, parameters) => {
                let public = RsaPublicKeyComponents { n: value, e: exponent };
                public.verify(parameters, message, signature).is_ok()
            }
            Family::Curve(_, verification, _) => {
                UnparsedPublicKey::new(verification, value).verify(message, signature).is_ok()
            }
            Family::Edwards => {
                let public = UnparsedPublicKey::new(&signature::ED25519, value);
                public.verify(message, signature).is_ok()
            }
        }
    }

    pub(crate) fn jwk<'a>(&self, algorithm: Algorithm, id: &'a str) -> Jwk<'a> {
        let jwk = Jwk {
            purpose: "sig",
            kty: "RSA",
            kid: id,
            alg: algorithm.name(),
            crv: None,
            n: None,
            e: None,
            x: None,
            y: None,
        };
        let Self { value, exponent } = self;
        match family(algorithm) {
            Family::Rsa(..) => {
                Jwk { n: Some(rows::encode(value)), e: Some(rows::encode(exponent)), ..jwk }
            }
            Family::Curve(_, _, curve) => {
                let point = value.get(1..).unwrap_or_default();
                let (x, y) = point.split_at(point.len() / 2);
                let (x, y) = (Some(rows::encode(x)), Some(rows::encode(y)));
                Jwk { kty: "EC", crv: Some(curve), x, y, ..jwk }
            }
            Family::Edwards => {
                Jwk { kty: "OKP", crv: Some("Ed25519"), x: Some(rows::encode(value)), ..jwk }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use aws_lc_rs::signature::KeyPair as _;

    use super::*;

    /// Each algorithm's signature holds for its own message, key and algorithm alone.
    #[test]
    fn signatures_hold_for_one_message_and_key() {
        let mut others: Vec<(Algorithm, PublicKey)> = Vec::new();
        for algorithm in Algorithm::ALL {
            let pair = KeyPair::generate(algorithm).unwrap();
            let signature = sign(algorithm, &pair.private, b"message").unwrap();
            assert!(pair.public.verifies(algorithm, b"message", &signature), "{algorithm:?}");
            assert!(!pair.public.verifies(algorithm, b"massage", &signature), "{algorithm:?}");
            assert!(!pair.public.verifies(algorithm, b"message", &signature[1..]));
            for (other, public) in &others {
                assert!(!public.verifies(*other, b"message", &signature), "{algorithm:?}");
                assert!(!public.verifies(algorithm, b"message", &signature), "{algorithm:?}");
            }
            others.push((algorithm, pair.public));
        }
    }

    /// RFC 8037, appendix A.1, A.2 and A.4.
    #[test]
    fn ed25519_is_as_the_rfc_has_it() {
        let seed = hex::decode("9d61b19deffd5a60ba844af492ec2cc44449c5697b326919703bac031cae7f60");
        let pair = Ed25519KeyPair::from_seed_unchecked(&seed.unwrap()).unwrap();
        let public = PublicKey { value: pair.public_key().as_ref().to_vec(), exponent: Vec::new() };
        let jwk = serde_json::to_value(public.jwk(Algorithm::EdDsa, "k")).unwrap();
        assert_eq!(jwk["x"], "11qYAYKxCrfVS_7TyWQHOg7hcvPapiMlrwIaaPcHURo");
        let message = b"eyJhbGciOiJFZERTQSJ9.RXhhbXBsZSBvZiBFZDI1NTE5IHNpZ25pbmc";
        let signature = sign(Algorithm::EdDsa, pair.to_pkcs8v1().unwrap().as_ref(), message);
        assert_eq!(
            rows::encode(&signature.unwrap()),
            "hgyY0il_MGCjP0JzlnLWG1PPOt7-09PGcvMg3AIbQR6dWbhijcNR4ki4iylGjg5BhVsPt9g7sVvpAr_MuM0KAg"
        );
    }

    /// The members that RFC 7518 §6 asks for, with numbers of full length.
    #[test]
    fn public_keys_have_the_members_of_their_type() {
        for (algorithm, members, bytes) in [
            (Algorithm::Rs256, "alg e kid kty n use", 256),
            (Algorithm::Es256, "alg crv kid kty use x y", 32),
            (Algorithm::Es384, "alg crv kid kty use x y", 48),
            (Algorithm::Es512, "alg crv kid kty use x y", 66),
            (Algorithm::EdDsa, "alg crv kid kty use x", 32),
        ] {
            let public = KeyPair::generate(algorithm).unwrap().public;
            let jwk = serde_json::to_value(public.jwk(algorithm, "k")).unwrap();
            let jwk = jwk.as_object().unwrap();
            assert_eq!(jwk.keys().cloned().collect::<Vec<_>>().join(" "), members);
            let number = jwk.get("n").or(jwk.get("x")).unwrap().as_str().unwrap();
            assert_eq!(number.len(), (bytes * 4usize).div_ceil(3), "{algorithm:?}");
        }
    }

    /// The layout on disk.
    #[test]
    fn golden_layout() {
        let public = PublicKey { value: vec![1, 2], exponent: vec![3] };
        assert_eq!(hex::encode(public.encode_to_vec()), "0a020102120103");
    }
}
