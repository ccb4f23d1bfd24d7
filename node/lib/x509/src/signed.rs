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

impl Signer<'_> {
    pub(crate) fn sign(&self, content: &impl Encode) -> Result<Vec<u8>> {
        let content = content.to_der()?;
        let signature = self.key.sign(self.algorithm, &content)?;
        let signed = Signed {
            content: AnyRef::from_der(&content)?,
            algorithm: self.algorithm.identifier()?,
            signature: BitStringRef::from_bytes(&signature)?,
            certificates: None,
        };
        Ok(signed.to_der()?)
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
