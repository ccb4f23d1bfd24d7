//! The public interface of the crate: [`Consensus`] with its configuration, status and errors.
//!
//! The *cluster time* is the leader's clock, which it stamps into each command so that all replicas
//! agree on expiry. The *state hash* covers the whole state machine, and replicas compare it to
//! detect divergence. A *quorum recovery* turns one surviving node into a new cluster. A *pin* is
//! the hash of a member's TLS key.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use conclave_ports::Ports;
use conclave_proto::v1;
use conclave_store::high_water::HighWaterStore;
use conclave_store::log::Log;
use conclave_store::snapshot::SnapshotStore;
use conclave_store::state::{Outcome, State};
use futures::future::BoxFuture;
use futures::stream::BoxStream;

use crate::{PeerError, PeerTransport};

/// A node's identity, timeouts and limits.
#[derive(Debug, Clone)]
pub struct RaftConfig {
    /// This node's Raft ID. IDs are above 0 and never reused.
    pub node_id: u64,
    /// The cluster ID, used to reject other clusters' snapshots. Empty until the cluster has one.
    pub cluster_id: Vec<u8>,
    /// The log ID of the cluster's latest quorum recovery at the time this node joined, if any.
    pub recovery: Option<v1::LogId>,
    /// The leader's heartbeat interval.
    pub heartbeat: Duration,
    /// The minimum time without a leader before a follower starts an election.
    pub election_timeout_min: Duration,
    /// The maximum election timeout. Most other timeouts are multiples of it.
    pub election_timeout_max: Duration,
    /// How long a ReadIndex round may wait for more reads to batch. Zero disables the wait.
    pub read_linger: Duration,
    /// The minimum number of entries between snapshots.
    pub snapshot_entries: u64,
    /// The number of entries to keep before a snapshot's last index, for slow followers.
    pub keep_entries: u64,
    /// The maximum number of pending proposals. More fail with [`ProposeError::Busy`].
    pub waiting_commands_max: usize,
}

impl RaftConfig {
    /// How long to wait for a peer's response: 300 ms with the default timeouts. It is about the
    /// longest heartbeat timeout that openraft accepts for the election timeout.
    pub(crate) fn round_trip_max(&self) -> Duration {
        (self.election_timeout_min.saturating_sub(self.heartbeat / 4) * 4 / 5).max(self.heartbeat)
    }
}

/// The storage, network and environment that a node runs on.
#[derive(Clone)]
pub struct RaftParts {
    /// The Raft log. The caller runs its writer, and closes it after [`Consensus::shutdown`].
    pub log: Log,
    /// The state machine. It may be empty or behind the log.
    pub state: State,
    /// The snapshots on disk.
    pub snapshots: SnapshotStore,
    /// The furthest durable progress seen from each peer, used to detect a rolled-back disk.
    pub seen: HighWaterStore,
    /// The number of times that this node has started, including this start.
    pub boot_counter: u64,
    /// The membership that this node received when it joined. Empty if it did not join.
    pub joined: v1::Membership,
    /// The client for messages to peers.
    pub transport: Arc<dyn PeerTransport>,
    /// The clock, random source and task spawner.
    pub ports: Ports,
}

/// Whether a node can accept all commands as leader. Elections prefer `Ready` nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Readiness {
    /// The node has no keys. It votes and replicates, accepts no commands, and leads only if no
    /// other node does.
    Sealed,
    /// The node is unsealed, but its free disk space is down to the reserved minimum. It leads only
    /// if no other node does, and then accepts only commands that free space.
    Full,
    /// The node is unsealed and has disk space.
    Ready,
}

/// A command that was committed and applied.
#[derive(Debug, Clone, PartialEq)]
pub struct Proposed {
    /// The log index of the command's entry.
    pub revision: u64,
    /// The state machine's result.
    pub outcome: Outcome,
}

/// Why a proposal failed. Except after `Unknown`, the command was not appended to the log.
#[derive(Debug, Clone, thiserror::Error)]
pub enum ProposeError {
    /// This node cannot accept commands. The command can be sent to another node.
    #[error("this node is not the leader; send the request to the leader")]
    NotLeader,
    /// The proposal queue is full. The command can be retried later.
    #[error("too many pending writes; try again")]
    Busy,
    /// The command may or may not commit. A retry is safe only if it has a request ID.
    #[error("the outcome is unknown, try again with the same request id")]
    Unknown,
    /// The command exceeds a size limit. A retry cannot succeed.
    #[error("the command has {bytes} bytes, the limit is {bytes_max}")]
    TooLarge {
        /// The size of the command, or of its oversized value.
        bytes: usize,
        /// The limit that it exceeds.
        bytes_max: usize,
    },
    /// The command failed validation, for the given reason. A retry cannot succeed.
    #[error("{0}")]
    Invalid(String),
    /// The leader's disk is full, and no healthier node has taken over.
    #[error("the disk is full: free space on the voters")]
    Full,
    /// Raft has stopped on this node, for the given reason.
    #[error("raft has stopped: {0}")]
    Stopped(String),
}

