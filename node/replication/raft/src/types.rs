//! openraft's type parameters.
//!
//! These types are never serialized. The log and the wire use `conclave.v1` messages (see
//! [`crate::convert`]).

use std::cmp::Ordering;
use std::fmt;
use std::marker::PhantomData;

use bytes::Bytes;
use conclave_store::state::Outcome;
use openraft::vote::RaftLeaderId;
use openraft::{AsyncRuntime, OptionalSend, RaftTypeConfig, alias, impls};

use crate::state_machine::StateMachine;

/// openraft's types for runtime `R`: tokio in production, a seeded executor in simulation.
pub(crate) struct TypeConfig<R>(PhantomData<fn() -> R>);

impl<R: AsyncRuntime> RaftTypeConfig for TypeConfig<R> {
    type D = CommandBytes;
    type R = Applied;
    type NodeId = u64;
    type Node = MemberInfo;
    type Term = u64;
    type LeaderId = LeaderId;
    type Vote = Vote;
    type Membership = Membership;
    type MembershipEdit = openraft::ChangeMembers<u64, MemberInfo>;
    type Payload = Payload;
    type Entry = alias::DefaultEntryOf<Self>;
    type AsyncRuntime = R;
    type Responder<T>
        = impls::OneshotResponder<Self, T>
    where
        T: OptionalSend + 'static;
    type Batch<T>
        = impls::InlineBatch<T>
    where
        T: OptionalSend + 'static;
    type ErrorSource = impls::BoxedErrorSource;
}

/// The openraft handle for runtime `R`.
pub(crate) type RaftOf<R> = openraft::Raft<TypeConfig<R>, StateMachine<R>>;

/// Allows at most one leader per term, as in the Raft paper.
pub(crate) type LeaderId = impls::leader_id_std::LeaderId<u64, u64>;
/// Identifies an elected leader by its term alone.
pub(crate) type CommittedLeader = <LeaderId as RaftLeaderId>::Committed;
pub(crate) type Vote = impls::Vote<LeaderId>;
pub(crate) type LogId = openraft::LogId<CommittedLeader>;
pub(crate) type Payload = openraft::EntryPayload<CommandBytes, Membership>;
pub(crate) type Entry = openraft::Entry<CommittedLeader, Payload>;
pub(crate) type Membership = openraft::Membership<u64, MemberInfo>;
pub(crate) type StoredMembership = openraft::StoredMembership<CommittedLeader, Membership>;
pub(crate) type SnapshotMeta = openraft::SnapshotMeta<CommittedLeader, Membership>;

/// An encoded `conclave.v1.Command`, which is opaque to openraft.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct CommandBytes(pub(crate) Bytes);

impl fmt::Debug for CommandBytes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "command of {} bytes", self.0.len())
    }
}

impl fmt::Display for CommandBytes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

/// The state machine's response to a proposal.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Applied(pub(crate) Outcome);

/// A member's record, without the ID that openraft uses as its key.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct MemberInfo {
    pub(crate) name: String,
    pub(crate) cluster_addr: String,
    pub(crate) api_addr: String,
    pub(crate) spki_pin: Bytes,
    /// Whether any leader should promote this member to voter once it has caught up.
    pub(crate) voter_wanted: bool,
    /// Whether an operator admitted this node, as the cluster's first node or with a join token,
    /// rather than by the shared join secret alone.
    pub(crate) approved: bool,
}

impl MemberInfo {
    /// Whether the records are equal apart from `voter_wanted`.
    pub(crate) fn is_same_node(&self, other: &Self) -> bool {
        *self == Self { voter_wanted: self.voter_wanted, ..other.clone() }
    }
}

// Derived impls would require these traits of `R`, which is only a marker.
impl<R> fmt::Debug for TypeConfig<R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("TypeConfig")
    }
}

impl<R> Clone for TypeConfig<R> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<R> Copy for TypeConfig<R> {}

impl<R> Default for TypeConfig<R> {
    fn default() -> Self {
        Self(PhantomData)
    }
}

impl<R> PartialEq for TypeConfig<R> {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl<R> Eq for TypeConfig<R> {}

impl<R> PartialOrd for TypeConfig<R> {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl<R> Ord for TypeConfig<R> {
    fn cmp(&self, _: &Self) -> Ordering {
        Ordering::Equal
    }
}
