//! How a client reaches the nodes.

use std::fmt;

use http::HeaderValue;
use hyper_util::client::proxy::matcher::Matcher;

use crate::{Address, Error};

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
    proxy: Proxy,
    pub(crate) http1_only: bool,
}

#[derive(Clone, Default)]
enum Proxy {
    #[default]
    None,
    Url(String),
    Environment,
}

impl ConnectOptions {
    /// Sends every request through the HTTP proxy at `http[s]://[user:password@]host:port`.
    pub fn with_proxy(self, url: impl Into<String>) -> Self {
        Self { proxy: Proxy::Url(url.into()), ..self }
    }

    /// Selects a proxy by `HTTPS_PROXY`, `HTTP_PROXY` and `NO_PROXY`. Loopback
    /// addresses are always reached directly.
    pub fn with_proxy_from_environment(self) -> Self {
        Self { proxy: Proxy::Environment, ..self }
    }

    /// Uses the HTTP API over HTTP/1.1 without trying gRPC first.
    pub fn with_http1_only(self) -> Self {
        Self { http1_only: true, ..self }
    }

    /// The proxy for `address` and its `Proxy-Authorization` value.
    pub(crate) fn proxy_for(
        &self,
        address: &Address,
    ) -> Result<Option<(Address, Option<HeaderValue>)>, Error> {
        let matcher = match &self.proxy {
            Proxy::Url(url) if address.socket().is_none() => Matcher::builder().all(url).build(),
            Proxy::Environment if !address.is_loopback() => {
                from_variables(|name| std::env::var(name).ok())
            }
            _ => return Ok(None),
        };
        // The URL may contain a password, so it is not quoted.
        let invalid = || Error::Config {
            message: "the proxy URL is invalid; use http://host:port or https://host:port".into(),
        };
        match matcher.intercept(&address.origin().parse().map_err(|_| invalid())?) {
            Some(proxy)
                if proxy.uri().scheme_str().is_some_and(|name| name.starts_with("socks")) =>
            {
                let message = "SOCKS proxies are not supported; use an HTTP proxy, or exempt the \
                               address from HTTPS_PROXY and HTTP_PROXY with NO_PROXY";
                Err(Error::Config { message: message.into() })
            }
            Some(proxy) => {
                let url = Address::from_url(&proxy.uri().to_string()).map_err(|_| invalid())?;
                Ok(Some((url, proxy.basic_auth().cloned())))
            }
            None if matches!(self.proxy, Proxy::Url(_)) => Err(invalid()),
            None => Ok(None),
        }
    }
}

/// Reads the variables that Vault's clients read. `ALL_PROXY` is not among them.
fn from_variables(get: impl Fn(&str) -> Option<String>) -> Matcher {
    let either = |name: &str| {
        let upper = get(name).filter(|value| !value.is_empty());
        upper.or_else(|| get(&name.to_lowercase())).unwrap_or_default()
    };
    // In a CGI program, a request header can set `HTTP_PROXY`.
    let http = if get("REQUEST_METHOD").is_some() { String::new() } else { either("HTTP_PROXY") };
    Matcher::builder().http(http).https(either("HTTPS_PROXY")).no(either("NO_PROXY")).build()
}

impl fmt::Debug for Proxy {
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
    fn only_the_variables_of_vaults_clients_select_a_proxy() {
        let is_proxied = |set: &[&str]| {
            let value = |name: &str| {
                String::from(if name == "NO_PROXY" { "a.example" } else { "http://p:1" })
            };
            let matcher = from_variables(|name| set.contains(&name).then(|| value(name)));
            matcher.intercept(&http::Uri::from_static("https://a.example:8200")).is_some()
        };
        assert!(is_proxied(&["HTTPS_PROXY"]) && is_proxied(&["https_proxy"]));
        assert!(!is_proxied(&["ALL_PROXY", "HTTP_PROXY"]));
        assert!(!is_proxied(&["HTTPS_PROXY", "NO_PROXY"]));
    }

    #[test]
    fn a_socks_proxy_is_refused_by_name() {
        let options = ConnectOptions::default().with_proxy("socks5://p:1");
        let error = options.proxy_for(&"a.example".parse::<Address>().unwrap()).unwrap_err();
        assert!(error.to_string().contains("SOCKS"), "{error}");
    }
}
