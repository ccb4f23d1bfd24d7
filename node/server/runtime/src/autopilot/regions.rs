//! Reports each region and zone, in autopilot's state and as metrics.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;

use conclave_routes::status::{ClusterState, Group, NodeType, Role, Switchover};
use conclave_topology::{Cluster, Labels, Member, Record};

use super::health::ClusterHealth;

/// Adds the topology to the body of `sys/storage/raft/autopilot/state`.
pub(super) fn add_to_state(
    state: &mut ClusterState,
    health: &ClusterHealth,
    cluster: &Cluster,
    record: &Record,
) {
    let name = |id: &u64| {
        health.servers.get(id).map_or_else(|| id.to_string(), |one| one.member.name.clone())
    };
    let (mut standbys, mut zones) = (0, Vec::new());
    for member in cluster.members.iter().filter(|member| member.labels.is_zoned()) {
        let server = state.servers.entry(name(&member.id)).or_default();
        server.redundancy_zone = Some(zone_of(&member.labels));
        if cluster.is_standby(member, record) {
            (server.role, server.node_type) = (Some(Role::Standby), NodeType::ZoneStandby);
            standbys += usize::from(member.is_healthy());
        } else if member.voter {
            let is_extra = zones.contains(&&member.labels);
            server.node_type =
                if is_extra { NodeType::ZoneExtraVoter } else { NodeType::ZoneVoter };
            zones.push(&member.labels);
        }
    }
    // Promoting a standby takes a quorum.
    let tolerance = health.failure_tolerance();
    state.optimistic_failure_tolerance = if tolerance > 0 { tolerance + standbys } else { 0 };
    state.regions = groups(health, cluster, region_of);
    state.redundancy_zones = groups(health, cluster, zone_of);
    state.preferred_region.clone_from(&record.preferred_region);
    let wait = health.hand_back.wait(&record.preferred_region, health.checked_at);
    state.hand_back_wait_ms = wait.as_millis() as u64;
    state.voter_region.clone_from(&record.voter_region);
    state.switchover = record.switchover.as_ref().map(|switchover| Switchover {
        region: switchover.region.clone(),
        voters: switchover.voters.iter().map(name).collect(),
        waiting_for: cluster.waiting_for(switchover).iter().map(name).collect(),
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

    fn replace(&self, regions: BTreeMap<String, Group>) {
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
fn groups(
    health: &ClusterHealth,
    cluster: &Cluster,
    key: fn(&Labels) -> String,
) -> BTreeMap<String, Group> {
    let mut groups = BTreeMap::<String, Group>::new();
    for server in health.servers.values() {
        let group = groups.entry(key(&server.labels)).or_default();
        group.servers.push(server.member.name.clone());
        group.voters.extend(server.voter.then(|| server.member.name.clone()));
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
