//! One X.509 certificate of any version, and the checks that need no other.
//!
//! x509-parser reads it, because the parser of `conclave-x509` refuses the irregular certificates of
//! many devices, whose keys are needed even if verification is off.

use std::sync::Arc;

use conclave_x509::policies::Extensions;
use conclave_x509::{ConstraintFault, Oid, ServerConstraints, pem};
use rustls::pki_types::{
    CertificateDer, SignatureVerificationAlgorithm, SubjectPublicKeyInfoDer, UnixTime,
};
use rustls::{CertificateError, Error, OtherError};
use x509_parser::asn1_rs::{Any, FromDer};
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::{GeneralName, ParsedExtension, X509Extension};
use x509_parser::oid_registry::{OID_X509_EXT_BASIC_CONSTRAINTS, OID_X509_EXT_NAME_CONSTRAINTS};
use x509_parser::public_key::PublicKey;
use x509_parser::x509::X509Version;

pub(crate) type Algorithm = &'static dyn SignatureVerificationAlgorithm;

pub(crate) struct Certificate<'a>(X509Certificate<'a>);

impl<'a> Certificate<'a> {
    pub(crate) fn parse(der: &'a [u8]) -> Result<Self, Error> {
        match X509Certificate::from_der(der) {
            Ok(([], parsed)) => Ok(Self(parsed)),
            _ => Err(malformed(())),
        }
    }

    pub(crate) fn der(&self) -> &[u8] {
        self.0.as_raw()
    }

    pub(crate) fn subject(&self) -> &[u8] {
        self.0.subject().as_raw()
    }

    pub(crate) fn issuer(&self) -> &[u8] {
        self.0.issuer().as_raw()
    }

    /// The SubjectPublicKeyInfo in DER.
    pub(crate) fn public_key(&self) -> &[u8] {
        self.0.public_key().raw
    }

    fn extensions(&self) -> &[X509Extension<'a>] {
        self.0.extensions()
    }

    pub(crate) fn alt_names(&self) -> Result<&[GeneralName<'_>], Error> {
        let extension = self.0.subject_alternative_name().map_err(malformed)?;
        Ok(extension.map(|names| names.value.general_names.as_slice()).unwrap_or_default())
    }

    pub(crate) fn name_constraints(&self) -> Result<Option<ServerConstraints<'_>>, Error> {
        let found =
            self.0.get_extension_unique(&OID_X509_EXT_NAME_CONSTRAINTS).map_err(malformed)?;
        let parsed = found.map(|found| ServerConstraints::parse(found.value, found.critical));
        parsed.transpose().map_err(|fault| match fault {
            ConstraintFault::Unsupported => CertificateError::UnhandledCriticalExtension.into(),
            _ => malformed(()),
        })
    }

    /// Checks what every certificate of a server's chain needs: dates, purpose and extensions.
    pub(crate) fn check(&self, now: UnixTime) -> Result<(), Error> {
        let time = |seconds: i64| {
            UnixTime::since_unix_epoch(std::time::Duration::from_secs(seconds.max(0) as u64))
        };
        let not_before = time(self.0.validity().not_before.timestamp());
        let not_after = time(self.0.validity().not_after.timestamp());
        if now < not_before {
            return Err(CertificateError::NotValidYetContext { time: now, not_before }.into());
        }
        if now > not_after {
            return Err(CertificateError::ExpiredContext { time: now, not_after }.into());
        }
        self.check_extensions()?;
        match self.0.extended_key_usage().map_err(malformed)? {
            Some(usage) if !usage.value.server_auth && !usage.value.any => {
                Err(CertificateError::InvalidPurpose.into())
            }
            _ => Ok(()),
        }
    }

    /// x509-parser accepts repeated and damaged extensions, whose restrictions would be lost.
    fn check_extensions(&self) -> Result<(), Error> {
        self.0.extensions_map().map_err(malformed)?;
        self.0.key_usage().map_err(malformed)?;
        self.0.policy_constraints().map_err(malformed)?;
        self.0.policy_mappings().map_err(malformed)?;
        self.0.inhibit_anypolicy().map_err(malformed)?;
        let is_damaged = |one: &X509Extension<'_>| match one.parsed_extension() {
            // In DER, true is 0xff.
            ParsedExtension::BasicConstraints(_) => matches!(one.value, [_, _, 1, 1, 1..=0xfe, ..]),
            _ => one.oid == OID_X509_EXT_BASIC_CONSTRAINTS,
        };
        if self.extensions().iter().any(is_damaged) || !self.alt_names()?.iter().all(is_readable) {
            return Err(malformed(()));
        }
        if self.extensions().iter().any(|one| one.critical && !is_understood(one)) {
            return Err(CertificateError::UnhandledCriticalExtension.into());
        }
        Ok(())
    }

    /// Checks that this may issue a certificate with `depth` CAs below itself (RFC 5280, 6.1.4).
    pub(crate) fn check_authority(&self, is_root: bool, depth: usize) -> Result<(), Error> {
        let constraints = self.0.basic_constraints().map_err(malformed)?.map(|found| found.value);
        // Only version 3 can mark a CA. An older certificate is one if the client trusts it.
        let is_ca = match self.0.version() {
            X509Version::V3 => constraints.is_some_and(|constraints| constraints.ca),
            _ => is_root && self.0.extensions().is_empty(),
        };
        let usage = self.0.key_usage().map_err(malformed)?;
        if !is_ca || usage.is_some_and(|usage| !usage.value.key_cert_sign()) {
            return Err(refusal("its issuer is not a CA that may sign certificates"));
        }
        match constraints.and_then(|constraints| constraints.path_len_constraint) {
            Some(max) if depth > max as usize => {
                Err(refusal("its chain exceeds a CA's path length"))
            }
            _ => Ok(()),
        }
    }

    /// Names the cause, because a short key would otherwise be reported as a bad signature.
    pub(crate) fn check_key_size(&self) -> Result<(), Error> {
        match self.0.public_key().parsed() {
            Ok(PublicKey::RSA(key)) if key.modulus.len() < RSA_BYTES_MIN => {
                Err(refusal("an RSA key is shorter than 2048 bits"))
            }
            _ => Ok(()),
        }
    }

    /// Whether `issuer`'s key signed this certificate.
    pub(crate) fn is_signed_by(
        &self,
        issuer: &Certificate<'_>,
        algorithms: &[Algorithm],
    ) -> Result<bool, Error> {
        let parts = sequence(self.der())?;
        let id = parts.get(1).ok_or_else(|| malformed(()))?.data;
        let (signed, signature) = (&self.0.tbs_certificate, &self.0.signature_value);
        if signed.signature != self.0.signature_algorithm || signature.unused_bits != 0 {
            return Err(malformed(()));
        }
        let mut named = algorithms.iter().filter(|one| *one.signature_alg_id() == *id).peekable();
        if named.peek().is_none() {
            return Err(refusal("it is signed with an unsupported algorithm, such as SHA-1"));
        }
        issuer.check_key_size()?;
        Ok(named.any(|algorithm| issuer.signed(*algorithm, signed.as_ref(), &signature.data)))
    }

    /// Whether this certificate's key signed `message`.
    pub(crate) fn signed(&self, algorithm: Algorithm, message: &[u8], signature: &[u8]) -> bool {
        let key = SubjectPublicKeyInfoDer::from(self.public_key());
        let key = webpki::RawPublicKeyEntity::try_from(&key);
        key.and_then(|key| key.verify_signature(algorithm, message, signature)).is_ok()
    }
}

