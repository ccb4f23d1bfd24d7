//! Raft consensus for Conclave, built on openraft.
//!
//! This crate orders the cluster's commands. openraft supplies elections and log replication, and
//! `conclave_store` supplies the log, the state machine and the snapshots. The rest of the node
//! sees only the [`Consensus`] trait.
//!
//! # Guarantees
//!
//! - If [`Consensus::propose`] succeeds, a quorum has synced the command and this node has applied
//!   it.
//! - If [`Consensus::read_barrier`] succeeds, this node has applied every write that was
//!   acknowledged or read, on any node, before the call. A local read is then linearizable.
//!
//! # Boundaries
//!
//! - Commands hold only ciphertext. This crate never sees keys or tokens, so a *sealed* node, which
//!   has no keys, can still vote and replicate.
//! - openraft's types are never stored, sent or exported. The log and the wire use the protobuf
//!   messages of `conclave.v1`.
//! - Time, randomness and tasks come from [`conclave_ports`] and the runtime given to [`start_on`],
//!   and the network from a [`PeerTransport`]. A whole cluster can therefore run in one thread,
//!   reproducibly from a seed.
//!
//! # Life of a node
//!
//! 1. The caller opens the node's storage as [`RaftParts`].
//! 2. [`StartupHandshake::run`] checks with a quorum that the disk was not rolled back and that the
//!    node is still a member.
//! 3. [`start()`] reconciles the log, state and snapshots, then starts openraft with the node
//!    sealed.
//! 4. The first node calls [`Consensus::bootstrap`]. The leader adds each later node with
//!    [`Consensus::admit_member`], as a learner until it has caught up.
//! 5. After [`Consensus::set_readiness`] reports it unsealed, the node accepts commands whenever it
//!    is the leader.
//!
//! # Additions to standard Raft
//!
//! | Mechanism | Purpose | Module |
//! |---|---|---|
//! | Cluster time | The leader timestamps each command, so all replicas agree on expiry. | `cluster_time` |
//! | Clock hold | The entry with which the time jumps far ahead also stops all erasure by time. | `clock_steps` |
//! | Election priority | A node that is sealed, or has a full or slow disk, leads only if no other does. | `election_priority` |
//! | Fast failover | Voters that find a silent leader's port closed elect another at once. | `failover` |
//! | Rollback detection | A node whose disk has lost votes or entries stops, rather than vote again. | `handshake` |
//! | Divergence detection | Replicas compare state hashes, and one that differs from the majority stops. | `hash_exchange` |
//! | Epochs | After a quorum loss, one survivor can become a new cluster that rejects the old one. | `epoch` |
//!
//! # Reading order
//!
//! Start with `consensus` for the interface and `node` for its implementation. Then follow a write
//! through `propose`, `log_storage`, `network` and `state_machine`, and a read through
//! `read_barrier` and `leadership`. `start` lists the background tasks.

// The interface and its implementation.
mod consensus;
mod node;
mod receive;
mod transport;

// Start-up.
mod handshake;
mod make_room;
mod reconcile;
mod snapshot_fetch;
mod start;

// Writes and reads.
mod batching;
mod commit_notices;
mod leadership;
mod propose;
mod read_barrier;

// Membership and elections.
mod addresses;
mod disk_watch;
mod election_priority;
mod failover;
mod heartbeat;
mod leader_transfer;
mod membership;
mod voters;

// Snapshots and log compaction.
mod backpressure;
mod compaction;
mod log_retention;
mod snapshot;
mod snapshot_partial;
mod snapshot_send;
mod snapshot_slot;

// Cluster time.
mod clock_agreement;
mod clock_skew;
mod clock_steps;
mod cluster_time;

// Detection of rolled-back, diverged and removed nodes.
mod epoch;
mod hash_exchange;
mod high_water_marks;
mod rollback;

// Adapters for openraft.
mod convert;
mod log_storage;
mod network;
mod observer;
mod raft_metrics;
mod state_machine;
mod types;

// Support.
mod blocking;
mod deprecated;
mod flags;
mod progress;

#[cfg(test)]
mod test_clocks;

pub use consensus::{
    AddMember, Consensus, MemberView, MembershipError, Newcomer, PromotionCheck, ProposeError,
    Proposed, Raft, RaftConfig, RaftParts, RaftStatus, ReadError, Readiness, SnapshotProgress,
};
#[cfg(feature = "fuzz")]
pub use convert::round_trip;
#[doc(hidden)]
pub use deprecated::*;
pub use handshake::{Quarantined, StartupHandshake};
pub use membership::was_removed;
pub use start::{reconcile_storage, reconcile_storage_on, start, start_on};
pub use transport::{PeerError, PeerTransport, SnapshotParts, Target};
