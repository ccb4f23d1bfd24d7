//! Leadership transfer, and the choice of a successor.
//!
//! The successor is the voter with the best [`Fitness`] that has just responded and is caught up. A
//! transfer to a dead node would take longer than an election.

use conclave_ports::Elapsed;
use conclave_proto::v1;
use futures::future::join_all;
use openraft::AsyncRuntime;
use openraft::async_runtime::watch::WatchReceiver;

use crate::membership::{ChangeResult, LAG_ENTRIES_MAX, acked_within};
use crate::node::Node;
use crate::raft_metrics::{MetricsOf, target};
use crate::{MembershipError, Target};

/// How suitable a node is as leader, from worst to best.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Fitness {
    /// The node is sealed and its disk is slow.
    SealedAndSlow,
    /// The node is sealed, so it accepts no commands.
    Sealed,
    /// The node is unsealed, but its disk is full or slow.
    Unfit,
    /// The node is unsealed and its disk is healthy.
    Fit,
}

impl Fitness {
    pub(crate) fn new(sealed: bool, unfit: bool) -> Self {
        match (sealed, unfit) {
            (true, true) => Self::SealedAndSlow,
            (true, false) => Self::Sealed,
            (false, true) => Self::Unfit,
            (false, false) => Self::Fit,
        }
    }
}

impl<R: AsyncRuntime> Node<R> {
    pub(crate) fn fitness(&self) -> Fitness {
        Fitness::new(self.flags.sealed(), self.flags.unfit())
    }

    /// Transfers leadership on request, to the fittest unsealed voter.
    pub(crate) async fn transfer(&self) -> ChangeResult<()> {
        self.transfer_to(Fitness::Unfit, None).await
    }

    /// Transfers leadership to one voter, if it is fully fit.
    pub(crate) async fn transfer_to_member(&self, node_id: u64) -> ChangeResult<()> {
        self.transfer_to(Fitness::Fit, Some(node_id)).await
    }

    /// Transfers leadership only to a voter that is fitter than this node, or fully fit.
    pub(crate) async fn transfer_to_fitter(&self) -> ChangeResult<()> {
        let better = match self.fitness() {
            Fitness::SealedAndSlow => Fitness::Sealed,
            Fitness::Sealed => Fitness::Unfit,
            Fitness::Unfit | Fitness::Fit => Fitness::Fit,
        };
        self.transfer_to(better, None).await
    }

    async fn transfer_to(&self, minimum: Fitness, only: Option<u64>) -> ChangeResult<()> {
        self.ensure_leader()?;
        let successor = self.successor(minimum, only).await?;
        let node_id = self.config.node_id;
        tracing::info!(to = successor.node_id, "transferring leadership");
        let transferring = async {
            let triggered = self.raft.trigger().transfer_leader(successor.node_id).await;
            triggered.map_err(|_| MembershipError::Unavailable)?;
            let has_new_leader =
                |metrics: &MetricsOf<R>| metrics.current_leader.is_some_and(|id| id != node_id);
            self.wait_for_metrics(has_new_leader).await
        };
        self.within_elections(2, transferring).await
    }

    /// Polls the live voters, and selects the fittest that is caught up and meets `minimum`.
    async fn successor(&self, minimum: Fitness, only: Option<u64>) -> ChangeResult<Target> {
        let (last, mut candidates) = self.candidates();
        candidates.retain(|target| only.is_none_or(|id| id == target.node_id));
        let limit = self.config.election_timeout_min;
        let requests = candidates.into_iter().map(|target| async move {
            let request = v1::StatusRequest { from: self.config.node_id, ..Default::default() };
            let response = self.transport.status(&target, request);
            match self.ports.within(limit, response).await {
                Ok(Ok(status)) => Some((target, status)),
                Ok(Err(_)) | Err(Elapsed) => None,
            }
        });
        let responses = join_all(requests).await.into_iter().flatten();
        let eligible = responses
            .map(|(target, status)| {
                let fitness = Fitness::new(status.sealed, status.unfit);
                ((fitness, status.last_log_id.map_or(0, |id| id.index)), target)
            })
            .filter(|((fitness, _), _)| *fitness >= minimum)
            .filter(|((_, index), _)| index.saturating_add(LAG_ENTRIES_MAX) >= last);
        // On a tie, keep the lowest ID, so that the choice is deterministic.
        let best = eligible.reduce(|best, next| if next.0 > best.0 { next } else { best });
        best.map(|(_, target)| target).ok_or_else(|| {
            MembershipError::Refused(
                "no other voter is live, caught up, unsealed and fit to lead".to_owned(),
            )
        })
    }

    /// The leader's last log index, and the other voters that responded recently.
    fn candidates(&self) -> (u64, Vec<Target>) {
        let metrics = self.metrics.borrow_watched();
        let members = metrics.membership_config.membership();
        let voters = members.voter_ids().filter(|id| *id != self.config.node_id);
        let live =
            voters.filter(|id| acked_within(&metrics, *id, self.config.election_timeout_max));
        let targets = live.filter_map(|id| target(members, id)).collect();
        (metrics.last_log_index.unwrap_or(0), targets)
    }
}
