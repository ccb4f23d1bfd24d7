//! Chooses a promotion's voters, and describes its consequences to the operator.

use std::collections::BTreeSet;

use conclave_core::Error;
use conclave_mount::format_time;
use conclave_promotion::{Plan, Survivor, last_id};
use conclave_routes::status::{self, Promotion};
use conclave_topology::Labels;

use super::Promoter;
use crate::data_dir::MemberStore;

/// A plan, and what the operator should know about it.
#[derive(Clone)]
pub(super) struct Preview {
    pub(super) plan: Plan,
    /// The time of this node's state, against which it checks the shares.
    pub(super) shares_valid_at: String,
    /// The labels of `plan.survivors`.
    labels: Vec<Labels>,
    own_id: u64,
    region: String,
    ended_credentials: Option<String>,
}

impl Promoter {
    pub(super) async fn preview(&self, store: &MemberStore, plan: Plan) -> Preview {
        // A sealed or starting node has no labels of the others, so it requests them.
        let members = Vec::from_iter(plan.survivors.iter().map(|one| one.member.clone()));
        let replies = self.replica.split.call(&*self.replica, &members).await;
        let labels = Vec::from_iter(members.iter().zip(replies).map(|(member, reply)| {
            let reported = reply.and_then(|reply| Labels::from_bytes(&reply.labels));
            reported.unwrap_or_else(|| self.topology.labels(member.node_id))
        }));
        let own = plan.survivors.iter().find(|one| one.member.node_id == store.node_id);
        let stamped_ms = match store.state.applied().stamped_ms {
            0 => own.map_or(0, |own| own.position.stamped_ms),
            applied => applied,
        };
        let core = self.base.core().ok();
        let count = move || core.map(|core| core.ended_by_new_epoch()).unwrap_or_default();
        let ended = tokio::task::spawn_blocking(count).await.unwrap_or_default();
        Preview {
            plan,
            shares_valid_at: format_time(stamped_ms),
            labels,
            own_id: store.node_id,
            region: String::new(),
            ended_credentials: ended.warning(),
        }
    }
}

impl Preview {
    /// Gives the votes to the survivors in `region` and to tiebreakers, or to any if it is empty.
    pub(super) fn in_region(mut self, region: &str) -> Result<Self, Error> {
        if region.is_empty() {
            return Ok(self);
        }
        let serving = self.labels.iter().filter(|it| !it.tiebreaker && !it.region.is_empty());
        let known = BTreeSet::from_iter(serving.map(|labels| labels.region.as_str()));
        if !known.contains(region) {
            let known = Vec::from_iter(known).join(", ");
            return Err(Error::invalid(format!(
                "'region' has no survivor that can lead; regions that have one: [{known}]"
            )));
        }
        let survivors = self.plan.survivors.iter().zip(&self.labels);
        let eligible = survivors.filter(|(_, labels)| labels.tiebreaker || labels.region == region);
        self.plan.eligible = eligible.map(|(one, _)| one.member.node_id).collect();
        Ok(Self { region: region.to_owned(), ..self })
    }

    /// Adds the plan to the response.
    pub(super) fn describe(&self, status: &mut Promotion, now_ms: u64) {
        let (Plan { chosen, survivors, lost, .. }, ids) =
            (&self.plan, self.plan.voters(self.own_id));
        let voters = survivors.iter().map(|one| &one.member).filter(|it| ids.contains(&it.node_id));
        let mut warnings = Vec::from_iter(self.ended_credentials.clone());
        if !ids.contains(&chosen.member.node_id) {
            warnings.push(format!(
                "The cluster continues the log of {}, which also votes until the new voters are \
                 unsealed and healthy.",
                chosen.member.name
            ));
        }
        status.possible = true;
        status.chosen = Some(chosen.member.name.clone());
        status.state_age_ms = Some(now_ms.saturating_sub(chosen.position.stamped_ms));
        status.survivors = survivors.iter().zip(&self.labels).map(describe).collect();
        status.lost = lost.iter().map(|member| member.name.clone()).collect();
        status.region = Some(self.region.clone());
        status.voters = Some(voters.map(|member| member.name.clone()).collect());
        status.failure_tolerance = Some(ids.len().saturating_sub(1) / 2);
        status.shares_valid_at = Some(self.shares_valid_at.clone());
        status.consequences = Some(warnings);
    }
}

fn describe((Survivor { member, position, .. }, labels): (&Survivor, &Labels)) -> status::Survivor {
    let last = last_id(position).unwrap_or_default();
    status::Survivor {
        name: member.name.clone(),
        node_id: member.node_id,
        region: Some(labels.region.clone()),
        last_index: last.index,
        last_term: last.term,
        last_write_time: format_time(position.stamped_ms),
        last_contact_ms: position.last_contact_ms,
    }
}
