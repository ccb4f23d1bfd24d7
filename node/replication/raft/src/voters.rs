//! Replaces several voters at once, without passing through a weaker quorum.

use std::collections::BTreeSet;

use openraft::async_runtime::watch::WatchReceiver;
use openraft::{AsyncRuntime, ChangeMembers, Precondition};

use crate::MembershipError;
use crate::membership::{CHANGE_TIMEOUT_ELECTIONS, ChangeResult, acked_within, is_settled};
use crate::node::Node;
use crate::raft_metrics::MetricsOf;
use crate::types::MemberInfo;

impl<R: AsyncRuntime> Node<R> {
    /// Makes only one attempt, because the caller decides again from the new membership.
    pub(crate) async fn replace_voters(
        &self,
        voters: BTreeSet<u64>,
        membership_index: u64,
    ) -> ChangeResult<()> {
        self.ensure_leader()?;
        let _permit =
            self.membership_lock.try_acquire().map_err(|_| MembershipError::Unavailable)?;
        let (change, last_membership_log_id) = {
            let metrics = self.metrics.borrow_watched();
            let log_id = *metrics.membership_config.log_id();
            if !is_settled(&metrics) || log_id.map_or(0, |id| id.index) != membership_index {
                return Err(MembershipError::Unavailable);
            }
            (self.replacement(&metrics, voters)?, log_id)
        };
        let unchanged = Precondition::LastMembershipLogId { last_membership_log_id };
        let committing = async {
            let committed = self.raft.change_membership_if(change, true, [unchanged]).await;
            committed.map(drop).map_err(|_| MembershipError::Unavailable)
        };
        self.within_elections(CHANGE_TIMEOUT_ELECTIONS, committing).await
    }

    /// The change also updates `voter_wanted`, so a leader that completes it after a crash keeps
    /// the outgoing voters as learners.
    fn replacement(
        &self,
        metrics: &MetricsOf<R>,
        voters: BTreeSet<u64>,
    ) -> ChangeResult<ChangeMembers<u64, MemberInfo>> {
        let (members, own) = (metrics.membership_config.membership(), self.config.node_id);
        let current: BTreeSet<u64> = members.voter_ids().collect();
        let is_live =
            |id: &u64| *id == own || acked_within(metrics, *id, self.config.election_timeout_max);
        if !voters.contains(&own) {
            return Err(MembershipError::Refused("the leader must remain a voter".to_owned()));
        }
        if !voters.difference(&current).all(is_live)
            || voters.iter().copied().filter(is_live).count() * 2 <= voters.len()
        {
            return Err(MembershipError::Refused(
                "the new voters do not acknowledge heartbeats in time".to_owned(),
            ));
        }
        let changed = voters.symmetric_difference(&current).filter_map(|id| {
            let voter_wanted = voters.contains(id);
            Some((*id, MemberInfo { voter_wanted, ..members.get_node(id)?.clone() }))
        });
        let intent = ChangeMembers::SetNodes(changed.collect());
        Ok(ChangeMembers::Batch(vec![intent, ChangeMembers::ReplaceAllVoters(voters)]))
    }
}
