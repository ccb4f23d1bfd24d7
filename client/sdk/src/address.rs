//! The address of a node's API listener.

use std::fmt;
use std::net::IpAddr;
use std::str::FromStr;

use crate::Error;

/// A normalized API address: `https://host:port`, `http://host:port`, either with a path prefix, or
/// `unix:///path`.
///
/// Without a scheme, `https` is assumed. [`FromStr`] defaults the port to 8200.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Address {
    host: String,
    port: u16,
    plain: bool,
    /// Empty, or a path with a leading and no trailing slash.
    prefix: String,
    socket: Option<String>,
}

impl Address {
    /// Parses an address as Vault's clients do: the port defaults to 443 after `https://` and to 80
    /// after `http://`.
    ///
    /// # Errors
    /// [`Error::Config`] if the text is not a valid address.
    pub fn from_url(text: &str) -> Result<Self, Error> {
        Self::parse(text, [443, 80])
    }

    fn parse(text: &str, [https_port, http_port]: [u16; 2]) -> Result<Self, Error> {
        let text = text.trim();
        if let Some(path) = text.strip_prefix("unix://").filter(|path| !path.is_empty()) {
            let (host, prefix, socket) = ("localhost".into(), String::new(), Some(path.into()));
            return Ok(Self { host, port: PORT_DEFAULT, plain: true, prefix, socket });
        }
        if let Some((_, rest)) = text.rsplit_once('@') {
            // The part before it may be a password.
            return Err(invalid(&format!("…@{rest}"), "it contains a user name"));
        }
        let (rest, plain, default_port) = match text.split_once("://") {
            None => (text, false, PORT_DEFAULT),
            Some((scheme, rest)) if scheme.eq_ignore_ascii_case("https") => {
                (rest, false, https_port)
            }
            Some((scheme, rest)) if scheme.eq_ignore_ascii_case("http") => (rest, true, http_port),
            Some(_) => return Err(invalid(text, "the scheme must be https, http or unix")),
        };
        let (rest, prefix) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
        let prefix = prefix.trim_end_matches('/').to_owned();
        if prefix.contains(['?', '#']) || format!("{prefix}/").parse::<http::Uri>().is_err() {
            return Err(invalid(text, "it has a query, a fragment or an invalid path"));
        }
        let authority: http::uri::Authority =
            rest.parse().map_err(|_| invalid(text, "the host is missing or invalid"))?;
        let host = authority.host().trim_start_matches('[').trim_end_matches(']');
        if host.is_empty() {
            return Err(invalid(text, "the host is missing"));
        }
        let port = match authority.port() {
            Some(port) => port.as_u16(),
            None if rest.ends_with(authority.host()) => default_port,
            None => return Err(invalid(text, "the port must be a number below 65536")),
        };
        Ok(Self { host: host.to_ascii_lowercase(), port, plain, prefix, socket: None })
    }

    /// Where a forward proxy listens.
    pub(crate) fn of_proxy(proxy: &conclave_egress::Proxy) -> Self {
        let (host, port, plain) = (proxy.host().to_owned(), proxy.port(), !proxy.uses_tls());
        Self { host, port, plain, prefix: String::new(), socket: None }
    }

    /// The host without brackets.
    pub(crate) fn host(&self) -> &str {
        &self.host
    }

    pub(crate) fn port(&self) -> u16 {
        self.port
    }

    pub(crate) fn prefix(&self) -> &str {
        &self.prefix
    }

    /// The path of a Unix socket.
    pub(crate) fn socket(&self) -> Option<&str> {
        self.socket.as_deref()
    }

    /// Whether the connection has no TLS.
    pub(crate) fn is_plain(&self) -> bool {
        self.plain
    }

    pub(crate) fn is_loopback(&self) -> bool {
        self.host == "localhost" || self.host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
    }

    /// `host:port`, with brackets around an IPv6 address.
    pub(crate) fn authority(&self) -> String {
        if self.host.contains(':') {
            format!("[{}]:{}", self.host, self.port)
        } else {
            format!("{}:{}", self.host, self.port)
        }
    }

    /// `scheme://host:port`.
    pub(crate) fn origin(&self) -> String {
        format!("{}://{}", if self.plain { "http" } else { "https" }, self.authority())
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.socket {
            Some(path) => write!(f, "unix://{path}"),
            None => write!(f, "{}{}", self.origin(), self.prefix),
        }
    }
}

impl FromStr for Address {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self, Error> {
        Self::parse(text, [PORT_DEFAULT; 2])
    }
}

fn invalid(text: &str, why: &str) -> Error {
    Error::Config {
        message: format!("the address {text:?} is invalid: {why}; use https://host:8200"),
    }
}

const PORT_DEFAULT: u16 = 8200;

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> String {
        text.parse::<Address>().map_or_else(|error| format!("error: {error}"), |a| a.to_string())
    }

    #[test]
    fn addresses_are_normalized() {
        for text in ["https://Vault.example:8200/", "vault.example", "HTTPS://vault.example"] {
            assert_eq!(read(text), "https://vault.example:8200");
        }
        assert_eq!(read("https://a/Secrets/prod/"), "https://a:8200/Secrets/prod");
        for text in ["https://[::1]:9", "http://10.0.0.1:8200", "unix:///run/a.sock"] {
            assert_eq!(read(text), text);
        }
    }

    #[test]
    fn a_url_has_the_default_port_of_its_scheme() {
        let url = |text| Address::from_url(text).expect("valid").to_string();
        assert_eq!(url("https://secrets.example.com"), "https://secrets.example.com:443");
        assert_eq!(url("http://[::1]/a"), "http://[::1]:80/a");
        assert_eq!(url("https://a:8200"), "https://a:8200");
        assert_eq!(url("a"), "https://a:8200");
    }

    #[test]
    fn invalid_addresses_are_refused_without_their_password() {
        let passwords = ["https://u:canary@a:1", "https://u:canary@a:1/v1", "u:canary/@a"];
        let others = ["ftp://a:1", "https://", "https://a:99999", "https://a/b?c", "a/b c", ""];
        for text in passwords.into_iter().chain(others) {
            let error = read(text);
            assert!(
                error.starts_with("error: the address") && !error.contains("canary"),
                "{error}"
            );
        }
    }
}
