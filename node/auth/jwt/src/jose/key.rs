//! Public keys from PEM and from JSON Web Key Sets.

use aws_lc_rs::encoding::AsDer;
use aws_lc_rs::rsa;
use aws_lc_rs::signature::ParsedPublicKey;
use base64::Engine;
use serde_json::Value;
use x509_parser::pem::Pem;

use super::algorithm::ALGORITHMS;
use super::{BASE64URL, Token};

/// A public key, parsed once for each algorithm that fits its type.
pub struct Key {
    pub(super) id: Option<String>,
    verifiers: Vec<(&'static str, ParsedPublicKey)>,
}

impl Key {
    /// Every public key and certificate in a PEM text. `None` if there is none, or one is unusable.
    pub fn from_pem(text: &str) -> Option<Vec<Self>> {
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

    /// Whether this key signed the token. A key is skipped if it and the token have different ids.
    pub(crate) fn signed(&self, token: &Token<'_>) -> bool {
        if self.id.is_some() && token.key_id.is_some() && self.id != token.key_id {
            return false;
        }
        self.verifiers.iter().any(|(algorithm, key)| {
            *algorithm == token.algorithm.name
                && key.verify_sig(token.signed.as_bytes(), &token.signature).is_ok()
        })
    }

    /// An estimate of the memory that the key takes.
    pub(crate) fn memory_bytes(&self) -> usize {
        self.verifiers.len() * VERIFIER_BYTES + self.id.as_ref().map_or(0, String::len)
    }

    fn from_jwk(jwk: &Value) -> Option<Self> {
        let integer = |name: &str| {
            let bytes = member(jwk, name)?;
            Some(bytes.into_iter().skip_while(|byte| *byte == 0).collect::<Vec<_>>())
        };
        let encoded = match (jwk["kty"].as_str()?, jwk["crv"].as_str()) {
            ("RSA", _) => {
                let components = rsa::PublicKeyComponents { n: integer("n")?, e: integer("e")? };
                components.as_der().ok()?.as_ref().to_vec()
            }
            ("EC", Some("P-256")) => point(32, &integer("x")?, &integer("y")?)?,
            ("EC", Some("P-384")) => point(48, &integer("x")?, &integer("y")?)?,
            ("EC", Some("P-521")) => point(66, &integer("x")?, &integer("y")?)?,
            ("OKP", Some("Ed25519")) => member(jwk, "x")?,
            _ => return None,
        };
        Self::new(jwk["kid"].as_str().filter(|id| !id.is_empty()), &encoded)
    }

    /// `encoded` is a SubjectPublicKeyInfo, a PKCS #1 key, a SEC 1 point or a raw Ed25519 key.
    fn new(id: Option<&str>, encoded: &[u8]) -> Option<Self> {
        let is_weak = |key: rsa::PublicKey| key.modulus_len() < RSA_BYTES_MIN;
        if encoded.len() > ENCODED_BYTES_MAX || rsa::PublicKey::from_der(encoded).is_ok_and(is_weak)
        {
            return None;
        }
        let verifiers: Vec<_> = ALGORITHMS
            .iter()
            .filter_map(|algorithm| {
                Some((algorithm.name, ParsedPublicKey::new(algorithm.verification, encoded).ok()?))
            })
            .collect();
        (!verifiers.is_empty()).then(|| Self { id: id.map(str::to_owned), verifiers })
    }
}

/// Some issuers write standard base64.
fn member(jwk: &Value, name: &str) -> Option<Vec<u8>> {
    BASE64URL.decode(jwk[name].as_str()?.replace('+', "-").replace('/', "_")).ok()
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
