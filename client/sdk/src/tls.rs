//! TLS settings: which certificates are trusted, and the client's own certificate.
//!
//! tonic's own TLS is not used, so that the crypto provider does not depend on the process default.

use std::path::Path;
use std::sync::{Arc, OnceLock};

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::CryptoProvider;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, RootCertStore, SignatureScheme,
};
use tokio_rustls::TlsConnector;

use crate::address::Address;
use crate::config::{CertificateAuthority, ClientCertificate, Config};
use crate::error::Error;
use crate::text::decode_text;

/// Shared by all connections of a client.
pub(crate) struct Tls {
    config: ClientConfig,
    server_name: Option<ServerName<'static>>,
}

/// Includes the name that the certificate must have; `None` for an address without TLS.
type Handshake = Option<(TlsConnector, ServerName<'static>)>;

impl Tls {
    pub(crate) fn new(config: &Config) -> Result<Self, Error> {
        let server_name = config.server_name.as_deref().map(parse_server_name).transpose()?;
        Ok(Self { config: tls_config(config)?, server_name })
    }

    pub(crate) fn for_node(&self, address: &Address, http2: bool) -> Result<Handshake, Error> {
        self.handshake(address, self.server_name.clone(), http2)
    }

    pub(crate) fn for_proxy(&self, address: &Address) -> Result<Handshake, Error> {
        self.handshake(address, None, false)
    }

    fn handshake(
        &self,
        address: &Address,
        name: Option<ServerName<'static>>,
        http2: bool,
    ) -> Result<Handshake, Error> {
        if address.is_plain() {
            return Ok(None);
        }
        let name = name.map_or_else(|| parse_server_name(address.host()), Ok)?;
        let mut config = self.config.clone();
        config.alpn_protocols.extend(http2.then(|| b"h2".to_vec()));
        config.alpn_protocols.push(b"http/1.1".to_vec());
        Ok(Some((TlsConnector::from(Arc::new(config)), name)))
    }
}

fn tls_config(config: &Config) -> Result<ClientConfig, Error> {
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let trust = match &config.ca {
        _ if config.danger_accept_invalid_certs => None,
        Some(ca) => Some(OnceLock::from(Trust::of(ca)?)),
        None => Some(OnceLock::new()),
    };
    let builder = ClientConfig::builder_with_provider(provider.clone())
        .with_safe_default_protocol_versions()
        .map_err(|error| Error::Config { message: format!("cannot set up TLS: {error}") })?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(Verifier { provider, trust }));
    let Some(own) = &config.client_certificate else { return Ok(builder.with_no_client_auth()) };
    let load = || -> Result<_, Box<dyn std::error::Error>> {
        let chain = read(&own.chain)?;
        let chain = CertificateDer::pem_slice_iter(&chain).collect::<Result<_, _>>()?;
        let key = PrivateKeyDer::from_pem_slice(&read(&own.key)?)?;
        let key = builder.crypto_provider().key_provider.load_private_key(key)?;
        let certified = CertifiedKey::new(chain, key);
        match certified.keys_match() {
            // webpki does not parse X.509 version 1, which the server accepts.
            Err(rustls::Error::InvalidCertificate(CertificateError::Other(_))) => {}
            other => other?,
        }
        Ok(builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(certified))))
    };
    load().map_err(|error| {
        let ClientCertificate { chain, key } = own;
        let (chain, key) = (chain.display(), key.display());
        let message = format!(
            "cannot load the client certificate {chain} with the key {key}: {error}; both must be \
             PEM files"
        );
        Error::Config { message }
    })
}

/// Trusted certificates.
#[derive(Debug)]
struct Trust {
    roots: RootCertStore,
    certificates: Vec<CertificateDer<'static>>,
}

