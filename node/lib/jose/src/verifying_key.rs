//! Other issuers' public keys, from PEM and from JSON Web Key Sets.

use aws_lc_rs::rsa;
use aws_lc_rs::signature::ParsedPublicKey;
use serde_json::Value;

use crate::{Algorithm, KeyType, PublicKey, base64url};

/// A public key, parsed once for each algorithm that fits its type.
pub struct VerifyingKey {
    pub(crate) id: Option<String>,
    verifiers: Vec<(Algorithm, ParsedPublicKey)>,
}

impl VerifyingKey {
    /// Every public key and certificate in a PEM text. `None` if there is none, or one is unusable.
    #[cfg(feature = "pem")]
    pub fn from_pem(text: &str) -> Option<Vec<Self>> {
        use x509_parser::pem::Pem;

        // Editors add a byte order mark, and YAML and HCL add indentation.
        let lines = text.lines().map(|line| line.trim_start_matches('\u{feff}').trim());
        let text: String = lines.flat_map(|line| [line, "\n"]).collect();
        let key = |pem: Pem| match pem.label.as_str() {
            "CERTIFICATE" => Self::new(None, pem.parse_x509().ok()?.public_key().raw),
            "PUBLIC KEY" | "RSA PUBLIC KEY" => Self::new(None, &pem.contents),
            _ => None,
        };
        let keys: Option<Vec<_>> =
            Pem::iter_from_buffer(text.as_bytes()).map(|pem| key(pem.ok()?)).collect();
        keys.filter(|keys| !keys.is_empty())
    }

    /// The signature keys of a JWKS. Keys of unknown types are ignored (RFC 7517, section 5).
    pub fn from_jwks(document: &Value) -> Option<Vec<Self>> {
        let keys = document.get("keys")?.as_array()?.iter();
        Some(keys.filter(|jwk| jwk["use"] != "enc").filter_map(Self::from_jwk).collect())
    }

    /// An estimate of the memory that the key takes.
    pub fn memory_bytes(&self) -> usize {
        self.verifiers.len() * VERIFIER_BYTES + self.id.as_ref().map_or(0, String::len)
    }

    pub(crate) fn verifies(&self, algorithm: Algorithm, message: &[u8], signature: &[u8]) -> bool {
        let mut verifiers = self.verifiers.iter();
        verifiers.any(|(own, key)| *own == algorithm && key.verify_sig(message, signature).is_ok())
    }

    /// Unlike [`Jwk`](crate::Jwk), accepts integers with extra or missing leading zeros.
    fn from_jwk(jwk: &Value) -> Option<Self> {
        let integer = |name: &str| {
            let bytes = member(jwk, name)?;
            Some(bytes.into_iter().skip_while(|byte| *byte == 0).collect::<Vec<_>>())
        };
        let point = |bytes| point(bytes, &integer("x")?, &integer("y")?).map(PublicKey::on_curve);
        let key_type = KeyType::named(jwk["kty"].as_str()?, jwk["crv"].as_str().unwrap_or(""))?;
        let key = match key_type {
            KeyType::Rsa => PublicKey { value: integer("n")?, exponent: integer("e")? },
            KeyType::P256 => point(32)?,
            KeyType::P384 => point(48)?,
            KeyType::P521 => point(66)?,
            KeyType::Ed25519 => PublicKey::on_curve(member(jwk, "x")?),
        };
        Self::new(jwk["kid"].as_str().filter(|id| !id.is_empty()), &key.encoded_as(key_type)?)
    }

    /// `encoded` is a SubjectPublicKeyInfo, a PKCS #1 key, a SEC 1 point or a raw Ed25519 key.
    fn new(id: Option<&str>, encoded: &[u8]) -> Option<Self> {
        let is_weak = |key: rsa::PublicKey| key.modulus_len() < RSA_BYTES_MIN;
        if encoded.len() > ENCODED_BYTES_MAX || rsa::PublicKey::from_der(encoded).is_ok_and(is_weak)
        {
            return None;
        }
        let verifiers: Vec<_> = Algorithm::ALL
            .into_iter()
            .filter_map(|algorithm| {
                Some((algorithm, ParsedPublicKey::new(algorithm.verification(), encoded).ok()?))
            })
            .collect();
        (!verifiers.is_empty()).then(|| Self { id: id.map(str::to_owned), verifiers })
    }
}

/// Some issuers write standard base64.
fn member(jwk: &Value, name: &str) -> Option<Vec<u8>> {
    base64url::decode_lenient(&jwk[name].as_str()?.replace('+', "-").replace('/', "_"))
}

/// The uncompressed point of SEC 1, section 2.3.3.
fn point(coordinate_bytes: usize, x: &[u8], y: &[u8]) -> Option<Vec<u8>> {
    let mut point = vec![4];
    for coordinate in [x, y] {
        point.resize(point.len() + coordinate_bytes.checked_sub(coordinate.len())?, 0);
        point.extend(coordinate);
    }
    Some(point)
}

const RSA_BYTES_MIN: usize = 2048 / 8;
/// Above RSA-8192, the largest key that can verify a signature.
const ENCODED_BYTES_MAX: usize = 2048;
const VERIFIER_BYTES: usize = 2048;
