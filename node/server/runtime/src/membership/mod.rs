//! Lists, admits, removes, promotes and demotes cluster members.

mod admit;
pub(crate) mod feature_level;
mod role;

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use conclave_core::{Error, Member, MemberHealth, MemberList};
use conclave_proto::v1;
use conclave_raft::Target;
use conclave_store::identity::IdentityStore;
use zeroize::Zeroizing;

use crate::auditor::Auditor;
use crate::base::Base;
use crate::errors::from_membership;
use crate::hand_over;
use crate::peer::TonicTransport;
use crate::running::Running;
use crate::topology::Topology;

/// Changes the membership on the leader. [`crate::join`] runs on the joining node.
pub(crate) struct Membership {
    base: Arc<Base>,
    topology: Arc<Topology>,
    identities: IdentityStore,
    transport: Arc<TonicTransport>,
    auditor: Arc<Auditor>,
    join_secret: Option<Zeroizing<Vec<u8>>>,
    /// The names of the nodes that are being admitted.
    admitting: Mutex<BTreeSet<String>>,
    /// The epoch in which the cluster was found to have this version's feature level.
    upgraded_in: Mutex<Option<u64>>,
}

impl Membership {
    pub(crate) fn new(
        base: &Arc<Base>,
        topology: &Arc<Topology>,
        identities: &IdentityStore,
        transport: &Arc<TonicTransport>,
        auditor: &Arc<Auditor>,
        join_secret: Option<Zeroizing<Vec<u8>>>,
    ) -> Arc<Self> {
        Arc::new(Self {
            base: base.clone(),
            topology: topology.clone(),
            identities: identities.clone(),
            transport: transport.clone(),
            auditor: auditor.clone(),
            join_secret,
            admitting: Mutex::default(),
            upgraded_in: Mutex::default(),
        })
    }

    pub(crate) async fn list(&self) -> Result<MemberList, Error> {
        let phase = self.base.phase();
        let (running, _) = phase.serving()?;
        let status = running.raft.status();
        let leader_id = status.leader_id;
        let members = status.members.into_iter().map(|view| async move {
            let health = self.health_of(running, &view.member).await;
            Member {
                leader: leader_id == Some(view.member.node_id),
                node_id: view.member.node_id,
                name: view.member.name,
                cluster_addr: view.member.cluster_addr,
                api_addr: view.member.api_addr,
                voter: view.voter,
                health,
            }
        });
        let members = futures::future::join_all(members).await;
        Ok(MemberList { members, index: status.membership_index, epoch: status.epoch })
    }

    /// The names of the members that cannot read the state now, without tiebreakers, which never can.
    pub(crate) async fn sealed_or_unreachable(&self) -> Result<Vec<String>, Error> {
        let mut members = self.list().await?.members;
        members.retain(|member| {
            member.health.as_ref().is_none_or(|health| health.sealed)
                && !self.topology.labels(member.node_id).tiebreaker
        });
        Ok(members.into_iter().map(|member| member.name).collect())
    }

    /// Waits until every unsealed member that responds has applied `revision`.
    pub(crate) async fn wait_until_applied(&self, revision: u64) {
        let lags = |it: &Member| {
            it.health.as_ref().is_some_and(|it| !it.sealed && it.applied_index < revision)
        };
        while self.list().await.is_ok_and(|list| list.members.iter().any(lags)) {
            self.base.ports.clock.sleep(Duration::from_millis(20)).await;
        }
    }

    /// The API address of the oldest member. It is a stable default: it changes only when that
    /// member leaves.
    pub(crate) fn default_api_addr(&self) -> String {
        let phase = self.base.phase();
        let Ok((running, _)) = phase.serving() else { return String::new() };
        let oldest =
            running.raft.status().members.into_iter().min_by_key(|view| view.member.node_id);
        oldest.map(|view| view.member.api_addr).unwrap_or_default()
    }

    pub(crate) async fn step_down(&self) -> Result<(), Error> {
        let phase = self.base.phase();
        let (running, _) = phase.serving()?;
        // Stepping down is a no-op for the only voter, which would be re-elected at once.
        let (status, start) = (running.raft.status(), self.base.ports.clock.monotonic());
        if !status.is_leader || status.members.iter().filter(|view| view.voter).count() != 1 {
            hand_over::transfer(&self.base, running, None).await.map_err(from_membership)?;
        }
        let took = self.base.ports.clock.monotonic().saturating_sub(start);
        metrics::histogram!("conclave_raft_step_down_seconds").record(took.as_secs_f64());
        Ok(())
    }

