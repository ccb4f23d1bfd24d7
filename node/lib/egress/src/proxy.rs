//! The address and login of a forward proxy.

use std::fmt;
use std::str::FromStr;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::HeaderValue;
use http::uri::Authority;
use percent_encoding::percent_decode_str;

use crate::Error;

/// A proxy, parsed from `[scheme://][user[:password]@]host[:port]`.
///
/// The scheme is `http` (the default), `https`, `socks5` or `socks5h`. `Debug` hides the login.
#[derive(Clone)]
pub struct Proxy {
    scheme: Scheme,
    host: String,
    port: u16,
    /// A username and a password.
    pub(crate) login: Option<[Vec<u8>; 2]>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Scheme {
    Http,
    Https,
    Socks,
}

impl Proxy {
    /// The host, without brackets.
    pub fn host(&self) -> &str {
        &self.host
    }

    /// The URL's port, or its scheme's default.
    pub fn port(&self) -> u16 {
        self.port
    }

    /// Whether the connection to the proxy itself uses TLS.
    pub fn uses_tls(&self) -> bool {
        self.scheme == Scheme::Https
    }

    /// Whether every connection starts with [`Self::socks_connect`] rather than with HTTP.
    pub fn is_socks(&self) -> bool {
        self.scheme == Scheme::Socks
    }

    /// The value of `Proxy-Authorization`, if the URL has a login.
    pub fn authorization(&self) -> Option<HeaderValue> {
        let encoded = STANDARD.encode(self.login.as_ref()?.join(&b':'));
        let mut value = HeaderValue::try_from(format!("Basic {encoded}")).ok()?;
        value.set_sensitive(true);
        Some(value)
    }
}

impl FromStr for Proxy {
    type Err = Error;

    fn from_str(url: &str) -> Result<Self, Error> {
        let (scheme, rest) = url.trim().split_once("://").unwrap_or(("http", url.trim()));
        let (scheme, default_port) = match scheme.to_ascii_lowercase().as_str() {
            "http" => (Scheme::Http, 80),
            "https" => (Scheme::Https, 443),
            "socks5" | "socks5h" => (Scheme::Socks, 1080),
            _ => return Err(Error::InvalidProxy),
        };
        let (login, rest) = rest.rsplit_once('@').unwrap_or(("", rest));
        let address = rest.split('/').next().unwrap_or_default();
        let authority: Authority = address.parse().map_err(|_| Error::InvalidProxy)?;
        let port = match address.strip_prefix(authority.host()) {
            _ if authority.host().is_empty() => None,
            Some("" | ":") => Some(default_port),
            _ => authority.port_u16(),
        };
        let (username, password) = login.split_once(':').unwrap_or((login, ""));
        let decoded = [username, password].map(|part| percent_decode_str(part).collect());
        Ok(Self {
            scheme,
            host: authority.host().trim_matches(['[', ']']).to_owned(),
            port: port.ok_or(Error::InvalidProxy)?,
            login: (!login.is_empty()).then_some(decoded),
        })
    }
}

impl fmt::Debug for Proxy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Proxy").field(&self.scheme).field(&self.host).field(&self.port).finish()
    }
}
