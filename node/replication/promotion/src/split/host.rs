//! What the monitor needs from its node, and its errors.

use std::io;
use std::time::Duration;

use conclave_proto::v1::{LogId, Member, PromotionRecord, SplitNotice};
use futures::future::BoxFuture;

use crate::Lineage;

/// The node that runs a [`SplitMonitor`](super::SplitMonitor). No method may call the monitor.
pub trait SplitHost: Send + Sync {
    /// Describes the node; `None` while it is neither a member nor fenced.
    fn view(&self) -> Option<NodeView>;

    /// Returns the monotonic time.
    fn now(&self) -> Duration;

    /// Returns the latest committed entry that a current or former member is known to have stored.
    fn high_water_mark(&self, node_id: u64) -> Option<LogId>;

    /// Returns the monotonic time at which a member last treated this node as a member.
    fn last_contact(&self, node_id: u64) -> Option<Duration>;

    /// Computes a promotion's MAC under the root key; `None` while the node is sealed.
    fn prove(&self, promotion: &PromotionRecord) -> Option<Vec<u8>>;

    /// Checks the result of another node's [`Self::prove`].
    fn verify(&self, promotion: &PromotionRecord, proof: &[u8]) -> bool;

    /// Exchanges notices with the holder of `peer`'s key; `None` without a reply within `limit`.
    fn exchange<'a>(
        &'a self,
        peer: &'a Member,
        notice: SplitNotice,
        limit: Duration,
    ) -> BoxFuture<'a, Option<SplitNotice>>;
}

/// A node's branch and its members.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct NodeView {
    /// The node's history.
    pub lineage: Lineage,
    /// Empty until the node has applied a membership of its branch.
    pub members: Vec<Member>,
    /// Whether the node has stopped serving this branch for good.
    pub fenced: bool,
    /// The node's encoded labels.
    pub labels: Vec<u8>,
}

/// Why an operator's command failed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum SplitError {
    /// No lost member has the name.
    #[error("'member' is not a lost member; see `conclave operator region status`")]
    NotLost,
    /// No rival, or more than one, has a member of the name.
    #[error(
        "'member' must be a member of exactly one promoted rival that is in contact with the \
         leader; see `conclave operator region status`"
    )]
    NoRival,
    /// The rival was promoted from a copy of a running member's data.
    #[error(
        "the rival runs on a copy of a running member's data, as in a rehearsal; stop the copy or, \
         to replace this cluster with it, stop that member first"
    )]
    RivalIsCopy,
    /// The rival cannot take over.
    #[error("the rival does not respond, or is yielding too; nothing has changed")]
    RivalUnavailable,
    /// The record could not be stored.
    #[error("this node's data cannot be used: {0}")]
    Storage(#[from] io::Error),
}
