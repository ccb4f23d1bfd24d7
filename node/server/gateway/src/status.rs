//! The JSON bodies of the status endpoints, shared by HTTP and gRPC. They need no token and are
//! available in every node state.

use bytes::Bytes;
use serde::Serialize;

use crate::core::{Pause, format_time};
use crate::dispatcher::Dispatcher;
use crate::error::ApiError;
use crate::{NodeStatus, Readiness};

/// The body of a GET of a status endpoint, for gRPC. `None` if the core serves the path.
pub(crate) fn document(path: &str, dispatcher: &Dispatcher) -> Option<Result<Bytes, ApiError>> {
    match path {
        "sys/health" => {
            let (status, readiness) = dispatcher.health();
            Some(health_json(&status, &readiness, dispatcher))
        }
        "sys/seal-status" => Some(seal_status_json(&dispatcher.status(), dispatcher)),
        "sys/leader" => Some(leader_json(&dispatcher.status(), dispatcher)),
        "sys/tls" => Some(to_json(&dispatcher.service.tls_status())),
        "sys/tls/ca" => Some(ca_pem(dispatcher).and_then(|pem| to_json(&pem))),
        "sys/init" => Some(initialized_json(&dispatcher.status())),
        _ => None,
    }
}

/// The body of `sys/tls/ca`.
pub(crate) fn ca_pem(dispatcher: &Dispatcher) -> Result<String, ApiError> {
    dispatcher.service.tls_status().ca_certificate.ok_or_else(ApiError::not_found)
}

/// The body of `sys/health`.
pub(crate) fn health_json(
    status: &NodeStatus,
    readiness: &Readiness,
    dispatcher: &Dispatcher,
) -> Result<Bytes, ApiError> {
    to_json(&Health {
        initialized: status.initialized,
        sealed: status.sealed,
        standby: !is_leader(status),
        performance_standby: false,
        replication_performance_mode: "disabled",
        replication_dr_mode: "disabled",
        server_time_utc: dispatcher.ports.clock.wall_ms() / 1000,
        version: status.api_version(dispatcher.reports_enterprise),
        conclave_version: status.own_version(),
        cluster_name: &status.cluster_name,
        cluster_id: &status.cluster_id,
        removed_from_cluster: status.removed,
        tiebreaker: dispatcher.service.is_tiebreaker(),
        readiness,
        reason: &status.reason,
        paused: Paused::of(dispatcher.service.pause()),
    })
}

/// The body of `sys/leader`. A leader without a quorum is not named, because it cannot serve.
pub(crate) fn leader_json(status: &NodeStatus, dispatcher: &Dispatcher) -> Result<Bytes, ApiError> {
    let is_redacted = dispatcher.restrictions.redact_addresses;
    to_json(&Leader {
        ha_enabled: dispatcher.service.storage_type() == "raft",
        is_self: is_leader(status),
        active_time: if status.leads_since.is_empty() { ZERO_TIME } else { &status.leads_since },
        leader_address: if status.has_quorum { &status.leader_api_addr } else { "" },
        leader_cluster_address: if status.has_quorum { &status.leader_cluster_addr } else { "" },
        performance_standby: false,
        performance_standby_last_remote_wal: 0,
        raft_committed_index: status.committed_index,
        raft_applied_index: status.applied_index,
        last_view: dispatcher.service.last_view().filter(|_| !is_redacted),
    })
}

/// The body of a `GET` of `sys/init`.
pub(crate) fn initialized_json(status: &NodeStatus) -> Result<Bytes, ApiError> {
    to_json(&Initialized { initialized: status.initialized })
}

