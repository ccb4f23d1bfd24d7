//! TLS and proxy rules for every outbound connection: engines, seals, backups, the SDK, the CLI and
//! the agent. Connections between cluster peers do not use it.
//!
//! The rules are those of Go's `crypto/x509` and `net/http`, so certificates and proxy variables that
//! work with Vault work here. This crate opens no connection, and knows nothing about mounts.

mod client_tls;
mod fingerprint;
mod identity;
mod trust;

mod certificate;
mod chain;
mod names;

mod proxy;
mod proxy_rules;
mod socks;

pub use client_tls::{ClientTls, Verification};
pub use fingerprint::Fingerprint;
pub use identity::Identity;
pub use proxy::Proxy;
pub use proxy_rules::ProxyRules;
pub use trust::Trust;

/// A setting is unusable. No message quotes its input, which may be a key or a password.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The text has no PEM block with a valid certificate.
    #[error("no valid certificate in PEM format was found")]
    NoCertificate,
    /// The text has no PEM block with a private key.
    #[error("no private key in PEM format was found")]
    NoKey,
    /// The private key needs a passphrase.
    #[error("the private key is encrypted; decrypt it with `openssl pkey`")]
    EncryptedKey,
    /// The private key is damaged or of an unsupported kind.
    #[error("the private key must be RSA (2048 bits or more), P-256, P-384, P-521 or Ed25519")]
    UnsupportedKey,
    /// The private key belongs to none of the certificates.
    #[error("the private key does not match the certificate")]
    KeyMismatch,
    /// No protocol version is enabled.
    #[error("no supported TLS version is enabled")]
    NoVersion,
    /// A proxy's URL is malformed or has an unsupported scheme.
    #[error("the proxy URL is invalid; use http://, https:// or socks5:// and host:port")]
    InvalidProxy,
}
