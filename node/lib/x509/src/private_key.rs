//! Private keys in PKCS #1, SEC 1 and PKCS #8 form.

use aws_lc_rs::encoding::AsDer;
use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::rsa::KeySize;
use aws_lc_rs::signature::{
    self, EcdsaKeyPair, EcdsaSigningAlgorithm, Ed25519KeyPair, KeyPair, RsaEncoding, RsaKeyPair,
};
use der::asn1::{AnyRef, BitStringRef};
use der::{Decode, Encode, Sequence};
use zeroize::Zeroizing;

use crate::{Algorithm, Error, Hash, KeyType, PublicKey, Result, pem};

/// A key that signs.
pub struct PrivateKey {
    pair: Pair,
    key_type: KeyType,
    public_key: PublicKey,
}

enum Pair {
    Rsa(RsaKeyPair),
    Ec(KeyType, EcdsaKeyPair),
    Ed25519(Ed25519KeyPair),
}

impl PrivateKey {
    /// Generates a key. RSA takes up to seconds, and needs 2,048, 3,072, 4,096 or 8,192 bits.
    pub fn generate(key_type: KeyType) -> Result<Self> {
        let curve = CURVES.iter().find(|(curve, _)| *curve == key_type);
        Self::new(match (key_type, curve) {
            (_, Some((_, algorithm))) => Pair::Ec(key_type, EcdsaKeyPair::generate(algorithm)?),
            (KeyType::Ed25519, _) => Pair::Ed25519(Ed25519KeyPair::generate()?),
            _ => Pair::Rsa(RsaKeyPair::generate(match key_type.bits() {
                2048 => KeySize::Rsa2048,
                3072 => KeySize::Rsa3072,
                4096 => KeySize::Rsa4096,
                8192 => KeySize::Rsa8192,
                _ => return Err(Error::new("unsupported RSA key size")),
            })?),
        })
    }

    /// Parses the first private key in `text`.
    pub fn from_pem(text: &str) -> Result<Self> {
        Self::from_der(&pem::first(text, "PRIVATE KEY")?.der)
    }

    /// Parses any of the three forms.
    pub fn from_der(der: &[u8]) -> Result<Self> {
        let rsa = RsaKeyPair::from_pkcs8(der).or_else(|_| RsaKeyPair::from_der(der)).ok();
        let ec = || {
            CURVES.iter().find_map(|(curve, algorithm)| {
                Some(Pair::Ec(*curve, EcdsaKeyPair::from_private_key_der(algorithm, der).ok()?))
            })
        };
        let ed25519 = || Ed25519KeyPair::from_pkcs8(der).ok().map(Pair::Ed25519);
        Self::new(rsa.map(Pair::Rsa).or_else(ec).or_else(ed25519).ok_or_else(|| {
            Error::new(
                "the private key is not a valid RSA (2048 to 8192 bits), P-256, P-384, P-521 or \
                 Ed25519 key",
            )
        })?)
    }

    fn new(pair: Pair) -> Result<Self> {
        let (key_type, public): (_, &[u8]) = match &pair {
            Pair::Rsa(key) => {
                (KeyType::Rsa(key.public_modulus_len() as u32 * 8), key.public_key().as_ref())
            }
            Pair::Ec(curve, key) => (*curve, key.public_key().as_ref()),
            Pair::Ed25519(key) => (KeyType::Ed25519, key.public_key().as_ref()),
        };
        Ok(Self { public_key: PublicKey::new(key_type, public)?, key_type, pair })
    }

    /// The algorithm and size.
    pub fn key_type(&self) -> KeyType {
        self.key_type
    }

    /// The public half.
    pub fn public_key(&self) -> &PublicKey {
        &self.public_key
    }

    /// Encodes the key as PKCS #8.
    pub fn pkcs8(&self) -> Result<Zeroizing<Vec<u8>>> {
        Ok(Zeroizing::new(match &self.pair {
            Pair::Rsa(key) => key.as_der()?.as_ref().to_vec(),
            Pair::Ec(_, key) => key.to_pkcs8v1()?.as_ref().to_vec(),
            Pair::Ed25519(key) => key.to_pkcs8v1()?.as_ref().to_vec(),
        }))
    }

