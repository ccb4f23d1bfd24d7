//! Membership changes: adding, promoting, demoting and removing members.
//!
//! A new member is a learner until it has caught up, so it never counts toward a quorum that it
//! cannot serve. A voter is removed only if the remaining voters have a live quorum. Only one
//! change runs at a time.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use conclave_proto::v1;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::{
    ChangeMembershipError, ClientWriteError, ForwardReason, InitializeError, RaftError,
};
use openraft::{AsyncRuntime, ChangeMembers, Instant, ServerState, alias};

use crate::convert::decode;
use crate::node::Node;
use crate::raft_metrics::{MetricsOf, peers};
use crate::types::{MemberInfo, Membership, TypeConfig};
use crate::{AddMember, Consensus, MembershipError, Newcomer, ProposeError, Target};

/// A node has caught up if its log is at most this many entries behind the leader's.
pub(crate) const LAG_ENTRIES_MAX: u64 = 64;
/// Election timeouts that a caller waits for a learner to catch up. The promotion then continues in
/// the background.
const CATCH_UP_ELECTIONS: u32 = 12;
/// Election timeouts that a removal waits for a quorum of the remaining voters to respond.
const QUORUM_CHECK_ELECTIONS: u32 = 2;
/// Election timeouts that a membership change may take to commit.
pub(crate) const CHANGE_TIMEOUT_ELECTIONS: u32 = 6;

type Change = ChangeMembers<u64, MemberInfo>;
pub(crate) type ChangeResult<T> = Result<T, MembershipError>;

/// Whether `node_id` belongs to a former member.
///
/// A node ID is a log index, and the first membership change after that index adds the node. An ID
/// at or below the membership's index is therefore either in the membership or removed.
///
/// **The membership must be committed**, as an applied one is. An uncommitted one could make a node
/// that joined under another leader look removed. That node may be the very leader that has to
/// truncate the uncommitted entry.
#[must_use]
pub fn was_removed(committed: Option<&v1::StoredMembership>, node_id: u64) -> bool {
    committed.is_some_and(|stored| {
        let mut members = stored.membership.iter().flat_map(|membership| &membership.members);
        stored.log_id.is_some_and(|set_by| node_id <= set_by.index)
            && !members.any(|member| member.node_id == node_id)
    })
}

impl<R: AsyncRuntime> Node<R> {
    pub(crate) async fn bootstrap_alone(&self, member: v1::Member) -> ChangeResult<()> {
        let (node_id, mut info) = decode::member(&member);
        info.voter_wanted = true;
        if node_id != self.config.node_id {
            return refused("a node can bootstrap a cluster only with itself as the member");
        }
        match self.raft.initialize(BTreeMap::from([(node_id, info)])).await {
            Ok(()) => {}
            Err(RaftError::APIError(InitializeError::NotAllowed(_))) => {
                return refused(
                    "this node already belongs to a cluster; use a fresh data directory",
                );
            }
            Err(error) => return refused(error),
        }
        // Index 0 is the initial membership, and index 1 is the first leader's blank entry.
        let is_leading = |metrics: &MetricsOf<R>| {
            metrics.state == ServerState::Leader && applied_index(metrics) >= 1
        };
        self.within_elections(CHANGE_TIMEOUT_ELECTIONS, self.wait_for_metrics(is_leading)).await
    }

    /// Adds a member. If it is to be a voter, waits a limited time for its promotion.
    pub(crate) async fn add(&self, add: AddMember) -> ChangeResult<()> {
        let (node_id, voter) = (add.member.node_id, add.voter);
        match self.addition(add)? {
            Some(change) => self.change(change).await?,
            None => self.wait_until_committed().await?,
        }
        if voter { self.wait_until_voter(node_id).await } else { Ok(()) }
    }

