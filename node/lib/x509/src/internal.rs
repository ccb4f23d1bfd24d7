//! Items for the other crates of this workspace. They are outside the compatibility promise.

use crate::ocsp::{self, Answer, CertId};
pub use crate::public_key::Verifier;
pub use crate::signed::{Signatory, Unsigned};
use crate::{Certificate, CertificateRequest, CertificateTemplate, CrlEntry, CrlTemplate};
use crate::{Extension, Result};

/// Each method encodes a structure for a signature that is made elsewhere.
impl Signatory<'_> {
    /// See [`CertificateTemplate::sign`].
    pub fn certificate(&self, template: CertificateTemplate) -> Result<Unsigned<Certificate>> {
        template.unsigned(self)
    }

    /// See [`CertificateRequest::create`].
    pub fn request(&self, extensions: Vec<Extension>) -> Result<Unsigned<Vec<u8>>> {
        CertificateRequest::unsigned(self, extensions)
    }

    /// See [`CrlTemplate::sign`].
    pub fn crl(
        &self,
        template: CrlTemplate,
        entries: impl IntoIterator<Item = CrlEntry>,
    ) -> Result<Unsigned<Vec<u8>>> {
        template.unsigned(entries, self)
    }

    /// See [`ocsp::respond`].
    pub fn ocsp_response(
        &self,
        answers: &[(CertId, Answer)],
        nonce: Option<Extension>,
    ) -> Result<Unsigned<Vec<u8>>> {
        ocsp::unsigned_response(answers, nonce, self)
    }
}
