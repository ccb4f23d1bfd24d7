//! The TLS settings of a listener.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::WebPkiClientVerifier;
use rustls::version::{TLS12, TLS13};
use rustls::{RootCertStore, ServerConfig, SupportedProtocolVersion};
use tokio_rustls::TlsAcceptor;

use crate::block::Block;
use crate::{Error, files};

pub(crate) struct Tls {
    certificate: PathBuf,
    key: PathBuf,
    /// Set if clients must present a certificate.
    client_ca: Option<PathBuf>,
    versions: Vec<&'static SupportedProtocolVersion>,
}

impl Tls {
    /// A Unix socket uses TLS only if it has a certificate.
    pub(crate) fn parse(kind: &str, block: &mut Block) -> Result<Option<Self>, Error> {
        if block.flag("tls_disable", kind == "unix" && !block.has("tls_cert_file"))? {
            return Ok(None);
        }
        let certificate = block.path("tls_cert_file")?;
        let certificate = certificate
            .ok_or_else(|| block.error("set tls_cert_file and tls_key_file, or tls_disable"))?;
        let verifies = block.flag("tls_require_and_verify_client_cert", false)?;
        let client_ca = verifies.then(|| block.required("tls_client_ca_file")).transpose()?;
        let names = [("tls10", 0), ("tls11", 1), ("tls12", 2), ("tls13", 3)];
        let range = block.choice("tls_min_version", &names)?.unwrap_or(2)
            ..=block.choice("tls_max_version", &names)?.unwrap_or(3);
        let versions = [(2, &TLS12), (3, &TLS13)].into_iter().filter(|it| range.contains(&it.0));
        Ok(Some(Self {
            certificate,
            key: block.required("tls_key_file")?.into(),
            client_ca: client_ca.map(PathBuf::from),
            versions: versions.map(|(_, version)| version).collect(),
        }))
    }

    pub(super) fn load(&self) -> Result<TlsAcceptor, Error> {
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let mut verifier = WebPkiClientVerifier::no_client_auth();
        if let Some(path) = &self.client_ca {
            let mut roots = RootCertStore::empty();
            roots.add_parsable_certificates(read_pem::<CertificateDer>(path)?);
            let builder =
                WebPkiClientVerifier::builder_with_provider(roots.into(), provider.clone());
            verifier = builder.build().map_err(Error::file("use", path))?;
        }
        let key = read_pem::<PrivateKeyDer>(&self.key)?.remove(0);
        let mut config = ServerConfig::builder_with_provider(provider)
            .with_protocol_versions(&self.versions)
            .map_err(|_| Error("the listener must allow TLS 1.2 or 1.3".into()))?
            .with_client_cert_verifier(verifier)
            .with_single_cert(read_pem(&self.certificate)?, key)
            .map_err(Error::file("use", &self.certificate))?;
        config.alpn_protocols = vec![b"http/1.1".into()];
        Ok(Arc::new(config).into())
    }
}

/// Returns at least one item.
fn read_pem<T: PemObject>(path: &Path) -> Result<Vec<T>, Error> {
    let items: Result<Vec<T>, _> = T::pem_slice_iter(files::read_text(path)?.as_bytes()).collect();
    let items = items.ok().filter(|items| !items.is_empty());
    items.ok_or("it has no valid PEM block of the expected type").map_err(Error::file("use", path))
}