impl Extensions for Certificate<'_> {
    fn value(&self, id: Oid) -> Option<&[u8]> {
        let found = self.extensions().iter().find(|one| one.oid.as_bytes() == id.as_bytes());
        found.map(|extension| extension.value)
    }
}

/// The certificates in a PEM file. Damaged ones and other blocks are skipped.
pub(crate) fn all_from_pem(file: &[u8]) -> Vec<CertificateDer<'static>> {
    let text = pem::text(file);
    let sections = pem::sections(&text).filter(|section| section.label == "CERTIFICATE");
    let decoded = sections.filter_map(|section| section.der()).filter(|der| !der.is_empty());
    decoded.map(|der| der.to_vec().into()).collect()
}

/// Other kinds of names are never used, so their content does not matter.
fn is_readable(name: &GeneralName<'_>) -> bool {
    use GeneralName::*;
    match name {
        DNSName(text) | RFC822Name(text) | URI(text) => text.is_ascii(),
        IPAddress(bytes) => matches!(bytes.len(), 4 | 16),
        // The tags of the three kinds of text.
        Invalid(tag, _) => !matches!(tag.0, 1 | 2 | 6),
        _ => true,
    }
}

fn is_understood(extension: &X509Extension<'_>) -> bool {
    use ParsedExtension::*;
    matches!(
        extension.parsed_extension(),
        BasicConstraints(_)
            | KeyUsage(_)
            | ExtendedKeyUsage(_)
            | NameConstraints(_)
            | SubjectAlternativeName(_)
            | CRLDistributionPoints(_)
            | CertificatePolicies(_)
            | PolicyMappings(_)
            | PolicyConstraints(_)
            | InhibitAnyPolicy(_)
    )
}

/// The elements of the DER sequence that `der` starts with.
fn sequence(der: &[u8]) -> Result<Vec<Any<'_>>, Error> {
    elements(Any::from_der(der).map_err(malformed)?.1.data)
}

/// Splits concatenated DER values.
fn elements(mut der: &[u8]) -> Result<Vec<Any<'_>>, Error> {
    let mut elements = Vec::new();
    while !der.is_empty() {
        let (rest, element) = Any::from_der(der).map_err(malformed)?;
        elements.push(element);
        der = rest;
    }
    Ok(elements)
}

pub(crate) fn malformed<E>(_cause: E) -> Error {
    CertificateError::BadEncoding.into()
}

/// A reason for which rustls has no variant.
pub(crate) fn refusal(reason: impl Into<String>) -> Error {
    #[derive(Debug, thiserror::Error)]
    #[error("invalid peer certificate: {0}")]
    struct Refusal(String);
    Error::Other(OtherError(Arc::new(Refusal(reason.into()))))
}

const RSA_BYTES_MIN: usize = 256;
