//! What an announcement reveals about where the members are, without DNS.
//!
//! The sender's IP address is that of its connection. The members that it reaches are listed in
//! the request's metadata, which older nodes ignore and do not send.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use conclave_proto::v1;
use tonic::Request;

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
    pub(crate) fn of(request: &Request<v1::AnnounceRequest>, mut remote: SocketAddr) -> Self {
        let v1::AnnounceRequest { from, cluster_addr, .. } = request.get_ref();
        let port = cluster_addr.rsplit_once(':').and_then(|(_, port)| port.parse().ok());
        // A dual-stack listener reports an IPv4 client as an IPv6 address.
        remote.set_ip(remote.ip().to_canonical());
        let entry = |text: &str| {
            let (node_id, address) = text.split_once('=')?;
            Some((node_id.parse().ok()?, address.parse().ok()?))
        };
        let list = request.metadata().get(REACHED_KEY).and_then(|value| value.to_str().ok());
        Self {
            from: *from,
            address: port.map(|port| SocketAddr::new(remote.ip(), port)),
            reached: list.map(|list| list.split(',').take(REACHED_MAX).filter_map(entry).collect()),
        }
    }
}

/// Adds the members that this node reaches to its announcement.
pub(crate) fn with_reached(
    announcement: v1::AnnounceRequest,
    reached: impl Iterator<Item = (u64, SocketAddr)>,
) -> Request<v1::AnnounceRequest> {
    let entries = reached.take(REACHED_MAX).map(|(node_id, at)| format!("{node_id}={at}"));
    let mut request = Request::new(announcement);
    if let Ok(list) = entries.collect::<Vec<_>>().join(",").parse() {
        request.metadata_mut().insert(REACHED_KEY, list);
    }
    request
}

/// Its value is a list such as `1=10.0.0.1:8201,7=10.0.0.2:8201`.
const REACHED_KEY: &str = "conclave-reached";
/// Keeps the list below the listener's limit on headers.
const REACHED_MAX: usize = 128;
