//! The TLS settings of an API listener.

use std::path::PathBuf;

/// The options of [`PublicTls::listener_config`](crate::PublicTls::listener_config).
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct TlsServerOptions {
    /// The lowest version that is offered.
    pub version_min: TlsVersion,
    /// Restrictions on versions, cipher suites and clients.
    pub policy: TlsPolicy,
}

/// The certificate and key files of a listener.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TlsFiles {
    /// PEM: the certificate, then intermediates.
    pub certificate: PathBuf,
    /// PEM: its private key.
    pub key: PathBuf,
}

/// A TLS protocol version.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub enum TlsVersion {
    /// TLS 1.2.
    #[default]
    Tls12,
    /// TLS 1.3.
    Tls13,
}

/// Restrictions on the TLS connections of a listener.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct TlsPolicy {
    /// The highest version that is offered.
    pub version_max: Option<TlsVersion>,
    /// IANA names of the TLS 1.2 cipher suites to offer; empty for all supported ones.
    pub cipher_suites: Vec<String>,
    /// If set, clients must present a certificate issued by a CA in this PEM file.
    pub client_ca_file: Option<PathBuf>,
    /// Whether clients are not asked for a certificate. `client_ca_file` overrides it.
    pub disable_client_certs: bool,
}