    /// Encodes an RSA key as PKCS #1, an EC key as SEC 1, and an Ed25519 key as PKCS #8.
    pub fn traditional(&self) -> Result<pem::Block> {
        let pkcs8 = self.pkcs8()?;
        let inner = Pkcs8::from_der(&pkcs8)?.private_key;
        let (label, der) = match self.pair {
            Pair::Rsa(_) => ("RSA PRIVATE KEY", inner.value().to_vec()),
            Pair::Ec(..) => {
                let curve = self.public_key.0.algorithm.parameters.as_ref().map(AnyRef::from);
                ("EC PRIVATE KEY", Sec1 { curve, ..Sec1::from_der(inner.value())? }.to_der()?)
            }
            Pair::Ed25519(_) => ("PRIVATE KEY", pkcs8.to_vec()),
        };
        Ok(pem::Block { label: label.into(), der: Zeroizing::new(der) })
    }

    /// Signs `message`.
    ///
    /// # Errors
    /// The algorithm does not fit the key.
    pub fn sign(&self, algorithm: Algorithm, message: &[u8]) -> Result<Vec<u8>> {
        let (is_default, random) = (algorithm == self.key_type.algorithm(), SystemRandom::new());
        let unfit = || Error::new("the signature algorithm does not fit the key");
        match (&self.pair, rsa_padding(algorithm)) {
            (Pair::Rsa(key), Some(padding)) => {
                let mut signature = vec![0; key.public_modulus_len()];
                key.sign(padding, &random, message, &mut signature)?;
                Ok(signature)
            }
            (Pair::Ec(_, key), _) if is_default => Ok(key.sign(&random, message)?.as_ref().into()),
            (Pair::Ec(curve, key), _) => match (algorithm, curve.algorithm()) {
                (Algorithm::Ecdsa(hash), Algorithm::Ecdsa(size)) if hash != Hash::Sha1 => {
                    Ok(key.sign_digest(&hash.resized_digest(message, size)?)?.as_ref().into())
                }
                _ => Err(unfit()),
            },
            (Pair::Ed25519(key), _) if is_default => Ok(key.try_sign(message)?.as_ref().into()),
            _ => Err(unfit()),
        }
    }
}

fn rsa_padding(algorithm: Algorithm) -> Option<&'static dyn RsaEncoding> {
    Some(match algorithm {
        Algorithm::Rsa(Hash::Sha256) => &signature::RSA_PKCS1_SHA256,
        Algorithm::Rsa(Hash::Sha384) => &signature::RSA_PKCS1_SHA384,
        Algorithm::Rsa(Hash::Sha512) => &signature::RSA_PKCS1_SHA512,
        Algorithm::RsaPss(Hash::Sha256) => &signature::RSA_PSS_SHA256,
        Algorithm::RsaPss(Hash::Sha384) => &signature::RSA_PSS_SHA384,
        Algorithm::RsaPss(Hash::Sha512) => &signature::RSA_PSS_SHA512,
        _ => return None,
    })
}

/// RFC 5208, section 5.
#[derive(Sequence)]
struct Pkcs8<'a> {
    version: u8,
    algorithm: AnyRef<'a>,
    private_key: AnyRef<'a>,
}

/// RFC 5915, section 3. Inside PKCS #8, it lacks the curve.
#[derive(Sequence)]
struct Sec1<'a> {
    version: u8,
    private_key: AnyRef<'a>,
    #[asn1(context_specific = "0", optional = "true")]
    curve: Option<AnyRef<'a>>,
    #[asn1(context_specific = "1", optional = "true")]
    public_key: Option<BitStringRef<'a>>,
}

static CURVES: [(KeyType, &EcdsaSigningAlgorithm); 3] = [
    (KeyType::P256, &signature::ECDSA_P256_SHA256_ASN1_SIGNING),
    (KeyType::P384, &signature::ECDSA_P384_SHA384_ASN1_SIGNING),
    (KeyType::P521, &signature::ECDSA_P521_SHA512_ASN1_SIGNING),
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_curve_signs_with_every_hash_except_sha1() {
        for (curve, _) in CURVES {
            let key = PrivateKey::generate(curve).unwrap();
            for algorithm in [Hash::Sha256, Hash::Sha384, Hash::Sha512].map(Algorithm::Ecdsa) {
                let signature = key.sign(algorithm, b"a").unwrap();
                assert!(key.public_key().verify(algorithm, b"a", &signature));
                assert!(!key.public_key().verify(algorithm, b"b", &signature));
            }
            assert!(key.sign(Algorithm::Ecdsa(Hash::Sha1), b"a").is_err());
        }
    }
}
