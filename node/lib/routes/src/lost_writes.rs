//! The report of the writes that a restore or a forced promotion lost, and the lost values that can be restored.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::fields::{Boolean, Integer};
use crate::trash::Purged;
use crate::{Method, Route};

/// Reads the cluster's report, with one page of its findings.
pub const READ: Route<ReportRequest, Report> =
    Route::new(Method::Get, "sys/storage/raft/region/lost-writes");
/// Deletes the report, but not the lost values.
pub const CLEAR: Route<(), ()> = Route::new(Method::Delete, READ.pattern);

/// The page of [`READ`].
#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct ReportRequest {
    /// The `next` of the previous page.
    pub after: Option<String>,
    /// The most findings to return. The default and maximum is 1000.
    pub limit: Option<Integer>,
}

/// What the returned nodes had, and what the repair has done about it.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Report {
    /// Whether the alert has ended.
    pub acknowledged: bool,
    /// Whether the findings cover everything that the returned nodes have.
    pub complete: bool,
    pub findings: Vec<Finding>,
    /// Why it is not complete. `None` from a server that repairs nothing.
    pub incomplete: Option<Vec<String>>,
    /// The `after` of the next page.
    pub next: Option<String>,
    /// The number of findings on all pages that need an operator or an unfinished repair.
    pub open: u64,
    /// The number of lost rows that await their repair.
    pub queued: u64,
    pub reports: Vec<NodeReport>,
    /// The number of findings on all pages.
    pub total: u64,
    /// The changed storage keys. Only the first page has them.
    pub writes: Vec<Write>,
}

/// What one lost write means for one object.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Finding {
    /// The shell command that an operator should run, if there is one.
    pub command: String,
    pub consequence: String,
    /// The epoch that the restore or promotion began.
    pub epoch: u64,
    /// The last error of an unfinished repair.
    pub error: String,
    pub id: String,
    /// What it is about, such as `lease`. Every engine has its own kinds.
    pub kind: String,
    pub namespace: String,
    /// The object's path in its namespace.
    pub object: String,
    /// `None` if a later version stored one that the server does not know.
    pub severity: Option<Severity>,
    /// `None` as for the severity.
    pub status: Option<Status>,
}

/// How urgent a [`Finding`] is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Severity {
    Critical,
    Warning,
    Info,
    #[serde(other)]
    Unknown,
}

/// What has been done about a [`Finding`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Status {
    NeedsOperator,
    /// [`RESTORE`] can bring its lost value back.
    Restorable,
    /// A job is still repairing it.
    Repairing,
    Repaired,
    /// An operator has restored its newest lost value.
    Restored,
    /// Its command has nothing left to do.
    Resolved,
    #[serde(other)]
    Unknown,
}

/// What one node of the old cluster had when it returned.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeReport {
    /// The number of its log entries that the cluster lacks.
    pub entries: u64,
    pub epoch: u64,
    /// Whether its old data is no longer needed. `None` from a server that repairs nothing.
    pub may_delete_set_aside: Option<bool>,
    pub node: String,
    /// The number of its changes that [`Report::writes`] leaves out.
    pub omitted: u64,
    /// After a restore, the node's file with the replaced state. Acknowledging the report deletes it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub replaced_state: Option<String>,
    /// What could not be compared.
    pub warnings: Vec<String>,
}

/// The old cluster's last change of one storage key.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Write {
    pub epoch: u64,
    pub key: String,
    pub mount: String,
    pub namespace: String,
    /// The returned nodes that have this change.
    pub nodes: Vec<String>,
    pub operation: Change,
    /// Its revision in the old cluster; `None` for a deletion.
    pub revision: Option<u64>,
}

/// What a [`Write`] did.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Change {
    Write,
    Delete,
    #[default]
    #[serde(other)]
    Unknown,
}

/// Ends the report's alert, until further lost writes arrive.
pub const ACKNOWLEDGE: Route<AcknowledgeRequest, ()> =
    Route::new(Method::Post, "sys/storage/raft/region/lost-writes/acknowledge");

/// The body of [`ACKNOWLEDGE`].
#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct AcknowledgeRequest {
    /// Acknowledge the report although it is incomplete.
    pub force: Option<bool>,
}

/// Repeats removals of access that a restore has undone. The leader applies them in the background.
pub const REPEAT: Route<RepeatRequest, Repeated> =
    Route::new(Method::Post, "sys/storage/raft/region/lost-writes/repeat");

/// The kind of a [`Finding`] that [`REPEAT`] resolves.
pub const UNDONE_REMOVAL: &str = "undone-removal";
/// The kind of a [`Finding`] about a lease. It is a warning if the repair revokes the credential.
pub const LEASE: &str = "lease";

