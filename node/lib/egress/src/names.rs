//! Matches host names (RFC 9525). The common name is never used.

use std::net::IpAddr;

use rustls::pki_types::ServerName;
use rustls::{CertificateError, Error};
use x509_parser::extensions::GeneralName::{self, DNSName, IPAddress};

use crate::certificate::Certificate;

/// Checks that one of the certificate's subject alternative names matches `host`.
pub(crate) fn verify_host(leaf: &Certificate<'_>, host: &ServerName<'_>) -> Result<(), Error> {
    let names = leaf.alt_names()?;
    let matches = |name: &GeneralName<'_>| match (name, host) {
        (DNSName(pattern), ServerName::DnsName(host)) => {
            covers(pattern, host.as_ref().trim_end_matches('.'))
        }
        (IPAddress(bytes), ServerName::IpAddress(host)) => {
            address(bytes) == Some(IpAddr::from(*host).to_canonical())
        }
        _ => false,
    };
    if names.iter().any(matches) {
        return Ok(());
    }
    let text = |name: &GeneralName<'_>| match name {
        DNSName(name) => Some(name.escape_default().to_string()),
        IPAddress(bytes) => Some(address(bytes)?.to_string()),
        _ => None,
    };
    let presented = names.iter().filter_map(text).take(NAMES_SHOWN_MAX).collect();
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
