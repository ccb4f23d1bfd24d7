//! What an announcement reveals about where the members are, without DNS.
//!
//! The sender's IP address is that of its connection. It also lists the members that it reaches.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use conclave_proto::v1;

/// A node's announcement of its addresses.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Announcement {
    /// The sender and its addresses.
    pub request: v1::AnnounceRequest,
    /// The members that the sender reaches. The transport adds their IP addresses.
    pub reached: Vec<u64>,
}

impl From<v1::AnnounceRequest> for Announcement {
    fn from(request: v1::AnnounceRequest) -> Self {
        Self { request, reached: Vec::new() }
    }
}

/// The addresses that came with a member's announcement. They are hints: only a member's key shows
/// that it is there.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Sighting {
    /// The sender's ID.
    pub from: u64,
    /// The sender's IP address, with the port that it announced.
    pub address: Option<SocketAddr>,
    /// The members that the sender reaches, and where. `None` if it is too old to list them.
    pub reached: Option<BTreeMap<u64, SocketAddr>>,
}

impl Sighting {
    pub(crate) fn of(
        request: &v1::AnnounceRequest,
        reached: Option<BTreeMap<u64, SocketAddr>>,
        mut remote: SocketAddr,
    ) -> Self {
        let v1::AnnounceRequest { from, cluster_addr, .. } = request;
        let port = cluster_addr.rsplit_once(':').and_then(|(_, port)| port.parse().ok());
        // A dual-stack listener reports an IPv4 client as an IPv6 address.
        remote.set_ip(remote.ip().to_canonical());
        Self { from: *from, address: port.map(|port| SocketAddr::new(remote.ip(), port)), reached }
    }
}
