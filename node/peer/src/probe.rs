//! Whether a node belongs to a cluster, asked by one that is about to found its own.

use std::sync::Arc;

use conclave_ports::Ports;
use conclave_proto::v1;
use conclave_proto::v1::join_client::JoinClient;
use conclave_tls::{Expect, NodeIdentity, SpkiPin};
use tonic::Code;

use crate::connect::{CONNECT_TIMEOUT, dial, single_channel};
use crate::proof::Nonce;

/// What a configured peer is, as far as it answers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Standing {
    /// It belongs to a cluster.
    Initialised,
    /// It belongs to none.
    Alone,
    /// It does not answer, so nobody can tell.
    Silent,
}

/// Asks whoever listens at `address` (`host:port` of a peer listener) whether it belongs to a
/// cluster.
pub async fn standing_of(identity: &Arc<NodeIdentity>, ports: &Ports, address: &str) -> Standing {
    probe(identity, ports, address).await.map_or(Standing::Silent, |(standing, _)| standing)
}

/// As [`standing_of`], with the peer's key, by which a node recognizes itself. `None` if the peer
/// does not respond.
pub async fn probe(
    identity: &Arc<NodeIdentity>,
    ports: &Ports,
    address: &str,
) -> Option<(Standing, SpkiPin)> {
    let asked = async {
        let expect = Expect::AnyoneWhoProvesLater;
        let connection = dial(Arc::clone(identity), address.to_owned(), expect).await.ok()?;
        let certificate = connection.get_ref().1.peer_certificates()?.first()?;
        let pin = SpkiPin::of_certificate(certificate).ok()?;
        let nonce: Nonce = ports.random();
        let hello = v1::JoinHello { token_id: Vec::new().into(), nonce: nonce.to_vec().into() };
        Some((JoinClient::new(single_channel(connection)).hello(hello).await, pin))
    };
    let (response, pin) = ports.within(CONNECT_TIMEOUT, asked).await.ok()??;
    // A node that is alone refuses for good; every other refusal is a member's.
    let is_alone = response.is_err_and(|status| status.code() == Code::PermissionDenied);
    Some((if is_alone { Standing::Alone } else { Standing::Initialised }, pin))
}