/// Why a read barrier failed.
#[derive(Debug, Clone, thiserror::Error)]
pub enum ReadError {
    /// In the time allowed, no leader confirmed a read index or this node did not apply it.
    #[error("timed out waiting for a quorum; try again")]
    Unavailable,
    /// Raft has stopped on this node, for the given reason.
    #[error("raft has stopped: {0}")]
    Stopped(String),
}

/// Why a membership change or leadership transfer failed.
#[derive(Debug, Clone, thiserror::Error)]
pub enum MembershipError {
    /// Only the leader can perform the operation.
    #[error("this node is not the leader; send the request to the leader")]
    NotLeader,
    /// The operation was rejected, for the given reason.
    #[error("{0}")]
    Refused(String),
    /// The operation timed out or was interrupted. It may or may not have taken effect.
    #[error("timed out waiting for a quorum; check the member list and try again")]
    Unavailable,
}

/// A request to add a member.
#[derive(Debug, Clone, PartialEq)]
pub struct AddMember {
    /// The member's ID, addresses and key pin.
    pub member: v1::Member,
    /// Whether to promote the member to voter once it has caught up.
    pub voter: bool,
}

/// Builds a new member from the node ID that the leader allocated for it.
pub type Newcomer<'a> = Box<dyn FnOnce(u64) -> Result<AddMember, MembershipError> + Send + 'a>;

/// Decides whether the learner with this ID may become a voter. It must not block.
pub type PromotionCheck = Box<dyn Fn(u64) -> bool + Send + Sync>;

/// A node's view of itself and its cluster.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct RaftStatus {
    /// This node's Raft ID.
    pub node_id: u64,
    /// This node's current term.
    pub term: u64,
    /// The current leader, if known.
    pub leader_id: Option<u64>,
    /// Whether this node is the leader, even if it is sealed or its disk is full or slow.
    pub is_leader: bool,
    /// On the leader, whether a quorum responded recently. On others, whether a leader is known.
    pub has_quorum: bool,
    /// The index of the last entry in the local log.
    pub last_log_index: u64,
    /// The highest index that this node knows to be committed.
    pub committed_index: u64,
    /// The index of the last applied entry.
    pub applied_index: u64,
    /// The voters and learners, in ascending order of ID.
    pub members: Vec<MemberView>,
    /// The index of the log entry that set this membership.
    pub membership_index: u64,
    /// The node stopped because its state hash differs from the majority's.
    pub quarantined: bool,
    /// The node stopped because it was removed, or the cluster was recovered without it.
    pub fenced: bool,
    /// The node stopped because its disk has lost data that a peer recorded for it.
    pub rolled_back: bool,
    /// The node's disk is full or too slow for a leader. Being sealed does not set this.
    pub unfit: bool,
    /// The epoch of the applied state. Each restore and quorum recovery starts a new epoch.
    pub epoch: u64,
    /// The log ID of the latest quorum recovery known to this node.
    pub recovery: Option<v1::LogId>,
    /// The fatal error that stopped Raft, such as a storage failure. The process must exit.
    pub fatal: Option<String>,
}

/// How much of a leader's snapshot a node has received. Displays as `receiving a snapshot, 60 %`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct SnapshotProgress {
    /// From 0 to 100. It stays at 100 while the snapshot is installed.
    pub percent: u8,
}

impl std::fmt::Display for SnapshotProgress {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "receiving a snapshot, {} %", self.percent)
    }
}

/// A cluster member and its role.
#[derive(Debug, Clone, PartialEq)]
pub struct MemberView {
    /// The member's ID, addresses and key pin.
    pub member: v1::Member,
    /// True for a voter, false for a learner.
    pub voter: bool,
}