    /// Adds a learner under a new ID. After success, every future leader knows the member.
    ///
    /// The ID is the log index of an empty command, so it is unique. `membership_lock` keeps other
    /// changes from committing between that command and the addition. Otherwise a lagging node
    /// would consider the member removed ([`was_removed`]) and reject it, even as leader.
    pub(crate) async fn admit(&self, newcomer: Newcomer<'_>) -> ChangeResult<v1::Member> {
        let admitting = async {
            let _permit =
                self.membership_lock.acquire().await.map_err(|_| MembershipError::Unavailable)?;
            let add = newcomer(self.allocate_id().await?)?;
            let member = add.member.clone();
            match self.addition(add)? {
                Some(change) => self.commit(change, false).await?,
                None => self.wait_until_committed().await?,
            }
            Ok(member)
        };
        self.within_elections(CHANGE_TIMEOUT_ELECTIONS, admitting).await
    }

    async fn allocate_id(&self) -> ChangeResult<u64> {
        match self.propose(v1::Command::default()).await {
            Ok(proposed) => Ok(proposed.revision),
            Err(ProposeError::NotLeader) => Err(MembershipError::NotLeader),
            Err(error @ ProposeError::Full) => refused(error),
            Err(_) => Err(MembershipError::Unavailable),
        }
    }

    /// The change that adds a member, or `None` if the membership already has it. The intent to
    /// promote it is stored in the membership, so it survives a change of leader.
    fn addition(&self, add: AddMember) -> ChangeResult<Option<Change>> {
        let (node_id, mut info) = decode::member(&add.member);
        info.voter_wanted = add.voter;
        if node_id == 0 {
            return refused("a member needs an id above 0");
        }
        self.ensure_leader()?;
        if self.is_duplicate(node_id, &info) {
            return refused("another member has this name or this key; remove it first");
        }
        let node = BTreeMap::from([(node_id, info.clone())]);
        match self.member_record(node_id) {
            Some(record) if !record.info.is_same_node(&info) => {
                refused("another member has this id; ids are never reused")
            }
            Some(record) if record.voter || record.info.voter_wanted || !add.voter => Ok(None),
            Some(_) => Ok(Some(Change::SetNodes(node))),
            None => Ok(Some(Change::AddNodes(node))),
        }
    }

    /// Whether another member has this name or key. One node with two IDs would vote twice.
    fn is_duplicate(&self, node_id: u64, info: &MemberInfo) -> bool {
        let metrics = self.metrics.borrow_watched();
        let mut others =
            metrics.membership_config.membership().nodes().filter(|(id, _)| **id != node_id);
        others.any(|(_, other)| other.name == info.name || other.spki_pin == info.spki_pin)
    }

    /// Waits until the latest membership in the log is committed. Until then, a new leader may not
    /// have it.
    async fn wait_until_committed(&self) -> ChangeResult<()> {
        let settled =
            |metrics: &MetricsOf<R>| is_committed(metrics) || metrics.state != ServerState::Leader;
        self.within_elections(CHANGE_TIMEOUT_ELECTIONS, self.wait_for_metrics(settled)).await?;
        self.ensure_leader()
    }

    async fn wait_until_voter(&self, node_id: u64) -> ChangeResult<()> {
        let votes = |metrics: &MetricsOf<R>| {
            let members = metrics.membership_config.membership();
            let votes = is_settled(metrics) && !pending_voters(members).contains(&node_id);
            // If leadership moves, the next leader completes the promotion.
            votes || metrics.state != ServerState::Leader
        };
        if self.within_elections(CATCH_UP_ELECTIONS, self.wait_for_metrics(votes)).await.is_err() {
            tracing::warn!(node_id, "the new member is still catching up; it will vote later");
        }
        Ok(())
    }

    /// Takes one step toward the intended membership, unless another change is running. The step
    /// completes an interrupted joint consensus, or promotes a learner that has caught up.
    pub(crate) async fn advance_membership(&self) {
        let Ok(_permit) = self.membership_lock.try_acquire() else { return };
        let limit = self.config.election_timeout_max;
        let mut eligible =
            pending_voters(self.metrics.borrow_watched().membership_config.membership());
        eligible.retain(|id| self.promotion_check.get().is_none_or(|check| check(*id)));
        let step = next_step(&self.metrics.borrow_watched(), &eligible, limit);
        let Some((step, retain)) = step else { return };
        if let Err(error) =
            self.within_elections(CHANGE_TIMEOUT_ELECTIONS, self.commit(step, retain)).await
        {
            tracing::debug!(%error, "a membership change is still pending");
        }
    }

