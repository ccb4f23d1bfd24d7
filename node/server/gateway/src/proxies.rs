//! Who asks, where a proxy stands between: `X-Forwarded-For`.
//!
//! Each proxy appends the address that it was asked from. So the list is read from its end: whatever
//! stands before that is the caller's own word.

use std::net::{IpAddr, SocketAddr};

use conclave_core::Networks;
use http::HeaderMap;

use crate::error::Refusal;

/// The proxies that a listener believes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Proxies {
    /// Where they connect from.
    pub networks: Networks,
    /// How many addresses at the end of the list are those of further proxies.
    pub hop_skips: usize,
    /// Whether the header of anybody else is refused, rather than ignored.
    pub refuses_others: bool,
    /// Whether a request without the header is refused.
    pub requires_header: bool,
}

impl Proxies {
    /// The caller of a request that came over a connection from `source`.
    pub(crate) fn caller(&self, source: IpAddr, headers: &HeaderMap) -> Result<IpAddr, Refusal> {
        if !headers.contains_key(FORWARDED_FOR) {
            return if self.requires_header { Err(Refusal::invalid(MISSING)) } else { Ok(source) };
        }
        if !self.networks.contain(source) {
            return if self.refuses_others { Err(Refusal::invalid(NO_PROXY)) } else { Ok(source) };
        }
        let lines = headers.get_all(FORWARDED_FOR).iter().rev();
        let mut hops = lines.flat_map(|line| line.as_bytes().rsplit(|byte| *byte == b','));
        hops.nth(self.hop_skips).and_then(address).ok_or_else(|| Refusal::invalid(MALFORMED))
    }
}

/// Some proxies name the port as well.
fn address(hop: &[u8]) -> Option<IpAddr> {
    let text = std::str::from_utf8(hop).ok()?.trim();
    let address = text.parse().or_else(|_| text.parse().map(|socket: SocketAddr| socket.ip()));
    address.ok().map(|address| address.to_canonical())
}

const FORWARDED_FOR: &str = "x-forwarded-for";
const MISSING: &str = "missing x-forwarded-for header; connect through the proxy";
const NO_PROXY: &str =
    "client address not authorized for x-forwarded-for; connect through the proxy";
const MALFORMED: &str = "malformed x-forwarded-for header: no client address at the expected \
                         position; check the proxy and x_forwarded_for_hop_skips";
