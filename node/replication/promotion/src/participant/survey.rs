//! The steps of the node that the operator contacts: finds the survivors, and hands over the plan.

use std::collections::BTreeSet;
use std::time::Duration;

use conclave_proto::v1;
use conclave_proto::v1::promotion_request::Step;
use conclave_raft::PeerError;
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;

use super::Participant;
use crate::entries::to_peer;
use crate::host::{Host, PromotionError, RESPONSE_WAIT_MAX, lists, members, target};
use crate::plan::{Plan, Survivor};

impl Participant {
    /// Contacts every member, and plans the promotion of those that respond. Nothing changes.
    ///
    /// # Errors
    /// The cluster may still have a quorum, or this node cannot take part.
    pub async fn survey(&self, host: &dyn Host) -> Result<Plan, PromotionError> {
        let started = self.parts.ports.clock.monotonic();
        let plan = match Plan::make(self.find_survivors(host).await?) {
            // The leader may have failed only just now.
            Err(PromotionError::LeaderHeard(_)) => {
                let clock = &self.parts.ports.clock;
                let until = started + self.config.election_timeout_max + self.config.heartbeat;
                clock.sleep(until.saturating_sub(clock.monotonic())).await;
                Plan::make(self.find_survivors(host).await?)
            }
            plan => plan,
        }?;
        let is_member = lists(&plan.chosen.position.membership, self.config.node_id);
        is_member.then_some(plan).ok_or(PromotionError::NotMember)
    }

    /// Runs a plan, and returns the promotion's term once it is decided. The survivors then elect a
    /// leader by themselves. **The future must not be cancelled.**
    ///
    /// # Errors
    /// A survivor refused or failed, or the plan is outdated. The survivors then resume unchanged.
    /// After `Unknown` or a storage failure, the promotion may still have been decided.
    pub async fn promote(&self, host: &dyn Host, plan: &Plan) -> Result<u64, PromotionError> {
        let (proposal, chosen) = (plan.proposal(self.config.node_id), &plan.chosen.member);
        let (term, name) = (proposal.term, chosen.name.clone());
        if chosen.node_id == self.config.node_id {
            return self.lead(host, proposal).await.map(|()| term);
        }
        match self.send(chosen, Step::Lead(to_peer(proposal)), DECISION_WAIT_MAX).await {
            Ok(_) => Ok(term),
            Err(PeerError::Refused { reason, .. }) => Err(PromotionError::Survivor(name, reason)),
            Err(PeerError::Unreachable { .. }) => Err(PromotionError::Unknown(name)),
        }
    }

    /// Returns every member that responds, with its position. Members that only other survivors
    /// list are contacted too, because this node's membership may be outdated.
    async fn find_survivors(&self, host: &dyn Host) -> Result<Vec<Survivor>, PromotionError> {
        let (own, position) = (self.config.node_id, self.position(host)?);
        let member = members(&position.membership).iter().find(|member| member.node_id == own);
        let member = member.ok_or(PromotionError::NotMember)?.clone();
        let (mut contacted, mut requests) = (BTreeSet::new(), FuturesUnordered::new());
        let (mut survivors, mut next) = (Vec::new(), Some(Ok(Some(Survivor { member, position }))));
        while let Some(response) = next {
            if let Some(survivor) = response? {
                for member in self.others(&survivor.position.membership) {
                    if contacted.insert(member.node_id) {
                        requests.push(self.request_position(member));
                    }
                }
                survivors.push(survivor);
            }
            next = requests.next().await;
        }
        Ok(survivors)
    }

    async fn request_position(
        &self,
        member: v1::Member,
    ) -> Result<Option<Survivor>, PromotionError> {
        match self.send(&member, Step::Survey(v1::Blank {}), RESPONSE_WAIT_MAX).await {
            Ok(reply) => Ok(reply.position.map(|position| Survivor { member, position })),
            Err(PeerError::Unreachable { .. }) => Ok(None),
            // A quarantined node refuses this too. An older version does not.
            Err(PeerError::Refused { .. }) => {
                let request = v1::StatusRequest { from: self.config.node_id, ..Default::default() };
                let status = self.parts.transport.status(&target(&member), request);
                match self.parts.ports.within(RESPONSE_WAIT_MAX, status).await {
                    Ok(Ok(_)) => Err(PromotionError::Unsupported(member.name)),
                    _ => Ok(None),
                }
            }
        }
    }
}

const DECISION_WAIT_MAX: Duration = Duration::from_secs(30);
