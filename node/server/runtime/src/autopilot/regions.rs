//! Reports each region and zone, in autopilot's state and as metrics.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;

use conclave_topology::{Cluster, Labels, Member, Record};
use serde::Serialize;
use serde_json::{Value, json};

use super::health::ClusterHealth;

/// The members of one region or zone.
#[derive(Default, Serialize)]
struct Group<'a> {
    servers: Vec<&'a str>,
    voters: Vec<&'a str>,
    healthy_servers: usize,
    /// Vault's measure: how many members can fail before none is left.
    failure_tolerance: usize,
    /// The lag of the member that is furthest behind.
    lag_ms: Option<u64>,
    survives_loss: bool,
}

/// Adds the topology to the body of `sys/storage/raft/autopilot/state`.
pub(super) fn add_to_state(
    state: &mut Value,
    health: &ClusterHealth,
    cluster: &Cluster,
    record: &Record,
) {
    let name = |id: &u64| {
        health.servers.get(id).map_or_else(|| id.to_string(), |one| one.member.name.clone())
    };
    let (mut standbys, mut zones) = (0, Vec::new());
    for member in cluster.members.iter().filter(|member| member.labels.is_zoned()) {
        let server = &mut state["servers"][name(&member.id)];
        server["redundancy_zone"] = json!(zone_of(&member.labels));
        if cluster.is_standby(member, record) {
            (server["role"], server["node_type"]) = (json!("standby"), json!("zone-standby"));
            standbys += usize::from(member.is_healthy());
        } else if member.voter {
            let is_extra = zones.contains(&&member.labels);
            server["node_type"] = json!(if is_extra { "zone-extra-voter" } else { "zone-voter" });
            zones.push(&member.labels);
        }
    }
    // Promoting a standby takes a quorum.
    let tolerance = health.failure_tolerance();
    state["optimistic_failure_tolerance"] =
        json!(if tolerance > 0 { tolerance + standbys } else { 0 });
    state["regions"] = json!(groups(health, cluster, region_of));
    state["redundancy_zones"] = json!(groups(health, cluster, zone_of));
    state["preferred_region"] = json!(record.preferred_region);
    let wait = health.hand_back.wait(&record.preferred_region, health.checked_at);
    state["hand_back_wait_ms"] = json!(wait.as_millis() as u64);
    state["voter_region"] = json!(record.voter_region);
    state["switchover"] = record.switchover.as_ref().map_or(Value::Null, |switchover| {
        json!({
            "region": switchover.region,
            "voters": Vec::from_iter(switchover.voters.iter().map(name)),
            "waiting_for": Vec::from_iter(cluster.waiting_for(switchover).iter().map(name)),
        })
    });
}

/// The regions that have gauges. A gauge cannot be removed, so that of a former region is NaN.
#[derive(Default)]
pub(super) struct RegionGauges(Mutex<BTreeSet<String>>);

impl RegionGauges {
    pub(super) fn publish(&self, health: &ClusterHealth, cluster: &Cluster) {
        self.replace(groups(health, cluster, region_of));
    }

    pub(super) fn clear(&self) {
        self.replace(BTreeMap::new());
    }

    fn replace(&self, regions: BTreeMap<String, Group<'_>>) {
        let mut published = self.0.lock().expect("no code panics while it holds this");
        for region in published.iter().chain(regions.keys()) {
            let values = regions.get(region).map_or([f64::NAN; 3], |group| {
                let lag = group.lag_ms.map_or(f64::NAN, |ms| ms as f64 / 1000.0);
                [lag, group.healthy_servers as f64, f64::from(u8::from(group.survives_loss))]
            });
            for (name, value) in GAUGES.into_iter().zip(values) {
                metrics::gauge!(name, "member_region" => region.clone()).set(value);
            }
        }
        *published = regions.into_keys().collect();
    }
}

/// Groups the members by `key`, and leaves out those for which it is empty.
fn groups<'a>(
    health: &'a ClusterHealth,
    cluster: &Cluster,
    key: fn(&Labels) -> String,
) -> BTreeMap<String, Group<'a>> {
    let mut groups = BTreeMap::<String, Group<'a>>::new();
    for server in health.servers.values() {
        let group = groups.entry(key(&server.labels)).or_default();
        group.servers.push(&server.member.name);
        group.voters.extend(server.voter.then_some(server.member.name.as_str()));
        group.healthy_servers += usize::from(server.healthy);
        group.lag_ms = group.lag_ms.max(server.lag_time.map(|lag| lag.as_millis() as u64));
    }
    groups.remove("");
    for (name, group) in &mut groups {
        let is_lost = |member: &Member| key(&member.labels) == *name;
        group.survives_loss = !health.is_changing
            && cluster.survives_loss(is_lost)
            && health.mesh().survives_loss(|id| key(&health.servers[&id].labels) == *name);
        group.failure_tolerance = group.healthy_servers.saturating_sub(1);
    }
    groups
}

fn region_of(labels: &Labels) -> String {
    labels.region.clone()
}

/// Regions can have zones of the same name.
fn zone_of(Labels { region, zone, .. }: &Labels) -> String {
    if region.is_empty() || zone.is_empty() { zone.clone() } else { format!("{region}/{zone}") }
}

const GAUGES: [&str; 3] = [
    "conclave_region_lag_seconds",
    "conclave_region_healthy_members",
    "conclave_region_survives_loss",
];