    pub(crate) async fn remove(&self, node_id: u64) -> ChangeResult<()> {
        self.ensure_leader()?;
        let Some(record) = self.member_record(node_id) else {
            return refused("no such member");
        };
        let ids = BTreeSet::from([node_id]);
        if !record.voter {
            return self.change(Change::RemoveNodes(ids)).await;
        }
        self.check_removable(node_id).await?;
        // If the change is interrupted, `voter_wanted` tells the next leader that it is a removal
        // and not a demotion.
        self.set_voter_wanted(node_id, &record.info, true).await?;
        self.change(Change::RemoveVoters(ids)).await
    }

    /// Marks a learner for promotion, and waits a limited time for it to become a voter.
    pub(crate) async fn promote(&self, node_id: u64) -> ChangeResult<()> {
        self.ensure_leader()?;
        let Some(record) = self.member_record(node_id) else {
            return refused("no such member");
        };
        self.set_voter_wanted(node_id, &record.info, true).await?;
        if record.voter { Ok(()) } else { self.wait_until_voter(node_id).await }
    }

    /// Demotes a voter to learner. `voter_wanted` is cleared first. That prevents an automatic
    /// promotion, and tells a leader that completes the change to keep the node as a learner.
    pub(crate) async fn demote(&self, node_id: u64) -> ChangeResult<()> {
        self.ensure_leader()?;
        let Some(record) = self.member_record(node_id) else {
            return refused("no such member");
        };
        if record.voter {
            self.check_removable(node_id).await?;
        }
        self.set_voter_wanted(node_id, &record.info, false).await?;
        if !record.voter {
            return Ok(());
        }
        self.change_retaining(Change::RemoveVoters(BTreeSet::from([node_id])), true).await
    }

    async fn set_voter_wanted(
        &self,
        node_id: u64,
        record: &MemberInfo,
        wanted: bool,
    ) -> ChangeResult<()> {
        if record.voter_wanted == wanted {
            return Ok(());
        }
        let info = MemberInfo { voter_wanted: wanted, ..record.clone() };
        self.change(Change::SetNodes(BTreeMap::from([(node_id, info)]))).await
    }

    /// Checks that the cluster can lose this voter. If it is the leader, transfers leadership and
    /// returns `NotLeader`.
    async fn check_removable(&self, node_id: u64) -> ChangeResult<()> {
        if self.voters().len() == 1 {
            return refused("the last voter cannot be removed or demoted; add another one first");
        }
        if node_id == self.config.node_id {
            // The caller retries on the new leader, which then makes the change.
            self.transfer().await?;
            return Err(MembershipError::NotLeader);
        }
        // Removing a live voter while others are down could lose the quorum permanently.
        let age_max = self.config.election_timeout_max;
        let own = self.config.node_id;
        let keeps = |metrics: &MetricsOf<R>| keeps_quorum_without(metrics, node_id, own, age_max);
        if self
            .within_elections(QUORUM_CHECK_ELECTIONS, self.wait_for_metrics(keeps))
            .await
            .is_err()
        {
            return refused(
                "too few of the remaining voters respond to keep a quorum; restore them first",
            );
        }
        Ok(())
    }

    /// Commits a change. A removed voter leaves the cluster.
    async fn change(&self, change: Change) -> ChangeResult<()> {
        self.change_retaining(change, false).await
    }

    /// Waits for any running change, then commits this one. With `retain`, a removed voter stays as
    /// a learner.
    async fn change_retaining(&self, change: Change, retain: bool) -> ChangeResult<()> {
        let changing = async {
            let _permit =
                self.membership_lock.acquire().await.map_err(|_| MembershipError::Unavailable)?;
            self.commit(change, retain).await
        };
        self.within_elections(CHANGE_TIMEOUT_ELECTIONS, changing).await
    }