impl Trust {
    fn of(ca: &CertificateAuthority) -> Result<Self, Error> {
        let (pem, source) = match ca {
            CertificateAuthority::Pem(pem) => (utf8(pem.clone()), "the PEM text".to_owned()),
            CertificateAuthority::File(path) => {
                let source = path.display().to_string();
                (read(path).map_err(|e| bad_ca(&format!("cannot read {source}: {e}")))?, source)
            }
        };
        let invalid = |error: &dyn std::fmt::Display| {
            bad_ca(&format!("{source} contains an invalid certificate ({error})"))
        };
        let certificates = CertificateDer::pem_slice_iter(&pem).collect::<Result<Vec<_>, _>>();
        let certificates = certificates.map_err(|error| invalid(&error))?;
        let mut roots = RootCertStore::empty();
        for certificate in &certificates {
            roots.add(certificate.clone()).map_err(|error| invalid(&error))?;
        }
        if roots.is_empty() {
            return Err(bad_ca(&format!("{source} contains no certificate")));
        }
        Ok(Self { roots, certificates })
    }

    /// The system's trust store, or what `SSL_CERT_FILE` and `SSL_CERT_DIR` name.
    fn of_system() -> Self {
        let certificates = rustls_native_certs::load_native_certs().certs;
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(certificates.iter().cloned());
        Self { roots, certificates }
    }
}

/// Reads a file, or concatenates the files in a directory.
fn read(path: &Path) -> std::io::Result<Vec<u8>> {
    if !path.is_dir() {
        return std::fs::read(path).map(utf8);
    }
    let mut text = Vec::new();
    for entry in std::fs::read_dir(path)? {
        let file = entry?.path();
        if file.is_file() {
            text.extend(read(&file)?);
            text.push(b'\n');
        }
    }
    Ok(text)
}

/// Concatenated files may each have a byte order mark. Other encodings pass: PEM itself is ASCII.
fn utf8(pem: Vec<u8>) -> Vec<u8> {
    decode_text(&pem).map_or(pem, |text| text.replace('\u{feff}', "").into_bytes())
}

fn bad_ca(what: &str) -> Error {
    Error::Config { message: format!("{what}; specify the cluster's CA certificate in PEM format") }
}

fn parse_server_name(name: &str) -> Result<ServerName<'static>, Error> {
    ServerName::try_from(name.to_owned()).map_err(|_| Error::Config {
        message: format!("{name:?} is not a valid host name or IP address"),
    })
}

