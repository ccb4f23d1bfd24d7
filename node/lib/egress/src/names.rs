//! Host names (RFC 9525) and name constraints (RFC 5280, 4.2.1.10). The common name is never used.

use std::net::IpAddr;

use rustls::pki_types::ServerName;
use rustls::{CertificateError, Error};
use x509_parser::extensions::GeneralName::{self, DNSName, IPAddress, RFC822Name, URI};

use crate::certificate::{Certificate, elements, malformed, sequence};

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

/// The name constraints of a CA.
#[derive(Default)]
pub(crate) struct Constraints<'a> {
    permitted: Vec<GeneralName<'a>>,
    excluded: Vec<GeneralName<'a>>,
}

impl<'a> Constraints<'a> {
    /// Parses the extension here, because x509-parser drops a malformed list without an error.
    pub(crate) fn of(authority: &Certificate<'a>) -> Result<Option<Self>, Error> {
        let Some(extension) = authority.name_constraints()? else { return Ok(None) };
        let mut constraints = Self::default();
        let lists = sequence(extension.value)?;
        if lists.iter().all(|list| list.data.is_empty()) {
            return Err(malformed(()));
        }
        for list in lists {
            let bases = match list.tag().0 {
                0 => &mut constraints.permitted,
                1 => &mut constraints.excluded,
                _ => return Err(malformed(())),
            };
            for subtree in elements(list.data)? {
                let base =
                    elements(subtree.data)?.into_iter().next().ok_or(()).map_err(malformed)?;
                match GeneralName::try_from(base).map_err(malformed)? {
                    base if is_subtree(&base) => bases.push(base),
                    DNSName(_)
                    | IPAddress(_)
                    | RFC822Name(_)
                    | URI(_)
                    | GeneralName::Invalid(..) => {
                        return Err(malformed(()));
                    }
                    _ if !extension.critical => {}
                    _ => return Err(CertificateError::UnhandledCriticalExtension.into()),
                }
            }
        }
        Ok(Some(constraints))
    }

    pub(crate) fn count(&self) -> usize {
        self.permitted.len() + self.excluded.len()
    }

    pub(crate) fn permit(&self, name: &GeneralName<'_>) -> bool {
        let mut permitted =
            self.permitted.iter().filter_map(|base| is_within(name, base)).peekable();
        let is_excluded = |base: &GeneralName<'_>| match (name, base) {
            // A wildcard outside a subtree can still match the subtree's top.
            (DNSName(pattern), DNSName(base)) if covers(pattern, base) => true,
            _ => is_within(name, base) == Some(true),
        };
        is_comparable(name)
            && (permitted.peek().is_none() || permitted.any(|within| within))
            && !self.excluded.iter().any(is_excluded)
    }
}

/// Whether `base` is well formed and of a supported kind. A malformed one would exclude nothing.
fn is_subtree(base: &GeneralName<'_>) -> bool {
    match base {
        RFC822Name(base) if base.contains('@') => mail_domain(base).is_some(),
        URI(base) if base.parse::<IpAddr>().is_ok() => false,
        DNSName(base) | RFC822Name(base) | URI(base) => {
            base.is_empty() || is_domain(base.strip_prefix('.').unwrap_or(base))
        }
        IPAddress(base) if matches!(base.len(), 8 | 32) => {
            let mut mask = base[base.len() / 2..].iter().skip_while(|byte| **byte == 0xff);
            mask.next().is_none_or(|byte| byte.leading_ones() == byte.count_ones())
                && mask.all(|byte| *byte == 0)
        }
        _ => false,
    }
}

/// A name without a well-formed domain would escape every exclusion.
fn is_comparable(name: &GeneralName<'_>) -> bool {
    match name {
        DNSName(name) => name.is_empty() || is_domain(name),
        RFC822Name(name) => mail_domain(name).is_some(),
        URI(name) => uri_domain(name).is_some(),
        _ => true,
    }
}

fn mail_domain(address: &str) -> Option<&str> {
    let (user, domain) = address.rsplit_once('@')?;
    (!user.is_empty() && is_domain(domain)).then_some(domain)
}

fn uri_domain(uri: &str) -> Option<String> {
    let uri: http::Uri = uri.parse().ok()?;
    let host = uri.scheme().and(uri.host())?;
    let is_address = host.starts_with('[') || host.parse::<IpAddr>().is_ok();
    (is_domain(host) && !is_address).then(|| host.to_owned())
}

fn is_domain(name: &str) -> bool {
    name.split('.').all(|label| !label.is_empty() && label.bytes().all(|b| b.is_ascii_graphic()))
}

/// Whether `name` is in the subtree `base`; `None` if they are of different kinds.
fn is_within(name: &GeneralName<'_>, base: &GeneralName<'_>) -> Option<bool> {
    Some(match (name, base) {
        (DNSName(name), DNSName(base)) => is_in_domain(name, base),
        (IPAddress(own), IPAddress(base)) => {
            let (network, mask) = base.split_at(base.len() / 2);
            let mut bytes = own.iter().zip(network).zip(mask);
            own.len() == network.len() && bytes.all(|((a, b), mask)| (a ^ b) & mask == 0)
        }
        (RFC822Name(name), RFC822Name(base)) if base.contains('@') => {
            name.eq_ignore_ascii_case(base)
        }
        (RFC822Name(name), RFC822Name(base)) => {
            mail_domain(name).is_some_and(|domain| is_in_domain(domain, base))
        }
        (URI(name), URI(base)) => uri_domain(name).is_some_and(|host| is_in_domain(&host, base)),
        _ => return None,
    })
}

/// A `domain` with a leading dot contains only its subdomains, and an empty one contains all names.
fn is_in_domain(name: &str, domain: &str) -> bool {
    let Some((before, end)) = name.split_at_checked(name.len().saturating_sub(domain.len())) else {
        return false;
    };
    let is_whole_label = domain.starts_with('.') || before.is_empty() || before.ends_with('.');
    domain.is_empty() || (is_whole_label && end.eq_ignore_ascii_case(domain))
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
