//! Determines the client address from `X-Forwarded-For`.
//!
//! Each proxy appends the address of its own client. The list is therefore read from the end,
//! because the client can forge the earlier entries.

use std::net::{IpAddr, SocketAddr};

use http::HeaderMap;

use crate::core::Networks;
use crate::error::ApiError;

/// The proxies that a listener trusts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Proxies {
    /// The proxies' source networks.
    pub networks: Networks,
    /// The number of trailing addresses that belong to further proxies.
    pub hop_skips: usize,
    /// Whether the header from an untrusted source is rejected instead of ignored.
    pub refuses_others: bool,
    /// Whether a request without the header is rejected.
    pub requires_header: bool,
}

impl Proxies {
    /// The client address of a request whose connection comes from `source`.
    pub(crate) fn client_address(
        &self,
        source: IpAddr,
        headers: &HeaderMap,
    ) -> Result<IpAddr, ApiError> {
        if !headers.contains_key(FORWARDED_FOR) {
            return if self.requires_header { Err(ApiError::invalid(MISSING)) } else { Ok(source) };
        }
        if !self.networks.contain(source) {
            return if self.refuses_others {
                Err(ApiError::invalid(UNTRUSTED))
            } else {
                Ok(source)
            };
        }
        let lines = headers.get_all(FORWARDED_FOR).iter().rev();
        let mut hops = lines.flat_map(|line| line.as_bytes().rsplit(|byte| *byte == b','));
        hops.nth(self.hop_skips).and_then(address).ok_or_else(|| ApiError::invalid(MALFORMED))
    }
}

/// Parses one entry. Some proxies include the port.
fn address(hop: &[u8]) -> Option<IpAddr> {
    let text = std::str::from_utf8(hop).ok()?.trim();
    let address = text.parse().or_else(|_| text.parse().map(|socket: SocketAddr| socket.ip()));
    address.ok().map(|address| address.to_canonical())
}

const FORWARDED_FOR: &str = "x-forwarded-for";
const MISSING: &str = "missing x-forwarded-for header; connect through the proxy";
const UNTRUSTED: &str =
    "client address not authorized for x-forwarded-for; connect through the proxy";
const MALFORMED: &str = "malformed x-forwarded-for header: no client address at the expected \
                         position; check the proxy and x_forwarded_for_hop_skips";
