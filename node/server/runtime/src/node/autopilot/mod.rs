//! Autopilot: watches the members, delays promotions, and removes dead members.
//!
//! Every unsealed node checks every member once a second, so any node can report the cluster's
//! state. Only the leader acts on it. [`health`] makes the decisions, without I/O.

mod health;
mod state;

use std::sync::{Arc, MutexGuard};
use std::time::Duration;

use conclave_core::{AutopilotConfig, Core, Error, FEATURE_LEVEL};
use conclave_proto::v1;
use conclave_raft::{PeerTransport, RaftStatus, Target};
use futures::future::join_all;

use super::admit::from_membership;
use super::phase::Phase;
use super::setbacks::Setbacks;
use super::{Node, Running};
pub(super) use health::ClusterHealth;

impl Node {
    /// Runs autopilot until the node is dropped.
    pub(super) fn spawn_autopilot(self: &Arc<Self>) {
        let (node, clock) = (Arc::downgrade(self), self.ports.clock.clone());
        metrics::counter!(REMOVED_SERVERS).absolute(0);
        let autopilot = async move {
            let mut setbacks = Setbacks::default();
            while let Some(node) = node.upgrade() {
                setbacks.tell("autopilot", &node.run_autopilot_round().await);
                drop(node);
                clock.sleep(CHECK_INTERVAL).await;
            }
        };
        self.ports.spawn.spawn("autopilot", Box::pin(autopilot));
    }

    /// Makes Raft wait for the stabilization time before it promotes a learner. A sealed leader
    /// cannot read that setting, and does not wait.
    pub(super) fn delay_promotions(&self, running: &Running) {
        let node = self.this.clone();
        running.raft.set_promotion_check(Box::new(move |node_id| {
            let Some(node) = node.upgrade() else { return false };
            let Ok(config) = node.autopilot_config() else { return true };
            node.cluster_health().is_stable(node_id, &config)
        }));
    }

    /// Checks all members, and returns the body of `sys/storage/raft/autopilot/state`.
    pub(super) async fn read_autopilot_state(&self) -> Result<serde_json::Value, Error> {
        let running = self.phase().serving()?.0.clone();
        let status = self.check_members(&running, &self.autopilot_config()?).await;
        let (level, wall_ms) = (self.cluster_feature_level(), self.ports.clock.wall_ms());
        Ok(state::render(&self.cluster_health(), status.leader_id, level, wall_ms))
    }

    /// What this node adds to Raft's status response.
    pub(super) fn own_info(&self) -> v1::NodeInfo {
        v1::NodeInfo {
            version: env!("CARGO_PKG_VERSION").to_owned(),
            feature_level: FEATURE_LEVEL,
            disk_free_bytes: self.space.free_bytes(),
        }
    }

    /// The core of an unsealed node. Background tasks hold it briefly, so that sealing drops it.
    pub(super) fn unsealed_core(&self) -> Result<Arc<Core>, Error> {
        Ok(self.phase().serving()?.1.clone())
    }

    async fn run_autopilot_round(&self) -> Result<(), Error> {
        let Phase::Unsealed(running, _) = self.phase() else {
            *self.cluster_health() = ClusterHealth::default();
            metrics::gauge!(HEALTHY).set(0.0);
            return Ok(());
        };
        let config = self.autopilot_config()?;
        let status = self.check_members(&running, &config).await;
        if !status.is_leader || !is_settled_at(&running, status.membership_index) {
            return Ok(());
        }
        let dead = self.cluster_health().next_removal(&config).cloned();
        if let Some(member) = dead {
            running.raft.remove_member(member.node_id).await.map_err(from_membership)?;
            metrics::counter!(REMOVED_SERVERS).increment(1);
            tracing::warn!(name = member.name, "autopilot removed a dead member");
            return Ok(());
        }
        let level = self.cluster_health().lowest_feature_level();
        self.raise_feature_level(level).await
    }

    /// Records the status of every member. Returns Raft's status from before the check.
    async fn check_members(&self, running: &Running, config: &AutopilotConfig) -> RaftStatus {
        let status = running.raft.status();
        let checks = status.members.iter().map(|view| self.status_of(running, &view.member));
        let replies = join_all(checks).await;
        let mut health = self.cluster_health();
        health.record(&status, replies, config, self.ports.clock.monotonic());
        metrics::gauge!(HEALTHY).set(f64::from(u8::from(health.is_healthy())));
        let tolerance = health.failure_tolerance() as f64;
        metrics::gauge!("conclave_autopilot_failure_tolerance").set(tolerance);
        status
    }

    async fn status_of(&self, running: &Running, member: &v1::Member) -> Option<v1::StatusReply> {
        let request = v1::StatusRequest { from: running.node_id, ..Default::default() };
        if member.node_id == running.node_id {
            let reply = running.raft.on_status(request).await.ok()?;
            return Some(v1::StatusReply { info: Some(self.own_info()), ..reply });
        }
        let target = Target { node_id: member.node_id, member: member.clone() };
        let reply = PeerTransport::status(self.transport.as_ref(), &target, request);
        self.ports.within(CHECK_TIME_MAX, reply).await.ok()?.ok()
    }

    fn autopilot_config(&self) -> Result<AutopilotConfig, Error> {
        self.unsealed_core()?.autopilot_config()
    }

    fn cluster_health(&self) -> MutexGuard<'_, ClusterHealth> {
        self.cluster_health.lock().expect("no code panics while it holds this")
    }
}

/// Whether the membership at `index` is current, committed, and not halfway through a change.
/// Otherwise its voters cannot be counted.
fn is_settled_at(running: &Running, index: u64) -> bool {
    let applied = running.state.applied().membership.unwrap_or_default();
    running.raft.status().membership_index == index
        && applied.log_id.map_or(0, |id| id.index) == index
        && applied.membership.is_some_and(|membership| membership.configs.len() == 1)
}

const HEALTHY: &str = "conclave_autopilot_healthy";
const REMOVED_SERVERS: &str = "conclave_autopilot_removed_servers_total";
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
const CHECK_TIME_MAX: Duration = Duration::from_secs(1);
