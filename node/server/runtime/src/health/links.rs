//! Reports this node's links to other members, and diagnoses why it is out of sync with a leader.

use std::sync::PoisonError;
use std::time::Duration;

use conclave_proto::v1;
use conclave_raft::{PeerError, Target};
use conclave_routes::status::KnownMember;
use conclave_topology::{Cause, Diagnosis, HealthReport, Observation};
use futures::future::join_all;

use super::HealthCheck;
use crate::running::Running;

impl HealthCheck {
    /// An upper bound of the age of this node's state, if one is known.
    pub(crate) fn state_age_ms(&self, running: &Running) -> Option<u64> {
        let age = match &self.local_reads {
            Some(local) => local.age(running),
            None => self.replication.state_age(&running.raft.status()),
        };
        age?.as_millis().try_into().ok()
    }

    /// Why this node is out of sync with a leader, if it is. It may wait for the members.
    pub(crate) async fn diagnose(&self) -> Option<Diagnosis> {
        if self.observation().is_none() {
            self.observe().await;
        }
        Some(self.observation()?.diagnose())
    }

    /// The members in this node's applied state, and which of them it reaches. `None` while it
    /// shares the state of a quorum, because the member list then needs a token.
    pub(crate) fn last_view(&self) -> Option<Vec<KnownMember>> {
        let (own, membership) = self.membership_if_out_of_sync()?;
        let (observation, reached) = (self.observation(), self.contacts.reached());
        let render = |v1::Member { node_id, name, api_addr, .. }: &v1::Member| {
            let (observation, is_self) = (observation.as_ref(), *node_id == own);
            let is_reached = is_self || reached.contains(node_id);
            KnownMember {
                node_id: *node_id,
                name: name.clone(),
                api_addr: api_addr.clone(),
                region: self.topology.labels(*node_id).region,
                voter: membership.configs.iter().any(|voters| voters.node_ids.contains(node_id)),
                reachable: observation.map_or(is_reached, |it| it.reaches(*node_id)),
                is_self,
                diagnosis: observation.filter(|_| is_self).map(|it| it.diagnose().to_string()),
            }
        };
        Some(membership.members.iter().map(render).collect())
    }

    /// Adds the relayed links, and how current this node's state is.
    pub(super) fn with_links(&self, mut report: HealthReport) -> HealthReport {
        let phase = self.base.phase();
        let Some(running) = phase.running() else { return report };
        let status = running.raft.status();
        if self.is_out_of_sync(running) {
            report.stale_ms = self.state_age_ms(running);
        } else {
            report.leader = self.replication.confirmed_leader(running, &status);
        }
        let members = || status.members.iter().map(|view| &view.member);
        let name = |id: u64| members().find(|it| it.node_id == id).map(|it| &it.name);
        let describe = |(id, relay)| Some((id, format!("{} through {}", name(id)?, name(relay)?)));
        let paths: Vec<String>;
        (report.relayed, paths) = self.transport.relays().into_iter().filter_map(describe).unzip();
        if !paths.is_empty() {
            let paths = paths.join(", ");
            let message = format!("a direct link is broken, so this node reaches {paths}");
            report.problems.push(Cause::RELAYED.with_message(message));
        }
        report
    }

    /// Whether this node misses its leader, and the members' responses show that waiting for an
    /// election is pointless.
    pub(super) fn is_isolated(&self, running: &Running) -> bool {
        let observation = self.observation.lock().unwrap_or_else(PoisonError::into_inner).clone();
        observation.is_some_and(|it| it.diagnose().is_isolated())
            && self.replication.misses_leader(running)
    }

    pub(super) async fn observe(&self) {
        let observation = self.poll_members().await;
        *self.observation.lock().unwrap_or_else(PoisonError::into_inner) = observation;
    }

    async fn poll_members(&self) -> Option<Observation> {
        let is_due = |it: &Running| self.is_out_of_sync(it) || self.replication.misses_leader(it);
        let (own, v1::Membership { members, configs, .. }) = self.membership_if(is_due)?;
        let mut observation = Observation::default();
        observation.own = own;
        observation.names = members.iter().map(|it| (it.node_id, it.name.clone())).collect();
        observation.voter_sets = configs.into_iter().map(|set| set.node_ids).collect();
        let others = members.into_iter().filter(|member| member.node_id != own);
        let polls = join_all(others.map(|member| self.poll(own, member)));
        let mut is_conclusive = true;
        for (id, report) in polls.await.into_iter().flatten() {
            // These may have a leader without reporting it: an older member, one that does not know
            // this node, and one that waits for the cluster time.
            is_conclusive &= report.as_ref().is_some_and(|it| !it.has(Cause::NO_CLUSTER_TIME));
            observation.responses.insert(id, report.and_then(|report| report.leader));
        }
        is_conclusive |= observation.responses.values().any(Option::is_some);
        (is_conclusive || observation.diagnose().lacks_quorum()).then_some(observation)
    }

    /// Returns the member's ID and report, if it responds.
    async fn poll(&self, from: u64, member: v1::Member) -> Option<(u64, Option<HealthReport>)> {
        let target = Target { node_id: member.node_id, member };
        let request = v1::StatusRequest { from, ..Default::default() };
        let response = self.transport.member_status(&target, request);
        let limit = POLL_TIME_MIN.max(self.replication.election() / 2);
        match self.base.ports.within(limit, response).await.ok()? {
            (Err(PeerError::Unreachable { .. }), _) => None,
            (_, report) => Some((target.node_id, report.health)),
        }
    }

    pub(super) fn observation(&self) -> Option<Observation> {
        self.membership_if_out_of_sync()?;
        self.observation.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    fn membership_if_out_of_sync(&self) -> Option<(u64, v1::Membership)> {
        self.membership_if(|running| self.is_out_of_sync(running))
    }

    /// This node's ID and applied membership, if Raft is stopped or meets the condition.
    fn membership_if(&self, holds: impl Fn(&Running) -> bool) -> Option<(u64, v1::Membership)> {
        let phase = self.base.phase();
        let store = phase.store().filter(|_| phase.running().is_none_or(|it| holds(it)))?;
        Some((store.node_id, store.state.applied().membership?.membership?))
    }

    fn is_out_of_sync(&self, running: &Running) -> bool {
        self.replication.problem(running, &running.raft.status()).is_some()
            || self.is_isolated(running)
            || self.local_reads.as_ref().is_some_and(|local| local.is_cut_off(running))
    }
}

/// How long a member has to respond, unless the election timeout allows for slower links.
const POLL_TIME_MIN: Duration = Duration::from_secs(1);
