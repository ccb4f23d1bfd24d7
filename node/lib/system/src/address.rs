//! Validated addresses and node names.

use std::fmt;
use std::net::{IpAddr, Ipv6Addr};

/// A host (name, IPv4 or IPv6 address) and a port.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Address {
    host: String,
    port: u16,
}

impl Address {
    /// Describes the format, for error messages.
    pub const EXPECTED: &'static str = "host:port, such as \"127.0.0.1:8200\" or \"[::1]:8200\"";
    /// Describes the format of an advertised address, for error messages.
    pub const EXPECTED_REACHABLE: &'static str =
        "the host:port that other nodes connect to, such as \"10.0.0.1:8201\"";

    /// Parses `host:port`, with an IPv6 address in brackets.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let (host, port) = text.rsplit_once(':')?;
        let port = port.parse().ok()?;
        let host = match host.strip_prefix('[') {
            Some(rest) => {
                let inner = rest.strip_suffix(']')?;
                inner.parse::<Ipv6Addr>().ok()?;
                inner.to_owned()
            }
            None => host.to_owned(),
        };
        let plain = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '-' | '_' | ':');
        let bracketed = text.starts_with('[');
        let valid = !host.is_empty()
            && host.len() <= HOST_BYTES_MAX
            && host.chars().all(plain)
            && (bracketed || !host.contains(':'));
        valid.then_some(Self { host, port })
    }

    /// Parses an address to listen on. `:8200` means every IPv4 interface.
    pub fn parse_bind(text: &str) -> Option<Self> {
        let is_bare_port = text.starts_with(':');
        Self::parse(&if is_bare_port { format!("0.0.0.0{text}") } else { text.to_owned() })
    }

    /// Parses a host with an optional scheme and port. Also returns whether the scheme is `http`.
    pub fn parse_url(text: &str, default_port: u16) -> Option<(Self, bool)> {
        let (scheme, rest) = text.trim().split_once("://").unwrap_or(("https", text.trim()));
        let plain = scheme.eq_ignore_ascii_case("http");
        let rest = rest.trim_end_matches('/');
        let address =
            Self::parse(rest).or_else(|| Self::parse(&format!("{rest}:{default_port}")))?;
        (plain || scheme.eq_ignore_ascii_case("https")).then_some((address, plain))
    }

    /// An address from a host that is already validated.
    pub fn of(host: impl ToString, port: u16) -> Self {
        Self { host: host.to_string(), port }
    }

    /// A loopback port that the operating system chooses.
    pub fn any_loopback_port() -> Self {
        Self::of("127.0.0.1", 0)
    }

    /// The host. An IPv6 address has no brackets.
    #[must_use]
    pub fn host(&self) -> &str {
        &self.host
    }

    /// The port. 0 lets the operating system choose.
    #[must_use]
    pub fn port(&self) -> u16 {
        self.port
    }

    /// Whether this is a wildcard address, such as `0.0.0.0`.
    #[must_use]
    pub fn is_unspecified(&self) -> bool {
        self.host.parse::<IpAddr>().is_ok_and(|ip| ip.is_unspecified())
    }

    /// Whether this is a loopback address or `localhost` (RFC 6761).
    #[must_use]
    pub fn is_loopback(&self) -> bool {
        self.host.eq_ignore_ascii_case("localhost")
            || self.host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
    }

    /// The same host with the next port number. Port 0 stays 0.
    pub fn next_port(&self) -> Option<Self> {
        let port = if self.port == 0 { 0 } else { self.port.checked_add(1)? };
        Some(Self { host: self.host.clone(), port })
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.host.contains(':') {
            write!(f, "[{}]:{}", self.host, self.port)
        } else {
            write!(f, "{}:{}", self.host, self.port)
        }
    }
}

/// The URL of a node's API listener: `https://host:port` or `http://host:port`, without a path.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ApiAddr {
    address: Address,
    plain: bool,
}

impl ApiAddr {
    /// Describes the format, for error messages.
    pub const EXPECTED: &'static str = "a URL such as \"https://node1.example:8200\"";

    /// Parses the URL. The default port is 8200.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let (address, plain) = Address::parse_url(text, 8200).filter(|_| text.contains("://"))?;
        (!address.is_unspecified()).then_some(Self { address, plain })
    }

    /// The URL of a listener at `address`. `plain` selects `http`.
    pub fn of(address: &Address, plain: bool) -> Self {
        Self { address: address.clone(), plain }
    }

    /// Host and port.
    #[must_use]
    pub fn address(&self) -> &Address {
        &self.address
    }

    /// Whether the scheme is `http`.
    #[must_use]
    pub fn is_plain(&self) -> bool {
        self.plain
    }
}

impl fmt::Display for ApiAddr {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let scheme = if self.plain { "http" } else { "https" };
        write!(f, "{scheme}://{}", self.address)
    }
}

/// A node name: 1 to 63 letters, digits, `-`, `_` or `.`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct NodeName(String);

impl NodeName {
    /// Describes the format, for error messages.
    pub const EXPECTED: &'static str = "a name of 1 to 63 letters, digits, `-`, `_` or `.`";

    /// Validates a name.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let plain = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '-' | '_');
        let valid = (1..=NAME_BYTES_MAX).contains(&text.len()) && text.chars().all(plain);
        valid.then(|| Self(text.to_owned()))
    }

    /// The name.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for NodeName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

const HOST_BYTES_MAX: usize = 253;
const NAME_BYTES_MAX: usize = 63;
