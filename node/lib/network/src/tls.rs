//! TLS client settings from a mount's configuration.

use std::sync::{Arc, LazyLock};

use conclave_mount::{EngineError, TlsOptions};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::WebPkiSupportedAlgorithms;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, RootCertStore, SignatureScheme,
};

/// Builds a rustls client configuration, without ALPN.
///
/// `ca_pem` replaces the system's roots. `server_name` replaces the dialled host as the name that the
/// certificate must carry, also for drivers that cannot send another name in the handshake.
///
/// # Errors
/// `InvalidRequest` if a certificate, the key or the server name is unusable.
pub fn tls_config(options: &TlsOptions) -> Result<Arc<ClientConfig>, EngineError> {
    tls_config_with_versions(options, rustls::DEFAULT_VERSIONS)
}

/// Like [`tls_config`], but offers only these protocol versions.
///
/// # Errors
/// As [`tls_config`], or `versions` is empty.
pub fn tls_config_with_versions(
    options: &TlsOptions,
    versions: &[&'static rustls::SupportedProtocolVersion],
) -> Result<Arc<ClientConfig>, EngineError> {
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let verifier = Verifier::new(options, provider.signature_verification_algorithms)?;
    let builder = ClientConfig::builder_with_provider(provider)
        .with_protocol_versions(versions)
        .map_err(|error| EngineError::internal(format!("cannot configure TLS: {error}")))?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier));
    if options.client_certificate_pem.is_empty() && options.client_key_pem.is_empty() {
        return Ok(Arc::new(builder.with_no_client_auth()));
    }
    let chain = certificates(&options.client_certificate_pem, "client certificate")?;
    let key = PrivateKeyDer::from_pem_slice(unindented(&options.client_key_pem).as_bytes())
        .map_err(|_| {
            EngineError::invalid("the client key is not an unencrypted PEM private key")
        })?;
    let unusable = |error: rustls::Error| {
        EngineError::invalid(format!("the client certificate and key are unusable: {error}"))
    };
    let key = builder.crypto_provider().key_provider.load_private_key(key).map_err(unusable)?;
    let certified = CertifiedKey::new(chain, key);
    match certified.keys_match() {
        // webpki does not parse X.509 version 1, which the server may well accept.
        Ok(()) | Err(rustls::Error::InvalidCertificate(CertificateError::Other(_))) => {}
        Err(error) => return Err(unusable(error)),
    }
    Ok(Arc::new(builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(certified)))))
}

/// For a handshake that only reads the peer's certificate and sends no data. It verifies nothing:
/// webpki cannot parse a tls-alpn-01 certificate, which has an unknown critical extension.
pub(crate) fn inspecting_config(alpn: &str) -> Result<Arc<ClientConfig>, EngineError> {
    let options = TlsOptions { skip_verify: true, ..TlsOptions::default() };
    let mut config = Arc::unwrap_or_clone(tls_config(&options)?);
    let algorithms = config.crypto_provider().signature_verification_algorithms;
    let verifier = Verifier { skip_signature: true, ..Verifier::new(&options, algorithms)? };
    config.dangerous().set_certificate_verifier(Arc::new(verifier));
    config.alpn_protocols = vec![alpn.into()];
    Ok(Arc::new(config))
}

pub(crate) fn server_name(name: &str) -> Result<ServerName<'static>, EngineError> {
    ServerName::try_from(crate::rule::unbracketed(name).to_owned()).map_err(|_| {
        EngineError::invalid("the TLS server name is not a host name or an IP address")
    })
}

#[derive(Debug)]
struct Verifier {
    /// `None` accepts every certificate.
    roots: Option<Arc<RootCertStore>>,
    /// The certificates of `ca_pem`.
    configured: Vec<CertificateDer<'static>>,
    name: Option<ServerName<'static>>,
    skip_name: bool,
    skip_signature: bool,
    algorithms: WebPkiSupportedAlgorithms,
}

impl Verifier {
    fn new(
        options: &TlsOptions,
        algorithms: WebPkiSupportedAlgorithms,
    ) -> Result<Self, EngineError> {
        let name = Some(&options.server_name).filter(|name| !name.is_empty());
        let name = name.map(|name| server_name(name)).transpose()?;
        let (configured, roots) = if options.ca_pem.is_empty() {
            (Vec::new(), SYSTEM_ROOTS.clone())
        } else {
            let configured = certificates(&options.ca_pem, "CA certificate")?;
            let mut roots = RootCertStore::empty();
            if roots.add_parsable_certificates(configured.iter().cloned()).0 == 0 {
                return Err(EngineError::invalid("the CA certificate is not valid X.509"));
            }
            (configured, Arc::new(roots))
        };
        let roots = (!options.skip_verify).then_some(roots);
        Ok(Self {
            roots,
            configured,
            name,
            skip_name: options.skip_host_name,
            skip_signature: false,
            algorithms,
        })
    }
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let Some(roots) = &self.roots else { return Ok(ServerCertVerified::assertion()) };
        let parsed = ParsedCertificate::try_from(end_entity)?;
        let all = self.algorithms.all;
        match verify_server_cert_signed_by_trust_anchor(&parsed, roots, intermediates, now, all) {
            // `openssl req -x509` marks a self-signed certificate as a CA. OpenSSL and Go accept it from
            // a server if that very certificate is trusted. webpki has checked its dates by now.
            Err(error) if is_ca(&error) && self.configured.iter().any(|ca| ca == end_entity) => {}
            other => other?,
        }
        if !self.skip_name {
            verify_server_name(&parsed, self.name.as_ref().unwrap_or(server_name))?;
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        if self.skip_signature {
            return Ok(HandshakeSignatureValid::assertion());
        }
        rustls::crypto::verify_tls12_signature(message, certificate, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        if self.skip_signature {
            return Ok(HandshakeSignatureValid::assertion());
        }
        rustls::crypto::verify_tls13_signature(message, certificate, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

fn is_ca(error: &rustls::Error) -> bool {
    let rustls::Error::InvalidCertificate(CertificateError::Other(other)) = error else {
        return false;
    };
    matches!(other.0.downcast_ref::<webpki::Error>(), Some(webpki::Error::CaUsedAsEndEntity))
}

fn certificates(pem: &str, what: &str) -> Result<Vec<CertificateDer<'static>>, EngineError> {
    let pem = unindented(pem);
    let parsed: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem.as_bytes()).collect();
    let parsed = parsed.ok().filter(|certificates| !certificates.is_empty());
    parsed.ok_or_else(|| EngineError::invalid(format!("the {what} is not in PEM format")))
}

/// Removes byte order marks and the indentation of PEM that was pasted from YAML or HCL.
fn unindented(pem: &str) -> String {
    pem.lines().flat_map(|line| [line.trim_start_matches('\u{feff}').trim(), "\n"]).collect()
}

/// Read once per process. Honours `SSL_CERT_FILE` and `SSL_CERT_DIR`.
static SYSTEM_ROOTS: LazyLock<Arc<RootCertStore>> = LazyLock::new(|| {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
    Arc::new(roots)
});
