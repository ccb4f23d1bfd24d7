//! openraft behind one face.
//!
//! Owns the cluster's order of commands: proposing, the read barrier, membership, leadership and
//! the receiving end of peer messages. Its invariant: what [`Consensus::propose`] answered with
//! an outcome is committed, and what [`Consensus::read_barrier`] answered is at least as new as
//! everything answered before it began, on any node.
//!
//! It sees ciphertext only. It must never know keys, tokens or what a command means, and no other
//! crate knows openraft: its types are neither stored nor sent nor part of this face. It takes
//! time, randomness and tasks from [`conclave_ports`] and from the runtime it is started on, so
//! that a whole cluster runs in one thread under one seed.

// The face, the node behind it, and how it starts.
mod consensus;
mod node;
mod reconcile;
mod snapshot_fetch;
mod start;

// What a node does when it is asked, and by itself.
mod addresses;
mod clock_agreement;
mod clock_skew;
mod compaction;
mod disk_watch;
mod election_priority;
mod epoch;
mod failover;
mod handshake;
mod hash_exchange;
mod high_water_marks;
mod leader_transfer;
mod leadership;
mod log_retention;
mod membership;
mod observer;
mod propose;
mod read_barrier;
mod receive;
mod rollback;
mod snapshot_slot;

// What openraft is given: storage, network, types.
mod commit_notices;
mod convert;
mod log_storage;
mod network;
mod snapshot;
mod state_machine;
mod transport;
mod types;

// Small tools.
mod blocking;
mod cluster_time;
mod flags;
mod progress;
mod raft_metrics;

#[cfg(test)]
mod test_clocks;

pub use consensus::{
    AddMember, Consensus, MemberView, MembershipError, Newcomer, PromotionCheck, ProposeError,
    Proposed, Raft, RaftConfig, RaftParts, RaftStatus, ReadError, Readiness,
};
#[cfg(feature = "fuzz")]
pub use convert::round_trip;
pub use handshake::{Greeter, StaysOut};
pub use membership::was_removed;
pub use start::{start, start_on};
pub use transport::{PeerError, PeerTransport, SnapshotParts, Target};
