//! Verifies the signature of one certificate with the key of another.

use aws_lc_rs::signature::{self, UnparsedPublicKey, VerificationAlgorithm};
use der::asn1::AnyRef;
use der::{Decode, Tag};
use x509_cert::spki::{AlgorithmIdentifierOwned as Identifier, SubjectPublicKeyInfoOwned};
use x509_parser::asn1_rs::{Any, FromDer};

use super::{Fault, Link, Options};
use crate::Algorithm::{self, Ecdsa, Rsa, RsaPss};
use crate::Hash::Sha1;
use crate::{KeyType, Oid, PublicKey};

impl Link<'_> {
    /// Whether it has an RSA key below 2,048 bits, with which no signature verifies.
    pub fn has_short_key(&self) -> bool {
        matches!(self.key().and_then(|key| key.key_type()), Some(KeyType::Rsa(..2048)))
    }

    /// Checks that `issuer`'s key signed it, with a hash other than SHA-1.
    pub(super) fn check_signature(
        &self,
        issuer: &Link<'_>,
        options: &Options,
    ) -> Result<(), Fault> {
        self.check_algorithms_agree()?;
        let (message, value) = (self.parsed.tbs_certificate.as_ref(), &self.parsed.signature_value);
        if value.unused_bits != 0 {
            return Err(Fault::Malformed);
        }
        let id = self.algorithm().ok_or(Fault::UnsupportedAlgorithm)?;
        let key = issuer.key().ok_or(Fault::BadSignature)?;
        let is_valid = match ml_dsa(&id).filter(|_| options.accepts_ml_dsa) {
            Some(verifier) => {
                let verifier = UnparsedPublicKey::new(verifier, key.as_bytes());
                key.0.algorithm == id && verifier.verify(message, &value.data).is_ok()
            }
            None => {
                let algorithm = Algorithm::from_identifier(&id)
                    .filter(|one| !matches!(one, Rsa(Sha1) | RsaPss(Sha1) | Ecdsa(Sha1)))
                    .filter(|one| !options.is_syntax_strict || one.has_regular_parameters(&id))
                    .ok_or(Fault::UnsupportedAlgorithm)?;
                (!options.is_syntax_strict || is_regular(&key))
                    && key.verify(algorithm, message, &value.data)
            }
        };
        match is_valid {
            true => Ok(()),
            false if issuer.has_short_key() => Err(Fault::ShortKey),
            false => Err(Fault::BadSignature),
        }
    }

    /// Checks the outer algorithm identifier against the signed one (RFC 5280, section 4.1.1.2).
    pub(super) fn check_algorithms_agree(&self) -> Result<(), Fault> {
        let agree = self.parsed.tbs_certificate.signature == self.parsed.signature_algorithm;
        agree.then_some(()).ok_or(Fault::Malformed)
    }

    /// The outer algorithm identifier, which follows the signed content.
    fn algorithm(&self) -> Option<Identifier> {
        let (_, certificate) = Any::from_der(self.der()).ok()?;
        let (rest, _) = Any::from_der(certificate.data).ok()?;
        let (_, identifier) = Any::from_der(rest).ok()?;
        AnyRef::new(Tag::Sequence, identifier.data).ok()?.decode_as().ok()
    }

    fn key(&self) -> Option<PublicKey> {
        SubjectPublicKeyInfoOwned::from_der(self.public_key()).ok().map(PublicKey)
    }
}

/// Whether a key has exactly the parameters that its type prescribes.
fn is_regular(key: &PublicKey) -> bool {
    key.key_type().and_then(|kind| PublicKey::new(kind, key.as_bytes()).ok()).as_ref() == Some(key)
}

/// The verifier for an ML-DSA identifier, which is the same for a key and its signatures.
fn ml_dsa(id: &Identifier) -> Option<&'static dyn VerificationAlgorithm> {
    match (id.oid, &id.parameters) {
        (ML_DSA_44, None) => Some(&signature::ML_DSA_44),
        (ML_DSA_65, None) => Some(&signature::ML_DSA_65),
        (ML_DSA_87, None) => Some(&signature::ML_DSA_87),
        _ => None,
    }
}

const ML_DSA_44: Oid = Oid::new_unwrap("2.16.840.1.101.3.4.3.17");
const ML_DSA_65: Oid = Oid::new_unwrap("2.16.840.1.101.3.4.3.18");
const ML_DSA_87: Oid = Oid::new_unwrap("2.16.840.1.101.3.4.3.19");
