//! Signature algorithms and their identifiers (RFC 4055, 5758 and 8410).

use std::fmt;

use aws_lc_rs::digest::{self, Digest};
use der::{Any, Sequence};
use x509_cert::spki::AlgorithmIdentifierOwned as Identifier;

use crate::{Oid, Result, oid};

/// A hash function.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Hash {
    /// SHA-1. Nothing is signed with it.
    Sha1,
    /// SHA-256.
    Sha256,
    /// SHA-384.
    Sha384,
    /// SHA-512.
    Sha512,
}

/// A signature algorithm.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Algorithm {
    /// RSA with PKCS #1 v1.5 padding.
    Rsa(Hash),
    /// RSA-PSS with a salt as long as the digest.
    RsaPss(Hash),
    /// ECDSA with a DER signature.
    Ecdsa(Hash),
    /// Ed25519.
    Ed25519,
}

impl Hash {
    /// Hashes `data`.
    pub fn digest(self, data: &[u8]) -> Vec<u8> {
        digest::digest(self.function(), data).as_ref().to_vec()
    }

    /// The length of a digest.
    pub fn digest_bytes(self) -> usize {
        self.function().output_len()
    }

    pub(crate) fn import(self, digest: &[u8]) -> Result<Digest> {
        Ok(Digest::import_less_safe(digest, self.function())?)
    }

    /// Hashes `data` into a digest as long as `size`'s, for ECDSA with a pair of curve and hash that
    /// `aws-lc-rs` lacks. ECDSA reads the leftmost bits of a digest as an integer (FIPS 186-5, section
    /// 6.4.1), so neither leading zeros nor cutting it to the curve's size change the signature.
    pub(crate) fn resized_digest(self, data: &[u8], size: Self) -> Result<Digest> {
        let (mut bytes, length) = (self.digest(data), size.function().output_len());
        bytes.truncate(length);
        let padded = [vec![0; length - bytes.len()], bytes].concat();
        size.import(&padded)
    }

    pub(crate) fn from_oid(oid: Oid) -> Option<Self> {
        HASHES.iter().find(|row| row.digest == oid).map(|row| row.hash)
    }

    pub(crate) fn identifier(self) -> Identifier {
        Identifier { oid: HASHES[self as usize].digest, parameters: Some(Any::null()) }
    }

    fn function(self) -> &'static digest::Algorithm {
        match self {
            Self::Sha1 => &digest::SHA1_FOR_LEGACY_USE_ONLY,
            Self::Sha256 => &digest::SHA256,
            Self::Sha384 => &digest::SHA384,
            Self::Sha512 => &digest::SHA512,
        }
    }
}

impl fmt::Display for Algorithm {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (scheme, hash) = match self {
            Self::Rsa(hash) => ("RSA PKCS #1 v1.5", hash),
            Self::RsaPss(hash) => ("RSA-PSS", hash),
            Self::Ecdsa(hash) => ("ECDSA", hash),
            Self::Ed25519 => return f.write_str("Ed25519"),
        };
        write!(f, "{scheme} and SHA-{}", ["1", "256", "384", "512"][*hash as usize])
    }
}

impl Algorithm {
    /// The hash function whose digest is signed; `None` for Ed25519.
    pub fn hash(self) -> Option<Hash> {
        match self {
            Self::Rsa(hash) | Self::RsaPss(hash) | Self::Ecdsa(hash) => Some(hash),
            Self::Ed25519 => None,
        }
    }

    pub(crate) fn from_identifier(identifier: &Identifier) -> Option<Self> {
        match identifier.oid {
            oid::ED25519 => Some(Self::Ed25519),
            oid::RSA_PSS => {
                let parameters: PssParameters = identifier.parameters.as_ref()?.decode_as().ok()?;
                let hash = Hash::from_oid(parameters.hash.oid)?;
                let fits = parameters.salt_length as usize == hash.function().output_len();
                fits.then_some(Self::RsaPss(hash))
            }
            oid => HASHES.iter().find_map(|row| {
                let rsa = (row.rsa == oid).then_some(Self::Rsa(row.hash));
                rsa.or((row.ecdsa == oid).then_some(Self::Ecdsa(row.hash)))
            }),
        }
    }