/// Standard path validation, which also accepts a server certificate that is itself trusted.
#[derive(Debug)]
struct Verifier {
    provider: Arc<CryptoProvider>,
    /// `None` accepts every certificate. An empty cell loads the system's store on first use.
    trust: Option<OnceLock<Trust>>,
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
        let Some(trust) = &self.trust else { return Ok(ServerCertVerified::assertion()) };
        let Trust { roots, certificates } = trust.get_or_init(Trust::of_system);
        let parsed = ParsedCertificate::try_from(end_entity)?;
        let algorithms = self.provider.signature_verification_algorithms.all;
        match verify_server_cert_signed_by_trust_anchor(
            &parsed,
            roots,
            intermediates,
            now,
            algorithms,
        ) {
            Err(error) if lacks_issuer(&error) => {
                if !certificates.iter().any(|trusted| trusted[..] == end_entity[..]) {
                    return Err(CertificateError::UnknownIssuer.into());
                }
            }
            result => result?,
        }
        verify_server_name(&parsed, server_name)?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        let algorithms = &self.provider.signature_verification_algorithms;
        rustls::crypto::verify_tls12_signature(message, cert, dss, algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        let algorithms = &self.provider.signature_verification_algorithms;
        rustls::crypto::verify_tls13_signature(message, cert, dss, algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.provider.signature_verification_algorithms.supported_schemes()
    }
}

/// Whether path validation found no issuer, or found that the server's certificate is a CA
/// certificate, as `openssl req -x509` creates. webpki checks the validity period before either.
fn lacks_issuer(error: &rustls::Error) -> bool {
    match error {
        rustls::Error::InvalidCertificate(CertificateError::UnknownIssuer) => true,
        rustls::Error::InvalidCertificate(CertificateError::Other(other)) => {
            matches!(other.0.downcast_ref(), Some(webpki::Error::CaUsedAsEndEntity))
        }
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use rustls::pki_types::PrivatePkcs8KeyDer;
    use rustls::server::WebPkiClientVerifier;
    use rustls::{ClientConnection, ServerConfig, ServerConnection};

    use super::*;

    /// One self-signed certificate serves as the CA, the server's and the client's.
    #[test]
    fn a_client_certificate_and_a_ca_directory_complete_a_handshake() {
        let key = rcgen::KeyPair::generate().expect("a key");
        let params = rcgen::CertificateParams::new(vec!["a.example".to_owned()]).expect("a name");
        let certificate = params.self_signed(&key).expect("a certificate");
        let folder = tempfile::tempdir().expect("a folder");
        let own = ClientCertificate {
            chain: folder.path().join("own.pem"),
            key: folder.path().join("own.key"),
        };
        std::fs::write(&own.chain, certificate.pem()).expect("written");
        std::fs::write(&own.key, key.serialize_pem()).expect("written");

        let mut config = Config::new(["https://a.example"]).with_ca_file(folder.path());
        config.client_certificate = Some(own.clone());
        let config_of_client = Arc::new(tls_config(&config).expect("both are there"));
        let name = ServerName::try_from("a.example").expect("a name");
        let mut client = ClientConnection::new(config_of_client, name).expect("a client");
        let mut server = mutual_tls_server(certificate.der(), &key);
        while client.is_handshaking() || server.is_handshaking() {
            let (mut there, mut back) = (Vec::new(), Vec::new());
            client.write_tls(&mut there).expect("in memory");
            server.read_tls(&mut &there[..]).expect("in memory");
            server.process_new_packets().expect("the client is known");
            server.write_tls(&mut back).expect("in memory");
            client.read_tls(&mut &back[..]).expect("in memory");
            client.process_new_packets().expect("the server is trusted");
        }
        assert_eq!(server.peer_certificates(), Some(&[certificate.der().clone()][..]));

        config.client_certificate = Some(ClientCertificate { key: own.chain.clone(), ..own });
        let refusal = tls_config(&config).expect_err("there is no key in it").to_string();
        assert!(refusal.contains("own.pem"), "{refusal}");
    }

    #[test]
    fn a_certificate_that_is_itself_trusted_still_needs_its_name_and_dates() {
        let make = |last_year| {
            let mut params = rcgen::CertificateParams::new(vec!["a.example".to_owned()]).unwrap();
            params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
            params.not_after = rcgen::date_time_ymd(last_year, 1, 1);
            params.self_signed(&rcgen::KeyPair::generate().unwrap()).unwrap()
        };
        let accepts = |trusted: &rcgen::Certificate, shown: &rcgen::Certificate, name| {
            let pem = format!("\u{feff}{}", trusted.pem());
            let utf16 = pem.encode_utf16().flat_map(u16::to_le_bytes).collect();
            let trust = Some(Trust::of(&CertificateAuthority::Pem(utf16)).unwrap().into());
            let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
            let name = parse_server_name(name).unwrap();
            let verifier = Verifier { provider, trust };
            verifier.verify_server_cert(shown.der(), &[], &name, &[], UnixTime::now()).is_ok()
        };
        let (valid, expired) = (make(4000), make(2001));
        assert!(accepts(&valid, &valid, "a.example"));
        assert!(!accepts(&valid, &valid, "b.example"));
        assert!(!accepts(&valid, &make(4000), "a.example"));
        assert!(!accepts(&expired, &expired, "a.example"));
    }

    /// A server that presents this certificate and requires it of its clients.
    fn mutual_tls_server(
        certificate: &CertificateDer<'static>,
        key: &rcgen::KeyPair,
    ) -> ServerConnection {
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let mut roots = RootCertStore::empty();
        roots.add(certificate.clone()).expect("it can be an authority");
        let verifier =
            WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider.clone()).build();
        let key = PrivatePkcs8KeyDer::from(key.serialize_der());
        let config = ServerConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .expect("the provider has them")
            .with_client_cert_verifier(verifier.expect("there is an authority"))
            .with_single_cert(vec![certificate.clone()], key.into())
            .expect("the key belongs to the certificate");
        ServerConnection::new(Arc::new(config)).expect("a server")
    }
}
