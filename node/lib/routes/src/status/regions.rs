//! The routes that move the voters or the leader between regions.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::Method::{Delete, Get, Post};
use crate::Route;
use crate::fields::Boolean;

/// Starts to move the voters to another region.
pub const SWITCH: Route<SwitchRequest, ()> = Route::new(Post, "sys/storage/raft/region/switch");
/// Stops a switchover where it is.
pub const CANCEL_SWITCH: Route<(), ()> = Route::new(Delete, SWITCH.pattern);
/// Keeps the leader in a region.
pub const PREFER: Route<PreferRequest, ()> = Route::new(Post, "sys/storage/raft/region/prefer");
/// Lets the leader be in any region.
pub const PREFER_NONE: Route<(), ()> = Route::new(Delete, PREFER.pattern);
/// Gives up on a member that a promotion lost.
pub const FORGET: Route<MemberRequest, ()> = Route::new(Post, "sys/storage/raft/region/forget");
/// Ends this cluster in favor of its rival.
pub const YIELD: Route<MemberRequest, ()> = Route::new(Post, "sys/storage/raft/region/yield");

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct SwitchRequest {
    /// Region whose members become the voters.
    #[serde(default)]
    #[schemars(!default)]
    pub region: String,
    /// Whether to proceed if the cluster would tolerate fewer failures afterwards.
    pub force: Option<Boolean>,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct PreferRequest {
    /// Region in which the leader should be.
    #[serde(default)]
    #[schemars(!default)]
    pub region: String,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct MemberRequest {
    /// Name of the lost member, or of any member of the rival.
    #[serde(default)]
    #[schemars(!default)]
    pub member: String,
}

/// Previews a forced promotion.
pub const PREVIEW_PROMOTION: Route<PromotionQuery, Promotion> = Route::new(Get, PROMOTE.pattern);
/// Submits a key share for a forced promotion, or discards the submitted ones.
pub const PROMOTE: Route<PromoteRequest, Promotion> =
    Route::new(Post, "sys/storage/raft/region/promote");

/// The promotion to preview. The kernel's table of node routes has the help.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct PromotionQuery {
    /// The region whose survivors become the voters.
    pub region: Option<String>,
}

/// Either a key share or a reset. The kernel's table of node routes has the help.
#[derive(Default, Serialize, Deserialize)]
pub struct PromoteRequest {
    /// A key share in hex or base64.
    pub key: Option<String>,
    pub reset: Option<Boolean>,
    /// The region whose survivors become the voters.
    pub region: Option<String>,
    /// Whether the survivors are copies, which are marked for good. Every share must agree.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rehearsal: Option<Boolean>,
}

/// The plan and the progress of a promotion. The fields from `region` on are omitted unless it is
/// possible.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Promotion {
    pub possible: bool,
    /// Why it is not possible.
    pub reason: String,
    /// The survivor whose log the cluster continues.
    pub chosen: Option<String>,
    pub state_age_ms: Option<u64>,
    pub survivors: Vec<Survivor>,
    pub lost: Vec<String>,
    #[serde(rename = "t")]
    pub threshold: u8,
    pub progress: u8,
    pub complete: bool,
    /// Whether the submitted shares are for a rehearsal. A version without rehearsals omits it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rehearsal: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub region: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub voters: Option<Vec<String>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub failure_tolerance: Option<usize>,
    /// The time of the node's state, against which it checks the shares.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub shares_valid_at: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub consequences: Option<Vec<String>>,
    /// The new epoch, once it is complete.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub epoch: Option<u64>,
}

/// A member that the promotion keeps.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Survivor {
    pub name: String,
    pub node_id: u64,
    pub region: Option<String>,
    pub last_index: u64,
    pub last_term: u64,
    pub last_write_time: String,
    /// For how long it has been without a leader.
    pub last_contact_ms: Option<u64>,
}
