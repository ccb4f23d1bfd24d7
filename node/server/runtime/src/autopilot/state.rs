//! The response of `sys/storage/raft/autopilot/state`: Vault's fields, then ours.

use std::time::Duration;

use conclave_mount::{format_duration, format_time};
use conclave_topology::HealthReport;
use serde_json::{Map, Value, json};

use super::health::{ClusterHealth, Server};

pub(super) fn render(
    health: &ClusterHealth,
    leader_id: Option<u64>,
    feature_level: u32,
    wall_ms: u64,
) -> Value {
    let names = |voter| {
        let servers = health.servers.values().filter(|server| server.voter == voter);
        servers.map(|server| &server.member.name).collect::<Vec<_>>()
    };
    let servers = health.servers.iter().map(|(id, server)| {
        let fields = render_server(server, leader_id == Some(*id), health.checked_at, wall_ms);
        (server.member.name.clone(), fields)
    });
    let leader = leader_id.and_then(|id| health.servers.get(&id));
    json!({
        "healthy": health.is_healthy(),
        "failure_tolerance": health.failure_tolerance(),
        "leader": leader.map_or("", |server| &server.member.name),
        "voters": names(true),
        "non_voters": names(false),
        "servers": servers.collect::<Map<_, _>>(),
        "feature_level": feature_level,
    })
}

fn render_server(server: &Server, leads: bool, now: Duration, wall_ms: u64) -> Value {
    let (member, report, info) = (&server.member, server.report.as_ref(), server.info());
    let verdict = server.verdict.as_ref().filter(|_| server.silent_since.is_none());
    let ms_since = |time| now.saturating_sub(time).as_millis() as u64;
    let (role, status, node_type) = match (leads, server.voter, member.voter_wanted) {
        (true, ..) => ("leader", "leader", "voter"),
        (_, true, _) if server.labels.tiebreaker => ("tiebreaker", "voter", "voter"),
        (_, true, _) => ("voter", "voter", "voter"),
        (_, _, true) => ("learner", "non-voter", "voter"),
        _ => ("replica", "non-voter", "non-voter"),
    };
    json!({
        "id": member.name,
        "name": member.name,
        "address": member.cluster_addr,
        "node_status": if server.silent_since.is_none() { "alive" } else { "failed" },
        "node_type": node_type,
        "status": status,
        "healthy": server.healthy,
        "stable_since": format_time(wall_ms.saturating_sub(ms_since(server.stable_since))),
        "last_contact": format_duration(ms_since(server.contact_at)),
        "last_term": report.and_then(|report| report.last_log_id).map(|id| id.term),
        "last_index": report.map(|report| report.applied_index),
        "version": info.map_or("", |info| &info.version),
        "role": role,
        "ready": verdict.map(HealthReport::is_ready),
        "writes_refused": verdict.map(HealthReport::refuses_writes),
        "causes": verdict.map(HealthReport::causes),
        "reason": verdict.map(HealthReport::reason),
        "api_address": member.api_addr,
        "lag": server.lag,
        "lag_ms": server.lag_time.map(|lag| lag.as_millis() as u64),
        "round_trip_ms": server.round_trip.map(|time| time.as_millis() as u64),
        "region": server.labels.region,
        "zone": server.labels.zone,
        "sealed": report.map(|report| report.sealed),
        "disk_unfit": report.map(|report| report.unfit),
        "missing_plugins": server.missing_plugins.count(),
        "disk_free_bytes": info.map(|info| info.disk_free_bytes),
        "feature_level": info.map_or(0, |info| info.feature_level),
    })
}
