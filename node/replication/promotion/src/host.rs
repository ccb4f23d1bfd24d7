//! The interfaces that the protocol needs from its node, and its errors.

use std::io;
use std::time::Duration;

use conclave_proto::v1;
use conclave_raft::{PeerError, Raft, RaftConfig, RaftParts, Target};
use futures::future::BoxFuture;

/// The node that runs Raft: the server, or a simulated process.
pub trait Host: Send + Sync {
    /// Returns the Raft handle, or `None` while Raft is stopped.
    fn raft(&self) -> Option<Raft>;

    /// Stops Raft if it is running, and leaves the storage open. The node then starts Raft again
    /// after [`Participant::handshake`](crate::Participant::handshake).
    fn suspend(&self) -> BoxFuture<'_, ()>;

    /// Durably records the members that the promotion in `term` is about to exclude.
    ///
    /// # Errors
    /// The disk failed, which aborts the promotion.
    fn remember_lost(&self, _term: u64, _lost: Vec<v1::Member>) -> io::Result<()> {
        Ok(())
    }

    /// Returns the command that marks the cluster as a rehearsal.
    ///
    /// # Errors
    /// The node has no such mark, or cannot read its state, which aborts the promotion.
    fn rehearsal_mark(&self) -> io::Result<v1::Command> {
        Err(io::ErrorKind::Unsupported.into())
    }

    /// Runs [`conclave_raft::reconcile_storage_on`] on the node's async runtime.
    fn reconcile(&self, config: RaftConfig, parts: RaftParts) -> BoxFuture<'_, io::Result<()>>;
}

/// Sends the protocol's messages.
pub trait Transport: Send + Sync {
    /// Sends one request, and waits at most `limit` for the reply.
    fn send(
        &self,
        target: &Target,
        request: v1::PromotionRequest,
        limit: Duration,
    ) -> BoxFuture<'static, Result<v1::PromotionReply, PeerError>>;
}

/// The reason why a promotion failed, or why its outcome is unknown.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum PromotionError {
    /// The cluster needs no promotion.
    #[error(
        "a quorum of the voters still responds, directly or through a relay; repair any broken \
         link that `conclave status` reports. For a planned move, use `conclave operator region \
         switch`"
    )]
    QuorumResponds,
    /// A survivor still hears from a leader, so the quorum may be unreachable only from this node.
    #[error("a leader that this node cannot reach still replicates to {0}; check the network")]
    LeaderHeard(String),
    /// A member responds but does not support promotions, so it would be excluded while it runs.
    #[error("{0} responds but cannot take part in a promotion; upgrade or stop it, and try again")]
    Unsupported(String),
    /// This node is not among the survivors.
    #[error("this node is not in the newest membership; use another node")]
    NotMember,
    /// A concurrent promotion won.
    #[error("another promotion is in progress or has just finished; check the cluster's status")]
    Overtaken,
    /// A survivor's log changed after the survey, which invalidated the plan.
    #[error("the survivors' logs changed during the promotion; try again")]
    Changed,
    /// A survivor failed or refused.
    #[error("{0}: {1}")]
    Survivor(String, String),
    /// The chosen node's reply was lost.
    #[error("{0} did not respond, so the outcome is unknown; check the status, then try again")]
    Unknown(String),
    /// A peer's message is invalid.
    #[error("the promotion request is malformed")]
    Malformed,
    /// This node's storage failed.
    #[error("this node's data cannot be used: {0}")]
    Storage(#[from] io::Error),
}

/// Returns the transport address of a member.
pub(crate) fn target(member: &v1::Member) -> Target {
    Target { node_id: member.node_id, member: member.clone() }
}

/// Returns the members of a membership, or none if it is absent.
pub(crate) fn members(membership: &Option<v1::Membership>) -> &[v1::Member] {
    membership.as_ref().map_or(&[], |membership| &membership.members)
}

/// Whether a membership field lists this node.
pub(crate) fn lists(membership: &Option<v1::Membership>, node_id: u64) -> bool {
    members(membership).iter().any(|member| member.node_id == node_id)
}

/// A member that does not respond within this time counts as lost. It allows for a new TLS
/// connection to another continent.
pub(crate) const RESPONSE_WAIT_MAX: Duration = Duration::from_secs(2);
