//! Membership changes, made as an operator and the server would make them.

use std::sync::Arc;
use std::time::Duration;

use conclave_ports::Clock;
use conclave_proto::v1;
use conclave_raft::{AddMember, MemberView, MembershipError, RaftStatus};

use super::Cluster;
use crate::node::{Machine, Running, StartStatus};
use crate::world::lock;

const PAUSE: Duration = Duration::from_millis(200);

impl Cluster {
    /// Joins a machine with an empty disk through the leader.
    ///
    /// The leader removes any member with the same name, allocates a log index as the node ID, and
    /// adds the node as a learner. It replies last, so every future leader knows a node that got a
    /// reply. The node becomes a voter once it has caught up. If the reply is lost, the next
    /// attempt replaces the orphaned member.
    pub(crate) async fn admit(&self, machine: &Arc<Machine>) -> Result<(), String> {
        let leader = self.leader().ok_or("no leader")?;
        let newcomer = machine.clone();
        let joined = leader.run(|running| handle_join(running, newcomer)).await;
        let joined = joined.unwrap_or(Err("the leader died".to_owned()))?;
        if machine.node_id().is_some() {
            return Err("it became a node meanwhile".to_owned());
        }
        self.world.event(format_args!("{} is admitted as {}", machine.name(), joined.node_id));
        machine.assign_identity(joined);
        machine.start();
        self.world.count(|coverage| coverage.joins += 1);
        Ok(())
    }

    /// Sets whether `machine` should be a member.
    pub(crate) fn set_desired(&self, machine: &Machine, desired: bool) {
        let mut all = lock(&self.desired);
        if desired {
            all.insert(machine.number);
        } else {
            all.remove(&machine.number);
        }
    }

    /// Runs a membership change on the leader.
    pub(crate) async fn change_membership<F>(
        &self,
        act: impl FnOnce(Arc<Running>) -> F,
    ) -> Result<(), MembershipError>
    where
        F: Future<Output = Result<(), MembershipError>> + Send + 'static,
    {
        let leader = self.leader().ok_or(MembershipError::Unavailable)?;
        leader.run(act).await.unwrap_or(Err(MembershipError::Unavailable))
    }

    pub(crate) async fn remove(&self, node_id: u64) -> Result<(), MembershipError> {
        self.change_membership(|running| async move { running.raft.remove_member(node_id).await })
            .await
    }

    /// Tries for up to `limit` to reach the desired membership. Returns whether it succeeded.
    pub(crate) async fn reconcile_members(&self, limit: Duration) -> bool {
        let deadline = self.world.clock.elapsed() + limit;
        while self.world.clock.elapsed() < deadline && self.has_no_violation() {
            if self.reconcile_step().await {
                return true;
            }
            self.world.clock.sleep(PAUSE).await;
        }
        false
    }

    /// Takes one step towards the desired membership. Returns true if it was already reached.
    pub(super) async fn reconcile_step(&self) -> bool {
        let Some(status) = self.leader_status() else { return false };
        if let Some(node_id) = self.unwanted_member(&status) {
            self.world.event(format_args!("node {node_id} is removed"));
            // The next step retries a failure.
            drop(self.remove(node_id).await);
            return false;
        }
        for machine in self.members() {
            if needs_wipe(&machine) || self.is_unknown_to_peers(&machine) {
                machine.wipe();
                if let Err(error) = self.admit(&machine).await {
                    self.world.event(format_args!("{} is not admitted: {error}", machine.name()));
                }
                return false;
            }
            let Some(view) = view_of(&status, &machine) else { return false };
            if !view.voter {
                let node_id = view.member.node_id;
                let promote = self
                    .change_membership(|it| async move { it.raft.promote_member(node_id).await });
                drop(promote.await);
                return false;
            }
        }
        true
    }

    /// The leader's status, if it has a quorum.
    fn leader_status(&self) -> Option<RaftStatus> {
        let status = self.leader()?.running()?.raft.status();
        status.has_quorum.then_some(status)
    }

