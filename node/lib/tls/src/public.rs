//! The API listener's certificate: from files, from the cluster's CA, or self-signed.

use std::fmt;
use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError, RwLock};

use rustls::crypto::CryptoProvider;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{ClientHello, ResolvesServerCert, WebPkiClientVerifier};
use rustls::sign::CertifiedKey;
use rustls::{RootCertStore, ServerConfig};
use zeroize::Zeroizing;

use crate::any_client::AnyClient;
use crate::served::{CERTIFICATE, KEY, Served};
use crate::{CertificateInfo, CertificateSource, TlsError, dev, provider, read_file};
use crate::{TlsFiles, TlsServerOptions, TlsVersion};

/// The API listener's certificate. [`PublicTls::reload`] replaces it for new connections.
pub struct PublicTls {
    /// `None` if an [`AutoCertificate`](crate::AutoCertificate) supplies the certificate.
    origin: Option<Origin>,
    current: RwLock<Arc<Served>>,
    /// What prevents a renewal or a reload.
    obstacle: Mutex<Option<&'static str>>,
}

pub(crate) enum Origin {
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
        Ok(Self::serving(read(files)?, Some(Origin::Files(files.clone()))))
    }

    /// Generates a self-signed certificate for `names`.
    ///
    /// # Errors
    /// [`TlsError::Make`] if a name is not valid.
    pub fn make(names: &[String]) -> Result<Arc<Self>, TlsError> {
        let made = dev::make_self_signed_server(names)?;
        let (chain, key) = (made.certificate_pem.as_bytes(), made.key_pem.as_bytes());
        let served = Served::parse(chain, key, CertificateSource::SelfSigned)
            .map_err(|what| TlsError::Make(what.to_owned()))?;
        Ok(Self::serving(served, Some(Origin::Made(made.certificate_pem))))
    }

    /// The certificate in PEM, if [`Self::make`] generated it.
    #[must_use]
    pub fn made_certificate_pem(&self) -> Option<&str> {
        match &self.origin {
            Some(Origin::Made(pem)) => Some(pem),
            _ => None,
        }
    }

    /// Reloads the files, if any, for new connections.
    ///
    /// # Errors
    /// [`TlsError`], which names the file. The previous certificate stays in use.
    pub fn reload(&self) -> Result<(), TlsError> {
        if let Some(files) = self.files() {
            self.install(read(files)?);
        }
        Ok(())
    }

    /// Where the current certificate comes from.
    #[must_use]
    pub fn source(&self) -> CertificateSource {
        self.served().source
    }

    /// The current certificate.
    #[must_use]
    pub fn leaf(&self) -> CertificateInfo {
        self.served().leaf().clone()
    }

    /// The root certificate, if the chain ends with it.
    #[must_use]
    pub fn ca(&self) -> Option<CertificateInfo> {
        self.served().ca().cloned()
    }

    /// Why clients reject the certificate at the Unix time `now_s`, or for `host`.
    #[must_use]
    pub fn problems(&self, host: Option<&str>, now_s: u64) -> Vec<String> {
        let leaf = self.leaf();
        let dates = leaf.date_warning(LEAF, self.source(), now_s).filter(|_| !leaf.is_valid(now_s));
        let name = host.filter(|host| !leaf.covers(host));
        let name = name.map(|host| format!("{LEAF} is for {:?}, not for {host}", leaf.names));
        dates.into_iter().chain(name).collect()
    }

    /// What needs attention at the Unix time `now_s`. No message names a file or a host, so anyone
    /// may read them.
    #[must_use]
    pub fn warnings(&self, now_s: u64) -> Vec<String> {
        let served = self.served();
        let subjects = [LEAF].into_iter().chain(std::iter::repeat("a CA in the TLS chain"));
        let dates = served.chain.iter().zip(subjects);
        let dates =
            dates.filter_map(|(info, subject)| info.date_warning(subject, served.source, now_s));
        let obstacle = *self.obstacle.lock().unwrap_or_else(PoisonError::into_inner);
        let temporary = (served.source == CertificateSource::Temporary).then_some(TEMPORARY);
        dates.chain(obstacle.into_iter().chain(temporary).map(str::to_owned)).collect()
    }

    /// The server configuration, which offers HTTP/2 and HTTP/1.1.
    ///
    /// # Errors
    /// The client CA file is unusable, or the restrictions leave no cipher suite.
    pub fn listener_config(
        self: &Arc<Self>,
        options: &TlsServerOptions,
    ) -> Result<Arc<ServerConfig>, TlsError> {
        let (min, policy) = (options.version_min, &options.policy);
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
        self.config_with(provider, options)
    }

    /// A server configuration with the cipher suites and groups of `provider`.
    pub(crate) fn config_with(
        self: &Arc<Self>,
        provider: CryptoProvider,
        options: &TlsServerOptions,
    ) -> Result<Arc<ServerConfig>, TlsError> {
        use rustls::version::{TLS12, TLS13};
        let (min, policy) = (options.version_min, &options.policy);
        let allowed = min..=policy.version_max.unwrap_or(TlsVersion::Tls13);
        let versions = [(TlsVersion::Tls13, &TLS13), (TlsVersion::Tls12, &TLS12)].into_iter();
        let versions: Vec<_> =
            versions.filter_map(|(name, one)| allowed.contains(&name).then_some(one)).collect();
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
        // Most clients never resume a session, and one that does gets a new ticket each time.
        config.send_tls13_tickets = 1;
        Ok(Arc::new(config))
    }

    pub(crate) fn serving(served: Served, origin: Option<Origin>) -> Arc<Self> {
        served.warn_of_old_version();
        Arc::new(Self {
            origin,
            current: RwLock::new(Arc::new(served)),
            obstacle: Mutex::default(),
        })
    }

    pub(crate) fn served(&self) -> Arc<Served> {
        self.current.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    pub(crate) fn install(&self, served: Served) {
        served.warn_of_old_version();
        *self.current.write().unwrap_or_else(PoisonError::into_inner) = Arc::new(served);
    }

    pub(crate) fn files(&self) -> Option<&TlsFiles> {
        match &self.origin {
            Some(Origin::Files(files)) => Some(files),
            _ => None,
        }
    }

    /// Returns whether it changed.
    pub(crate) fn set_obstacle(&self, obstacle: Option<&'static str>) -> bool {
        let mut kept = self.obstacle.lock().unwrap_or_else(PoisonError::into_inner);
        std::mem::replace(&mut *kept, obstacle) != obstacle
    }
}

impl fmt::Debug for PublicTls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PublicTls").finish_non_exhaustive()
    }
}

impl ResolvesServerCert for PublicTls {
    fn resolve(&self, _hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(self.served().key.clone())
    }
}

pub(crate) fn read(paths: &TlsFiles) -> Result<Served, TlsError> {
    let certificate = read_pem(&paths.certificate)?;
    let key = read_pem(&paths.key)?;
    let served = Served::parse(certificate.as_bytes(), key.as_bytes(), CertificateSource::Files);
    served.map_err(|what| match what {
        CERTIFICATE => TlsError::Content { path: paths.certificate.clone(), what },
        KEY => TlsError::Content { path: paths.key.clone(), what },
        _ => TlsError::Mismatch(paths.certificate.display().to_string()),
    })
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

const LEAF: &str = "the TLS certificate";
const TEMPORARY: &str = "the TLS certificate is from a temporary CA until this node is unsealed in \
    a cluster whose leader has `tls_auto`; that CA is `tls/api-ca.crt` in the data directory";
