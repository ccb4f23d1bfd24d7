//! Implements the peer listener's traits for [`Node`], by delegating to its services.

use bytes::Bytes;
use conclave_barrier::SealRecord;
use conclave_proto::v1;
use conclave_raft::{Raft, SnapshotParts};
use conclave_topology::{HealthReport, Labels, MissingPlugins};
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use tonic::Status;
use zeroize::Zeroizing;

use super::Node;
use crate::peer::{
    JoinRefusal, PeerDirectory, PeerHandler, Sighting, TonicTransport, VerifiedJoin,
};
use crate::tls::SpkiPin;

impl PeerDirectory for Node {
    fn member_by_pin(&self, pin: &SpkiPin) -> Option<u64> {
        self.replica.member_by_pin(pin)
    }

    fn is_member(&self, node_id: u64) -> bool {
        self.replica.is_member(node_id)
    }

    fn is_removed(&self, node_id: u64) -> bool {
        self.replica.is_removed(node_id)
    }

    fn accepts_only_members(&self) -> bool {
        self.replica.accepts_only_members()
    }
}

impl PeerHandler for Node {
    fn consensus(&self) -> Option<Raft> {
        self.base
            .phase()
            .running()
            .filter(|running| !running.awaits_handshake())
            .map(|running| running.raft.clone())
    }

    fn greet(&self, request: &v1::GreetRequest) -> Result<v1::GreetReply, Status> {
        self.replica.serve_handshake(request)
    }

    fn fetch_snapshot(&self, request: &v1::FetchSnapshotRequest) -> Result<SnapshotParts, Status> {
        self.replica.serve_snapshot(request)
    }

    fn forward(
        &self,
        request: v1::ForwardRequest,
    ) -> BoxFuture<'_, Result<v1::ForwardReply, Status>> {
        let forwarder = self.forwarder.clone();
        self.detached(async move { forwarder.serve_forwarded(request).await })
    }

    fn restore(
        &self,
        request: v1::ForwardRequest,
        parts: BoxStream<'static, std::io::Result<Bytes>>,
    ) -> BoxFuture<'_, Result<v1::ForwardReply, Status>> {
        Box::pin(self.backups.serve_forwarded(request, parts))
    }

    fn peer_unseal(
        &self,
        request: v1::PeerUnsealRequest,
    ) -> BoxFuture<'_, Result<v1::PeerUnsealReply, Status>> {
        Box::pin(async move {
            let reply = self.peer_unsealer.serve(request).await;
            reply.map_err(|error| Status::permission_denied(error.to_string()))
        })
    }

    fn info(&self) -> Option<v1::NodeInfo> {
        Some(self.autopilot.node_info())
    }

    fn transport(&self) -> Option<&TonicTransport> {
        Some(&self.health.transport)
    }

    fn health_report(&self) -> Option<HealthReport> {
        Some(self.health.report())
    }

    fn run_checks(&self, request: v1::ChecksRequest) -> Option<v1::ChecksReply> {
        Some(self.problems.serve_peer(request))
    }

    fn labels(&self) -> Labels {
        self.topology.own().clone()
    }

    fn missing_plugins(&self) -> MissingPlugins {
        let own = self.base.phase().running().map(|running| running.node_id);
        own.map(|id| self.topology.missing_plugins(id)).unwrap_or_default()
    }

    fn announce(&self, request: v1::AnnounceRequest) -> v1::AnnounceReply {
        self.announcer.on_announce(request)
    }

    fn record_sighting(&self, sighting: Sighting) {
        self.announcer.on_sighting(&sighting);
    }

    fn promotion_step(
        &self,
        request: v1::PromotionRequest,
    ) -> BoxFuture<'_, Result<v1::PromotionReply, Status>> {
        Box::pin(self.promoter.serve_peer(request))
    }

    fn leader_settings(&self) -> Option<Vec<String>> {
        Some(self.base.config.leader_settings())
    }

    fn shared_settings(&self) -> Option<Bytes> {
        Some(self.settings.encoded())
    }

    fn expects_tiebreaker(&self, name: &str) -> bool {
        self.topology.expects_tiebreaker(name)
    }

    fn split_notice(&self, sender: &SpkiPin, notice: &v1::SplitNotice) -> Option<v1::SplitNotice> {
        self.replica.split.receive(&*self.replica, sender.as_bytes(), notice)
    }

    fn show_seal(&self) -> Result<SealRecord, JoinRefusal> {
        self.membership.seal_challenge()
    }

    fn join_secret<'a>(
        &'a self,
        token_id: &'a [u8],
    ) -> BoxFuture<'a, Result<Zeroizing<Vec<u8>>, JoinRefusal>> {
        Box::pin(self.membership.join_secret(token_id))
    }

    fn admit(&self, join: VerifiedJoin) -> BoxFuture<'_, Result<v1::JoinReply, JoinRefusal>> {
        Box::pin(self.membership.admit(join))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use conclave_proto::v1::entry::Payload;
    use conclave_store::disk::RealDisk;
    use conclave_store::identity::{Identity, IdentityStore};

    use super::*;
    use crate::config::NodeConfig;
    use crate::data_dir::open_state;
    use crate::metrics::Metrics;
    use crate::node::NodeOptions;
    use crate::phase::Phase;
    use crate::system;
    use crate::tls::NodeIdentity;

    const CONFIG: &str = r#"{
        "listener": {"tcp": {"address": "127.0.0.1:8200"}},
        "storage": {"raft": {"path": "data", "node_id": "node-7"}}
    }"#;

    /// Starting nodes exchange handshakes and snapshots before Raft runs.
    #[tokio::test]
    async fn a_starting_node_distinguishes_members_from_removed_nodes() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let config = NodeConfig::parse(CONFIG, directory.path()).expect("it is valid");
        let (data_dir, boot_id) = (&config.storage.path, system::boot_id());
        let pin = NodeIdentity::load_or_make(data_dir, "node-7").expect("a key").pin();
        let disk = Arc::new(RealDisk::open(data_dir).expect("a directory"));
        let cluster_id = Bytes::from_static(&[1; 16]);
        let identity = Identity { cluster_id, node_id: 7, ..Identity::default() };
        IdentityStore::open(disk).expect("it reads").save(&identity).expect("it is written");
        let spki_pin = Bytes::copy_from_slice(pin.as_bytes());
        let member = v1::Member { node_id: 7, spki_pin, ..v1::Member::default() };
        let members = v1::Membership { configs: Vec::new(), members: vec![member] };
        let membership = v1::Entry {
            id: Some(v1::LogId { term: 1, leader_id: 0, index: 9 }),
            payload: Some(Payload::Membership(members)),
        };
        let state = open_state(&config.storage, boot_id).expect("an empty state");
        state.apply(&membership).expect("it is the first");
        state.close().expect("it is written");
        drop(state);

        let metrics = Metrics::install().expect("no other test does");
        let node = Node::new(NodeOptions { boot_id, ..NodeOptions::new(config, metrics) })
            .expect("it opens");
        assert!(matches!(node.base.phase(), Phase::Starting(_)), "only `run` starts the handshake");
        assert_eq!(node.member_by_pin(&pin), Some(7));
        assert!(node.is_member(7) && !node.is_removed(7));
        assert!(!node.is_member(5) && node.is_removed(5));
        assert!(!node.is_member(12) && !node.is_removed(12), "it may have joined since");
        node.close().await;
    }
}
