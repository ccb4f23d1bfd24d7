//! How a client reaches the nodes.

use std::fmt;

use conclave_egress::{Proxy, ProxyRules};

use crate::{Address, Error, LastWrite, ReadLevel, SeenEpoch};

/// Transport settings for [`Client::connect_with`](crate::Client::connect_with).
///
/// By default the client connects directly and uses gRPC. It switches to HTTP/1.1 for any address
/// where gRPC does not get through, such as a reverse proxy.
///
/// ```
/// let options = conclave_sdk::ConnectOptions::default().with_proxy("http://proxy.internal:3128");
/// ```
#[derive(Debug, Clone, Default)]
pub struct ConnectOptions {
    proxy: ProxySetting,
    pub(crate) http1_only: bool,
    pub(crate) closes_connections: bool,
    pub(crate) read_level: ReadLevel,
    pub(crate) last_write: Option<LastWrite>,
    pub(crate) seen_epoch: Option<SeenEpoch>,
    #[cfg(test)]
    pub(crate) resolver: Option<conclave_resolver::Resolver>,
}

#[derive(Clone, Default)]
enum ProxySetting {
    #[default]
    None,
    Url(String),
    Environment,
}

impl ConnectOptions {
    /// Sends every request through the proxy at `scheme://[user:password@]host:port`. The scheme is
    /// `http`, `https` or `socks5`.
    pub fn with_proxy(self, url: impl Into<String>) -> Self {
        Self { proxy: ProxySetting::Url(url.into()), ..self }
    }

    /// Selects a proxy by `HTTPS_PROXY`, `HTTP_PROXY` and `NO_PROXY`. Loopback
    /// addresses are always reached directly.
    pub fn with_proxy_from_environment(self) -> Self {
        Self { proxy: ProxySetting::Environment, ..self }
    }

    /// Uses the HTTP API over HTTP/1.1 without trying gRPC first.
    pub fn with_http1_only(self) -> Self {
        Self { http1_only: true, ..self }
    }

    /// Opens a connection for each request. This implies [`Self::with_http1_only`].
    pub fn without_keep_alive(self) -> Self {
        Self { http1_only: true, closes_connections: true, ..self }
    }

    /// Sets the client's read level; see [`Client::with_read_level`](crate::Client::with_read_level).
    pub fn with_read_level(self, read_level: ReadLevel) -> Self {
        Self { read_level, ..self }
    }

    /// Makes the client track its writes in `last_write`. Clients of one cluster that share it read
    /// each other's writes.
    pub fn with_last_write(self, last_write: LastWrite) -> Self {
        Self { last_write: Some(last_write), ..self }
    }

    /// Makes the client track the cluster's epoch in `seen_epoch`, which other clients of the same
    /// cluster may share.
    pub fn with_seen_epoch(self, seen_epoch: SeenEpoch) -> Self {
        Self { seen_epoch: Some(seen_epoch), ..self }
    }

    pub(crate) fn proxy_for(&self, address: &Address) -> Result<Option<Proxy>, Error> {
        let selected = match &self.proxy {
            _ if address.socket().is_some() => Ok(None),
            ProxySetting::None => Ok(None),
            ProxySetting::Url(url) => url.parse().map(Some),
            // Vault's clients do not read `ALL_PROXY`.
            ProxySetting::Environment => {
                ProxyRules::from_variables(|name| std::env::var(name).ok(), None)
                    .select(!address.is_plain(), address.host(), address.port())
                    .map(|proxy| proxy.cloned())
            }
        };
        selected.map_err(|error| Error::Config { message: error.to_string() })
    }
}

impl fmt::Debug for ProxySetting {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::None => "None",
            Self::Url(_) => "Url(hidden)",
            Self::Environment => "Environment",
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_invalid_proxy_is_refused_without_its_password() {
        let options = ConnectOptions::default().with_proxy("socks4://user:canary@p:1");
        let error = options.proxy_for(&"a.example".parse::<Address>().unwrap()).unwrap_err();
        assert!(error.to_string().contains("socks5://"), "{error}");
        assert!(!format!("{error} {options:?}").contains("canary"));
    }
}