    /// Whether `identifier`, which names this algorithm, has the prescribed parameters. A `NULL` may
    /// be absent (RFC 4055, sections 2.1 and 5).
    pub(crate) fn has_regular_parameters(self, identifier: &Identifier) -> bool {
        let is_null =
            |id: &Identifier| id.parameters.as_ref().is_none_or(|any| *any == Any::null());
        let is_regular_pss = || {
            let PssParameters { hash, mask, .. } =
                identifier.parameters.as_ref()?.decode_as().ok()?;
            let mask_hash: Identifier = mask.parameters?.decode_as().ok()?;
            let is_mgf1 = mask.oid == oid::MGF1 && mask_hash.oid == hash.oid;
            Some(is_mgf1 && is_null(&hash) && is_null(&mask_hash))
        };
        match self {
            Self::Rsa(_) => is_null(identifier),
            Self::RsaPss(_) => is_regular_pss() == Some(true),
            Self::Ecdsa(_) | Self::Ed25519 => identifier.parameters.is_none(),
        }
    }

    pub(crate) fn identifier(self) -> Result<Identifier> {
        let (oid, parameters) = match self {
            Self::Rsa(hash) => (HASHES[hash as usize].rsa, Some(Any::null())),
            Self::Ecdsa(hash) => (HASHES[hash as usize].ecdsa, None),
            Self::Ed25519 => (oid::ED25519, None),
            Self::RsaPss(hash) => {
                let parameters = Some(Any::encode_from(&hash.identifier())?);
                let pss = PssParameters {
                    hash: hash.identifier(),
                    mask: Identifier { oid: oid::MGF1, parameters },
                    salt_length: hash.function().output_len() as u32,
                };
                (oid::RSA_PSS, Some(Any::encode_from(&pss)?))
            }
        };
        Ok(Identifier { oid, parameters })
    }
}

/// Names an algorithm that [`Algorithm`] lacks.
pub(crate) fn unsupported_name(id: Oid) -> String {
    let id = id.to_string();
    let name = match &*id {
        "1.2.840.113549.1.1.4" => "RSA with MD5",
        "1.2.840.113549.1.1.10" => "RSA-PSS with this hash or salt length",
        "1.2.840.113549.1.1.14" => "RSA with SHA-224",
        "1.2.840.10045.4.3.1" => "ECDSA with SHA-224",
        _ => return id,
    };
    format!("{name} ({id})")
}

#[derive(Sequence)]
struct PssParameters {
    #[asn1(context_specific = "0")]
    hash: Identifier,
    #[asn1(context_specific = "1")]
    mask: Identifier,
    #[asn1(context_specific = "2")]
    salt_length: u32,
}

struct HashOids {
    hash: Hash,
    digest: Oid,
    rsa: Oid,
    ecdsa: Oid,
}

const fn oids(hash: Hash, digest: &str, rsa: &str, ecdsa: &str) -> HashOids {
    let (rsa, ecdsa) = (Oid::new_unwrap(rsa), Oid::new_unwrap(ecdsa));
    HashOids { hash, digest: Oid::new_unwrap(digest), rsa, ecdsa }
}

/// In the order of the variants.
static HASHES: [HashOids; 4] = [
    oids(Hash::Sha1, "1.3.14.3.2.26", "1.2.840.113549.1.1.5", "1.2.840.10045.4.1"),
    oids(Hash::Sha256, "2.16.840.1.101.3.4.2.1", "1.2.840.113549.1.1.11", "1.2.840.10045.4.3.2"),
    oids(Hash::Sha384, "2.16.840.1.101.3.4.2.2", "1.2.840.113549.1.1.12", "1.2.840.10045.4.3.3"),
    oids(Hash::Sha512, "2.16.840.1.101.3.4.2.3", "1.2.840.113549.1.1.13", "1.2.840.10045.4.3.4"),
];
