//! Autopilot's view of the members, regions and zones.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::Method::Get;
use crate::Route;
use crate::fields::nullable;

/// Checks all members, and reports their health.
pub const AUTOPILOT_STATE: Route<(), ClusterState> =
    Route::new(Get, "sys/storage/raft/autopilot/state");

/// The state of the cluster: Vault's fields, then ours. Vault sends `null` for an empty collection.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ClusterState {
    pub healthy: bool,
    pub failure_tolerance: usize,
    /// The failure tolerance plus the healthy standbys, for failures that come one at a time.
    pub optimistic_failure_tolerance: usize,
    /// The leader's name; empty if there is none.
    pub leader: String,
    #[serde(deserialize_with = "nullable")]
    pub voters: Vec<String>,
    #[serde(deserialize_with = "nullable")]
    pub non_voters: Vec<String>,
    /// The members by name.
    #[serde(deserialize_with = "nullable")]
    pub servers: BTreeMap<String, Server>,
    #[serde(deserialize_with = "nullable")]
    pub redundancy_zones: BTreeMap<String, Group>,
    pub feature_level: u32,
    /// Why the responding node is out of sync with a leader, so that this state may be outdated.
    pub diagnosis: Option<String>,
    pub regions: BTreeMap<String, Group>,
    pub preferred_region: String,
    /// How long a voter of the preferred region must be healthy before it leads again.
    pub hand_back_wait_ms: u64,
    pub voter_region: String,
    pub switchover: Option<Switchover>,
    /// The members of each other cluster that claims to continue this one.
    pub rivals: Vec<Vec<String>>,
    /// The members that a promotion lost, and that may still be serving.
    pub not_fenced: Vec<String>,
}

/// One member: Vault's fields, then ours. `None` means that a value is not known.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Server {
    pub id: String,
    pub name: String,
    /// Its cluster address.
    pub address: String,
    pub node_status: Liveness,
    pub node_type: NodeType,
    pub status: RaftRole,
    pub healthy: bool,
    pub stable_since: String,
    /// The time since its last response, such as `1s`.
    pub last_contact: String,
    pub last_term: Option<u64>,
    pub last_index: Option<u64>,
    pub version: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub redundancy_zone: Option<String>,
    pub role: Option<Role>,
    pub ready: Option<bool>,
    pub writes_refused: Option<bool>,
    /// The names of its problems.
    pub causes: Option<Vec<String>>,
    /// The messages of its problems.
    pub reason: Option<String>,
    pub api_address: String,
    /// The number of committed entries that it has not applied.
    pub lag: Option<u64>,
    /// For how long the oldest of them has been committed.
    pub lag_ms: Option<u64>,
    pub round_trip_ms: Option<u64>,
    pub region: Option<String>,
    pub zone: Option<String>,
    pub sealed: Option<bool>,
    pub disk_unfit: Option<bool>,
    pub missing_plugins: usize,
    pub disk_free_bytes: Option<u64>,
    pub feature_level: u32,
}

/// A member's role.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Role {
    Leader,
    Voter,
    /// It votes, but holds no keys.
    Tiebreaker,
    /// It becomes a voter if its zone's voter fails.
    Standby,
    /// It becomes a voter once it has caught up.
    Learner,
    /// A permanent non-voter.
    Replica,
    #[serde(other)]
    Unknown,
}

/// Whether a member responds.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Liveness {
    Alive,
    Failed,
    #[default]
    #[serde(other)]
    Unknown,
}

/// What a member is meant to be, in Vault's terms.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum NodeType {
    Voter,
    NonVoter,
    ZoneVoter,
    ZoneExtraVoter,
    ZoneStandby,
    #[default]
    #[serde(other)]
    Unknown,
}

/// What a member is at present, in Vault's terms.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum RaftRole {
    Leader,
    Voter,
    NonVoter,
    #[default]
    #[serde(other)]
    Unknown,
}

/// The members of one region or zone.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Group {
    #[serde(deserialize_with = "nullable")]
    pub servers: Vec<String>,
    #[serde(deserialize_with = "nullable")]
    pub voters: Vec<String>,
    pub healthy_servers: usize,
    /// Vault's measure: how many members can fail before none is left.
    pub failure_tolerance: usize,
    /// The lag of the member that is furthest behind.
    pub lag_ms: Option<u64>,
    /// Whether the cluster keeps its quorum without these members.
    pub survives_loss: bool,
}

/// A move of the voters to another region that is in progress.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Switchover {
    pub region: String,
    /// The future voters.
    pub voters: Vec<String>,
    /// The members that delay it.
    pub waiting_for: Vec<String>,
}
