//! Trusted proxies and custom response headers, with Vault's names and defaults.

use std::net::SocketAddr;
use std::ops::RangeInclusive;

use conclave_gateway::{CertificateHeader, Proxies, ResponseHeaders};
use conclave_mount::Networks;
use http::{HeaderName, HeaderValue};

use crate::section::Section;
use crate::{ConfigError, Listener, NodeName};

/// Reads a listener's `x_forwarded_for_*` keys. Returns `None` if no proxy address is listed.
pub(crate) fn read_proxies(section: &mut Section) -> Result<Option<Proxies>, ConfigError> {
    let networks = read_networks(section, PROXY_ADDRESSES)?;
    let hop_skips = section.integer("x_forwarded_for_hop_skips", 0..=HOP_SKIPS_MAX)?;
    let proxies = Proxies {
        networks: networks.clone().unwrap_or_default(),
        hop_skips: usize::try_from(hop_skips.unwrap_or(0)).expect("the bound is small"),
        refuses_others: section.boolean("x_forwarded_for_reject_not_authorized")?.unwrap_or(true),
        requires_header: section.boolean("x_forwarded_for_reject_not_present")?.unwrap_or(true),
    };
    Ok(networks.map(|_| proxies))
}

/// `x_forwarded_for_client_cert_header` of a listener.
pub(crate) fn read_certificate_header(
    section: &mut Section,
    proxies: Option<&Proxies>,
    warnings: &mut Vec<String>,
) -> Result<Option<CertificateHeader>, ConfigError> {
    const KEY: &str = "x_forwarded_for_client_cert_header";
    let Some(name) = section.string(KEY)? else { return Ok(None) };
    let name = HeaderName::try_from(name).map_err(|_| section.invalid(KEY, "a header name"))?;
    if proxies.is_none() {
        let key = section.key(KEY);
        warnings.push(format!("`{key}` has no effect: `{PROXY_ADDRESSES}` is not set"));
    }
    Ok(proxies.map(|proxies| CertificateHeader { name, proxies: proxies.networks.clone() }))
}

/// Addresses and CIDR blocks; `None` if there are none. A port after an address is ignored.
pub(crate) fn read_networks(
    section: &mut Section,
    key: &str,
) -> Result<Option<Networks>, ConfigError> {
    let without_port =
        |text: String| text.parse::<SocketAddr>().map_or(text, |socket| socket.ip().to_string());
    let texts: Vec<_> = section.items(key)?.into_iter().map(without_port).collect();
    let networks = Networks::parse(&texts)
        .map_err(|_| section.invalid(key, "IP addresses or CIDR blocks, such as 10.1.0.0/16"))?;
    Ok((!texts.is_empty()).then_some(networks))
}

/// `custom_response_headers` of a listener.
pub(crate) fn read_custom(section: &mut Section) -> Result<ResponseHeaders, ConfigError> {
    let mut headers = ResponseHeaders::default();
    for (label, mut block) in section.labelled("custom_response_headers")? {
        let codes = codes(&label).ok_or_else(|| block.unsupported("", NO_CODES))?;
        for key in block.keys() {
            let name = HeaderName::try_from(&key).ok().filter(|name| !is_reserved(name.as_str()));
            let name = name.ok_or_else(|| block.unsupported(&key, NO_NAME))?;
            let value = HeaderValue::try_from(block.strings(&key)?.join("; "));
            let value =
                value.map_err(|_| block.invalid(&key, "strings of printable characters"))?;
            headers.add(codes.clone(), name, value);
        }
    }
    Ok(headers)
}

/// `enable_response_header_*`: adds the host or node name to every response.
pub(crate) fn read_names(
    root: &mut Section,
    node: &NodeName,
    listeners: &mut [Listener],
) -> Result<(), ConfigError> {
    let machine = rustix::system::uname();
    for (key, name, value) in [
        ("enable_response_header_hostname", "x-vault-hostname", machine.nodename().to_bytes()),
        ("enable_response_header_raft_node_id", "x-vault-raft-node-id", node.as_str().as_bytes()),
    ] {
        if !root.boolean(key)?.unwrap_or(false) {
            continue;
        }
        let value = HeaderValue::from_bytes(value)
            .map_err(|_| root.unsupported(key, "the name is not a valid header value"))?;
        for listener in &mut *listeners {
            listener.headers.add(EVERY_CODE, HeaderName::from_static(name), value.clone());
        }
    }
    Ok(())
}

/// `report_enterprise`: every listener reports the version with the suffix `+ent`.
pub(crate) fn read_edition(
    root: &mut Section,
    listeners: &mut [Listener],
) -> Result<(), ConfigError> {
    if root.boolean("report_enterprise")?.unwrap_or(false) {
        listeners.iter_mut().for_each(|listener| listener.headers.report_enterprise());
    }
    Ok(())
}

/// Parses a status code label: `default`, `4xx` or `404`.
fn codes(label: &str) -> Option<RangeInclusive<u16>> {
    if label == "default" {
        return Some(EVERY_CODE);
    }
    let with = |digits| label.replace("xx", digits).parse().ok().filter(|c| EVERY_CODE.contains(c));
    Some(with("00")?..=with("99")?)
}

/// Headers that frame a message, or that clients trust the server to set.
fn is_reserved(name: &str) -> bool {
    FRAMING.contains(&name) || name.starts_with("x-vault-") || name.starts_with("x-conclave-")
}

const FRAMING: [&str; 5] =
    ["connection", "content-encoding", "content-length", "transfer-encoding", "upgrade"];
const EVERY_CODE: RangeInclusive<u16> = 100..=599;
const HOP_SKIPS_MAX: u64 = 64;
const PROXY_ADDRESSES: &str = "x_forwarded_for_authorized_addrs";
const NO_CODES: &str =
    "the label must be \"default\", a status class such as \"4xx\" or a status code";
const NO_NAME: &str = "the header name is invalid or reserved for the server";
