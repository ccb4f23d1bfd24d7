//! Follows the size of the Kubernetes StatefulSets that run the cluster.
//!
//! A member is *surplus* once its pod has been scaled away. The leader demotes it at once, which
//! shrinks the quorum, but removes it only after it has stopped, so it serves until then. A surplus
//! node waits for its demotion before it stops, and then sets its data aside, so that its volume
//! joins as a new member if the StatefulSet grows again.
//!
//! Any other voter delays its stop while the quorum needs it. Kubernetes does not check that the
//! pods with lower ordinals are ready before it replaces one.

mod stateful_sets;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use conclave_core::{Error, ErrorCode};
use conclave_proto::v1;
use conclave_raft::{MemberView, MembershipError, RaftStatus};
use futures::future::join_all;

use crate::base::Base;
use crate::data_dir::layout::{next_aside, parts_in, set_aside};
use crate::errors::from_membership;
use crate::failure_streak::FailureStreak;
use crate::health::HealthCheck;
use crate::membership::Membership;
use crate::running::Running;
use stateful_sets::Sizes;
pub(crate) use stateful_sets::StatefulSets;

/// Removes surplus members on the leader, and prepares this node's stop.
pub(crate) struct Scaler {
    base: Arc<Base>,
    membership: Arc<Membership>,
    health: Arc<HealthCheck>,
    sets: StatefulSets,
    /// Whether this node is stopping as a surplus member that no longer votes.
    has_left: AtomicBool,
}

impl Scaler {
    pub(crate) fn new(
        base: &Arc<Base>,
        membership: &Arc<Membership>,
        health: &Arc<HealthCheck>,
        sets: StatefulSets,
    ) -> Arc<Self> {
        Arc::new(Self {
            base: base.clone(),
            membership: membership.clone(),
            health: health.clone(),
            sets,
            has_left: AtomicBool::new(false),
        })
    }

    pub(crate) fn spawn(self: &Arc<Self>) {
        let failures = FailureStreak::default();
        self.base.spawn_periodic("scaling", self, INTERVAL, failures, |this, failures| {
            Box::pin(async move {
                failures.report("following the StatefulSets", &this.run_round().await);
            })
        });
    }

    /// Waits until the cluster can do without this node, for at most [`STOP_DELAY_MAX`].
    pub(crate) async fn prepare_stop(&self) {
        let clock = &self.base.ports.clock;
        let waiting = async {
            let (began, mut logged) = (clock.monotonic(), None);
            while let Some(reason) = self.reason_to_stay(clock.monotonic() - began).await {
                if logged.replace(reason) != Some(reason) {
                    tracing::info!("not stopping yet: {reason}");
                }
                clock.sleep(STOP_POLL).await;
            }
        };
        if self.base.ports.within(STOP_DELAY_MAX, Box::pin(waiting)).await.is_err() {
            tracing::warn!("stopping although the quorum still needs this node");
        }
    }

    /// Sets the data aside if this node has left the cluster. The store must be closed.
    pub(crate) fn finish_stop(&self) {
        if !self.has_left.load(Ordering::Acquire) {
            return;
        }
        let data_dir = &self.base.config.storage.path;
        match next_aside(data_dir).and_then(|to| set_aside(data_dir, &to, &parts_in(data_dir))) {
            Ok(()) => tracing::info!("this node has left the cluster, and set its data aside"),
            Err(error) => tracing::error!("cannot set this node's data aside: {error:#}"),
        }
    }

    async fn run_round(&self) -> Result<(), Error> {
        let running = self.base.phase().running().filter(|one| one.raft.leads()).cloned();
        let Some(running) = running else { return Ok(()) };
        // The members are read first, so none of them has joined after the sizes were read.
        let mut members = running.raft.status().members;
        let sizes = self.sets.sizes().await?;
        members.retain(|view| sizes.is_surplus(&view.member));
        // Demotions come first. The leader's own is the last, because it transfers leadership.
        members.sort_by_key(|view| (!votes(view), view.member.node_id == running.node_id));
        let mut outcome = Ok(());
        if !members.is_empty() && self.base.phase().is_unsealed() {
            let surplus = Vec::from_iter(members.iter().map(|view| view.member.node_id));
            outcome = self.membership.retire_standbys(&surplus).await;
        }
        for view in &members {
            match self.retire(&running, view).await {
                Ok(()) => {}
                Err(MembershipError::NotLeader) => break,
                // The next change may succeed, and make room for this one.
                Err(error) => outcome = Err(from_membership(error)),
            }
        }
        outcome
    }

