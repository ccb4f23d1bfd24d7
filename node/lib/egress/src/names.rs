//! Matches host names (RFC 9525). The common name is never used.

use std::net::IpAddr;

use conclave_x509::path::Link;
use rustls::pki_types::ServerName;
use rustls::{CertificateError, Error};

/// Checks that one of the certificate's subject alternative names matches `host`.
pub(crate) fn verify_host(leaf: &Link<'_>, host: &ServerName<'_>) -> Result<(), Error> {
    let addresses = || leaf.ip_addresses().filter_map(address);
    let matches = match host {
        ServerName::DnsName(host) => {
            leaf.dns_names().any(|pattern| covers(pattern, host.as_ref().trim_end_matches('.')))
        }
        ServerName::IpAddress(host) => {
            addresses().any(|one| one == IpAddr::from(*host).to_canonical())
        }
        _ => false,
    };
    if matches {
        return Ok(());
    }
    let names = leaf.dns_names().map(|name| name.escape_default().to_string());
    let presented =
        names.chain(addresses().map(|one| one.to_string())).take(NAMES_SHOWN_MAX).collect();
    Err(CertificateError::NotValidForNameContext { expected: host.to_owned(), presented }.into())
}

/// A wildcard stands for exactly one label, the first.
fn covers(pattern: &str, host: &str) -> bool {
    match (pattern.strip_prefix("*."), host.split_once('.')) {
        (Some(domain), Some((label, rest))) => {
            !label.is_empty() && rest.eq_ignore_ascii_case(domain)
        }
        _ => pattern.eq_ignore_ascii_case(host),
    }
}

/// An IPv4 address in IPv6 form is not accepted, because it would escape IPv4 name constraints.
fn address(bytes: &[u8]) -> Option<IpAddr> {
    let v6 = || <[u8; 16]>::try_from(bytes).ok().map(IpAddr::from);
    let v4 = <[u8; 4]>::try_from(bytes).ok().map(IpAddr::from);
    v4.or_else(|| v6().filter(|address| address.to_canonical() == *address))
}

const NAMES_SHOWN_MAX: usize = 10;