    pub(crate) async fn remove(&self, server_id: String) -> Result<(), Error> {
        let (running, node_id) = self.resolve(&server_id)?;
        let _hold = hand_over::prepare_removal(&self.base, &running, node_id).await;
        running.raft.remove_member(node_id).await.map_err(from_membership)
    }

    pub(crate) async fn promote(&self, server_id: String) -> Result<(), Error> {
        let (running, node_id) = self.resolve(&server_id)?;
        running.raft.promote_member(node_id).await.map_err(from_membership)
    }

    pub(crate) async fn demote(&self, server_id: String) -> Result<(), Error> {
        let (running, node_id) = self.resolve(&server_id)?;
        self.retire_standbys(&[node_id]).await?;
        let _hold = hand_over::prepare_removal(&self.base, &running, node_id).await;
        running.raft.demote_member(node_id).await.map_err(from_membership)
    }

    /// Keeps autopilot from promoting these members.
    pub(crate) async fn retire_standbys(&self, node_ids: &[u64]) -> Result<(), Error> {
        self.topology.update(|record| record.standbys.retain(|id| !node_ids.contains(id))).await
    }

    /// Requests another member's status. `None` if it does not respond within `limit`.
    pub(crate) async fn request_status(
        &self,
        running: &Running,
        member: &v1::Member,
        limit: Duration,
    ) -> Option<v1::StatusReply> {
        let target = Target { node_id: member.node_id, member: member.clone() };
        let request = v1::StatusRequest { from: running.node_id, ..Default::default() };
        let reply = self.transport.member_status(&target, request);
        let (status, report) = self.base.ports.within(limit, reply).await.ok().unzip();
        let report = report.unwrap_or_default();
        self.topology.set_health(member.node_id, report.health);
        let reply = status?.ok()?;
        self.topology.on_report(member.node_id, report.labels.unwrap_or_default());
        self.topology.set_missing_plugins(member.node_id, report.missing_plugins);
        self.topology.set_leader_settings(member.node_id, report.leader_settings);
        self.topology.set_shared_settings(member.node_id, report.shared_settings);
        Some(reply)
    }

    /// Opens the connections that this node needs once one of `leaders` is elected. Their handshakes
    /// would otherwise add several round trips to the pause.
    pub(crate) fn connect_ahead(&self, running: &Running, leaders: &[u64]) {
        let own = running.node_id;
        for member in running.raft.status().members.into_iter().map(|view| view.member) {
            let node_id = member.node_id;
            if node_id != own && (leaders.contains(&own) || leaders.contains(&node_id)) {
                let connecting = self.transport.connect(&Target { node_id, member }, own);
                self.base.ports.spawn.spawn_contained("connect ahead", connecting);
            }
        }
    }

    async fn health_of(&self, running: &Running, member: &v1::Member) -> Option<MemberHealth> {
        if member.node_id == running.node_id {
            let applied = running.state.applied();
            return Some(MemberHealth {
                sealed: !self.base.phase().is_unsealed(),
                applied_index: applied.log_id.map_or(0, |id| id.index),
                state_hash: applied.state_hash.0.to_vec(),
                unfit: running.raft.status().unfit,
            });
        }
        let status = self.request_status(running, member, HEALTH_WAIT_MAX).await?;
        Some(MemberHealth {
            sealed: status.sealed,
            applied_index: status.applied_index,
            state_hash: status.applied_hash.to_vec(),
            unfit: status.unfit,
        })
    }

    /// Finds the Raft ID of the member with this name or decimal ID. The node must be unsealed.
    fn resolve(&self, server_id: &str) -> Result<(Arc<Running>, u64), Error> {
        let running = self.base.phase().serving()?.0.clone();
        let members = running.raft.status().members;
        let named = members.iter().find(|view| view.member.name == server_id);
        let found = named
            .or_else(|| members.iter().find(|view| view.member.node_id.to_string() == server_id));
        found.map(|view| (running, view.member.node_id)).ok_or_else(|| {
            Error::invalid("no member has this name or id; `conclave operator members` lists them")
        })
    }

    fn admitting(&self) -> MutexGuard<'_, BTreeSet<String>> {
        self.admitting.lock().expect("no code panics while it holds this")
    }
}

/// A member that does not respond within this time is shown as unreachable.
const HEALTH_WAIT_MAX: Duration = Duration::from_secs(1);
