//! The JSON bodies of the status endpoints, shared by HTTP and gRPC. They need no token and are
//! available in every node state.

use bytes::Bytes;
use conclave_routes::status::{self, Health, Leader, SealStatus};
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
            Some(health_json(&status, &readiness, false, dispatcher))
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
    let status = dispatcher.service.tls_status();
    status.ca_bundle.or(status.ca_certificate).ok_or_else(ApiError::not_found)
}

/// The body of `sys/health`.
pub(crate) fn health_json(
    status: &NodeStatus,
    readiness: &Readiness,
    wants_problems: bool,
    dispatcher: &Dispatcher,
) -> Result<Bytes, ApiError> {
    let shows_problems = wants_problems && !dispatcher.restrictions.redact_addresses;
    to_json(&Health {
        initialized: status.initialized,
        sealed: status.sealed,
        standby: !is_leader(status),
        performance_standby: false,
        replication_performance_mode: "disabled".into(),
        replication_dr_mode: "disabled".into(),
        server_time_utc: dispatcher.ports.clock.wall_ms() / 1000,
        version: status.api_version(dispatcher.reports_enterprise),
        conclave_version: status.own_version().into(),
        cluster_name: status.cluster_name.clone(),
        cluster_id: status.cluster_id.clone(),
        removed_from_cluster: status.removed.then_some(true),
        tiebreaker: dispatcher.service.is_tiebreaker(),
        ready: Some(readiness.ready),
        writes_refused: Some(readiness.writes_refused),
        causes: Some(readiness.causes.clone()),
        feature_level: dispatcher.service.cluster_feature_level(),
        state_age_ms: readiness.state_age_ms,
        problems: shows_problems.then(|| dispatcher.service.problem_counts()).flatten(),
        reason: status.reason.clone(),
        pause: pause_fields(dispatcher.service.pause()),
        clock: dispatcher.service.clock(),
    })
}

/// The body of `sys/leader`. A leader without a quorum is not named, because it cannot serve.
pub(crate) fn leader_json(status: &NodeStatus, dispatcher: &Dispatcher) -> Result<Bytes, ApiError> {
    let is_redacted = dispatcher.restrictions.redact_addresses;
    let last_view = dispatcher.service.last_view().filter(|_| !is_redacted);
    let active_time = if status.leads_since.is_empty() { ZERO_TIME } else { &status.leads_since };
    let if_quorum = |address: &str| if status.has_quorum { address.into() } else { String::new() };
    to_json(&Leader {
        ha_enabled: dispatcher.service.storage_type() == "raft",
        is_self: is_leader(status),
        active_time: Some(active_time.into()),
        leader_address: if_quorum(&status.leader_api_addr),
        leader_cluster_address: if_quorum(&status.leader_cluster_addr),
        performance_standby: false,
        performance_standby_last_remote_wal: 0,
        raft_committed_index: status.committed_index,
        raft_applied_index: status.applied_index,
        last_view: last_view.and_then(|members| serde_json::from_value(members).ok()),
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
    to_json(&seal_status(status, dispatcher))
}

/// The seal status, without the fields that only the SDK gets.
pub(crate) fn seal_status(status: &NodeStatus, dispatcher: &Dispatcher) -> SealStatus {
    SealStatus {
        kind: status.seal_type.clone(),
        initialized: status.initialized,
        sealed: Some(status.sealed),
        threshold: status.threshold.into(),
        shares: status.shares.into(),
        progress: status.progress.into(),
        nonce: status.nonce.clone(),
        version: status.api_version(dispatcher.reports_enterprise),
        conclave_version: status.own_version().into(),
        build_date: String::new(),
        migration: status.seal_migration,
        cluster_name: status.cluster_name.clone(),
        cluster_id: status.cluster_id.clone(),
        recovery_seal: is_auto_unseal(status),
        storage_type: dispatcher.service.storage_type().into(),
        reason: status.reason.clone(),
        pause: pause_fields(dispatcher.service.pause()),
        clock: dispatcher.service.clock(),
        node: None,
    }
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

/// The fields that a status has while the cluster is paused. They are empty otherwise.
pub(crate) fn pause_fields(pause: Pause) -> status::Pause {
    let fields = |(cause, since_ms): (&str, u64)| status::Pause {
        paused: true,
        pause_cause: cause.into(),
        paused_since: format_time(since_ms),
    };
    pause.cause().zip(pause.paused_since_ms()).map(fields).unwrap_or_default()
}

#[derive(Serialize)]
struct Initialized {
    initialized: bool,
}