/// A running Raft node, independent of its async runtime. The `on_*` methods handle peers' RPCs.
pub trait Consensus: Send + Sync + 'static {
    /// Creates a new cluster with this node as its only voter, and waits until it is the leader.
    fn bootstrap(&self, member: v1::Member) -> BoxFuture<'_, Result<(), MembershipError>>;

    /// Stamps a command with the cluster time, proposes it and waits until this node has applied
    /// it. Fails with `NotLeader` while this node is [`Readiness::Sealed`].
    fn propose(&self, command: v1::Command) -> BoxFuture<'_, Result<Proposed, ProposeError>>;

    /// Like [`Self::propose`], for a command that the caller has admitted to the disk's reserve. A
    /// leader accepts it even while it is [`Readiness::Full`].
    fn propose_from_reserve(
        &self,
        command: v1::Command,
    ) -> BoxFuture<'_, Result<Proposed, ProposeError>> {
        self.propose(command)
    }

    /// Like [`Self::propose_from_reserve`], and sets the cluster time back to `time_ms` with the same
    /// entry. The time moves even if a condition fails, so **the command must have none**. Fails as
    /// `Invalid` unless a majority of the voters' clocks shows that time.
    fn set_time_back(
        &self,
        _command: v1::Command,
        _time_ms: u64,
    ) -> BoxFuture<'_, Result<Proposed, ProposeError>> {
        let refused = ProposeError::Invalid("the time cannot be set back".to_owned());
        Box::pin(std::future::ready(Err(refused)))
    }

    /// This node's estimate of the cluster time, in Unix milliseconds, if it has one.
    fn cluster_time_ms(&self) -> Option<u64> {
        None
    }

    /// Obtains a read index from the leader and waits until this node has applied it. A read of the
    /// local state is then linearizable.
    ///
    /// Waits up to two election timeouts for the index. It then waits one more to apply it, or six
    /// on the leader.
    fn read_barrier(&self) -> BoxFuture<'_, Result<v1::ReadPoint, ReadError>>;

    /// Waits until this node has applied the entry at `index`.
    fn wait_applied(&self, index: u64) -> BoxFuture<'_, ()>;

    /// Sends the commit index to the followers without the usual delay, because one of them waits
    /// to apply the entry at `index`.
    fn announce_commit(&self, _index: u64) {}

    /// The applied index and cluster time at which to start a write, without a network round trip.
    /// `None` unless this node is the leader and a quorum responded recently.
    ///
    /// Another leader may exist nevertheless. Data read at this point is valid only once a command
    /// that requires it to be unchanged has been applied.
    fn write_point(&self) -> Option<v1::ReadPoint>;

    /// The node's current status. Does not block.
    fn status(&self) -> RaftStatus;

    /// Whether this node is the leader. A cheap alternative to `status`, called for every write.
    fn leads(&self) -> bool {
        self.status().is_leader
    }

    /// Whether the log's syncs are too slow for a leader.
    fn has_slow_disk(&self) -> bool {
        false
    }

    /// The monotonic time at which a leader last sent this node entries or a heartbeat. `None` if
    /// none has since Raft started, although `status` may name the leader from a stored vote.
    fn last_append(&self) -> Option<Duration> {
        None
    }

    /// The ID of the member whose TLS key has this pin. A cheap alternative to `status`, called for
    /// every peer message.
    fn member_by_pin(&self, pin: &[u8]) -> Option<u64>;

    /// Waits until `status` may have changed since this call, or for one second at most. Leader,
    /// term, membership, readiness, fatal errors and quarantine count as changes.
    ///
    /// To miss no change, call this method, then read `status`, then await the future.
    fn changed(&self) -> BoxFuture<'_, ()>;

    /// Adds a learner. If it is to be a voter, waits for it to catch up and be promoted. After a
    /// timeout, the promotion continues in the background.
    fn add_member(&self, add: AddMember) -> BoxFuture<'_, Result<(), MembershipError>>;

    /// Adds a learner under a newly allocated ID. Returns once the change is committed, so every
    /// future leader knows the member. Promotion to voter happens in the background.
    fn admit_member<'a>(
        &'a self,
        newcomer: Newcomer<'a>,
    ) -> BoxFuture<'a, Result<v1::Member, MembershipError>>;

    /// Removes a voter or learner. A leader that is to remove itself transfers leadership and
    /// returns `NotLeader`, so that the caller retries on the new leader.
    fn remove_member(&self, node_id: u64) -> BoxFuture<'_, Result<(), MembershipError>>;

    /// Promotes a learner to voter once it has caught up.
    fn promote_member(&self, node_id: u64) -> BoxFuture<'_, Result<(), MembershipError>>;

    /// Adds a condition for promoting learners that have caught up. Only the first call counts.
    fn set_promotion_check(&self, _check: PromotionCheck) {}

    /// Demotes a voter to a learner that is not promoted automatically. A leader that is to demote
    /// itself transfers leadership and returns `NotLeader`.
    fn demote_member(&self, node_id: u64) -> BoxFuture<'_, Result<(), MembershipError>>;

    /// Stores a member's addresses in the membership; does nothing if they are unchanged. Fails as
    /// `Unavailable` while another membership change is in progress.
    fn set_addresses(
        &self,
        _node_id: u64,
        _cluster_addr: String,
        _api_addr: String,
    ) -> BoxFuture<'_, Result<(), MembershipError>> {
        let refused = MembershipError::Refused("address changes are not supported".to_owned());
        Box::pin(std::future::ready(Err(refused)))
    }

    /// Transfers leadership to a live, caught-up, unsealed voter, and waits for the new leader.
    fn transfer_leadership(&self) -> BoxFuture<'_, Result<(), MembershipError>>;

    /// Like `transfer_leadership`, but only to this voter.
    fn transfer_leadership_to(&self, _node_id: u64) -> BoxFuture<'_, Result<(), MembershipError>> {
        let refused = MembershipError::Refused("choosing a leader is not supported".to_owned());
        Box::pin(std::future::ready(Err(refused)))
    }

    /// Makes exactly these members the voters, in one joint consensus. The others stay as learners.
    /// The leader must remain a voter, and each new voter must be live. Fails as `Unavailable` unless
    /// the membership is still the one at `membership_index`.
    fn set_voters(
        &self,
        _voters: BTreeSet<u64>,
        _membership_index: u64,
    ) -> BoxFuture<'_, Result<(), MembershipError>> {
        let refused = MembershipError::Refused("replacing voters is not supported".to_owned());
        Box::pin(std::future::ready(Err(refused)))
    }

    /// Declares that this node stays sealed for good. It then starts elections, and hands leadership
    /// on, sooner than other sealed nodes do.
    fn set_tiebreaker(&self) {}

    /// Sets whether this node is sealed, out of disk space or ready. A node starts as sealed.
    fn set_readiness(&self, readiness: Readiness);

    /// Stops Raft and the background tasks. The caller must then drain and close the log.
    fn shutdown(&self) -> BoxFuture<'_, ()>;

    /// Whether the state machine may still be written. After [`Self::shutdown`], Raft can start again
    /// on the same storage once this is false.
    fn is_applying(&self) -> bool {
        false
    }

    /// Starts building a snapshot in the background.
    fn trigger_snapshot(&self) -> BoxFuture<'_, ()>;

    /// Handles a leader's stream of AppendEntries requests, and responds in order.
    fn on_append(
        &self,
        requests: BoxStream<'static, v1::AppendRequest>,
    ) -> BoxStream<'static, Result<v1::AppendReply, PeerError>>;

    /// Handles a candidate's vote or pre-vote request.
    fn on_vote(&self, request: v1::VoteRequest) -> BoxFuture<'_, Result<v1::VoteReply, PeerError>>;

    /// The progress of the snapshot that this node is receiving, even while the link is down.
    fn snapshot_progress(&self) -> Option<SnapshotProgress> {
        None
    }

    /// Returns the offset from which the leader should send a snapshot.
    fn on_snapshot_offer(
        &self,
        _offer: v1::SnapshotOffer,
    ) -> Result<v1::SnapshotOffset, PeerError> {
        Ok(v1::SnapshotOffset::default())
    }

    /// Receives and installs a leader's snapshot.
    fn on_snapshot(
        &self,
        parts: BoxStream<'static, v1::SnapshotPart>,
    ) -> BoxFuture<'_, Result<v1::SnapshotReply, PeerError>>;

    /// Handles a leader's notice that it transfers leadership, to this node or another.
    fn on_transfer(
        &self,
        request: v1::TransferRequest,
    ) -> BoxFuture<'_, Result<v1::TransferReply, PeerError>>;

    /// Handles a ReadIndex request: from a follower that needs a read index, or from a leader that
    /// is confirming its leadership.
    fn on_read_index(
        &self,
        request: v1::ReadIndexRequest,
    ) -> BoxFuture<'_, Result<v1::ReadIndexReply, PeerError>>;

    /// Returns this node's progress, clocks and state hash to a peer.
    fn on_status(
        &self,
        request: v1::StatusRequest,
    ) -> BoxFuture<'_, Result<v1::StatusReply, PeerError>>;
}

/// A shared handle to a running Raft node.
pub type Raft = Arc<dyn Consensus>;
