//! Autopilot: watches the members, delays promotions, removes dead members, and places the voters
//! and the leader in regions and zones.
//!
//! Every unsealed node checks every member once a second, so any node can report the cluster's
//! state. Only the leader acts on it. [`health`] makes the decisions, without I/O.

mod health;
mod placement;
mod regions;
mod state;

use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use conclave_core::{AutopilotConfig, Error, FEATURE_LEVEL};
use conclave_proto::v1;
use conclave_raft::RaftStatus;
use conclave_routes::status::ClusterState;
use futures::future::{join, join_all};

use crate::base::Base;
use crate::data_dir::Space;
use crate::errors::from_membership;
use crate::failure_streak::FailureStreak;
use crate::health::HealthCheck;
use crate::membership::Membership;
use crate::metrics::Sample;
use crate::phase::Phase;
use crate::running::Running;
use crate::topology::Topology;
use health::{Check, ClusterHealth};
use regions::RegionGauges;

/// Owns the health history of the members.
pub(crate) struct Autopilot {
    base: Arc<Base>,
    topology: Arc<Topology>,
    space: Arc<Space>,
    membership: Arc<Membership>,
    own_health: Arc<HealthCheck>,
    health: Mutex<ClusterHealth>,
    gauges: RegionGauges,
}

/// When the next round runs.
#[derive(Default)]
struct Schedule {
    due: Duration,
    was_leading: bool,
    failures: FailureStreak,
}

impl Autopilot {
    pub(crate) fn new(
        base: &Arc<Base>,
        topology: &Arc<Topology>,
        space: &Arc<Space>,
        membership: &Arc<Membership>,
        own_health: &Arc<HealthCheck>,
    ) -> Arc<Self> {
        Arc::new(Self {
            base: base.clone(),
            topology: topology.clone(),
            space: space.clone(),
            membership: membership.clone(),
            own_health: own_health.clone(),
            health: Mutex::default(),
            gauges: RegionGauges::default(),
        })
    }

    pub(crate) fn spawn(self: &Arc<Self>) {
        metrics::counter!(REMOVED_SERVERS).absolute(0);
        metrics::gauge!("conclave_core_tiebreaker")
            .set(f64::from(u8::from(self.base.is_tiebreaker())));
        self.base.spawn_periodic("commit times", self, SAMPLE_INTERVAL, (), |this, ()| {
            Box::pin(async move { this.sample_commit() })
        });
        let schedule = Schedule::default();
        self.base.spawn_periodic("autopilot", self, SAMPLE_INTERVAL, schedule, |this, schedule| {
            Box::pin(this.run_if_due(schedule))
        });
    }

    /// Makes Raft wait for the stabilization time before it promotes a learner. A sealed leader
    /// cannot read that setting, and does not wait.
    pub(crate) fn delay_promotions(self: &Arc<Self>, running: &Running) {
        let this = Arc::downgrade(self);
        running.raft.set_promotion_check(Box::new(move |node_id| {
            let Some(this) = this.upgrade() else { return false };
            let Ok(config) = this.settings() else { return true };
            this.health().is_stable(node_id, &config)
        }));
    }

    /// Checks all members, and returns the body of `sys/storage/raft/autopilot/state`.
    pub(crate) async fn state(&self) -> Result<ClusterState, Error> {
        let running = self.base.phase().serving()?.0.clone();
        // A membership change normally takes moments, so prefer the state after it.
        for _ in 0..SETTLE_POLLS_MAX {
            if is_settled_at(&running, running.raft.status().membership_index) {
                break;
            }
            self.base.ports.clock.sleep(SETTLE_POLL).await;
        }
        let (config, record) = (self.settings()?, self.topology.record()?);
        let checked =
            join(self.check_members(&running, &config, CHECK_TIME_MAX), self.own_health.diagnose());
        let (status, diagnosis) = checked.await;
        let (level, wall_ms) = (self.membership.feature_level(), self.base.ports.clock.wall_ms());
        let health = self.health();
        let mut state = state::render(&health, status.leader_id, level, wall_ms);
        state.diagnosis = diagnosis.map(|diagnosis| diagnosis.to_string());
        regions::add_to_state(
            &mut state,
            &health,
            &health.cluster(status.leader_id, &config),
            &record,
        );
        Ok(state)
    }

