//! The client's configuration.

use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

use crate::error::Error;
use crate::header::Header;
use crate::value::SecretString;

/// Settings for a [`Client`](crate::Client). Only `addresses` is required.
#[derive(Debug, Clone)]
pub struct Config {
    /// API addresses of one or more nodes or proxies; see [`Address`](crate::Address). An `http://`
    /// address sends the token and secrets unencrypted.
    pub addresses: Vec<String>,
    /// CA certificates that verify the nodes. `None` uses the system's trust store. A server
    /// certificate that is itself in the set is accepted too.
    pub ca: Option<CertificateAuthority>,
    /// A TLS client certificate, for listeners or proxies that require one.
    pub client_certificate: Option<ClientCertificate>,
    /// The token that authenticates requests.
    pub token: Option<Token>,
    /// The namespace of every request; empty for the root namespace.
    pub namespace: String,
    /// Additional headers for every request except discovery.
    pub headers: Vec<Header>,
    /// Timeouts for connections, attempts and calls.
    pub timeouts: Timeouts,
    /// Limits on retries and backoff.
    pub retry: RetryLimits,
    /// Which nodes serve reads.
    pub read_preference: ReadPreference,
    /// Whether to discover the leader and members from the addresses that the cluster advertises.
    /// If false, or for an address reached over HTTP/1.1, only `addresses` are used and the nodes
    /// forward writes to the leader.
    pub discover: bool,
    /// Maps an advertised address to the address to connect to, for use behind NAT or a proxy. Both
    /// have the form `https://host:port`.
    pub address_overrides: BTreeMap<String, String>,
    /// Whether writes carry a request ID, which makes a retry after a lost response safe. Each
    /// client then holds a session in the cluster. If the token may not open one (the `default`
    /// policy allows it) or has too many, writes are sent without an ID.
    pub request_ids: bool,
    /// Number of gRPC connections per node. More than one helps at thousands of requests per
    /// second.
    pub connections_per_node: usize,
    /// The host name to expect in certificates, if it differs from the address.
    pub server_name: Option<String>,
    /// Disables certificate verification. **An attacker on the network can then read the token and
    /// every secret.**
    pub danger_accept_invalid_certs: bool,
}

impl Config {
    /// Returns the default settings for these node addresses.
    pub fn new<A: Into<String>>(addresses: impl IntoIterator<Item = A>) -> Self {
        Self {
            addresses: addresses.into_iter().map(Into::into).collect(),
            ca: None,
            client_certificate: None,
            token: None,
            namespace: String::new(),
            headers: Vec::new(),
            timeouts: Timeouts::default(),
            retry: RetryLimits::default(),
            read_preference: ReadPreference::default(),
            discover: true,
            address_overrides: BTreeMap::new(),
            request_ids: true,
            connections_per_node: 1,
            server_name: None,
            danger_accept_invalid_certs: false,
        }
    }

    /// Trusts the CA certificates in this PEM text instead of the system's.
    pub fn with_ca_pem(mut self, pem: impl Into<Vec<u8>>) -> Self {
        self.ca = Some(CertificateAuthority::Pem(pem.into()));
        self
    }

    /// Trusts the CA certificates in this PEM file or directory instead of the system's.
    pub fn with_ca_file(mut self, path: impl Into<PathBuf>) -> Self {
        self.ca = Some(CertificateAuthority::File(path.into()));
        self
    }

    /// Authenticates with this token.
    pub fn with_token(mut self, token: impl Into<String>) -> Self {
        self.token = Some(Token::new(token));
        self
    }
}

/// The source of trusted CA certificates.
#[derive(Debug, Clone)]
pub enum CertificateAuthority {
    /// PEM text.
    Pem(Vec<u8>),
    /// A PEM file, or a directory of PEM files.
    File(PathBuf),
}

/// A TLS client certificate and its key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClientCertificate {
    /// PEM file with the certificate, followed by any intermediate certificates.
    pub chain: PathBuf,
    /// PEM file with its private key.
    pub key: PathBuf,
}

