//! The transport between nodes: gRPC over mutual TLS 1.3, on a dedicated port.
//!
//! [`PeerServer`] authorizes each message and passes it to Raft or the node. [`TonicTransport`] is
//! the client. [`join_cluster`] makes a new node a member.
//!
//! A message's sender must own the connection's key. A non-member can use only the `Join` service,
//! or Raft if the cluster CA signed its key, because the local membership may lag.

mod access;
mod append_stream;
mod checks;
mod client;
mod connect;
mod deprecated;
mod failure;
mod handshakes;
#[doc(hidden)]
pub mod internal;
mod join;
mod link;
mod listener;
mod liveness;
mod metadata;
mod probe;
mod promotion;
mod proof;
mod recorder;
mod relay;
mod resumption;
mod reused_stream;
mod route;
pub mod seal_challenge;
mod service;
mod sighting;
mod split;
mod status;
mod token;
mod unseal;

#[cfg(test)]
mod tests;

use bytes::Bytes;
use conclave_barrier::SealRecord;
use conclave_proto::v1;
use conclave_raft::{Raft, SnapshotParts};
use conclave_topology::{HealthReport, Labels, MissingPlugins};
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use tonic::Status;
use zeroize::Zeroizing;

pub use client::TonicTransport;
pub use failure::ForwardError;
pub use join::{JoinError, JoinOptions, VerifiedJoin, join_cluster, most_informative};
pub use listener::{PeerServer, PeerServerError};
pub use probe::{PeerStatus, peer_status, probe};
pub use recorder::FrameRecorder;
pub use seal_challenge::{SEAL_ANSWER_ID, derive_seal_answer, seal_record_for, seal_record_of};
pub use sighting::{Announcement, Sighting};
pub use split::{PromotionKey, exchange_notices};
pub use status::MemberReport;
pub use token::{JoinToken, read_join_secret};
pub use unseal::{UnsealContext, UnsealError, UnsealKey, seal_root_key};

use conclave_tls::SpkiPin;

#[doc(hidden)]
pub use deprecated::*;

/// The local view of the membership. It is consulted for every message, so it must not block.
pub trait PeerDirectory: Send + Sync + 'static {
    /// The member whose key has this pin.
    fn member_by_pin(&self, pin: &SpkiPin) -> Option<u64>;

    /// Whether this ID belongs to a current member.
    fn is_member(&self, node_id: u64) -> bool;

    /// Whether this ID belongs to a removed member.
    fn is_removed(&self, node_id: u64) -> bool;

    /// Whether only the keys of current members are accepted, and no certificate of the cluster CA.
    /// A rehearsal shares that CA with production, whose nodes it must never answer.
    fn accepts_only_members(&self) -> bool {
        false
    }
}