    /// A member whose machine should not be in the cluster or has a different node ID.
    fn unwanted_member(&self, status: &RaftStatus) -> Option<u64> {
        let members = self.members();
        let is_desired = |view: &MemberView| {
            members.iter().any(|machine| {
                machine.name() == view.member.name
                    // A wiped machine is replaced under its name when it joins.
                    && machine.node_id().is_none_or(|id| id == view.member.node_id)
            })
        };
        let unwanted = status.members.iter().find(|view| !is_desired(view));
        unwanted.map(|view| view.member.node_id)
    }

    /// Whether the machine's join was lost: all other healthy members are running, and none of them
    /// lists its node ID.
    fn is_unknown_to_peers(&self, machine: &Machine) -> bool {
        let Some(node_id) = machine.node_id() else { return true };
        if self.leader_status().is_some_and(|status| status.node_id == node_id) {
            return false;
        }
        let others = self.members();
        let mut others = others.iter().filter(|other| other.number != machine.number);
        others.all(|other| {
            let status = other.running().map(|running| running.raft.status());
            let knows = |status: RaftStatus| {
                status.members.iter().any(|view| view.member.node_id == node_id)
            };
            other.node_id().is_none()
                || other.start_status() != StartStatus::Healthy
                || status.is_some_and(|status| !knows(status))
        })
    }

    /// Whether any one member can lose its disk safely. That needs at least three members, which
    /// are all running voters and agree on the membership.
    pub(crate) fn can_lose_a_disk(&self) -> bool {
        let Some(leader) = self.leader_status() else { return false };
        let members = self.members();
        members.len() >= 3
            && leader.members.len() == members.len()
            && members.iter().all(|machine| {
                let status = machine.running().map(|running| running.raft.status());
                machine.start_status() == StartStatus::Healthy
                    && view_of(&leader, machine).is_some_and(|view| view.voter)
                    && status.is_some_and(|it| it.membership_index == leader.membership_index)
                    && machine.running().is_some_and(|it| has_applied_membership(&it, &leader))
            })
    }
}

/// Whether the node can only rejoin with an empty disk.
fn needs_wipe(machine: &Machine) -> bool {
    let status = machine.running().map(|running| running.raft.status());
    machine.start_status() != StartStatus::Healthy
        || status.is_some_and(|status| status.quarantined || status.fenced)
}

fn view_of<'a>(status: &'a RaftStatus, machine: &Machine) -> Option<&'a MemberView> {
    let node_id = machine.node_id()?;
    status.members.iter().find(|view| view.member.node_id == node_id)
}

/// The leader's side of a join. Returns the reply once every future leader knows the new member.
async fn handle_join(
    running: Arc<Running>,
    machine: Arc<Machine>,
) -> Result<v1::JoinReply, String> {
    let members = running.raft.status().members;
    let old = members.into_iter().find(|view| view.member.name == machine.name());
    if let Some(old) = old {
        let removed = running.raft.remove_member(old.member.node_id).await;
        removed.map_err(|error| error.to_string())?;
    }
    let newcomer = |node_id| Ok(AddMember { member: machine.member(node_id), voter: true });
    let member = running.raft.admit_member(Box::new(newcomer)).await;
    let member = member.map_err(|error| error.to_string())?;
    let node_id = member.node_id;
    let status = running.raft.status();
    let others = status.members.into_iter().map(|view| view.member);
    let mut members: Vec<_> = others.filter(|other| other.node_id != node_id).collect();
    members.push(member);
    let membership = Some(v1::Membership { configs: Vec::new(), members });
    let recovery = status.recovery;
    Ok(v1::JoinReply { node_id, membership, recovery, ..v1::JoinReply::default() })
}

/// Whether the node has applied the leader's membership, and that is not a joint configuration.
fn has_applied_membership(running: &Running, leader: &RaftStatus) -> bool {
    let Some(stored) = running.state.applied().membership else { return false };
    let index = stored.log_id.map_or(0, |id| id.index);
    let configs = stored.membership.map_or(0, |membership| membership.configs.len());
    index == leader.membership_index && configs == 1
}
