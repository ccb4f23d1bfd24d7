//! The signed envelope that certificates, CSRs, CRLs and OCSP responses share.

use der::asn1::{AnyRef, BitStringRef};
use der::{Decode, Encode, Sequence};
use x509_cert::spki::AlgorithmIdentifierOwned;

use crate::{Algorithm, Error, Name, PrivateKey, PublicKey, Result, algorithm};

/// Who signs, and how.
#[derive(Clone, Copy)]
pub struct Signer<'a> {
    /// The signer's subject.
    pub name: &'a Name,
    /// The signer's key.
    pub key: &'a PrivateKey,
    /// An algorithm that fits the key.
    pub algorithm: Algorithm,
}

impl<'a> Signer<'a> {
    pub(crate) fn sign<T>(
        &self,
        encode: impl FnOnce(&Signatory<'a>) -> Result<Unsigned<T>>,
    ) -> Result<T> {
        let Self { name, key, algorithm } = *self;
        let unsigned = encode(&Signatory { name, public_key: key.public_key(), algorithm })?;
        let signature = key.sign(algorithm, unsigned.content())?;
        unsigned.with_signature(&signature)
    }
}

/// A [`Signer`] whose private key may be elsewhere.
#[derive(Clone, Copy)]
pub struct Signatory<'a> {
    /// The signer's subject.
    pub name: &'a Name,
    /// The signer's public key.
    pub public_key: &'a PublicKey,
    /// An algorithm that fits the key.
    pub algorithm: Algorithm,
}

/// Encoded content, which becomes a `T` with its signature.
pub struct Unsigned<T> {
    content: Vec<u8>,
    algorithm: Algorithm,
    finish: Box<dyn FnOnce(Vec<u8>) -> Result<T> + Send>,
}

impl Signatory<'_> {
    /// `finish` gets the signed envelope as DER.
    pub(crate) fn unsigned<T>(
        &self,
        content: Vec<u8>,
        finish: impl FnOnce(Vec<u8>) -> Result<T> + Send + 'static,
    ) -> Unsigned<T> {
        Unsigned { content, algorithm: self.algorithm, finish: Box::new(finish) }
    }
}

impl<T> Unsigned<T> {
    /// The message to sign.
    pub fn content(&self) -> &[u8] {
        &self.content
    }

    /// The algorithm that the content names.
    pub fn algorithm(&self) -> Algorithm {
        self.algorithm
    }

    /// Adds the signature, without verifying it.
    pub fn with_signature(self, signature: &[u8]) -> Result<T> {
        let signed = Signed {
            content: AnyRef::from_der(&self.content)?,
            algorithm: self.algorithm.identifier()?,
            signature: BitStringRef::from_bytes(signature)?,
            certificates: None,
        };
        (self.finish)(signed.to_der()?)
    }
}

/// The content stays encoded, so a signature is checked over the bytes that were received.
#[derive(Sequence)]
pub(crate) struct Signed<'a> {
    pub(crate) content: AnyRef<'a>,
    algorithm: AlgorithmIdentifierOwned,
    signature: BitStringRef<'a>,
    /// Only OCSP responses have these.
    #[asn1(context_specific = "0", optional = "true")]
    pub(crate) certificates: Option<Vec<AnyRef<'a>>>,
}

impl Signed<'_> {
    pub(crate) fn algorithm(&self) -> Option<Algorithm> {
        Algorithm::from_identifier(&self.algorithm)
    }

    /// Fails with the algorithm's name if it is not supported.
    pub(crate) fn check_algorithm(&self) -> Result<()> {
        if self.algorithm().is_some() {
            return Ok(());
        }
        let name = algorithm::unsupported_name(self.algorithm.oid);
        Err(Error::new(format!("the signature algorithm {name} is not supported; use SHA-256")))
    }

    pub(crate) fn is_signed_by(&self, key: &PublicKey) -> bool {
        match (self.algorithm(), self.content.to_der(), self.signature.as_bytes()) {
            (Some(algorithm), Ok(content), Some(bytes)) => key.verify(algorithm, &content, bytes),
            _ => false,
        }
    }
}
