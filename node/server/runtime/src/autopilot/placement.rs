//! Carries out the decisions of [`conclave_topology`] on the leader, and stores the operator's intent.

use conclave_core::{AutopilotConfig, Error};
use conclave_raft::RaftStatus;
use conclave_topology::{Cluster, Step};

use super::{Autopilot, is_settled_at};
use crate::errors::from_membership;
use crate::hand_over;
use crate::running::Running;
use crate::topology::FEATURE_LEVEL;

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
        self.topology.update(|record| cluster.update(record)).await?;
        match cluster.next_step(&self.topology.record()?) {
            None => Ok(()),
            Some(Step::Transfer(to)) => {
                hand_over::transfer(&self.base, running, Some(to)).await.map_err(from_membership)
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
        let status = self.check_members(&running, &config).await;
        let cluster = self.health().cluster(status.leader_id, &config);
        Ok((status, cluster))
    }
}
