//! Finds settings with which a node starts, but clients cannot reach it.

use std::net::ToSocketAddrs as _;

use crate::config::{Address, NodeConfig};
use crate::node::offline::OfflineNode;
use crate::tls::{CertificateInfo, api_ca_file};

/// Why `api_addr` may not work. These are no errors, because a proxy or the clients' own DNS may
/// make it work. **It blocks while it resolves the name.**
#[must_use]
pub fn address_warnings(config: &NodeConfig) -> Vec<String> {
    route_warning(config).into_iter().chain(ca_warning(config)).collect()
}

fn route_warning(config: &NodeConfig) -> Option<String> {
    let host = config.api_addr.address().host();
    let listeners = config.listeners.iter().filter(|it| it.socket.is_none() && !it.metrics_only);
    let mut bound = listeners.map(|listener| &listener.address).peekable();
    let first = *bound.peek()?;
    let Ok(resolved) = (host, 0).to_socket_addrs().map(Vec::from_iter) else {
        return Some(format!(
            "{host} (`api_addr`) does not resolve on this machine; check its spelling and DNS record"
        ));
    };
    let may_receive = |bound: &Address| {
        bound.is_unspecified()
            || bound.host() == host
            || resolved.iter().any(|it| it.ip().is_loopback() == bound.is_loopback())
    };
    (!bound.any(may_receive)).then(|| {
        format!(
            "the node listens on {first}, so clients and other nodes can reach it at {host} \
             (`api_addr`) only through a proxy"
        )
    })
}

fn ca_warning(config: &NodeConfig) -> Option<String> {
    // Any other node's CA is temporary.
    let is_member = OfflineNode::is_member(&config.storage.path).ok()?;
    let names = &config.auto_tls.as_ref().filter(|_| is_member)?.names;
    let pem = std::fs::read(api_ca_file(&config.storage.path)).ok()?;
    let ca = CertificateInfo::from_pem(&pem).ok()?;
    let name = names.iter().find(|name| !ca.permits(name))?;
    Some(format!(
        "the cluster's CA may not sign for {name}, so clients will reject that name; use an IP \
         address, or replace the CA with `sys/rotate/tls-ca`"
    ))
}
