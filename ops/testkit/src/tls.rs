//! TLS for clients.

use std::io;
use std::net::TcpStream;
use std::path::Path;
use std::sync::Arc;

use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};

use crate::Stream;

/// A client configuration that trusts only the certificates in `ca_file`.
///
/// # Errors
/// The file cannot be read, or holds an invalid certificate.
pub fn tls_config(ca_file: &Path) -> io::Result<ClientConfig> {
    let mut roots = RootCertStore::empty();
    for certificate in CertificateDer::pem_file_iter(ca_file).map_err(io::Error::other)? {
        roots.add(certificate.map_err(io::Error::other)?).map_err(io::Error::other)?;
    }
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let builder = ClientConfig::builder_with_provider(provider);
    let builder = builder.with_safe_default_protocol_versions().map_err(io::Error::other)?;
    Ok(builder.with_root_certificates(roots).with_no_client_auth())
}

/// Wraps `stream` in TLS. The server's certificate must name its IP address.
pub(crate) fn connect(stream: TcpStream, ca_file: &Path) -> io::Result<Box<dyn Stream>> {
    let name = ServerName::from(stream.peer_addr()?.ip());
    let connection = ClientConnection::new(Arc::new(tls_config(ca_file)?), name);
    Ok(Box::new(StreamOwned::new(connection.map_err(io::Error::other)?, stream)))
}
