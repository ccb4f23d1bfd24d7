//! Checks whether peers already form a cluster before this node initializes one.

use std::sync::Arc;

use conclave_ports::Ports;
use conclave_proto::v1;
use conclave_proto::v1::join_client::JoinClient;
use conclave_tls::{Expect, NodeIdentity, SpkiPin};
use tonic::Code;

use crate::connect::{HELLO_TIMEOUT, dial, single_channel};
use crate::proof::Nonce;

/// The initialization status of a peer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PeerStatus {
    /// The peer belongs to a cluster.
    Initialised,
    /// The peer is uninitialized.
    Alone,
    /// The peer did not respond.
    Silent,
}

/// Queries the status of the peer listener at `address`.
pub async fn peer_status(identity: &Arc<NodeIdentity>, ports: &Ports, address: &str) -> PeerStatus {
    probe(identity, ports, address).await.map_or(PeerStatus::Silent, |(status, _)| status)
}

/// Queries a peer's status and key pin. The pin lets a node recognize its own address. Returns
/// `None` if the peer does not respond.
pub async fn probe(
    identity: &Arc<NodeIdentity>,
    ports: &Ports,
    address: &str,
) -> Option<(PeerStatus, SpkiPin)> {
    let connection = dial(identity, ports, address, Expect::AnyoneWhoProvesLater).await.ok()?;
    let certificate = connection.get_ref().1.peer_certificates()?.first()?;
    let pin = SpkiPin::of_certificate(certificate).ok()?;
    let nonce: Nonce = ports.random();
    let hello = v1::JoinHello { token_id: Vec::new().into(), nonce: nonce.to_vec().into() };
    let mut client = JoinClient::new(single_channel(connection));
    let response = ports.within(HELLO_TIMEOUT, client.hello(hello)).await.ok()?;
    // Only an uninitialized node refuses permanently.
    let is_alone = response.is_err_and(|status| status.code() == Code::PermissionDenied);
    Some((if is_alone { PeerStatus::Alone } else { PeerStatus::Initialised }, pin))
}
