//! The details of a request that engines can read: some headers, and the client's certificates.

use std::net::IpAddr;
use std::sync::Arc;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use http::{HeaderMap, HeaderName, HeaderValue};

use crate::core::{Client, Networks};
use crate::error::ApiError;
use crate::path::percent_decode;

/// The header in which TLS-terminating proxies forward the client's certificate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CertificateHeader {
    /// The header's name.
    pub name: HeaderName,
    /// The proxies. The header of any other peer is ignored.
    pub proxies: Networks,
}

/// The source of a connection's client certificates, attached to each request as an extension.
#[derive(Clone)]
pub(crate) enum Certificates {
    Handshake(Arc<[Vec<u8>]>),
    Header(HeaderName),
}

impl Certificates {
    /// A proxy's own certificate is never used, or its anonymous clients could log in with it.
    pub(crate) fn of(
        chain: Vec<Vec<u8>>,
        source: IpAddr,
        header: Option<&CertificateHeader>,
    ) -> Option<Self> {
        match header.filter(|header| header.proxies.contain(source)) {
            Some(header) => Some(Self::Header(header.name.clone())),
            None => (!chain.is_empty()).then(|| Self::Handshake(chain.into())),
        }
    }

    fn chain(&self, headers: &HeaderMap) -> Result<Vec<Vec<u8>>, ApiError> {
        let name = match self {
            Self::Handshake(chain) => return Ok(chain.to_vec()),
            Self::Header(name) => name,
        };
        let chain = match Vec::from_iter(headers.get_all(name))[..] {
            [] => Some(Vec::new()),
            [value] => decode(value),
            // One of several values may have been forged by the client.
            _ => None,
        };
        chain.ok_or_else(|| {
            ApiError::invalid(format!(
                "the header {name} must occur once and hold a PEM or base64 certificate"
            ))
        })
    }
}

/// Collects the headers and certificates that engines can read.
pub(crate) fn details(
    path: &str,
    headers: &HeaderMap,
    certificates: Option<&Certificates>,
) -> Result<Client, ApiError> {
    let sent = Client::HEADERS.iter().filter_map(|name| {
        let value = headers.get(*name)?.to_str().ok()?;
        (value != "application/json").then(|| ((*name).to_owned(), value.to_owned()))
    });
    let certificates = chain(path, headers, certificates)?;
    Ok(Client { headers: sent.collect(), is_head: false, certificates })
}

/// The client's certificates, if the path may be that of a login or a token renewal.
pub(crate) fn chain(
    path: &str,
    headers: &HeaderMap,
    certificates: Option<&Certificates>,
) -> Result<Vec<Vec<u8>>, ApiError> {
    match certificates {
        Some(certificates) if path.contains("auth/") => certificates.chain(headers),
        _ => Ok(Vec::new()),
    }
}

/// Accepts what common proxies send: URL-encoded PEM, base64 of DER or PEM, and RFC 9440.
fn decode(value: &HeaderValue) -> Option<Vec<Vec<u8>>> {
    // Apache sends this for a client without a certificate.
    if value == "(null)" {
        return Some(Vec::new());
    }
    match &base64_blocks(&percent_decode(value.to_str().ok()?).ok()?)?[..] {
        [pem] if pem.starts_with(b"-----") => base64_blocks(std::str::from_utf8(pem).ok()?),
        chain => Some(chain.to_vec()),
    }
}

fn base64_blocks(text: &str) -> Option<Vec<Vec<u8>>> {
    text.split(['-', ',', ':'])
        .map(|block| block.split_whitespace().collect::<String>())
        .filter(|block| !(block.is_empty() || block.ends_with("CERTIFICATE")))
        .map(|block| BASE64_STANDARD.decode(block).ok())
        .collect()
}