/// The body of `sys/seal-status` and `sys/unseal`.
pub(crate) fn seal_status_json(
    status: &NodeStatus,
    dispatcher: &Dispatcher,
) -> Result<Bytes, ApiError> {
    to_json(&SealStatus {
        kind: &status.seal_type,
        initialized: status.initialized,
        sealed: status.sealed,
        threshold: status.threshold,
        shares: status.shares,
        progress: status.progress,
        nonce: &status.nonce,
        version: status.api_version(dispatcher.reports_enterprise),
        conclave_version: status.own_version(),
        build_date: "",
        migration: status.seal_migration,
        cluster_name: &status.cluster_name,
        cluster_id: &status.cluster_id,
        recovery_seal: is_auto_unseal(status),
        storage_type: dispatcher.service.storage_type(),
        reason: &status.reason,
        paused: Paused::of(dispatcher.service.pause()),
    })
}

/// Whether the node uses auto-unseal, so that the shares are those of a recovery key.
pub(crate) fn is_auto_unseal(status: &NodeStatus) -> bool {
    !matches!(status.seal_type.as_str(), "" | "shamir")
}

/// Whether this node is the unsealed leader and has a quorum. A partitioned leader can take a while
/// to learn that it has been replaced.
pub(crate) fn is_leader(status: &NodeStatus) -> bool {
    let is_elected = status.node_id != 0 && status.node_id == status.leader_id;
    is_elected && status.has_quorum && !status.sealed
}

/// Go's zero `time.Time`.
const ZERO_TIME: &str = "0001-01-01T00:00:00Z";

/// Serializes `value` as JSON with a trailing newline.
pub(crate) fn to_json(value: &impl Serialize) -> Result<Bytes, ApiError> {
    let mut out = serde_json::to_vec(value)
        .map_err(|_| ApiError::internal("cannot encode the response as JSON"))?;
    out.push(b'\n');
    Ok(out.into())
}

/// The fields that a status has only while the cluster is paused.
#[derive(Serialize)]
pub(crate) struct Paused {
    paused: bool,
    pub(crate) pause_cause: &'static str,
    pub(crate) paused_since: String,
}

impl Paused {
    pub(crate) fn of(pause: Pause) -> Option<Self> {
        let paused_since = format_time(pause.paused_since_ms()?);
        Some(Self { paused: true, pause_cause: pause.cause()?, paused_since })
    }
}

#[derive(Serialize)]
struct Initialized {
    initialized: bool,
}

#[derive(Serialize)]
struct Health<'a> {
    initialized: bool,
    sealed: bool,
    standby: bool,
    performance_standby: bool,
    replication_performance_mode: &'static str,
    replication_dr_mode: &'static str,
    server_time_utc: u64,
    version: String,
    conclave_version: &'static str,
    cluster_name: &'a str,
    cluster_id: &'a str,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    removed_from_cluster: bool,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    tiebreaker: bool,
    #[serde(flatten)]
    readiness: &'a Readiness,
    #[serde(skip_serializing_if = "str::is_empty")]
    reason: &'a str,
    #[serde(flatten)]
    paused: Option<Paused>,
}

#[derive(Serialize)]
struct SealStatus<'a> {
    #[serde(rename = "type")]
    kind: &'a str,
    initialized: bool,
    sealed: bool,
    #[serde(rename = "t")]
    threshold: u8,
    #[serde(rename = "n")]
    shares: u8,
    progress: u8,
    nonce: &'a str,
    version: String,
    conclave_version: &'static str,
    build_date: &'static str,
    migration: bool,
    cluster_name: &'a str,
    cluster_id: &'a str,
    recovery_seal: bool,
    storage_type: &'static str,
    #[serde(skip_serializing_if = "str::is_empty")]
    reason: &'a str,
    #[serde(flatten)]
    paused: Option<Paused>,
}

#[derive(Serialize)]
struct Leader<'a> {
    ha_enabled: bool,
    is_self: bool,
    active_time: &'a str,
    leader_address: &'a str,
    leader_cluster_address: &'a str,
    performance_standby: bool,
    performance_standby_last_remote_wal: u64,
    raft_committed_index: u64,
    raft_applied_index: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    last_view: Option<serde_json::Value>,
}
