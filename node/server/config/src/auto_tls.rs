//! `tls_auto` and its related listener keys. A node has one such certificate, for all listeners.

use std::time::Duration;

use conclave_tls::{AutoTls, canonical_domain, canonical_host};

use crate::section::Section;
use crate::{ApiAddr, ConfigError, Listener};

/// Adds the keys of the listener at `index` to `auto`.
pub(crate) fn read(
    section: &mut Section,
    (index, listener): (usize, &Listener),
    auto: &mut Option<AutoTls>,
    warnings: &mut Vec<String>,
) -> Result<(), ConfigError> {
    if section.boolean(ENABLE)? != Some(true) {
        for key in [NAMES, DOMAINS, TTL] {
            section.ignore(key, Some("`tls_auto` is not set"), warnings);
        }
        return Ok(());
    }
    if listener.plain {
        return Err(section.unsupported(ENABLE, "this listener does not use TLS"));
    }
    if listener.tls_files.is_some() {
        return Err(section.unsupported(ENABLE, "`tls_cert_file` is set too; keep one of them"));
    }
    let auto = auto.get_or_insert_default();
    for name in section.items(NAMES)? {
        let expected = "host names or IP addresses, without a scheme, port or wildcard";
        auto.names.push(canonical_host(&name).ok_or_else(|| section.invalid(NAMES, expected))?);
    }
    for domain in section.items(DOMAINS)? {
        let invalid = || section.invalid(DOMAINS, "domains such as \"example.com\"");
        auto.domains.push(canonical_domain(&domain).ok_or_else(invalid)?);
    }
    match section.duration(TTL)? {
        Some(ttl) if !(TTL_MIN..=TTL_MAX).contains(&ttl) => {
            return Err(section.invalid(TTL, "a duration from \"1m\" to \"800d\""));
        }
        Some(ttl) if ttl != auto.ttl && !auto.listeners.is_empty() => {
            return Err(section.invalid(TTL, "the same as in the first listener with `tls_auto`"));
        }
        ttl => auto.ttl = ttl.unwrap_or(auto.ttl),
    }
    auto.listeners.push(index);
    Ok(())
}

/// Adds the advertised host and the loopback names.
pub(crate) fn with_own_names(
    mut auto: AutoTls,
    root: &Section,
    api_addr: &ApiAddr,
) -> Result<AutoTls, ConfigError> {
    let host = canonical_host(api_addr.address().host())
        .ok_or_else(|| root.invalid("api_addr", "a URL whose host is valid in a certificate"))?;
    let given = std::mem::replace(&mut auto.names, vec![host]);
    for name in given.into_iter().chain(["localhost", "127.0.0.1", "::1"].map(str::to_owned)) {
        if !auto.names.contains(&name) {
            auto.names.push(name);
        }
    }
    Ok(auto)
}

const ENABLE: &str = "tls_auto";
const NAMES: &str = "tls_auto_names";
const DOMAINS: &str = "tls_auto_domains";
const TTL: &str = "tls_auto_ttl";
const TTL_MIN: Duration = Duration::from_secs(60);
/// Apple's systems reject a server certificate that is valid for more than 825 days.
const TTL_MAX: Duration = Duration::from_secs(800 * 24 * 3600);
