//! The certificates that a client trusts.

use std::sync::{Arc, LazyLock};

use conclave_x509::Name;
use rustls::pki_types::CertificateDer;

use crate::{Error, certificate};

/// Trusted CA certificates, or servers' own certificates. The default is the system's trust store.
#[derive(Debug, Clone, Default)]
pub struct Trust(Option<Arc<[Root]>>);

#[derive(Debug)]
pub(crate) struct Root {
    pub(crate) subject: Name,
    pub(crate) der: CertificateDer<'static>,
}

impl Trust {
    /// Trusts only the certificates in this text. Damaged ones and other PEM blocks are skipped.
    ///
    /// # Errors
    /// [`Error::NoCertificate`] if none is left.
    pub fn from_pem(text: &[u8]) -> Result<Self, Error> {
        let roots = roots(certificate::all_from_pem(text));
        if roots.is_empty() { Err(Error::NoCertificate) } else { Ok(Self(Some(roots))) }
    }

    pub(crate) fn roots(&self) -> &[Root] {
        self.0.as_deref().unwrap_or_else(|| &SYSTEM_ROOTS[..])
    }
}

fn roots(certificates: Vec<CertificateDer<'static>>) -> Arc<[Root]> {
    let root = |der: CertificateDer<'static>| {
        let subject = certificate::parse(&der).ok()?.subject().clone();
        Some(Root { subject, der })
    };
    certificates.into_iter().filter_map(root).collect()
}

/// Read on first use. Honors `SSL_CERT_FILE` and `SSL_CERT_DIR`.
static SYSTEM_ROOTS: LazyLock<Arc<[Root]>> =
    LazyLock::new(|| roots(rustls_native_certs::load_native_certs().certs));