impl ClientCertificate {
    pub(crate) fn from_pair(
        chain: Option<String>,
        key: Option<String>,
    ) -> Result<Option<Self>, Error> {
        match (chain, key) {
            (Some(chain), Some(key)) => Ok(Some(Self { chain: chain.into(), key: key.into() })),
            (None, None) => Ok(None),
            _ => Err(Error::Config {
                message: "the client certificate and its key must be specified together".into(),
            }),
        }
    }
}

/// A client token. Its `Debug` output hides the value, and its memory is zeroed on drop.
#[derive(Clone, serde::Deserialize)]
pub struct Token(SecretString);

impl Token {
    /// Wraps a token value.
    pub fn new(text: impl Into<String>) -> Self {
        Self(SecretString::from(text.into()))
    }

    /// The token's value.
    pub fn expose(&self) -> &str {
        self.0.expose()
    }
}

impl fmt::Debug for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Token(hidden)")
    }
}

/// Timeouts for connections, attempts and calls.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Timeouts {
    /// For opening a connection, including the name look-up and the TLS handshake. Each time that
    /// all nodes exceed it, a call allows four times as long, up to `attempt`. A look-up continues
    /// from one attempt to the next. Default: 2 s.
    pub connect: Duration,
    /// For one attempt at one node. An attempt that cannot be retried waits for the rest of
    /// `request` instead. Default: 10 s.
    pub attempt: Duration,
    /// For a whole call, including retries and backoff. Default: 30 s.
    pub request: Duration,
}

impl Timeouts {
    /// How long a snapshot or a log stream may make no progress.
    pub(crate) fn stall(&self) -> Duration {
        self.request.max(Duration::from_secs(120))
    }
}

impl Default for Timeouts {
    fn default() -> Self {
        Self {
            connect: Duration::from_secs(2),
            attempt: Duration::from_secs(10),
            request: Duration::from_secs(30),
        }
    }
}

/// Retry limits. The backoff doubles from `pause_min` to `pause_max`, and each pause is shortened
/// by a random amount of up to half.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RetryLimits {
    /// Maximum attempts per call, including the first. Default: 100.
    pub attempts_max: u32,
    /// Backoff after the first failure. Default: 10 ms.
    pub pause_min: Duration,
    /// Maximum backoff. Default: 500 ms.
    pub pause_max: Duration,
}

impl Default for RetryLimits {
    fn default() -> Self {
        Self {
            attempts_max: 100,
            pause_min: Duration::from_millis(10),
            pause_max: Duration::from_millis(500),
        }
    }
}

/// Which nodes serve reads. The choice affects load and latency, not consistency.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum ReadPreference {
    /// The leader, if known.
    Leader,
    /// The nearest healthy nodes, round-robin.
    #[default]
    Any,
}

/// The consistency level of a read. It also applies to the token and policies that authorize it.
///
/// Only a node with a `local_reads` block goes below `Linearizable`, and only within the limits of
/// that block. A client reads its own writes at every level.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum ReadLevel {
    /// Sees every write that was acknowledged before the request.
    #[default]
    Linearizable,
    /// Like `Stale`, but sees at least this revision.
    AtRevision(u64),
    /// Returns the node's local state, which may be out of date.
    Stale,
}

impl ReadLevel {
    pub(crate) fn into_wire(self) -> Option<conclave_proto::v1::ReadLevel> {
        use conclave_proto::v1::read_level::Kind;
        let kind = match self {
            Self::Linearizable => return None,
            Self::AtRevision(revision) => Kind::AtRevision(revision),
            Self::Stale => Kind::Stale(true),
        };
        Some(conclave_proto::v1::ReadLevel { kind: Some(kind) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn debug_hides_the_token() {
        let config = Config::new(["https://a:1"]).with_token("hvs.canary");
        assert!(!format!("{config:?}").contains("canary"));
    }
}
