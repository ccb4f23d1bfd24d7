//! The fields `key_type`, `key_bits` and `curve` of AWS and Azure.

use conclave_x509::{KeyType, PublicKey};

use super::{Fields, Outcome, mismatch, unsupported};

/// The type of key that the fields request. What they leave open matches every key.
#[derive(Clone, Copy)]
pub(crate) enum Shape {
    Any,
    Rsa(Option<u32>),
    Ec(Option<KeyType>),
    Ed25519,
    Aes(Option<u32>),
}

impl Shape {
    /// `key_type` is that field in lower case, without a provider's suffix. Terraform sends `key_bits`
    /// with every type, so an elliptic curve key accepts it.
    pub(crate) fn parse(fields: &Fields<'_>, key_type: &str) -> Result<Self, String> {
        let bits = |sizes: [u32; 3]| match fields.number("key_bits")? {
            Some(bits) if !sizes.contains(&bits) => {
                Err(format!("'key_bits' must be one of {sizes:?} for this 'key_type'"))
            }
            bits => Ok(bits),
        };
        let curve = match &*fields.get("curve").to_uppercase().replace('-', "") {
            "" => None,
            "P256" => Some(KeyType::P256),
            "P384" => Some(KeyType::P384),
            "P521" => Some(KeyType::P521),
            _ => return Err("'curve' must be P256, P384 or P521".into()),
        };
        Ok(match key_type {
            "ec" | "ecdsa" => Self::Ec(curve),
            "" if curve.is_some() => Self::Ec(curve),
            "" => bits(RSA_BITS)?.map_or(Self::Any, |bits| Self::Rsa(Some(bits))),
            "rsa" => Self::Rsa(bits(RSA_BITS)?),
            "ed25519" => Self::Ed25519,
            "aes" | "oct" => Self::Aes(bits([128, 192, 256])?),
            _ => return Err("'key_type' must be RSA, ECDSA, Ed25519 or AES".into()),
        })
    }

    /// The type to generate; `None` for a symmetric key.
    pub(crate) fn to_generate(self) -> Outcome<Option<KeyType>> {
        match self {
            Self::Any => Err(unsupported("set 'key_type' to generate a key")),
            Self::Rsa(bits) => Ok(Some(KeyType::Rsa(bits.unwrap_or(2048)))),
            Self::Ec(curve) => Ok(Some(curve.unwrap_or(KeyType::P256))),
            Self::Ed25519 => Ok(Some(KeyType::Ed25519)),
            Self::Aes(_) => Ok(None),
        }
    }

    /// Checks an existing key, whose type the service calls `name`.
    pub(crate) fn check(self, key: Option<&PublicKey>, name: &str) -> Outcome<()> {
        let field = match (self, key.map(PublicKey::key_type)) {
            (Self::Any, _) | (Self::Aes(_), None) => None,
            (Self::Ed25519, Some(Some(KeyType::Ed25519))) => None,
            (Self::Rsa(wanted), Some(Some(KeyType::Rsa(bits)))) => {
                wanted.is_some_and(|wanted| wanted != bits).then_some("key_bits")
            }
            (Self::Ec(wanted), Some(Some(curve))) if curve.name() == "ec" => {
                wanted.is_some_and(|wanted| wanted != curve).then_some("curve")
            }
            _ => Some("key_type"),
        };
        field.map_or(Ok(()), |field| Err(mismatch(field, name)))
    }
}

const RSA_BITS: [u32; 3] = [2048, 3072, 4096];
