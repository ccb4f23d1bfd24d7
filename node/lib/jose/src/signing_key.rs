//! Private keys: generation, PKCS #8 encoding and signing.

use aws_lc_rs::encoding::AsDer;
use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::rsa::KeySize;
use aws_lc_rs::signature::{
    self, EcdsaKeyPair, EcdsaSigningAlgorithm, Ed25519KeyPair, KeyPair as _, RsaEncoding,
    RsaKeyPair,
};
use zeroize::Zeroizing;

use crate::{Algorithm, Error, PublicKey};

/// A private key for one algorithm. [`compact::sign`](crate::compact::sign) signs with it.
pub struct SigningKey(Pair);

enum Pair {
    Rsa(RsaKeyPair, &'static dyn RsaEncoding),
    Ecdsa(EcdsaKeyPair),
    Ed25519(Ed25519KeyPair),
}

impl SigningKey {
    /// Generates a key. An RSA key has 2,048 bits and takes up to a second, so use a worker thread.
    ///
    /// # Errors
    /// [`Error::Key`] if aws-lc-rs fails.
    pub fn generate(algorithm: Algorithm) -> Result<Self, Error> {
        let pair = match scheme(algorithm) {
            Scheme::Rsa(padding) => {
                RsaKeyPair::generate(KeySize::Rsa2048).map(|pair| Pair::Rsa(pair, padding))
            }
            Scheme::Ecdsa(curve) => EcdsaKeyPair::generate(curve).map(Pair::Ecdsa),
            Scheme::Ed25519 => Ed25519KeyPair::generate().map(Pair::Ed25519),
        };
        pair.map(Self).map_err(|_| Error::Key)
    }

    /// Parses a PKCS #8 key (RFC 5208).
    ///
    /// # Errors
    /// [`Error::Key`] if it is malformed or does not fit the algorithm.
    pub fn from_pkcs8(algorithm: Algorithm, der: &[u8]) -> Result<Self, Error> {
        let pair = match scheme(algorithm) {
            Scheme::Rsa(padding) => {
                RsaKeyPair::from_pkcs8(der).map(|pair| Pair::Rsa(pair, padding))
            }
            Scheme::Ecdsa(curve) => EcdsaKeyPair::from_pkcs8(curve, der).map(Pair::Ecdsa),
            Scheme::Ed25519 => Ed25519KeyPair::from_pkcs8(der).map(Pair::Ed25519),
        };
        pair.map(Self).map_err(|_| Error::Key)
    }

    /// Parses a PKCS #1 RSA key (RFC 8017).
    ///
    /// # Errors
    /// [`Error::Algorithm`] if the algorithm is not RSA, or [`Error::Key`] if the key is malformed.
    pub fn from_pkcs1(algorithm: Algorithm, der: &[u8]) -> Result<Self, Error> {
        let Scheme::Rsa(padding) = scheme(algorithm) else { return Err(Error::Algorithm) };
        Ok(Self(Pair::Rsa(RsaKeyPair::from_der(der).map_err(|_| Error::Key)?, padding)))
    }

    /// Encodes the key as PKCS #8, version 1.
    ///
    /// # Errors
    /// [`Error::Key`] if aws-lc-rs fails.
    pub fn to_pkcs8(&self) -> Result<Zeroizing<Vec<u8>>, Error> {
        let der = match &self.0 {
            Pair::Rsa(pair, _) => pair.as_der().map(|der| der.as_ref().to_vec()),
            Pair::Ecdsa(pair) => pair.to_pkcs8v1().map(|der| der.as_ref().to_vec()),
            Pair::Ed25519(pair) => pair.to_pkcs8v1().map(|der| der.as_ref().to_vec()),
        };
        der.map(Zeroizing::new).map_err(|_| Error::Key)
    }

    /// The key that verifies this key's signatures.
    pub fn public_key(&self) -> PublicKey {
        match &self.0 {
            Pair::Rsa(pair, _) => PublicKey {
                value: pair.public_key().modulus().big_endian_without_leading_zero().to_vec(),
                exponent: pair.public_key().exponent().big_endian_without_leading_zero().to_vec(),
            },
            Pair::Ecdsa(pair) => PublicKey::on_curve(pair.public_key().as_ref().to_vec()),
            Pair::Ed25519(pair) => PublicKey::on_curve(pair.public_key().as_ref().to_vec()),
        }
    }

    /// Returns a signature in JWS format (RFC 7518, sections 3.3 to 3.5; RFC 8037, section 3.1).
    pub(crate) fn sign(&self, message: &[u8]) -> Result<Vec<u8>, Error> {
        let random = SystemRandom::new();
        let signature = match &self.0 {
            Pair::Rsa(pair, padding) => {
                let mut signature = vec![0; pair.public_modulus_len()];
                pair.sign(*padding, &random, message, &mut signature).map(|()| signature)
            }
            Pair::Ecdsa(pair) => pair.sign(&random, message).map(|fixed| fixed.as_ref().to_vec()),
            Pair::Ed25519(pair) => Ok(pair.sign(message).as_ref().to_vec()),
        };
        signature.map_err(|_| Error::Key)
    }
}

enum Scheme {
    Rsa(&'static dyn RsaEncoding),
    Ecdsa(&'static EcdsaSigningAlgorithm),
    Ed25519,
}

fn scheme(algorithm: Algorithm) -> Scheme {
    match algorithm {
        Algorithm::Rs256 => Scheme::Rsa(&signature::RSA_PKCS1_SHA256),
        Algorithm::Rs384 => Scheme::Rsa(&signature::RSA_PKCS1_SHA384),
        Algorithm::Rs512 => Scheme::Rsa(&signature::RSA_PKCS1_SHA512),
        Algorithm::Es256 => Scheme::Ecdsa(&signature::ECDSA_P256_SHA256_FIXED_SIGNING),
        Algorithm::Es384 => Scheme::Ecdsa(&signature::ECDSA_P384_SHA384_FIXED_SIGNING),
        Algorithm::Es512 => Scheme::Ecdsa(&signature::ECDSA_P521_SHA512_FIXED_SIGNING),
        Algorithm::EdDsa => Scheme::Ed25519,
        Algorithm::Ps256 => Scheme::Rsa(&signature::RSA_PSS_SHA256),
        Algorithm::Ps384 => Scheme::Rsa(&signature::RSA_PSS_SHA384),
        Algorithm::Ps512 => Scheme::Rsa(&signature::RSA_PSS_SHA512),
    }
}
