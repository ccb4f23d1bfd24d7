//! Node identity, the cluster CA, and TLS for peers and API clients.
//!
//! Peers are trusted by *pin*: the SHA-256 of a public key in the replicated membership. Chains and
//! expiry are ignored, so sealed nodes or wrong clocks cannot lock a cluster out. Sessions are
//! never resumed, so every handshake proves possession of the key.

mod any_client;
mod api_ca;
mod authority;
mod auto;
mod deprecated;
mod dev;
mod file_watch;
mod identity;
mod info;
#[doc(hidden)]
pub mod internal;
mod listener;
mod peer;
mod pin;
mod public;
mod served;
mod settings;

#[cfg(test)]
mod tests;

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustls::crypto::CryptoProvider;
use zeroize::Zeroizing;

pub use api_ca::ApiCa;
pub use authority::request_pin;
pub use authority::{CaCertificate, ClusterCa};
pub use auto::{AutoCertificate, AutoTls, api_ca_file};
pub use dev::{DevCa, DevCertificate, make_dev_ca, sign_dev_server};
pub use file_watch::FileWatch;
pub use identity::NodeIdentity;
pub use info::{CertificateInfo, canonical_domain, canonical_host};
pub use peer::{Expect, peer_client_config, peer_server_config};
pub use pin::SpkiPin;
pub use public::PublicTls;
pub use served::CertificateSource;
pub use settings::{TlsFiles, TlsPolicy, TlsServerOptions, TlsVersion};

/// A certificate or TLS failure.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    /// A file cannot be read or written.
    #[error("cannot access the TLS file {path}; check the path and its permissions")]
    File {
        /// The file.
        path: PathBuf,
        /// The cause.
        #[source]
        source: std::io::Error,
    },
    /// A file has invalid contents.
    #[error("{path} contains no usable {what}; it must be unencrypted PEM")]
    Content {
        /// The file.
        path: PathBuf,
        /// `certificate` or `private key`.
        what: &'static str,
    },
    /// A key does not match its certificate.
    #[error("the private key does not match the certificate {0}")]
    Mismatch(String),
    /// A certificate is malformed.
    #[error("the peer sent an invalid certificate ({0})")]
    Certificate(String),
    /// A certificate was not issued by the cluster CA.
    #[error("the certificate was not issued by this cluster ({0}); rejoin the node")]
    Foreign(String),
    /// A certificate signing request is invalid.
    #[error("the certificate signing request is invalid ({0})")]
    Request(String),
    /// A key or certificate could not be generated.
    #[error("cannot generate a key or certificate ({0})")]
    Make(String),
    /// TLS could not be configured.
    #[error("cannot configure TLS ({0})")]
    Configuration(String),
}

impl TlsError {
    /// Attaches `path` to an I/O error.
    fn of_file(path: &Path) -> impl FnOnce(io::Error) -> Self {
        move |source| Self::File { path: path.to_owned(), source }
    }
}

impl From<rcgen::Error> for TlsError {
    fn from(error: rcgen::Error) -> Self {
        Self::Make(error.to_string())
    }
}

/// Reads a file into a buffer that is zeroed on drop.
fn read_file(path: &Path) -> Result<Zeroizing<Vec<u8>>, TlsError> {
    std::fs::read(path).map(Zeroizing::new).map_err(TlsError::of_file(path))
}

/// Like [`read_file`], but returns `None` if the file does not exist.
fn read_optional(path: &Path) -> Result<Option<Zeroizing<Vec<u8>>>, TlsError> {
    match read_file(path) {
        Err(TlsError::File { source, .. }) if source.kind() == io::ErrorKind::NotFound => Ok(None),
        other => other.map(Some),
    }
}

/// The cryptography provider of all TLS connections. It prefers X25519MLKEM768.
#[must_use]
pub fn provider() -> Arc<CryptoProvider> {
    Arc::new(rustls::crypto::aws_lc_rs::default_provider())
}