    /// Commits a change. The caller must hold `membership_lock`.
    ///
    /// openraft uses joint consensus unless all old and new quorums intersect. That takes two
    /// entries. If the caller is cancelled or the leader fails between them,
    /// [`Self::advance_membership`] writes the second.
    async fn commit(&self, change: Change, retain: bool) -> ChangeResult<()> {
        loop {
            let result = self.raft.change_membership(change.clone(), retain).await;
            match result.map_err(refusal::<R>) {
                Ok(_) => return Ok(()),
                Err(Refusal::Retry) => self.ports.clock.sleep(self.config.heartbeat).await,
                Err(Refusal::Final(error)) => return Err(error),
            }
        }
    }

    pub(crate) fn is_leader(&self) -> bool {
        self.metrics.borrow_watched().state == ServerState::Leader
    }

    pub(crate) fn ensure_leader(&self) -> ChangeResult<()> {
        if self.is_leader() { Ok(()) } else { Err(MembershipError::NotLeader) }
    }

    pub(crate) fn voters(&self) -> BTreeSet<u64> {
        self.metrics.borrow_watched().membership_config.membership().voter_ids().collect()
    }

    pub(crate) fn peers(&self) -> Vec<Target> {
        let metrics = self.metrics.borrow_watched();
        peers(metrics.membership_config.membership(), self.config.node_id)
    }

    fn member_record(&self, node_id: u64) -> Option<MemberRecord> {
        let metrics = self.metrics.borrow_watched();
        let members = metrics.membership_config.membership();
        let info = members.get_node(&node_id)?.clone();
        Some(MemberRecord { info, voter: members.voter_ids().any(|id| id == node_id) })
    }

    pub(crate) async fn within_elections<T>(
        &self,
        elections: u32,
        work: impl Future<Output = ChangeResult<T>>,
    ) -> ChangeResult<T> {
        let limit = self.config.election_timeout_max * elections;
        self.ports.within(limit, work).await.unwrap_or(Err(MembershipError::Unavailable))
    }

    /// Waits until openraft's metrics satisfy `condition`.
    pub(crate) async fn wait_for_metrics(
        &self,
        condition: impl Fn(&MetricsOf<R>) -> bool + Send,
    ) -> ChangeResult<()> {
        let mut metrics = self.metrics.clone();
        loop {
            if condition(&metrics.borrow_and_update()) {
                return Ok(());
            }
            if metrics.changed().await.is_err() {
                return Err(MembershipError::Unavailable);
            }
        }
    }
}

struct MemberRecord {
    info: MemberInfo,
    voter: bool,
}

fn applied_index<R: AsyncRuntime>(metrics: &MetricsOf<R>) -> u64 {
    metrics.last_applied.map_or(0, |id| id.index)
}

/// Whether the membership is committed and not in joint consensus.
pub(crate) fn is_settled<R: AsyncRuntime>(metrics: &MetricsOf<R>) -> bool {
    let stored = &metrics.membership_config;
    is_committed(metrics) && stored.membership().get_joint_config().len() == 1
}

fn is_committed<R: AsyncRuntime>(metrics: &MetricsOf<R>) -> bool {
    let set_by = metrics.membership_config.log_id().as_ref().map(|id| id.index);
    set_by <= metrics.local_committed.map(|id| id.index)
}

/// The leader's next automatic membership change, and whether it retains a removed voter as a
/// learner.
fn next_step<R: AsyncRuntime>(
    metrics: &MetricsOf<R>,
    eligible: &BTreeSet<u64>,
    age_max: Duration,
) -> Option<(Change, bool)> {
    if metrics.state != ServerState::Leader || !is_committed(metrics) {
        return None;
    }
    let members = metrics.membership_config.membership();
    if !is_settled(metrics) {
        return Some((Change::AddVoterIds(BTreeSet::new()), is_demotion(members)));
    }
    let waiting = pending_voters(members);
    // An unresponsive learner would raise the quorum without contributing to it.
    let ready = |id: &u64| caught_up(metrics, *id) && acked_within(metrics, *id, age_max);
    let next = waiting.intersection(eligible).copied().find(ready)?;
    Some((Change::AddVoterIds(BTreeSet::from([next])), false))
}

