//! Connections: TCP, then TLS 1.2 or 1.3 by rustls, then HTTP/2 by tonic.
//!
//! Without TLS is only a connection to this machine, and it is looked at again once it is open: a
//! name that resolves to somewhere else gets no byte.
//!
//! tonic's own TLS is not used: the provider is named here, whatever the process has installed.

use std::future::Future;
use std::path::Path;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use hyper_util::rt::TokioIo;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::CryptoProvider;
use rustls::pki_types::pem::{self, PemObject};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::{ClientConfig, DigitallySignedStruct, RootCertStore, SignatureScheme};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tonic::transport::{Channel, Endpoint};

use crate::address::Address;
use crate::config::{CertificateAuthority, ClientCertificate, Config, Timeouts};
use crate::error::{ERROR_DATA_BYTES_MAX, Error};
use crate::runtime;
use crate::stream::Stream;

/// Makes channels to nodes.
#[derive(Clone)]
pub(crate) struct Dialer {
    /// Or what is missing for it, which matters only once an address asks for TLS.
    tls: Result<Arc<ClientConfig>, &'static str>,
    server_name: Option<ServerName<'static>>,
    timeouts: Timeouts,
}

impl Dialer {
    pub(crate) fn new(config: &Config) -> Result<Self, Error> {
        let server_name = config.server_name.clone().map(parse_server_name).transpose()?;
        let tls = if config.ca.is_none() && !config.danger_accept_invalid_certs {
            Err(NO_AUTHORITY)
        } else {
            Ok(Arc::new(tls_config(config)?))
        };
        Ok(Self { tls, server_name, timeouts: config.timeouts })
    }

    /// A channel that connects at its first request, and again after each loss.
    pub(crate) fn channel(&self, address: &Address) -> Result<Channel, Error> {
        let authority = address.authority();
        let uri = |scheme: &str| {
            format!("{scheme}://{authority}").parse::<http::Uri>().map_err(|_| Error::Config {
                message: format!("the address {address} is not a URL; write https://host:8200"),
            })
        };
        // The scheme `http` keeps tonic from asking for its own TLS; the origin is what is sent.
        let endpoint = Endpoint::from(uri("http")?)
            .origin(uri(address.scheme())?)
            .http2_max_header_list_size(HEAD_BYTES_MAX)
            .http2_keep_alive_interval(KEEP_ALIVE_INTERVAL)
            .keep_alive_timeout(KEEP_ALIVE_TIMEOUT);
        Ok(endpoint.connect_with_connector_lazy(Connector {
            tls: if address.is_plain() { None } else { Some(self.tls_to(address)?) },
            host: address.host().to_owned(),
            port: address.port(),
            limit: self.timeouts.connect,
        }))
    }

    fn tls_to(&self, address: &Address) -> Result<(TlsConnector, ServerName<'static>), Error> {
        let name = match &self.server_name {
            Some(name) => name.clone(),
            None => parse_server_name(address.host().to_owned())?,
        };
        let tls = self.tls.clone().map_err(refused)?;
        Ok((TlsConnector::from(tls), name))
    }
}

/// Opens one connection for tonic, each time it is called.
struct Connector {
    /// And the name that the certificate must carry; `None` without TLS.
    tls: Option<(TlsConnector, ServerName<'static>)>,
    host: String,
    port: u16,
    /// For TCP and TLS together. tonic's own limit ends in an error that does not say that nothing was sent.
    limit: Duration,
}

type Connected = Result<TokioIo<Stream>, std::io::Error>;

impl tower_service::Service<http::Uri> for Connector {
    type Response = TokioIo<Stream>;
    type Error = std::io::Error;
    type Future = Pin<Box<dyn Future<Output = Connected> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), std::io::Error>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, _: http::Uri) -> Self::Future {
        let tls = self.tls.clone();
        let (host, port, limit) = (self.host.clone(), self.port, self.limit);
        let connect = async move {
            let tcp = TcpStream::connect((host.as_str(), port)).await?;
            tcp.set_nodelay(true)?;
            let stream = match tls {
                Some((tls, name)) => Stream::new(tls.connect(name, tcp).await?),
                None if tcp.peer_addr()?.ip().is_loopback() => Stream::new(tcp),
                None => return Err(std::io::Error::other(NOT_THIS_MACHINE)),
            };
            Ok(TokioIo::new(stream))
        };
        Box::pin(async move {
            runtime::within(limit, connect).await.ok_or(std::io::ErrorKind::TimedOut)?
        })
    }
}

