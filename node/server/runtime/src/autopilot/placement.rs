//! Carries out the decisions of [`conclave_topology`] on the leader, and stores the operator's intent.

use std::collections::BTreeSet;
use std::time::Duration;

use conclave_core::{AutopilotConfig, Error};
use conclave_raft::RaftStatus;
use conclave_topology::{Cluster, HandBack, Step, Switchover};

use super::{Autopilot, is_settled_at};
use crate::errors::from_membership;
use crate::hand_over;
use crate::running::Running;
use crate::topology::{FEATURE_LEVEL, NAMES_LEVEL};

impl Autopilot {
    /// Stores a switchover, which this leader or a later one then carries out.
    pub(crate) async fn start_switchover(&self, region: String, force: bool) -> Result<(), Error> {
        let (status, cluster) = self.check_cluster().await?;
        cluster.check_region(&region).map_err(|error| Error::invalid(error.to_string()))?;
        if let Some(view) = status.members.iter().find(|one| one.member.voter_wanted && !one.voter)
        {
            let name = &view.member.name;
            return Err(Error::invalid(format!(
                "{name} is about to become a voter; wait for that, or demote it"
            )));
        }
        let mut planned = self.topology.record()?;
        let started = cluster.start_switchover(&mut planned, &region, force);
        started.map_err(|error| Error::invalid(error.to_string()))?;
        self.topology.update(|record| record.switchover.clone_from(&planned.switchover)).await?;
        tracing::info!(region, "a switchover has started");
        Ok(())
    }

    /// Names what the future voters of the switchover lack, compared with the current ones.
    pub(crate) fn switchover_warnings(&self) -> Result<Vec<String>, Error> {
        let (running, topology) = (self.base.phase().serving()?.0.clone(), &self.topology);
        let members = running.raft.status().members;
        let voters = members.iter().filter(|view| view.voter).map(|view| view.member.node_id);
        let current: BTreeSet<_> =
            voters.filter_map(|id| topology.leader_settings(id)).flatten().collect();
        let describe = |id: u64| {
            let name = running.member_name(id);
            let Some(own) = topology.leader_settings(id) else {
                return Some(format!("{name} does not report its settings; compare them by hand"));
            };
            let mut lacking =
                Vec::from_iter(current.iter().filter(|it| !own.contains(it)).cloned());
            if topology.missing_plugins(id).count() > 0 {
                lacking.push("the programs of registered plugins".to_owned());
            }
            (!lacking.is_empty())
                .then(|| format!("the new voter {name} lacks {}", lacking.join(", ")))
        };
        let Some(plan) = topology.record()?.switchover else { return Ok(Vec::new()) };
        let lacking = plan.voters.iter().copied().filter_map(describe);
        Ok(self
            .describe_shortfall(&running.raft.status(), &plan)
            .into_iter()
            .chain(lacking)
            .collect())
    }

    /// If a switchover reduces the voters: the failure tolerance, and the members that it leaves out.
    fn describe_shortfall(&self, status: &RaftStatus, plan: &Switchover) -> Option<String> {
        let (mut before, mut after, mut omitted) = (0, plan.voters.len(), Vec::new());
        for view in &status.members {
            let labels = self.topology.labels(view.member.node_id);
            before += usize::from(view.voter);
            if labels.tiebreaker {
                after += usize::from(view.voter);
            } else if labels.region == plan.region && !plan.voters.contains(&view.member.node_id) {
                omitted.push(view.member.name.as_str());
            }
        }
        let tolerance = after.saturating_sub(1) / 2;
        let text =
            format!("the voters drop from {before} to {after}, with failure tolerance {tolerance}");
        (after < before).then(|| match omitted.join(", ").as_str() {
            "" => text,
            names => format!(
                "{text}; left out as unhealthy or not yet stable: {names}; add each later with \
                 `conclave operator members promote`"
            ),
        })
    }

    pub(crate) async fn cancel_switchover(&self) -> Result<(), Error> {
        self.topology.update(|record| record.switchover = None).await
    }

    pub(crate) async fn prefer_region(&self, region: String) -> Result<(), Error> {
        let (_, cluster) = self.check_cluster().await?;
        if !region.is_empty() {
            cluster.check_region(&region).map_err(|error| Error::invalid(error.to_string()))?;
            if !cluster.members.iter().any(|one| one.voter && one.serves_in(&region)) {
                return Err(Error::invalid(
                    "'region' has no voter that can lead; see `conclave operator region status`",
                ));
            }
        }
        self.health().hand_back = HandBack::default();
        self.topology.update(|record| record.preferred_region.clone_from(&region)).await
    }

    /// Takes one step toward the intended voters and leader. `status` is that of the latest check.
    pub(super) async fn place_members(
        &self,
        running: &Running,
        status: &RaftStatus,
        config: &AutopilotConfig,
    ) -> Result<(), Error> {
        let cluster = self.health().cluster(status.leader_id, config);
        let is_current = status.has_quorum && is_settled_at(running, status.membership_index);
        if !is_current || self.membership.feature_level() < FEATURE_LEVEL {
            return Ok(());
        }
        let stores_names = self.membership.feature_level() >= NAMES_LEVEL;
        let updated = self.topology.update(|record| {
            cluster.update(record);
            for view in status.members.iter().filter(|_| stores_names) {
                let labels = record.labels.get(&view.member.node_id);
                // Only a join frees a name, because a new member's labels may still be unknown.
                if labels.is_some_and(|labels| labels.tiebreaker) {
                    record.set_tiebreaker(&view.member.name, true);
                }
            }
        });
        updated.await?;
        match cluster.next_step(&self.topology.record()?) {
            None => Ok(()),
            Some(Step::Transfer(to)) => {
                hand_over::transfer(&self.base, running, Some(to))
                    .await
                    .map_err(from_membership)?;
                // The new leader may fail before the next check has seen it lead.
                self.health().last_leader = Some(to);
                Ok(())
            }
            Some(Step::SetVoters(ids)) => {
                let voters = Vec::from_iter(ids.iter().map(|id| running.member_name(*id)));
                running
                    .raft
                    .set_voters(ids, status.membership_index)
                    .await
                    .map_err(from_membership)?;
                tracing::info!(?voters, "autopilot changed the voters");
                Ok(())
            }
        }
    }

    async fn check_cluster(&self) -> Result<(RaftStatus, Cluster), Error> {
        let (running, config) = (self.base.phase().serving()?.0.clone(), self.settings()?);
        let status = self.check_members(&running, &config, OPERATOR_CHECK_TIME_MAX).await;
        let cluster = self.health().cluster(status.leader_id, &config);
        Ok((status, cluster))
    }
}

/// An operator's request is decided by one check, so a member that is only busy must not miss it.
const OPERATOR_CHECK_TIME_MAX: Duration = Duration::from_secs(5);
