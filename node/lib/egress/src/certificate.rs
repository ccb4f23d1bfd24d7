//! Reads certificates, and verifies handshake signatures with their keys.

use std::sync::Arc;

use conclave_x509::path::Link;
use conclave_x509::pem;
use rustls::pki_types::{CertificateDer, SignatureVerificationAlgorithm, SubjectPublicKeyInfoDer};
use rustls::{CertificateError, Error, OtherError};

pub(crate) fn parse(der: &[u8]) -> Result<Link<'_>, Error> {
    Link::parse(der).map_err(|_| CertificateError::BadEncoding.into())
}

/// Refuses a short key, which would otherwise be reported as a bad signature.
pub(crate) fn check_key_size(certificate: &Link<'_>) -> Result<(), Error> {
    match certificate.has_short_key() {
        true => Err(refusal("an RSA key is shorter than 2048 bits")),
        false => Ok(()),
    }
}

/// Whether the certificate's key signed `message`.
pub(crate) fn has_signed(
    certificate: &Link<'_>,
    algorithm: &dyn SignatureVerificationAlgorithm,
    message: &[u8],
    signature: &[u8],
) -> bool {
    let key = SubjectPublicKeyInfoDer::from(certificate.public_key());
    let key = webpki::RawPublicKeyEntity::try_from(&key);
    key.and_then(|key| key.verify_signature(algorithm, message, signature)).is_ok()
}

/// The certificates in a PEM file. Damaged ones and other blocks are skipped.
pub(crate) fn all_from_pem(file: &[u8]) -> Vec<CertificateDer<'static>> {
    let text = pem::text(file);
    let sections = pem::sections(&text).filter(|section| section.label == "CERTIFICATE");
    let decoded = sections.filter_map(|section| section.der()).filter(|der| !der.is_empty());
    decoded.map(|der| der.to_vec().into()).collect()
}

/// A reason for which rustls has no variant.
pub(crate) fn refusal(reason: impl Into<String>) -> Error {
    #[derive(Debug, thiserror::Error)]
    #[error("invalid peer certificate: {0}")]
    struct Refusal(String);
    Error::Other(OtherError(Arc::new(Refusal(reason.into()))))
}
