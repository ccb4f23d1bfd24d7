//! A certificate chain and its key, as a listener presents them.

use std::sync::Arc;

use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;

use crate::{CertificateInfo, provider};

/// Where a listener's certificate comes from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum CertificateSource {
    /// The cluster's CA.
    Auto,
    /// A CA that lasts until the node can read the cluster's.
    Temporary,
    /// The operator's files.
    Files,
    /// Generated at start-up, because nothing is configured.
    SelfSigned,
}

impl CertificateSource {
    /// The name in `sys/tls`.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Auto => "auto",
            Self::Temporary => "temporary",
            Self::Files => "files",
            Self::SelfSigned => "self-signed",
        }
    }
}

pub(crate) struct Served {
    pub(crate) key: Arc<CertifiedKey>,
    /// Never empty.
    pub(crate) chain: Vec<CertificateInfo>,
    pub(crate) source: CertificateSource,
    version: u32,
}

impl Served {
    /// Parses a chain and its key. The error names the invalid part.
    pub(crate) fn parse(
        chain_pem: &[u8],
        key_pem: &[u8],
        source: CertificateSource,
    ) -> Result<Self, &'static str> {
        let ders: Vec<CertificateDer<'static>> = CertificateDer::pem_slice_iter(chain_pem)
            .collect::<Result<_, _>>()
            .map_err(|_| CERTIFICATE)?;
        let leaf = ders.first().ok_or(CERTIFICATE)?;
        let key = PrivateKeyDer::from_pem_slice(key_pem).map_err(|_| KEY)?;
        let key = provider().key_provider.load_private_key(key).map_err(|_| KEY)?;
        // `CertifiedKey::from_der` would reject certificates older than X.509 version 3.
        let (_, leaf) = x509_parser::parse_x509_certificate(leaf).map_err(|_| CERTIFICATE)?;
        if key.public_key().is_some_and(|public| public.as_ref() != leaf.public_key().raw) {
            return Err("pair");
        }
        let version = leaf.version().0.saturating_add(1);
        let chain = ders.iter().filter_map(|der| CertificateInfo::from_der(der)).collect();
        Ok(Self { key: Arc::new(CertifiedKey::new(ders, key)), chain, source, version })
    }

    pub(crate) fn leaf(&self) -> &CertificateInfo {
        &self.chain[0]
    }

    pub(crate) fn ca(&self) -> Option<&CertificateInfo> {
        self.chain.last().filter(|last| last.is_self_issued)
    }

    pub(crate) fn warn_of_old_version(&self) {
        if self.version != 3 {
            tracing::warn!(
                "the TLS certificate is X.509 version {} and has no subject alternative names, so \
                 most clients reject it; issue a version 3 certificate",
                self.version
            );
        }
    }
}

pub(crate) const CERTIFICATE: &str = "certificate";
pub(crate) const KEY: &str = "private key";
