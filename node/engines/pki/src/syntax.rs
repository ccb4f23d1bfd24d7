//! The syntax of host names, email addresses and URIs.

use std::borrow::Cow;
use std::net::Ipv6Addr;

/// Converts an internationalized host name, alone or in an email address, to Punycode. Any other
/// text is returned as it is.
pub(crate) fn to_ascii(name: &str) -> Cow<'_, str> {
    let (local, host) = name.split_at(name.rfind('@').map_or(0, |at| at + 1));
    // The URL parser would decode percent escapes.
    match (!host.is_ascii() && !host.contains('%')).then(|| url::Host::parse(host)) {
        Some(Ok(url::Host::Domain(converted))) => format!("{local}{converted}").into(),
        _ => name.into(),
    }
}

/// Whether [`to_ascii`] would drop `character`, or turn it into plain ASCII, as it does `＊`.
pub(crate) fn imitates_ascii(character: char) -> bool {
    if character.is_ascii() {
        return false;
    }
    let label = format!("a{character}a");
    let converted = to_ascii(&label);
    let is_plain = !converted.starts_with("xn--") || converted.contains(['*', '.', ',']);
    converted.is_ascii() && is_plain
}

/// RFC 1123 syntax, with an optional final dot and a wildcard in the first label.
pub(crate) fn is_host_name(name: &str) -> bool {
    let has_plain_ends = |label: &str| label.trim_matches('-') == label;
    is_dns_name(name) && !name.contains('_') && name.split('.').all(has_plain_ends)
}

/// Like [`is_host_name`], but underscores and hyphens may be anywhere.
pub(crate) fn is_dns_name(name: &str) -> bool {
    let name = name.strip_suffix('.').unwrap_or(name);
    let is_label = |(index, label): (usize, &str)| {
        let is_allowed = |c: char| c.is_ascii_alphanumeric() || "-_".contains(c);
        (1..=63).contains(&label.len())
            && label.chars().all(|c| is_allowed(c) || c == '*' && index == 0)
    };
    name.len() <= 253 && name != "*" && name.split('.').enumerate().all(is_label)
}

pub(crate) fn is_email(name: &str) -> bool {
    name.split_once('@').is_some_and(|(local, host)| {
        is_graphic(local) && !local.contains([':', '<', '>']) && is_dns_name(host)
    })
}

pub(crate) fn is_graphic(name: &str) -> bool {
    !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_graphic())
}

/// A URI as a certificate holds it, unless it is malformed.
///
/// Spaces and characters outside ASCII are percent-encoded. A URI without a path, such as a URN,
/// keeps its spaces, because OPC UA servers compare it with their own name byte by byte.
pub(crate) fn uri(text: &str) -> Option<String> {
    let rest = match split_scheme(text) {
        Some((scheme, _)) if !is_scheme(scheme) => return None,
        Some((_, rest)) if !rest.starts_with('/') => {
            return Some(Vec::from_iter(text.split(' ').map(escape)).join(" "));
        }
        Some((_, rest)) => rest,
        None => text,
    };
    let authority = rest.strip_prefix("//").and_then(|rest| rest.split(['/', '?', '#']).next());
    let is_escape = |after: &str| after.get(..2).is_some_and(|digits| hex::decode(digits).is_ok());
    let is_valid = !text.is_empty()
        && authority.is_none_or(is_authority)
        && rest.split('?').next()?.split('%').skip(1).all(is_escape);
    is_valid.then(|| escape(text))
}

/// Returns `None` for a relative URI.
pub(crate) fn split_scheme(uri: &str) -> Option<(&str, &str)> {
    uri.split_once(':').filter(|(scheme, _)| !scheme.contains(['/', '?', '#']))
}

/// Percent-encodes everything but visible ASCII characters.
pub(crate) fn escape(text: &str) -> String {
    text.bytes().fold(String::with_capacity(text.len()), |mut escaped, byte| {
        if byte.is_ascii_graphic() {
            escaped.push(byte.into());
        } else {
            escaped.extend(["%", &hex::encode_upper([byte])]);
        }
        escaped
    })
}

fn is_scheme(scheme: &str) -> bool {
    scheme.starts_with(|c: char| c.is_ascii_alphabetic())
        && scheme.chars().all(|c| c.is_ascii_alphanumeric() || "+-.".contains(c))
}

/// RFC 3986, section 3.2.
fn is_authority(authority: &str) -> bool {
    let address = authority.rsplit('@').next().unwrap_or_default();
    let (host, port) = match address.rsplit_once(':') {
        Some((host, port)) if !address.ends_with(']') => (host, port),
        _ => (address, ""),
    };
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || "-_~!$&'()*+,;=".contains(c);
    let is_label = |label: &str| !label.is_empty() && label.chars().all(is_allowed);
    let is_host = match host.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')) {
        Some(address) => address.parse::<Ipv6Addr>().is_ok(),
        None => host.is_empty() || host.split('.').all(is_label),
    };
    is_host && port.bytes().all(|byte| byte.is_ascii_digit())
}
