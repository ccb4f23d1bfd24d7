//! The interface for sending RPCs to peers: gRPC in production, in-memory queues in simulation.

use conclave_proto::v1;
use futures::FutureExt;
use futures::future::BoxFuture;
use futures::stream::BoxStream;

/// A snapshot that a peer streams in response to a fetch: its header, then its chunks.
pub type SnapshotParts = BoxStream<'static, Result<v1::SnapshotPart, PeerError>>;

/// The peer to which an RPC is sent.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Target {
    /// The peer's Raft ID.
    pub node_id: u64,
    /// The peer's membership record, with its address and the pin (hash) of its TLS key.
    pub member: v1::Member,
}

/// Why an RPC to a peer failed.
#[derive(Debug, Clone, thiserror::Error)]
pub enum PeerError {
    /// The connection failed or broke. The peer may or may not have processed the request.
    #[error("peer {node_id} is unreachable: {reason}")]
    Unreachable {
        /// The peer's ID.
        node_id: u64,
        /// The cause, for the log.
        reason: String,
    },
    /// The peer rejected the request, for example while starting or because the sender is unknown.
    #[error("peer {node_id} refused: {reason}")]
    Refused {
        /// The peer's ID.
        node_id: u64,
        /// The cause, for the log.
        reason: String,
    },
}

/// Sends RPCs to peers.
///
/// An implementation uses separate connections for replication, for heartbeats and votes, and for
/// snapshots. It opens them lazily, and never blocks in these methods.
pub trait PeerTransport: Send + Sync + 'static {
    /// Opens an AppendEntries stream. Requests and replies keep their order.
    fn append(
        &self,
        target: &Target,
        requests: BoxStream<'static, v1::AppendRequest>,
    ) -> BoxFuture<'static, Result<BoxStream<'static, Result<v1::AppendReply, PeerError>>, PeerError>>;

    /// Requests a vote or pre-vote.
    fn vote(
        &self,
        target: &Target,
        request: v1::VoteRequest,
    ) -> BoxFuture<'static, Result<v1::VoteReply, PeerError>>;

    /// Whether this node, `from`, has no working connection to the peer, and a new one is refused.
    /// Any other failure, such as a timeout, does not suggest that the peer's process has exited.
    fn refuses_connections(&self, _target: &Target, _from: u64) -> BoxFuture<'static, bool> {
        std::future::ready(false).boxed()
    }

    /// A counter that rises while the peer receives entries or a snapshot from this node, even in
    /// the middle of a message. A response is not overdue while it rises.
    fn delivery_count(&self, _node_id: u64) -> u64 {
        0
    }

    /// Requests how much of a snapshot the peer has kept from an interrupted transfer.
    fn offer_snapshot(
        &self,
        _target: &Target,
        _offer: v1::SnapshotOffer,
    ) -> BoxFuture<'static, Result<v1::SnapshotOffset, PeerError>> {
        std::future::ready(Ok(v1::SnapshotOffset::default())).boxed()
    }

    /// Sends a snapshot for the peer to install: its header, then the chunks that the peer lacks.
    fn snapshot(
        &self,
        target: &Target,
        parts: BoxStream<'static, v1::SnapshotPart>,
    ) -> BoxFuture<'static, Result<v1::SnapshotReply, PeerError>>;

    /// Notifies the peer of a leadership transfer.
    fn transfer(
        &self,
        target: &Target,
        request: v1::TransferRequest,
    ) -> BoxFuture<'static, Result<v1::TransferReply, PeerError>>;

    /// Sends a ReadIndex request. The leader returns a read index and its clock; any other member
    /// returns its Raft term.
    fn read_index(
        &self,
        target: &Target,
        request: v1::ReadIndexRequest,
    ) -> BoxFuture<'static, Result<v1::ReadIndexReply, PeerError>>;

    /// Sends the start-up handshake request, to which the peer returns this node's high-water mark:
    /// the furthest durable progress that the peer has recorded for it.
    fn greet(
        &self,
        target: &Target,
        request: v1::GreetRequest,
    ) -> BoxFuture<'static, Result<v1::GreetReply, PeerError>>;

    /// Requests the peer's latest snapshot, before Raft starts on this node.
    fn fetch_snapshot(
        &self,
        target: &Target,
        _request: v1::FetchSnapshotRequest,
    ) -> BoxFuture<'static, Result<SnapshotParts, PeerError>> {
        let (node_id, reason) = (target.node_id, "this transport fetches no snapshots".to_owned());
        std::future::ready(Err(PeerError::Refused { node_id, reason })).boxed()
    }

    /// Like [`Self::fetch_snapshot`], but may omit the chunks that this node has.
    fn resume_fetch(
        &self,
        target: &Target,
        request: v1::ResumeFetchRequest,
    ) -> BoxFuture<'static, Result<SnapshotParts, PeerError>> {
        self.fetch_snapshot(target, request.request.unwrap_or_default())
    }

    /// Requests the peer's log progress, its clocks, and the hash of its state machine, which
    /// replicas compare to detect divergence.
    fn status(
        &self,
        target: &Target,
        request: v1::StatusRequest,
    ) -> BoxFuture<'static, Result<v1::StatusReply, PeerError>>;
}
