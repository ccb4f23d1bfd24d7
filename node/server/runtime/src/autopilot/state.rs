//! The response of `sys/storage/raft/autopilot/state`: Vault's fields, then ours.

use std::time::Duration;

use conclave_mount::{format_duration, format_time};
use conclave_routes::status::{self, ClusterState, Liveness, NodeType, RaftRole, Role};
use conclave_topology::HealthReport;

use super::health::{ClusterHealth, Server};

/// Builds the state of the members. The callers add the topology, the diagnosis and any rivals.
pub(super) fn render(
    health: &ClusterHealth,
    leader_id: Option<u64>,
    feature_level: u32,
    wall_ms: u64,
) -> ClusterState {
    let names = |voter| {
        let servers = health.servers.values().filter(|server| server.voter == voter);
        servers.map(|server| server.member.name.clone()).collect::<Vec<_>>()
    };
    let servers = health.servers.iter().map(|(id, server)| {
        let fields = render_server(server, leader_id == Some(*id), health.checked_at, wall_ms);
        (server.member.name.clone(), fields)
    });
    let leader = leader_id.and_then(|id| health.servers.get(&id));
    ClusterState {
        healthy: health.is_healthy(),
        failure_tolerance: health.failure_tolerance(),
        leader: leader.map(|server| server.member.name.clone()).unwrap_or_default(),
        voters: names(true),
        non_voters: names(false),
        servers: servers.collect(),
        feature_level,
        ..ClusterState::default()
    }
}

fn render_server(server: &Server, leads: bool, now: Duration, wall_ms: u64) -> status::Server {
    let (member, report, info) = (&server.member, server.report.as_ref(), server.info());
    let verdict = server.verdict.as_ref().filter(|_| server.silent_since.is_none());
    let ms_since = |time| now.saturating_sub(time).as_millis() as u64;
    let (role, status, node_type) = match (leads, server.voter, member.voter_wanted) {
        (true, ..) => (Role::Leader, RaftRole::Leader, NodeType::Voter),
        (_, true, _) if server.labels.tiebreaker => {
            (Role::Tiebreaker, RaftRole::Voter, NodeType::Voter)
        }
        (_, true, _) => (Role::Voter, RaftRole::Voter, NodeType::Voter),
        (_, _, true) => (Role::Learner, RaftRole::NonVoter, NodeType::Voter),
        _ => (Role::Replica, RaftRole::NonVoter, NodeType::NonVoter),
    };
    status::Server {
        id: member.name.clone(),
        name: member.name.clone(),
        address: member.cluster_addr.clone(),
        node_status: if server.silent_since.is_none() { Liveness::Alive } else { Liveness::Failed },
        node_type,
        status,
        healthy: server.healthy,
        stable_since: format_time(wall_ms.saturating_sub(ms_since(server.stable_since))),
        last_contact: format_duration(ms_since(server.contact_at)),
        last_term: report.and_then(|report| report.last_log_id).map(|id| id.term),
        last_index: report.map(|report| report.applied_index),
        version: info.map(|info| info.version.clone()).unwrap_or_default(),
        redundancy_zone: None,
        role: Some(role),
        ready: verdict.map(HealthReport::is_ready),
        writes_refused: verdict.map(HealthReport::refuses_writes),
        causes: verdict.map(HealthReport::causes),
        reason: verdict.map(HealthReport::reason),
        api_address: member.api_addr.clone(),
        lag: server.lag,
        lag_ms: server.lag_time.map(|lag| lag.as_millis() as u64),
        round_trip_ms: server.round_trip.map(|time| time.as_millis() as u64),
        region: Some(server.labels.region.clone()),
        zone: Some(server.labels.zone.clone()),
        sealed: report.map(|report| report.sealed),
        disk_unfit: report.map(|report| report.unfit),
        missing_plugins: server.missing_plugins.count(),
        disk_free_bytes: info.map(|info| info.disk_free_bytes),
        feature_level: info.map_or(0, |info| info.feature_level),
    }
}
