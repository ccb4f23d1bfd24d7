//! TLS settings: which certificates are trusted, and the client's own certificate.
//!
//! tonic's own TLS is not used, so that the crypto provider does not depend on the process default.

use std::path::Path;
use std::sync::Arc;

use conclave_egress::{ClientTls, Identity, Trust, Verification};
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use tokio_rustls::TlsConnector;
use zeroize::Zeroizing;

use crate::address::Address;
use crate::config::{CertificateAuthority, ClientCertificate, Config};
use crate::error::Error;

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
    let mut tls = ClientTls::default();
    if config.danger_accept_invalid_certs {
        tls.verification = Verification::Off;
    } else if let Some(ca) = &config.ca {
        tls.trust = trust(ca)?;
    }
    tls.identity = config.client_certificate.as_ref().map(identity).transpose()?;
    tls.into_config(rustls::DEFAULT_VERSIONS)
        .map_err(|error| Error::Config { message: format!("cannot set up TLS: {error}") })
}

fn trust(ca: &CertificateAuthority) -> Result<Trust, Error> {
    let (pem, source) = match ca {
        CertificateAuthority::Pem(pem) => (pem.clone(), "the PEM text".to_owned()),
        CertificateAuthority::File(path) => {
            let source = path.display().to_string();
            (read(path).map_err(|e| bad_ca(&format!("cannot read {source}: {e}")))?, source)
        }
    };
    Trust::from_pem(&pem).map_err(|_| bad_ca(&format!("{source} contains no certificate")))
}

fn identity(ClientCertificate { chain, key }: &ClientCertificate) -> Result<Identity, Error> {
    let load = || -> Result<_, Box<dyn std::error::Error>> {
        Ok(Identity::from_pem(&read(chain)?, &Zeroizing::new(read(key)?))?)
    };
    load().map_err(|error| {
        let (chain, key) = (chain.display(), key.display());
        let message =
            format!("cannot load the client certificate {chain} with the key {key}: {error}");
        Error::Config { message }
    })
}

/// Reads a file, or concatenates the files in a directory.
fn read(path: &Path) -> std::io::Result<Vec<u8>> {
    if !path.is_dir() {
        return std::fs::read(path);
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

fn bad_ca(what: &str) -> Error {
    Error::Config { message: format!("{what}; specify the cluster's CA certificate in PEM format") }
}

fn parse_server_name(name: &str) -> Result<ServerName<'static>, Error> {
    ServerName::try_from(name.to_owned()).map_err(|_| Error::Config {
        message: format!("{name:?} is not a valid host name or IP address"),
    })
}

#[cfg(test)]
mod tests {
    use rustls::pki_types::{CertificateDer, PrivatePkcs8KeyDer};
    use rustls::server::WebPkiClientVerifier;
    use rustls::{ClientConnection, RootCertStore, ServerConfig, ServerConnection};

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
