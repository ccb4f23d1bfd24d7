//! Selects a proxy by `HTTP_PROXY`, `HTTPS_PROXY` and `NO_PROXY`.

use std::net::IpAddr;

use ipnet::IpNet;

use crate::{Error, Proxy};

/// Which proxy a connection goes through. The default has none.
///
/// `NO_PROXY` is a comma-separated list, in any case:
///
/// | Entry | Matches |
/// |---|---|
/// | `corp.test` | that name and its subdomains |
/// | `.corp.test`, `*.corp.test` | only its subdomains |
/// | `10.1.2.3`, `10.0.0.0/8` | hosts that are written as such an address |
/// | `corp.test:8200`, `[fd00::1]:8200` | only on that port |
/// | `*` | every host |
///
/// A proxy's loopback is not this machine's, so `localhost` and loopback addresses always match.
#[derive(Debug, Clone, Default)]
pub struct ProxyRules {
    http: Option<Result<Proxy, Error>>,
    https: Option<Result<Proxy, Error>>,
    /// In lower case.
    no_proxy: String,
}

impl ProxyRules {
    /// Reads the variables with `get`. Each name is tried in upper case, then in lower case.
    ///
    /// `fallback` names a variable, such as `ALL_PROXY`, for a scheme whose own is unset.
    pub fn from_variables(get: impl Fn(&str) -> Option<String>, fallback: Option<&str>) -> Self {
        let set = |name: &str| get(name).filter(|value| !value.trim().is_empty());
        let either = |name: &str| set(name).or_else(|| set(&name.to_ascii_lowercase()));
        let proxy = |name| either(name).or_else(|| either(fallback?)).map(|url| url.parse());
        Self {
            // In a CGI program, a request header can set `HTTP_PROXY`.
            http: proxy("HTTP_PROXY").filter(|_| set("REQUEST_METHOD").is_none()),
            https: proxy("HTTPS_PROXY"),
            no_proxy: either("NO_PROXY").unwrap_or_default().to_ascii_lowercase(),
        }
    }

    /// The proxy for a request to `host`, which has no brackets.
    ///
    /// # Errors
    /// [`Error::InvalidProxy`] if the variable that applies is malformed.
    pub fn select(&self, is_https: bool, host: &str, port: u16) -> Result<Option<&Proxy>, Error> {
        let host = host.to_ascii_lowercase();
        let address = host.parse::<IpAddr>().ok().map(|address| address.to_canonical());
        let is_local = host == "localhost" || address.is_some_and(|address| address.is_loopback());
        let mut entries = self.no_proxy.split(',');
        if is_local || entries.any(|entry| exempts(entry.trim(), &host, address, port)) {
            return Ok(None);
        }
        let proxy = if is_https { &self.https } else { &self.http };
        proxy.as_ref().map(|parsed| parsed.as_ref().map_err(Error::clone)).transpose()
    }
}

fn exempts(entry: &str, host: &str, address: Option<IpAddr>, port: u16) -> bool {
    if entry == "*" {
        return true;
    }
    if let Ok(network) = entry.parse::<IpNet>() {
        return address.is_some_and(|address| network.contains(&address));
    }
    let pattern = match entry.rsplit_once(':') {
        Some((pattern, only)) if pattern.ends_with(']') || !pattern.contains(':') => {
            if !only.is_empty() && only.parse() != Ok(port) {
                return false;
            }
            pattern
        }
        _ => entry,
    };
    if let Some(address) = address {
        let listed = pattern.trim_matches(['[', ']']).parse::<IpAddr>();
        return listed.is_ok_and(|listed| listed.to_canonical() == address);
    }
    let subdomains = pattern.strip_prefix("*.").or_else(|| pattern.strip_prefix('.'));
    match host.strip_suffix(subdomains.unwrap_or(pattern)) {
        Some("") => subdomains.is_none(),
        Some(before) => before.ends_with('.') && !pattern.is_empty(),
        None => false,
    }
}
