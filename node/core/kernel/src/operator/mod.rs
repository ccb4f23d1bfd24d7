//! The interface through which `sys/` routes act on the node and the cluster.

pub(crate) mod ca_step;
mod diagnostics;

use futures::future::BoxFuture;
use serde_json::{Map, Value};

use crate::Error;
use crate::feature_level::FEATURE_LEVEL;
use crate::key_ceremonies::KeyCeremonies;

pub use diagnostics::Diagnostics;

/// A member of the cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Member {
    /// Its Raft id.
    pub node_id: u64,
    /// Its configured name.
    pub name: String,
    /// `host:port` of its peer listener.
    pub cluster_addr: String,
    /// URL of its public listener.
    pub api_addr: String,
    /// Whether it is the leader.
    pub leader: bool,
    /// Whether it votes.
    pub voter: bool,
    /// Its current health, or `None` if it did not respond.
    pub health: Option<MemberHealth>,
}

/// The health that a member reports.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MemberHealth {
    /// Whether it is sealed.
    pub sealed: bool,
    /// The index of the last log entry that it applied.
    pub applied_index: u64,
    /// The hash of its state machine at `applied_index`.
    pub state_hash: Vec<u8>,
    /// Whether its disk is too full or too slow for it to lead.
    pub unfit: bool,
}

/// The current membership.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MemberList {
    /// The members, in ascending order of ID.
    pub members: Vec<Member>,
    /// The index of the log entry that set this membership.
    pub index: u64,
    /// The cluster epoch, which a quorum recovery or restore increments.
    pub epoch: u64,
}

/// The node operations behind `sys/` routes. The pipeline has authorized the caller.
pub trait Operator: KeyCeremonies {
    /// Seals this node until it is explicitly unsealed.
    fn seal(&self) -> BoxFuture<'_, Result<(), Error>>;

    /// Hands leadership to another voter. Runs on the leader.
    fn step_down(&self) -> BoxFuture<'_, Result<(), Error>>;

    /// Whether the node's configuration sets `emulate_vault`.
    fn emulates_vault(&self) -> bool {
        false
    }

    /// This node's name. Empty if it has none.
    fn node_name(&self) -> &str {
        ""
    }

    /// The current membership, behind a read barrier.
    fn members(&self) -> BoxFuture<'_, Result<MemberList, Error>>;

    /// The cluster's default public URL, the same on every node regardless of the leader. Empty if
    /// no member has one.
    fn api_addr(&self) -> String;

    /// Removes the member with this name or decimal id. Runs on the leader.
    fn remove_member(&self, server_id: String) -> BoxFuture<'_, Result<(), Error>>;

    /// Makes the learner with this name or decimal id a voter. Runs on the leader.
    fn promote_member(&self, server_id: String) -> BoxFuture<'_, Result<(), Error>>;

    /// Makes the voter with this name or decimal id a learner. Runs on the leader.
    fn demote_member(&self, server_id: String) -> BoxFuture<'_, Result<(), Error>>;

    /// The health of every member. A simulated node has no autopilot.
    fn autopilot_state(&self) -> BoxFuture<'_, Result<Value, Error>> {
        Box::pin(async { Err(Error::not_found()) })
    }

    /// Starts to move the voters to a region, or cancels the move for `None`. Runs on the leader.
    fn switch_region(
        &self,
        _region: Option<String>,
        _force: bool,
    ) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async { Err(Error::not_found()) })
    }

    /// Names what the future voters of the switchover in progress lack.
    fn switchover_warnings(&self) -> Vec<String> {
        Vec::new()
    }

    /// Sets the region in which the leader should be; empty for any. Runs on the leader.
    fn prefer_region(&self, _region: String) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async { Err(Error::not_found()) })
    }

    /// Gives up on a member that a forced promotion lost.
    fn forget_lost_member(&self, _name: String) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async { Err(Error::not_found()) })
    }

    /// Ends this cluster in favor of the rival that has a member of this name.
    fn yield_to_rival(&self, _name: String) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async { Err(Error::not_found()) })
    }

    /// Replaces the CA of the API certificates with one that may also issue for `domains`. Returns
    /// its certificate and fingerprint. Runs on the leader.
    fn rotate_api_ca(&self, _domains: Vec<String>) -> BoxFuture<'_, Result<Value, Error>> {
        Box::pin(async { Err(Error::not_found()) })
    }

    /// Takes one step of a staged replacement of that CA. Runs on the leader.
    #[doc(hidden)]
    fn replace_api_ca(&self, _step: ca_step::CaStep) -> BoxFuture<'_, Result<Value, Error>> {
        Box::pin(async { Err(Error::not_found()) })
    }

    /// The status of each backup schedule, by name.
    ///
    /// # Errors
    /// A stored status is corrupt.
    fn backup_statuses(&self) -> Result<Map<String, Value>, Error> {
        Ok(Map::new())
    }

    /// The node's backup schedules and proofs of copies; `None` for a simulated node. Its type
    /// belongs to `conclave-sys-api`, so that the kernel does not depend on the types of routes.
    #[doc(hidden)]
    fn recoverability(&self) -> Option<&dyn std::any::Any> {
        None
    }

    /// The highest feature level that all members have reported.
    fn feature_level(&self) -> u32 {
        FEATURE_LEVEL
    }

    /// Makes every member commit its pending access history, and returns the names of those that
    /// did. `None` for a simulated node, which has no peers.
    fn flush_history(&self) -> BoxFuture<'_, Option<Vec<String>>> {
        Box::pin(async { None })
    }

    /// The node's part in the list of problems; `None` for a simulated node. Its type belongs to
    /// `conclave-problems`, so that a new kind of problem does not rebuild the kernel.
    #[doc(hidden)]
    fn problem_host(&self) -> Option<&dyn std::any::Any> {
        None
    }

    /// Metrics of this node in Prometheus' text format.
    fn metrics(&self) -> String;

    /// This node's log levels, machine and configuration; `None` for a simulated node.
    fn diagnostics(&self) -> Option<&dyn Diagnostics> {
        None
    }
}
