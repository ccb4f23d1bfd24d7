//! Adapters for the names of earlier releases.
#![expect(deprecated, reason = "the adapters refer to each other")]

use crate::{
    AltNames, AnyExtension, Certificate, CertificateRequest, CertificateTemplate, Extension,
    KeyType, Name, PublicKey, Result, Serial, Signer,
};

#[deprecated = "use `CertificateTemplate`"]
#[doc(hidden)]
pub struct Template {
    pub serial: Serial,
    pub subject: Name,
    pub not_before: u64,
    pub not_after: u64,
    pub public_key: PublicKey,
    pub extensions: Vec<Extension>,
}

impl Template {
    pub fn sign(self, signer: &Signer<'_>) -> Result<Certificate> {
        self.sign_with(Vec::new(), signer)
    }

    pub fn sign_with(self, others: Vec<AnyExtension>, signer: &Signer<'_>) -> Result<Certificate> {
        let Self { serial, subject, not_before, not_after, public_key, extensions } = self;
        let validity = not_before..=not_after;
        let template = CertificateTemplate::new(serial, subject, validity, public_key, extensions);
        CertificateTemplate { other_extensions: others, ..template }.sign(signer)
    }
}

#[deprecated = "use `CertificateRequest`"]
#[doc(hidden)]
pub struct Csr {
    pub subject: Name,
    pub public_key: PublicKey,
    pub key_type: KeyType,
    pub extensions: Vec<Extension>,
    pub alt_names: AltNames,
    pub key_usage: u16,
    pub is_ca: bool,
}

impl Csr {
    pub fn from_pem(text: &str) -> Result<Self> {
        Ok(Self::with_other_extensions(text)?.0)
    }

    pub fn with_other_extensions(text: &str) -> Result<(Self, Vec<AnyExtension>)> {
        CertificateRequest::from_pem(text).map(Self::split)
    }

    pub fn from_der(der: &[u8]) -> Result<Self> {
        Ok(Self::split(CertificateRequest::from_der(der)?).0)
    }

    pub fn create(signer: &Signer<'_>, extensions: Vec<Extension>) -> Result<Vec<u8>> {
        CertificateRequest::create(signer, extensions)
    }

    fn split(request: CertificateRequest) -> (Self, Vec<AnyExtension>) {
        let csr = Self {
            subject: request.subject,
            public_key: request.public_key,
            key_type: request.key_type,
            extensions: request.extensions,
            alt_names: request.alt_names,
            key_usage: request.key_usage,
            is_ca: request.is_ca,
        };
        (csr, request.other_extensions)
    }
}