    /// Takes the next step to remove a surplus member.
    async fn retire(&self, running: &Running, view: &MemberView) -> Result<(), MembershipError> {
        let v1::Member { node_id, name, .. } = &view.member;
        if votes(view) {
            let _hold = crate::hand_over::prepare_removal(&self.base, running, *node_id).await;
            running.raft.demote_member(*node_id).await?;
            tracing::info!(name, "demoted a member whose pod was scaled away");
        } else if !self.membership.is_alive(running, &view.member).await {
            running.raft.remove_member(*node_id).await?;
            tracing::info!(name, "removed a member whose pod was scaled away");
        }
        Ok(())
    }

    async fn reason_to_stay(&self, waited: Duration) -> Option<&'static str> {
        let running = self.base.phase().running()?.clone();
        let sizes = match self.sets.sizes().await {
            Ok(sizes) => Some(sizes),
            // The release is being uninstalled.
            Err(error) if error.code == ErrorCode::PermissionDenied => return None,
            Err(_) if waited < API_WAIT_MAX => return Some("Kubernetes does not respond"),
            Err(_) => None,
        };
        let (status, applied) = (running.raft.status(), running.applied_membership());
        let own = applied.members.iter().find(|member| member.node_id == running.node_id)?;
        let is_voter = applied.configs.iter().any(|voters| voters.node_ids.contains(&own.node_id));
        let is_surplus = |member| sizes.as_ref().is_some_and(|sizes| sizes.is_surplus(member));
        if !is_voter && !own.voter_wanted {
            self.has_left.store(is_surplus(own), Ordering::Release);
            return None;
        }
        let is_stopped =
            |sizes: &Sizes| sizes.position(&own.name).is_none_or(|(_, size)| size == 0);
        if sizes.as_ref().is_some_and(is_stopped)
            || self.health.replication.problem(&running, &status).is_some()
        {
            return None;
        }
        if is_surplus(own) || status.members.iter().any(|one| votes(one) && is_surplus(&one.member))
        {
            return Some("members that were scaled away still vote");
        }
        (is_voter && self.is_needed(&running, &status).await)
            .then_some("the other voters would have no quorum")
    }

    /// Whether the other voters could form a quorum, but too few are running and caught up.
    async fn is_needed(&self, running: &Running, status: &RaftStatus) -> bool {
        let others = status.members.iter().filter(|view| view.member.node_id != running.node_id);
        let checks = others.filter(|view| view.voter).map(|view| async {
            let reply = self.membership.request_status(running, &view.member, STATUS_WAIT).await;
            reply.is_some_and(|reply| {
                status.committed_index.saturating_sub(reply.applied_index) <= LAG_ENTRIES_MAX
            })
        });
        let others = join_all(checks).await;
        let quorum = others.len().div_ceil(2) + 1;
        others.len() >= quorum && others.into_iter().filter(|is_live| *is_live).count() < quorum
    }
}

/// Whether a member is a voter or is about to become one.
fn votes(view: &MemberView) -> bool {
    view.voter || view.member.voter_wanted
}

const INTERVAL: Duration = Duration::from_secs(1);
/// The chart's `terminationGracePeriodSeconds` exceeds this.
const STOP_DELAY_MAX: Duration = Duration::from_secs(300);
const STOP_POLL: Duration = Duration::from_millis(500);
/// How long a stopping node retries the API server.
const API_WAIT_MAX: Duration = Duration::from_secs(10);
const STATUS_WAIT: Duration = Duration::from_secs(2);
/// The default of autopilot's `max_trailing_logs`.
const LAG_ENTRIES_MAX: u64 = 1000;
