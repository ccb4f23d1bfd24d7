//! The status of a node and of its cluster.
//!
//! The gateway serves the routes of a node, and the runtime those of a promotion, because they must
//! work without a core. The CLI also reads these responses from Vault, which lacks our own fields.

mod autopilot;
mod regions;

use std::ops::Not;

use serde::{Deserialize, Serialize};

use crate::Method::Get;
use crate::Route;

pub use autopilot::*;
pub use regions::*;

/// Reports a node's health. The status code reports it too.
pub const HEALTH: Route<(), Health> = Route::new(Get, "sys/health");
/// Reads a node's seal status.
pub const SEAL_STATUS: Route<(), SealStatus> = Route::new(Get, "sys/seal-status");
/// Reads the leader that a node knows.
pub const LEADER: Route<(), Leader> = Route::new(Get, "sys/leader");
/// Lists the members.
pub const RAFT_CONFIGURATION: Route<(), RaftConfiguration> =
    Route::new(Get, "sys/storage/raft/configuration");

/// A node's health.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Health {
    pub initialized: bool,
    pub sealed: bool,
    /// False only for an unsealed leader that has a quorum.
    pub standby: bool,
    pub performance_standby: bool,
    pub replication_performance_mode: String,
    pub replication_dr_mode: String,
    /// In Unix seconds.
    pub server_time_utc: u64,
    /// The version by which Vault's clients enable features.
    pub version: String,
    pub conclave_version: String,
    pub cluster_name: String,
    pub cluster_id: String,
    /// Conclave sends it only if it is true.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub removed_from_cluster: Option<bool>,
    #[serde(skip_serializing_if = "Not::not")]
    pub tiebreaker: bool,
    /// Whether clients should use the node. Vault and older nodes lack this and the next two fields.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ready: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub writes_refused: Option<bool>,
    /// The names of the node's problems.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub causes: Option<Vec<String>>,
    /// The cluster's feature level. A sealed or older node lacks it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub feature_level: Option<u32>,
    /// An upper bound of the age of the node's state, if it knows one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub state_age_ms: Option<u64>,
    /// The latest size of the list of problems. Only a request with `problems=true` gets it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub problems: Option<crate::problems::Counts>,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub reason: String,
    #[serde(flatten)]
    pub pause: Pause,
    #[serde(flatten)]
    pub clock: Clock,
}

/// The fields that a status has only while the cluster is paused.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Pause {
    #[serde(skip_serializing_if = "Not::not")]
    pub paused: bool,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub pause_cause: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub paused_since: String,
}

/// The fields that a status has only while the cluster time is in doubt.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Clock {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub clock_hold: Option<ClockHold>,
    /// The node's clock minus the cluster time, if they do not agree.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub clock_skew_seconds: Option<i64>,
}

/// A period after a jump of the cluster time, in which nothing is erased because of its age.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ClockHold {
    /// The cluster time before the jump.
    pub from: String,
    /// The cluster time after the jump.
    pub to: String,
    /// The running time that is left of the grace period.
    pub remaining_seconds: u64,
}

/// A node's seal status. `sys/unseal` returns it too.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct SealStatus {
    #[serde(rename = "type")]
    pub kind: String,
    pub initialized: bool,
    /// A client must treat `None` as sealed.
    pub sealed: Option<bool>,
    #[serde(rename = "t")]
    pub threshold: u32,
    #[serde(rename = "n")]
    pub shares: u32,
    pub progress: u32,
    pub nonce: String,
    /// The version by which Vault's clients enable features.
    pub version: String,
    pub conclave_version: String,
    pub build_date: String,
    pub migration: bool,
    pub cluster_name: String,
    pub cluster_id: String,
    pub recovery_seal: bool,
    pub storage_type: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub reason: String,
    #[serde(flatten)]
    pub pause: Pause,
    #[serde(flatten)]
    pub clock: Clock,
    /// Only the SDK's requests get it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub node: Option<Node>,
}

/// The fields of the gRPC status that Vault's seal status lacks.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Node {
    /// Conclave's own version.
    pub version: Option<String>,
    pub node_id: u64,
    pub node_name: String,
    pub leader_id: u64,
    pub leader_api_addr: String,
    pub leader_cluster_addr: String,
    pub term: u64,
    pub committed_index: u64,
    pub applied_index: u64,
    pub member_api_addrs: Vec<String>,
}

/// The leader, as one node knows it.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Leader {
    pub ha_enabled: bool,
    pub is_self: bool,
    pub active_time: Option<String>,
    pub leader_address: String,
    pub leader_cluster_address: String,
    pub performance_standby: bool,
    pub performance_standby_last_remote_wal: u64,
    pub raft_committed_index: u64,
    pub raft_applied_index: u64,
    /// The members as the node last knew them. It is present only while the node is out of sync.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_view: Option<Vec<KnownMember>>,
}

/// A member in the last view of a node.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct KnownMember {
    pub node_id: u64,
    pub name: String,
    pub api_addr: String,
    pub region: String,
    pub voter: bool,
    pub reachable: bool,
    pub is_self: bool,
    /// Why the node is out of sync. Only its own entry has one.
    pub diagnosis: Option<String>,
}

/// The members, in the format of Vault's `raft list-peers`.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct RaftConfiguration {
    pub config: Peers,
}

/// `epoch` and `backup_key`, which verifies backups, extend Vault's format.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Peers {
    pub index: u64,
    pub epoch: u64,
    pub backup_key: String,
    pub servers: Vec<Peer>,
}

/// A member. `raft_id`, `api_addr` and `health` extend Vault's format.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Peer {
    /// Its cluster address.
    pub address: String,
    pub api_addr: String,
    /// `None` if it did not respond.
    pub health: Option<PeerHealth>,
    pub leader: bool,
    /// Its name, as in Vault.
    pub node_id: String,
    pub protocol_version: String,
    pub raft_id: u64,
    pub voter: bool,
}

/// What a member has reported about itself.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct PeerHealth {
    pub applied_index: u64,
    pub sealed: bool,
    /// In hex.
    pub state_hash: String,
    /// Whether its disk is full or slow.
    pub unfit: bool,
}
