//! The API listener's certificate: reloadable from files, or generated at start-up.

use std::fmt;
use std::path::Path;
use std::sync::{Arc, PoisonError, RwLock};

use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{ClientHello, ResolvesServerCert, WebPkiClientVerifier};
use rustls::sign::CertifiedKey;
use rustls::{RootCertStore, ServerConfig};
use zeroize::Zeroizing;

use crate::any_client::AnyClient;
use crate::{TlsError, dev, provider, read_file};
use crate::{TlsFiles, TlsServerOptions, TlsVersion};

/// The API listener's certificate. [`PublicTls::reload`] replaces it for new connections.
pub struct PublicTls {
    source: Source,
    current: RwLock<Arc<CertifiedKey>>,
}

enum Source {
    Files(TlsFiles),
    /// Generated at start-up; holds the certificate's PEM.
    Made(String),
}

impl PublicTls {
    /// Reads certificate and key.
    ///
    /// # Errors
    /// [`TlsError`], which names the file.
    pub fn load(files: &TlsFiles) -> Result<Arc<Self>, TlsError> {
        let current = RwLock::new(read(files)?);
        Ok(Arc::new(Self { source: Source::Files(files.clone()), current }))
    }

    /// Generates a self-signed certificate for `names`.
    ///
    /// # Errors
    /// [`TlsError::Make`] if a name is not valid.
    pub fn make(names: &[String]) -> Result<Arc<Self>, TlsError> {
        let made = dev::make_self_signed_server(names)?;
        let key = certified(made.certificate_pem.as_bytes(), made.key_pem.as_bytes())
            .map_err(|what| TlsError::Make(what.to_owned()))?;
        Ok(Arc::new(Self { source: Source::Made(made.certificate_pem), current: RwLock::new(key) }))
    }

    /// The generated certificate in PEM; `None` if it came from files.
    #[must_use]
    pub fn made_certificate_pem(&self) -> Option<&str> {
        match &self.source {
            Source::Files(_) => None,
            Source::Made(pem) => Some(pem),
        }
    }

    /// Reloads the files, if any, for new connections.
    ///
    /// # Errors
    /// [`TlsError`], which names the file. The previous certificate stays in use.
    pub fn reload(&self) -> Result<(), TlsError> {
        if let Source::Files(files) = &self.source {
            let fresh = read(files)?;
            *self.current.write().unwrap_or_else(PoisonError::into_inner) = fresh;
        }
        Ok(())
    }

    /// The server configuration, which offers HTTP/2 and HTTP/1.1.
    ///
    /// # Errors
    /// The client CA file is unusable, or the restrictions leave no cipher suite.
    pub fn listener_config(
        self: &Arc<Self>,
        options: &TlsServerOptions,
    ) -> Result<Arc<ServerConfig>, TlsError> {
        use rustls::version::{TLS12, TLS13};
        let (min, policy) = (options.version_min, &options.policy);
        let allowed = min..=policy.version_max.unwrap_or(TlsVersion::Tls13);
        let versions = [(TlsVersion::Tls13, &TLS13), (TlsVersion::Tls12, &TLS12)].into_iter();
        let versions: Vec<_> =
            versions.filter_map(|(name, one)| allowed.contains(&name).then_some(one)).collect();
        let mut provider = Arc::unwrap_or_clone(provider());
        provider.cipher_suites.retain(|suite| {
            // Go also names the ChaCha20 suites without their hash.
            let name = suite.suite().as_str().unwrap_or_default();
            let is_named = |listed: &String| {
                let names = [name, name.trim_end_matches("_SHA256")];
                names.iter().any(|name| name.eq_ignore_ascii_case(listed))
            };
            suite.tls13().is_some()
                || policy.cipher_suites.is_empty()
                || policy.cipher_suites.iter().any(is_named)
        });
        if min == TlsVersion::Tls12
            && provider.cipher_suites.iter().all(|one| one.tls13().is_some())
        {
            tracing::warn!("`tls_cipher_suites` names no supported TLS 1.2 suite; TLS 1.2 is off");
        }
        let verifier = match &policy.client_ca_file {
            Some(ca_file) => client_verifier(ca_file)?,
            None if policy.disable_client_certs => WebPkiClientVerifier::no_client_auth(),
            None => Arc::new(AnyClient(provider.signature_verification_algorithms)),
        };
        let mut config = ServerConfig::builder_with_provider(Arc::new(provider))
            .with_protocol_versions(&versions)
            .map_err(|error| TlsError::Configuration(error.to_string()))?
            .with_client_cert_verifier(verifier)
            .with_cert_resolver(Arc::clone(self) as _);
        config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
        Ok(Arc::new(config))
    }
}

impl fmt::Debug for PublicTls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PublicTls").finish_non_exhaustive()
    }
}

impl ResolvesServerCert for PublicTls {
    fn resolve(&self, _hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(Arc::clone(&self.current.read().unwrap_or_else(PoisonError::into_inner)))
    }
}

fn read(paths: &TlsFiles) -> Result<Arc<CertifiedKey>, TlsError> {
    let certificate = read_pem(&paths.certificate)?;
    let key = read_pem(&paths.key)?;
    certified(certificate.as_bytes(), key.as_bytes()).map_err(|what| match what {
        CERTIFICATE => TlsError::Content { path: paths.certificate.clone(), what },
        KEY => TlsError::Content { path: paths.key.clone(), what },
        _ => TlsError::Mismatch(paths.certificate.display().to_string()),
    })
}

/// Parses a chain and its key. The error names the invalid part.
fn certified(chain_pem: &[u8], key_pem: &[u8]) -> Result<Arc<CertifiedKey>, &'static str> {
    let chain: Vec<CertificateDer<'static>> = CertificateDer::pem_slice_iter(chain_pem)
        .collect::<Result<_, _>>()
        .map_err(|_| CERTIFICATE)?;
    if chain.is_empty() {
        return Err(CERTIFICATE);
    }
    let key = PrivateKeyDer::from_pem_slice(key_pem).map_err(|_| KEY)?;
    let key = provider().key_provider.load_private_key(key).map_err(|_| KEY)?;
    // `CertifiedKey::from_der` would reject certificates older than X.509 version 3.
    let (_, leaf) = x509_parser::parse_x509_certificate(&chain[0]).map_err(|_| CERTIFICATE)?;
    if key.public_key().is_some_and(|public| public.as_ref() != leaf.public_key().raw) {
        return Err("pair");
    }
    if leaf.version() != x509_parser::x509::X509Version::V3 {
        tracing::warn!(
            "the TLS certificate is X.509 version {} and has no subject alternative names, so most \
             clients reject it; issue a version 3 certificate",
            leaf.version().0 + 1
        );
    }
    Ok(Arc::new(CertifiedKey::new(chain, key)))
}

/// Requires a client certificate that a CA in `ca_file` issued.
fn client_verifier(ca_file: &Path) -> Result<Arc<dyn ClientCertVerifier>, TlsError> {
    let unusable = || TlsError::Content { path: ca_file.to_owned(), what: CERTIFICATE };
    let mut roots = RootCertStore::empty();
    for certificate in CertificateDer::pem_slice_iter(read_pem(ca_file)?.as_bytes()) {
        roots.add(certificate.map_err(|_| unusable())?).map_err(|_| unusable())?;
    }
    let builder = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider());
    builder.build().map_err(|_| unusable())
}

fn read_pem(path: &Path) -> Result<Zeroizing<String>, TlsError> {
    Ok(Zeroizing::new(conclave_system::text::decode(&read_file(path)?)))
}

const CERTIFICATE: &str = "certificate";
const KEY: &str = "private key";