    /// This node's version, feature level and free space, for its response to a peer's status
    /// request.
    pub(crate) fn node_info(&self) -> v1::NodeInfo {
        v1::NodeInfo {
            version: env!("CARGO_PKG_VERSION").to_owned(),
            feature_level: FEATURE_LEVEL,
            disk_free_bytes: self.space.free_bytes(),
        }
    }

    /// A new leader continues a switchover at once, because its quorum is still in the old region.
    async fn run_if_due(&self, schedule: &mut Schedule) {
        let clock = &self.base.ports.clock;
        let leads = self.base.phase().running().is_some_and(|one| one.raft.write_point().is_some());
        let is_new_leader = !std::mem::replace(&mut schedule.was_leading, leads) && leads;
        let is_switching = || self.topology.record().is_ok_and(|one| one.switchover.is_some());
        if clock.monotonic() >= schedule.due || (is_new_leader && is_switching()) {
            schedule.failures.report("autopilot", &self.run_round().await);
            schedule.due = clock.monotonic() + CHECK_INTERVAL;
        }
    }

    async fn run_round(&self) -> Result<(), Error> {
        let Phase::Unsealed(running, _) = self.base.phase() else {
            *self.health() = ClusterHealth::default();
            metrics::gauge!(HEALTHY).set(0.0);
            self.gauges.clear();
            return Ok(());
        };
        let level = self.membership.feature_level();
        if level > FEATURE_LEVEL {
            self.base.fail(format!(
                "the cluster has feature level {level} and this version supports {FEATURE_LEVEL}: \
                 run a newer version"
            ));
            return Ok(());
        }
        let config = self.settings()?;
        // This also loads the labels of the members that do not respond.
        if let Some(switchover) = self.topology.record()?.switchover {
            self.membership.connect_ahead(&running, &switchover.voters);
        }
        let status = self.check_members(&running, &config, CHECK_TIME_MAX).await;
        if !status.is_leader || !is_settled_at(&running, status.membership_index) {
            return Ok(());
        }
        if self.hand_over_if_unreachable(&running, &status).await? {
            return Ok(());
        }
        let dead = self.health().next_removal(&config).cloned();
        if let Some(member) = dead {
            running.raft.remove_member(member.node_id).await.map_err(from_membership)?;
            metrics::counter!(REMOVED_SERVERS).increment(1);
            tracing::warn!(name = member.name, "autopilot removed a dead member");
            return Ok(());
        }
        if let Some(member) = self.health().downgraded() {
            return Err(Error::invalid(format!(
                "{} runs a version below the cluster's feature level, and may misread its data: \
                 stop or upgrade it",
                member.name
            )));
        }
        let level = self.health().lowest_feature_level();
        self.membership.raise_feature_level(level).await?;
        self.place_members(&running, &status, &config).await
    }

    /// Returns whether this leader handed over, because its followers cannot call it.
    async fn hand_over_if_unreachable(
        &self,
        running: &Running,
        status: &RaftStatus,
    ) -> Result<bool, Error> {
        let successor = self.health().successor(running.node_id);
        let to = match successor {
            Some((to, true)) => Some(to),
            // An unfit successor would hand leadership back to a fit node.
            Some(_) if status.unfit => None,
            _ => return Ok(false),
        };
        tracing::warn!("the followers cannot connect to this node's cluster port; it hands over");
        crate::hand_over::transfer(&self.base, running, to)
            .await
            .map(|()| true)
            .map_err(from_membership)
    }

    fn sample_commit(&self) {
        if let Some(applied) = self.base.phase().running().and_then(|one| one.state.applied_id()) {
            self.health().record_commit(applied.index, self.base.ports.clock.monotonic());
        }
    }