/// The node's implementation of the requests that arrive on the peer port.
pub trait PeerHandler: Send + Sync + 'static {
    /// The Raft node, or `None` while Raft is not running.
    fn consensus(&self) -> Option<Raft>;

    /// The start-up handshake: returns what this node recorded about a current or former member.
    ///
    /// # Errors
    /// This node is not an active cluster member.
    fn greet(&self, request: &v1::GreetRequest) -> Result<v1::GreetReply, Status>;

    /// Streams the latest snapshot to a starting member.
    ///
    /// # Errors
    /// No snapshot is recent enough, or too many transfers are running.
    fn fetch_snapshot(&self, request: &v1::FetchSnapshotRequest) -> Result<SnapshotParts, Status>;

    /// Serves a forwarded request on the leader.
    fn forward(
        &self,
        request: v1::ForwardRequest,
    ) -> BoxFuture<'_, Result<v1::ForwardReply, Status>>;

    /// Serves a forwarded restore on the leader.
    fn restore(
        &self,
        request: v1::ForwardRequest,
        parts: BoxStream<'static, std::io::Result<Bytes>>,
    ) -> BoxFuture<'_, Result<v1::ForwardReply, Status>>;

    /// Returns the encrypted root key to a member, if the cluster's policy allows it.
    fn peer_unseal(
        &self,
        request: v1::PeerUnsealRequest,
    ) -> BoxFuture<'_, Result<v1::PeerUnsealReply, Status>>;

    /// The node's version and free space, for status responses.
    fn info(&self) -> Option<v1::NodeInfo> {
        None
    }

    /// The plugins that the node cannot run, for status responses.
    fn missing_plugins(&self) -> MissingPlugins {
        MissingPlugins::default()
    }

    /// The node's settings that matter when it leads, for status responses.
    fn leader_settings(&self) -> Option<Vec<String>> {
        None
    }

    /// The encoded settings that members share, for status responses.
    fn shared_settings(&self) -> Option<Bytes> {
        None
    }

    /// The node's own verdict on its health, for status responses.
    fn health_report(&self) -> Option<HealthReport> {
        None
    }

    /// Runs the node's own checks for the list of problems.
    #[doc(hidden)]
    fn run_checks(&self, _request: v1::ChecksRequest) -> Option<v1::ChecksReply> {
        None
    }

    /// The node's connections to other members. Without them, it relays for nobody.
    fn transport(&self) -> Option<&TonicTransport> {
        None
    }

    /// The node's labels, for status responses.
    fn labels(&self) -> Labels {
        Labels::default()
    }

    /// Records an authenticated member's addresses.
    fn announce(&self, _request: v1::AnnounceRequest) -> v1::AnnounceReply {
        v1::AnnounceReply::default()
    }

    /// Records where an announcement came from. It is called after [`Self::announce`].
    fn record_sighting(&self, _sighting: Sighting) {}

    /// Serves a step of a forced promotion.
    fn promotion_step(
        &self,
        _request: v1::PromotionRequest,
    ) -> BoxFuture<'_, Result<v1::PromotionReply, Status>> {
        Box::pin(async { Err(Status::unimplemented("this node takes no part in promotions")) })
    }

    /// Whether only a tiebreaker may join under this name, unless a join token says otherwise.
    fn expects_tiebreaker(&self, _name: &str) -> bool {
        false
    }

    /// Records a notice from a current or former member, and returns this node's own.
    fn split_notice(
        &self,
        _sender: &SpkiPin,
        _notice: &v1::SplitNotice,
    ) -> Option<v1::SplitNotice> {
        None
    }

    /// The seal record, which is not secret, for a node that joins by the seal challenge.
    ///
    /// # Errors
    /// This node is uninitialized or has not received its state yet.
    fn show_seal(&self) -> Result<SealRecord, JoinRefusal>;

    /// The secret for a join token, [`SEAL_ANSWER_ID`], or the empty ID of the shared secret.
    /// Implementations must reject used and expired tokens.
    fn join_secret<'a>(
        &'a self,
        token_id: &'a [u8],
    ) -> BoxFuture<'a, Result<Zeroizing<Vec<u8>>, JoinRefusal>>;

    /// Admits a node: consumes the token, allocates an ID, signs the key and adds the member.
    fn admit(&self, join: VerifiedJoin) -> BoxFuture<'_, Result<v1::JoinReply, JoinRefusal>>;
}

/// The reason for rejecting a join.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum JoinRefusal {
    /// This node is not the leader. Holds the leader's peer address, if known.
    NotLeader(Option<String>),
    /// The token is unknown, used or expired, or this node has no join secret.
    UnknownToken,
    /// A temporary failure: sealed, starting or without quorum. The joiner sees the reason.
    NotReady(String),
    /// A permanent failure. The joiner sees the reason.
    Refused(String),
}

impl JoinRefusal {
    /// The reason that an uninitialized node returns.
    pub const ALONE: &str = "it belongs to no cluster";
    /// The reason for a node that would hold keys, although the cluster expects a tiebreaker.
    pub const EXPECTS_TIEBREAKER: &str = "the node's join token is a tiebreaker's, or its name is \
        not a key holder's: set `tiebreaker = true` in its `storage` block or, to let it hold keys, \
        join it with a token from `conclave operator join-token -tiebreaker=false`";
    /// The reason for a tiebreaker whose join token excludes that role.
    pub const EXPECTS_KEY_HOLDER: &str = "the join token is not for a tiebreaker: create one with \
        `conclave operator join-token -tiebreaker`";
    /// The start of the reason for a node that reaches a member, but not its leader.
    pub const NO_LINK_TO_LEADER: &str = "a joining node needs a direct link to the leader's \
        cluster port, and this node reaches only another member";
}

/// The maximum message size in either direction.
pub const MESSAGE_BYTES_MAX: usize = 8 << 20;
