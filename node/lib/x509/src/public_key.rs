//! Public keys and signature verification.

use aws_lc_rs::signature::{self, ParsedPublicKey, UnparsedPublicKey, VerificationAlgorithm};
use der::asn1::{BitString, UintRef};
use der::{Any, Decode, Encode};
use x509_cert::spki::{AlgorithmIdentifierOwned, SubjectPublicKeyInfoOwned};

use crate::{Algorithm, Hash, Oid, Result, oid};

/// The algorithm and size of a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum KeyType {
    /// RSA with a modulus of this many bits.
    Rsa(u32),
    /// ECDSA on P-256.
    P256,
    /// ECDSA on P-384.
    P384,
    /// ECDSA on P-521.
    P521,
    /// Ed25519.
    Ed25519,
}

impl KeyType {
    /// `rsa`, `ec` or `ed25519`.
    pub fn name(self) -> &'static str {
        match self {
            Self::Rsa(_) => "rsa",
            Self::P256 | Self::P384 | Self::P521 => "ec",
            Self::Ed25519 => "ed25519",
        }
    }

    /// The size in bits; 0 for Ed25519, which has only one.
    pub fn bits(self) -> u32 {
        match self {
            Self::Rsa(bits) => bits,
            Self::P256 => 256,
            Self::P384 => 384,
            Self::P521 => 521,
            Self::Ed25519 => 0,
        }
    }

    /// The default signature algorithm. RSA and EC keys also sign with other hashes.
    pub fn algorithm(self) -> Algorithm {
        match self {
            Self::Rsa(_) => Algorithm::Rsa(Hash::Sha256),
            Self::P256 => Algorithm::Ecdsa(Hash::Sha256),
            Self::P384 => Algorithm::Ecdsa(Hash::Sha384),
            Self::P521 => Algorithm::Ecdsa(Hash::Sha512),
            Self::Ed25519 => Algorithm::Ed25519,
        }
    }
}

/// A `SubjectPublicKeyInfo`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PublicKey(pub(crate) SubjectPublicKeyInfoOwned);

impl PublicKey {
    /// Wraps a PKCS #1 key, an uncompressed point or an Ed25519 key.
    pub fn new(key_type: KeyType, bytes: &[u8]) -> Result<Self> {
        let (oid, parameters) = match key_type {
            KeyType::Rsa(_) => (oid::RSA, Some(Any::null())),
            KeyType::P256 => (oid::EC, Some(oid::P256.into())),
            KeyType::P384 => (oid::EC, Some(oid::P384.into())),
            KeyType::P521 => (oid::EC, Some(oid::P521.into())),
            KeyType::Ed25519 => (oid::ED25519, None),
        };
        Ok(Self(SubjectPublicKeyInfoOwned {
            algorithm: AlgorithmIdentifierOwned { oid, parameters },
            subject_public_key: BitString::from_bytes(bytes)?,
        }))
    }

    /// An RSA key from big-endian integers.
    pub fn rsa(modulus: &[u8], exponent: &[u8]) -> Result<Self> {
        Self::new(KeyType::Rsa(0), &[UintRef::new(modulus)?, UintRef::new(exponent)?].to_der()?)
    }

    /// Parses a `SubjectPublicKeyInfo`.
    pub fn from_der(der: &[u8]) -> Result<Self> {
        Ok(Self(SubjectPublicKeyInfoOwned::from_der(der)?))
    }

    /// Encodes the `SubjectPublicKeyInfo`.
    pub fn to_der(&self) -> Result<Vec<u8>> {
        Ok(self.0.to_der()?)
    }

    /// The key without its algorithm, as [`new`](Self::new) takes it.
    pub fn as_bytes(&self) -> &[u8] {
        self.0.subject_public_key.raw_bytes()
    }

    /// The key identifier of RFC 5280, section 4.2.1.2, method 1.
    pub fn id(&self) -> Vec<u8> {
        Hash::Sha1.digest(self.as_bytes())
    }

    /// The type, if it is supported.
    pub fn key_type(&self) -> Option<KeyType> {
        let curve =
            self.0.algorithm.parameters.as_ref().and_then(|any| any.decode_as::<Oid>().ok());
        match (self.0.algorithm.oid, curve) {
            (oid::RSA, _) => {
                let integers = Vec::<UintRef<'_>>::from_der(self.as_bytes()).ok()?;
                let bytes = integers.first()?.as_bytes();
                Some(KeyType::Rsa(bytes.len() as u32 * 8 - bytes.first()?.leading_zeros()))
            }
            (oid::EC, Some(oid::P256)) => Some(KeyType::P256),
            (oid::EC, Some(oid::P384)) => Some(KeyType::P384),
            (oid::EC, Some(oid::P521)) => Some(KeyType::P521),
            (oid::ED25519, _) => Some(KeyType::Ed25519),
            _ => None,
        }
    }