/// Whether the current joint consensus demotes its outgoing voter, rather than removing it.
fn is_demotion(members: &Membership) -> bool {
    let configs = members.get_joint_config();
    let remaining = configs.last().cloned().unwrap_or_default();
    let mut outgoing = members.voter_ids().filter(|id| !remaining.contains(id));
    outgoing.any(|id| members.get_node(&id).is_some_and(|info| !info.voter_wanted))
}

/// The learners that are marked for promotion.
fn pending_voters(members: &Membership) -> BTreeSet<u64> {
    let voters: BTreeSet<u64> = members.voter_ids().collect();
    let wanted = members.nodes().filter(|(_, info)| info.voter_wanted).map(|(id, _)| *id);
    wanted.filter(|id| !voters.contains(id)).collect()
}

fn caught_up<R: AsyncRuntime>(metrics: &MetricsOf<R>, node_id: u64) -> bool {
    let replication = metrics.replication.as_ref().and_then(|targets| targets.get(&node_id));
    let Some(Some(matched)) = replication else { return false };
    matched.index.saturating_add(LAG_ENTRIES_MAX) >= metrics.last_log_index.unwrap_or(0)
}

fn keeps_quorum_without<R: AsyncRuntime>(
    metrics: &MetricsOf<R>,
    removed: u64,
    own: u64,
    age_max: Duration,
) -> bool {
    let voters = metrics.membership_config.membership().voter_ids();
    let rest: Vec<u64> = voters.filter(|id| *id != removed).collect();
    let live = rest.iter().filter(|id| **id == own || acked_within(metrics, **id, age_max));
    live.count() * 2 > rest.len()
}

pub(crate) fn acked_within<R: AsyncRuntime>(
    metrics: &MetricsOf<R>,
    node_id: u64,
    age_max: Duration,
) -> bool {
    let acks = metrics.heartbeat.as_ref().and_then(|acks| acks.get(&node_id));
    let Some(Some(acked)) = acks else { return false };
    let acked: &alias::InstantOf<TypeConfig<R>> = acked;
    acked.elapsed() <= age_max
}

enum Refusal {
    /// The change can be retried once an earlier one commits or a quorum responds.
    Retry,
    Final(MembershipError),
}

fn refusal<R: AsyncRuntime>(
    error: RaftError<TypeConfig<R>, ClientWriteError<TypeConfig<R>>>,
) -> Refusal {
    use ChangeMembershipError as Why;
    match error {
        // This node is the leader, but no quorum has responded to it recently.
        RaftError::APIError(ClientWriteError::ForwardToLeader(forward))
            if forward.reason == ForwardReason::LeaseExpired =>
        {
            Refusal::Retry
        }
        RaftError::APIError(ClientWriteError::ForwardToLeader(_)) => {
            Refusal::Final(MembershipError::NotLeader)
        }
        RaftError::APIError(ClientWriteError::ChangeMembershipError(
            Why::InProgress(_) | Why::UncommittedLeaderLog(_),
        )) => Refusal::Retry,
        RaftError::APIError(ClientWriteError::LogEntryDiscarded(_)) | RaftError::Fatal(_) => {
            Refusal::Final(MembershipError::Unavailable)
        }
        RaftError::APIError(error) => Refusal::Final(MembershipError::Refused(error.to_string())),
    }
}

fn refused<T>(why: impl ToString) -> ChangeResult<T> {
    Err(MembershipError::Refused(why.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unlisted_id_up_to_the_membership_index_was_removed() {
        let members = [1, 7].map(|node_id| v1::Member { node_id, ..v1::Member::default() });
        let stored = v1::StoredMembership {
            log_id: Some(v1::LogId { term: 2, leader_id: 0, index: 9 }),
            membership: Some(v1::Membership { configs: Vec::new(), members: members.into() }),
        };
        let removed: Vec<u64> = (1..12).filter(|id| was_removed(Some(&stored), *id)).collect();
        assert_eq!(removed, [2, 3, 4, 5, 6, 8, 9]);
        assert!(!was_removed(None, 1), "no membership is known yet");
    }
}