fn tls_config(config: &Config) -> Result<ClientConfig, Error> {
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let builder = ClientConfig::builder_with_provider(provider.clone())
        .with_safe_default_protocol_versions()
        .map_err(|error| Error::Config {
            message: format!("TLS cannot be set up ({error}); report this as a bug"),
        })?;
    let builder = if config.danger_accept_invalid_certs {
        builder.dangerous().with_custom_certificate_verifier(Arc::new(AcceptAny(provider)))
    } else {
        builder.with_root_certificates(roots(config.ca.as_ref())?)
    };
    let mut tls = match &config.client_certificate {
        None => builder.with_no_client_auth(),
        Some(own) => {
            let (chain, key) = load(own).map_err(|error| unusable(own, &error))?;
            builder.with_client_auth_cert(chain, key).map_err(|error| unusable(own, &error))?
        }
    };
    tls.alpn_protocols = vec![b"h2".to_vec()];
    Ok(tls)
}

type ChainAndKey = (Vec<CertificateDer<'static>>, PrivateKeyDer<'static>);

fn load(own: &ClientCertificate) -> Result<ChainAndKey, pem::Error> {
    let chain = CertificateDer::pem_file_iter(&own.chain)?.collect::<Result<_, _>>()?;
    Ok((chain, PrivateKeyDer::from_pem_file(&own.key)?))
}

fn unusable(own: &ClientCertificate, error: &dyn std::fmt::Display) -> Error {
    let (chain, key) = (own.chain.display(), own.key.display());
    let message = format!(
        "the client certificate {chain} with the key {key} cannot be used ({error}); give both as \
         PEM files"
    );
    Error::Config { message }
}

fn roots(ca: Option<&CertificateAuthority>) -> Result<RootCertStore, Error> {
    let (pem, source) = match ca {
        None => return Err(refused(NO_AUTHORITY)),
        Some(CertificateAuthority::Pem(pem)) => (pem.clone(), "the given PEM text".to_owned()),
        Some(CertificateAuthority::File(path)) => {
            let source = path.display().to_string();
            let pem = read(path)
                .map_err(|error| refused(&format!("{source} cannot be read: {error}")))?;
            (pem, source)
        }
    };
    let mut roots = RootCertStore::empty();
    for certificate in CertificateDer::pem_slice_iter(&pem) {
        let certificate =
            certificate.map_err(|error| refused(&format!("{source} is damaged ({error})")))?;
        roots.add(certificate).map_err(|error| {
            refused(&format!("a certificate in {source} is unusable ({error})"))
        })?;
    }
    if roots.is_empty() {
        return Err(refused(&format!("{source} holds no certificate")));
    }
    Ok(roots)
}

/// A file, or one after the other all that are in a folder.
fn read(path: &Path) -> std::io::Result<Vec<u8>> {
    if !path.is_dir() {
        return std::fs::read(path);
    }
    let mut text = Vec::new();
    for entry in std::fs::read_dir(path)? {
        let file = entry?.path();
        if file.is_file() {
            text.extend(std::fs::read(file)?);
            text.push(b'\n');
        }
    }
    Ok(text)
}

fn refused(what: &str) -> Error {
    Error::Config { message: format!("{what}; give the cluster's CA certificate in PEM form") }
}

fn parse_server_name(name: String) -> Result<ServerName<'static>, Error> {
    ServerName::try_from(name.clone()).map_err(|_| Error::Config {
        message: format!("{name:?} is neither a host name nor an IP address; correct the address"),
    })
}

/// Trusts every certificate, but still checks that its owner speaks.
#[derive(Debug)]
struct AcceptAny(Arc<CryptoProvider>);

impl ServerCertVerifier for AcceptAny {
    fn verify_server_cert(
        &self,
        _end_entity: &CertificateDer<'_>,
        _intermediates: &[CertificateDer<'_>],
        _server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        _now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        let algorithms = &self.0.signature_verification_algorithms;
        rustls::crypto::verify_tls12_signature(message, cert, dss, algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        let algorithms = &self.0.signature_verification_algorithms;
        rustls::crypto::verify_tls13_signature(message, cert, dss, algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.signature_verification_algorithms.supported_schemes()
    }
}

const NO_AUTHORITY: &str = "no certificate authority is given";
const NOT_THIS_MACHINE: &str =
    "the address has no TLS and its name is not of this machine; write https://host:8200";
/// Of an answer's head: an error's data, which is longer by a third there, and all else.
const HEAD_BYTES_MAX: u32 = ERROR_DATA_BYTES_MAX / 3 * 4 + (16 << 10);
/// A dead peer is noticed after these two together, while requests wait.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(3);
const KEEP_ALIVE_TIMEOUT: Duration = Duration::from_secs(3);

#[cfg(test)]
mod tests {
    use rustls::pki_types::PrivatePkcs8KeyDer;
    use rustls::server::WebPkiClientVerifier;
    use rustls::{ClientConnection, ServerConfig, ServerConnection};

    use super::*;

    /// A certificate that is its own authority serves both sides.
    #[test]
    fn a_certificate_of_ones_own_is_shown_and_a_folder_of_authorities_trusted() {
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
        let mut server = asks_for(certificate.der(), &key);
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

    /// A server with this certificate that takes clients of the same one only.
    fn asks_for(certificate: &CertificateDer<'static>, key: &rcgen::KeyPair) -> ServerConnection {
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
