//! ECDSA over digests of any hash function.

use aws_lc_rs::digest::{self, Digest};
use aws_lc_rs::signature::{
    self, EcdsaKeyPair, EcdsaSigningAlgorithm, EcdsaVerificationAlgorithm, UnparsedPublicKey,
};
use conclave_mount::EngineError;

use super::{der, failed};

/// A NIST curve.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Curve {
    P256,
    P384,
    P521,
}

impl Curve {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::P256 => "P-256",
            Self::P384 => "P-384",
            Self::P521 => "P-521",
        }
    }

    /// The length of a scalar or coordinate in bytes.
    pub(crate) fn length(self) -> usize {
        match self {
            Self::P256 => 32,
            Self::P384 => 48,
            Self::P521 => 66,
        }
    }

    pub(crate) fn signing(self) -> &'static EcdsaSigningAlgorithm {
        match self {
            Self::P256 => &signature::ECDSA_P256_SHA256_ASN1_SIGNING,
            Self::P384 => &signature::ECDSA_P384_SHA384_ASN1_SIGNING,
            Self::P521 => &signature::ECDSA_P521_SHA512_ASN1_SIGNING,
        }
    }

    pub(crate) fn verification(self) -> &'static EcdsaVerificationAlgorithm {
        match self {
            Self::P256 => &signature::ECDSA_P256_SHA256_ASN1,
            Self::P384 => &signature::ECDSA_P384_SHA384_ASN1,
            Self::P521 => &signature::ECDSA_P521_SHA512_ASN1,
        }
    }

    /// Signs a digest. The result is DER, or `r || s` for JWS (RFC 7518, section 3.4).
    pub(crate) fn sign(
        self,
        pair: &EcdsaKeyPair,
        digest: &[u8],
        jws: bool,
    ) -> Result<Vec<u8>, EngineError> {
        let signature = pair.sign_digest(&self.fit(digest)?).map_err(failed)?;
        if !jws {
            return Ok(signature.as_ref().to_vec());
        }
        self.to_jws(signature.as_ref())
    }

    /// Converts a DER signature to `r || s`.
    pub(crate) fn to_jws(self, signature: &[u8]) -> Result<Vec<u8>, EngineError> {
        let fixed = der::read_integers(signature).and_then(|[r, s]| {
            Some([der::left_pad(&r, self.length())?, der::left_pad(&s, self.length())?].concat())
        });
        fixed.ok_or_else(|| EngineError::internal("transit: malformed ECDSA signature"))
    }

    pub(crate) fn verify(
        self,
        public: &[u8],
        digest: &[u8],
        signature: &[u8],
        jws: bool,
    ) -> Result<bool, EngineError> {
        let signature = if jws {
            let (r, s) = signature.split_at(signature.len() / 2);
            &der::write_integers(&[r, s])
        } else if der::read_integers::<2>(signature).is_some() {
            signature
        } else {
            return Err(EngineError::invalid("supplied signature is invalid"));
        };
        let public = UnparsedPublicKey::new(self.verification(), public);
        Ok(public.verify_digest(&self.fit(digest)?, signature).is_ok())
    }

    /// ECDSA reads the leftmost bits of a digest as an integer (FIPS 186-5, section 6.4.1). This
    /// returns the same integer in the one digest length that the library accepts for the curve.
    fn fit(self, digest: &[u8]) -> Result<Digest, EngineError> {
        let algorithm = match self {
            Self::P256 => &digest::SHA256,
            Self::P384 => &digest::SHA384,
            Self::P521 => &digest::SHA512,
        };
        let leftmost = &digest[..digest.len().min(self.length())];
        let fitted = der::left_pad(leftmost, algorithm.output_len())
            .ok_or_else(|| EngineError::invalid("prehashed 'input' is longer than 64 bytes"))?;
        Digest::import_less_safe(&fitted, algorithm).map_err(failed)
    }
}