/// Selects among the undone removals by the namespace and object of their findings. A path also
/// selects everything below it.
#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct RepeatRequest {
    /// Repeat only the removals at or below these paths. The default is all.
    pub paths: Option<Vec<String>>,
    /// Do not repeat the removals at or below these paths.
    pub except: Option<Vec<String>>,
    /// The `next` of the previous response.
    pub after: Option<String>,
}

/// The response of [`REPEAT`].
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Repeated {
    /// The number of removals that this request has queued.
    pub queued: u64,
    /// The `after` of the next request, if one is needed.
    pub next: Option<String>,
}

/// Lists the lost values of a namespace, by path.
pub const LIST: Route<ListRequest, Values> = Route::new(Method::Get, "sys/lost-writes/values");

/// The filter and the page of [`LIST`].
#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct ListRequest {
    /// List only the paths that start with this text.
    pub prefix: Option<String>,
    /// The `next` of the previous page.
    pub after: Option<String>,
}

/// One page of [`LIST`].
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Values {
    /// The `after` of the next page. It is empty on the last one.
    pub next: String,
    pub values: Vec<LostValue>,
}

/// Names a lost value. It does not have the data.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct LostValue {
    pub id: String,
    /// The name of a [`Kind`](crate::trash::Kind).
    pub kind: String,
    pub path: String,
    /// The version that a secret had in the old cluster.
    pub version: Option<u64>,
}

/// Reads a lost value. The response is that of the object's ordinary read, so it has no fixed type.
pub const SHOW: Route<ShowRequest, serde_json::Value> =
    Route::new(Method::Get, "sys/lost-writes/show/*path");
/// [`SHOW`] with `compare`.
pub const COMPARE: Route<ShowRequest, Comparison> = Route::new(Method::Get, SHOW.pattern);

/// The query of [`SHOW`].
#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct ShowRequest {
    /// The value's ID. The default is the newest value at the path.
    pub id: Option<String>,
    /// The version that a secret had in the old cluster.
    pub version: Option<Integer>,
    /// Return the settings that the old cluster changed, with their values at the fork and here.
    pub compare: Option<Boolean>,
}

/// The response of [`COMPARE`].
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Comparison {
    pub differences: Vec<Difference>,
    /// Whether the values at the fork are known. If not, every difference is a conflict.
    pub fork_known: bool,
}

/// A setting that the old cluster changed, and that has another value here.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Difference {
    /// Whether this cluster has changed it too.
    pub conflict: bool,
    pub current: serde_json::Value,
    pub field: String,
    pub fork: serde_json::Value,
    pub old: serde_json::Value,
}

/// Permanently erases the lost values at a path.
pub const PURGE: Route<Selection, Purged> = Route::new(Method::Post, "sys/lost-writes/purge/*path");

/// Selects among the lost values at a path.
#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct Selection {
    /// The value's ID, from `sys/lost-writes/values`.
    pub id: Option<String>,
    /// The version that a secret had in the old cluster.
    pub version: Option<Integer>,
}

/// Restores a lost value, and removes it from [`LIST`].
pub const RESTORE: Route<RestoreRequest, Restored> =
    Route::new(Method::Post, "sys/lost-writes/restore/*path");

/// The options of [`RESTORE`].
#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct RestoreRequest {
    /// The value's ID. The default is the newest value at the path.
    pub id: Option<String>,
    /// The version that a secret had in the old cluster.
    pub version: Option<Integer>,
    /// Another path for a mount, or for a secret within its mount.
    pub to: Option<String>,
    /// Replace the current object. A secret with versions gets a new version in any case.
    pub overwrite: Option<Boolean>,
    /// Restore it, and allow logins, even if policies, groups or other restrictions are missing.
    pub allow_wider_access: Option<Boolean>,
    /// Apply only the settings that the old cluster changed and this cluster did not.
    pub merge: Option<Boolean>,
    /// Restore it although this cluster has deleted the object.
    pub undelete: Option<Boolean>,
    /// Check the restore and return what it would change, but change nothing.
    pub dry_run: Option<Boolean>,
}

/// The value that [`RESTORE`] has restored.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Restored {
    /// The fields of an existing object that get the old cluster's value.
    pub changed: Vec<String>,
    /// The fields in which the clusters conflict. A merge keeps this cluster's values, and an
    /// overwrite discards them.
    pub conflicts: Vec<String>,
    pub dry_run: bool,
    pub id: String,
    /// The name of a [`Kind`](crate::trash::Kind).
    pub kind: String,
    /// The path that the object has now.
    pub path: String,
    /// Whether it replaces an existing object as a whole.
    pub replaced: bool,
    /// Whether this cluster had deleted the object.
    pub undeleted: bool,
}
