//! Runs the [`SplitMonitor`](conclave_promotion::SplitMonitor), and reports what it finds.

use std::sync::Arc;
use std::time::Duration;

use conclave_core::Error;
use conclave_promotion::SplitError;
use conclave_routes::status::ClusterState;
use conclave_topology::Cause;

use super::Promoter;
use crate::errors::internal;

impl Promoter {
    pub(super) fn spawn_split_monitor(self: &Arc<Self>) {
        self.base.spawn_periodic(
            "lost members",
            &self.replica,
            CALL_INTERVAL,
            (),
            |replica, ()| Box::pin(replica.split.call_peers(&**replica)),
        );
        self.base.spawn_periodic("successors", &self.replica, INTERVAL, (), |replica, ()| {
            Box::pin(replica.fence_if_notified())
        });
        self.base.spawn_periodic("split report", self, INTERVAL, (), |this, ()| {
            Box::pin(async move { this.publish() })
        });
    }

    /// Adds the lost members and the rivals to autopilot's state.
    pub(crate) fn add_to_state(&self, state: ClusterState) -> ClusterState {
        let not_fenced = Vec::from_iter(self.replica.split.not_fenced());
        ClusterState { rivals: self.rivals(), not_fenced, ..state }
    }

    pub(crate) async fn forget(&self, name: String) -> Result<(), Error> {
        self.replica.split.forget(&*self.replica, &name).await.map_err(from_split)?;
        self.publish();
        Ok(())
    }

    pub(crate) async fn yield_to(&self, name: String) -> Result<(), Error> {
        self.replica.split.yield_to(&*self.replica, &name).await.map_err(from_split)
    }

    /// Updates the health report, the gauges and the epoch for clients. The report needs no token,
    /// so only the log names members.
    pub(super) fn publish(&self) {
        self.epoch.refresh(&self.base);
        let (rivals, lost) = (self.rivals(), self.replica.split.not_fenced());
        self.epoch.set_rival(!rivals.is_empty());
        metrics::gauge!("conclave_region_members_not_fenced").set(lost.len() as f64);
        metrics::gauge!("conclave_region_rivals").set(rivals.len() as f64);
        let causes = [(Cause::RIVAL_CLUSTER, rivals.len()), (Cause::NOT_FENCED, lost.len())];
        let causes = causes.into_iter().filter(|(_, count)| *count > 0).map(|(cause, _)| cause);
        let causes = Vec::from_iter(causes);
        let before = self.topology.replace_split_causes(causes.clone());
        for cause in causes.iter().filter(|cause| !before.contains(cause)) {
            tracing::warn!(?rivals, not_fenced = ?lost, "{}", cause.message);
        }
    }

    fn rivals(&self) -> Vec<Vec<String>> {
        let rivals = self.replica.split.rivals(&*self.replica).into_iter();
        rivals.map(|members| members.into_iter().map(|member| member.name).collect()).collect()
    }
}

fn from_split(error: SplitError) -> Error {
    match error {
        SplitError::Storage(_) => internal(error),
        _ => Error::invalid(error.to_string()),
    }
}

const CALL_INTERVAL: Duration = Duration::from_secs(1);
const INTERVAL: Duration = Duration::from_millis(250);