    /// Whether this key signed `message`. RSA keys need 2,048 to 8,192 bits.
    pub fn verify(&self, algorithm: Algorithm, message: &[u8], signature: &[u8]) -> bool {
        let Some(key_type) = self.key_type() else { return false };
        if (key_type, algorithm) == (KeyType::P384, Algorithm::Ecdsa(Hash::Sha1)) {
            return self.verify_p384_sha1(message, signature);
        }
        verifier(key_type, algorithm).is_some_and(|verifier| {
            UnparsedPublicKey::new(verifier, self.as_bytes()).verify(message, signature).is_ok()
        })
    }

    pub(crate) fn can_verify(&self) -> bool {
        !matches!(self.key_type(), None | Some(KeyType::Rsa(..2048 | 8193..)))
    }

    /// Windows signs CSRs this way.
    fn verify_p384_sha1(&self, message: &[u8], signature: &[u8]) -> bool {
        let key = UnparsedPublicKey::new(&signature::ECDSA_P384_SHA384_ASN1, self.as_bytes());
        Hash::Sha1
            .resized_digest(message, Hash::Sha384)
            .is_ok_and(|digest| key.verify_digest(&digest, signature).is_ok())
    }
}

/// A public key that is prepared for one algorithm. With RSA, that is much of a verification's cost.
pub struct Verifier {
    key: PublicKey,
    algorithm: Algorithm,
    parsed: ParsedPublicKey,
}

impl Verifier {
    /// Returns `None` if the key has no signatures with `algorithm`.
    pub fn new(key: &PublicKey, algorithm: Algorithm) -> Option<Self> {
        let parsed = ParsedPublicKey::new(verifier(key.key_type()?, algorithm)?, key.as_bytes());
        Some(Self { key: key.clone(), algorithm, parsed: parsed.ok()? })
    }

    /// Whether it was made from these.
    pub fn is_for(&self, key: &PublicKey, algorithm: Algorithm) -> bool {
        self.algorithm == algorithm && self.key == *key
    }

    /// See [`PublicKey::verify`].
    pub fn verify(&self, message: &[u8], signature: &[u8]) -> bool {
        self.parsed.verify_sig(message, signature).is_ok()
    }

    /// Like [`Self::verify`], for the message's digest.
    pub fn verify_digest(&self, digest: &[u8], signature: &[u8]) -> bool {
        let digest = self.algorithm.hash().and_then(|hash| hash.import(digest).ok());
        digest.is_some_and(|digest| self.parsed.verify_digest_sig(&digest, signature).is_ok())
    }
}

fn verifier(key: KeyType, algorithm: Algorithm) -> Option<&'static dyn VerificationAlgorithm> {
    use Algorithm::{Ecdsa, Rsa, RsaPss};
    use Hash::{Sha1, Sha256, Sha384, Sha512};
    Some(match (key, algorithm) {
        (KeyType::Rsa(_), Rsa(Sha1)) => &signature::RSA_PKCS1_2048_8192_SHA1_FOR_LEGACY_USE_ONLY,
        (KeyType::Rsa(_), Rsa(Sha256)) => &signature::RSA_PKCS1_2048_8192_SHA256,
        (KeyType::Rsa(_), Rsa(Sha384)) => &signature::RSA_PKCS1_2048_8192_SHA384,
        (KeyType::Rsa(_), Rsa(Sha512)) => &signature::RSA_PKCS1_2048_8192_SHA512,
        (KeyType::Rsa(_), RsaPss(Sha256)) => &signature::RSA_PSS_2048_8192_SHA256,
        (KeyType::Rsa(_), RsaPss(Sha384)) => &signature::RSA_PSS_2048_8192_SHA384,
        (KeyType::Rsa(_), RsaPss(Sha512)) => &signature::RSA_PSS_2048_8192_SHA512,
        (KeyType::P256, Ecdsa(Sha1)) => &signature::ECDSA_P256_SHA1_ASN1,
        (KeyType::P256, Ecdsa(Sha256)) => &signature::ECDSA_P256_SHA256_ASN1,
        (KeyType::P256, Ecdsa(Sha384)) => &signature::ECDSA_P256_SHA384_ASN1,
        (KeyType::P256, Ecdsa(Sha512)) => &signature::ECDSA_P256_SHA512_ASN1,
        (KeyType::P384, Ecdsa(Sha256)) => &signature::ECDSA_P384_SHA256_ASN1,
        (KeyType::P384, Ecdsa(Sha384)) => &signature::ECDSA_P384_SHA384_ASN1,
        (KeyType::P384, Ecdsa(Sha512)) => &signature::ECDSA_P384_SHA512_ASN1,
        (KeyType::P521, Ecdsa(Sha1)) => &signature::ECDSA_P521_SHA1_ASN1,
        (KeyType::P521, Ecdsa(Sha256)) => &signature::ECDSA_P521_SHA256_ASN1,
        (KeyType::P521, Ecdsa(Sha384)) => &signature::ECDSA_P521_SHA384_ASN1,
        (KeyType::P521, Ecdsa(Sha512)) => &signature::ECDSA_P521_SHA512_ASN1,
        (KeyType::Ed25519, Algorithm::Ed25519) => &signature::ED25519,
        _ => return None,
    })
}