    /// Records the status of every member. Each has `time_max` to respond. Returns Raft's status
    /// from before the check.
    async fn check_members(
        &self,
        running: &Running,
        config: &AutopilotConfig,
        time_max: Duration,
    ) -> RaftStatus {
        let status = running.raft.status();
        let is_settled = is_settled_at(running, status.membership_index);
        let checks = status.members.iter().map(|view| self.check(running, &view.member, time_max));
        let checks = join_all(checks).await;
        self.topology.forget_former_members(&running.raft.status());
        let feature_level = self.membership.feature_level();
        let mut health = self.health();
        health.feature_level = feature_level;
        health.record(&status, is_settled, checks, config, self.base.ports.clock.monotonic());
        metrics::gauge!(HEALTHY).set(f64::from(u8::from(health.is_healthy())));
        let tolerance = health.failure_tolerance() as f64;
        metrics::gauge!("conclave_autopilot_failure_tolerance").set(tolerance);
        self.gauges.publish(&health, &health.cluster(status.leader_id, config));
        status
    }

    async fn check(&self, running: &Running, member: &v1::Member, time_max: Duration) -> Check {
        let sent_at = self.base.ports.clock.monotonic();
        let reply = self.status_of(running, member, time_max).await;
        let round_trip = self.base.ports.clock.monotonic().saturating_sub(sent_at);
        let own = (member.node_id == running.node_id).then(|| self.own_health.report());
        Check {
            reply,
            verdict: own.or_else(|| self.topology.health(member.node_id)),
            labels: self.topology.labels(member.node_id),
            missing_plugins: self.topology.missing_plugins(member.node_id),
            sent_at,
            round_trip,
        }
    }

    async fn status_of(
        &self,
        running: &Running,
        member: &v1::Member,
        time_max: Duration,
    ) -> Option<v1::StatusReply> {
        if member.node_id == running.node_id {
            let request = v1::StatusRequest { from: running.node_id, ..Default::default() };
            let reply = running.raft.on_status(request).await.ok()?;
            return Some(v1::StatusReply { info: Some(self.node_info()), ..reply });
        }
        self.membership.request_status(running, member, time_max).await
    }

    fn settings(&self) -> Result<AutopilotConfig, Error> {
        self.base.core()?.autopilot_config()
    }

    /// Whether the member with this name has just responded as part of this cluster.
    pub(crate) fn is_working(&self, name: &[u8]) -> bool {
        let now = self.base.ports.clock.monotonic();
        self.health().is_working(name, now.saturating_sub(CHECK_INTERVAL + CHECK_TIME_MAX * 2))
    }

    /// The names of the members that did not respond to the latest check.
    pub(crate) fn silent_members(&self) -> Vec<String> {
        let health = self.health();
        let silent = health.servers.values().filter(|server| server.silent_since.is_some());
        silent.map(|server| server.member.name.clone()).collect()
    }

    /// Whether there are enough voters to tolerate a failure, but too few are healthy.
    pub(crate) fn has_lost_failure_tolerance(&self) -> bool {
        let health = self.health();
        let voters = health.servers.values().filter(|server| server.voter);
        voters.count() >= 3 && health.failure_tolerance() == 0
    }

    /// The health of each current member.
    pub(crate) fn member_gauges(&self) -> Vec<Sample> {
        let health = self.health();
        Vec::from_iter(health.servers.values().map(|server| {
            let labels = vec![("node_id", server.member.name.clone())];
            Sample::new("conclave_autopilot_member_healthy", labels, server.healthy.into())
        }))
    }

    fn health(&self) -> MutexGuard<'_, ClusterHealth> {
        self.health.lock().expect("no code panics while it holds this")
    }
}

/// Whether the membership at log `index` is current, committed, and not a joint configuration.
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
/// The resolution of a member's lag in time.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(100);
const CHECK_TIME_MAX: Duration = Duration::from_secs(1);
const SETTLE_POLL: Duration = Duration::from_millis(50);
const SETTLE_POLLS_MAX: usize = 20;
