//! Changes a member's addresses. Its ID, key and role stay the same.

use std::collections::BTreeMap;

use openraft::async_runtime::watch::WatchReceiver;
use openraft::{AsyncRuntime, ChangeMembers, Precondition};

use crate::MembershipError;
use crate::membership::{CHANGE_TIMEOUT_ELECTIONS, ChangeResult, is_settled};
use crate::node::Node;
use crate::types::MemberInfo;

impl<R: AsyncRuntime> Node<R> {
    /// Makes only one attempt, because members announce their addresses periodically.
    pub(crate) async fn change_addresses(
        &self,
        node_id: u64,
        cluster_addr: String,
        api_addr: String,
    ) -> ChangeResult<()> {
        self.ensure_leader()?;
        let (current, last_membership_log_id, settled) = {
            let metrics = self.metrics.borrow_watched();
            let stored = &metrics.membership_config;
            (
                stored.membership().get_node(&node_id).cloned(),
                *stored.log_id(),
                is_settled(&metrics),
            )
        };
        let current =
            current.ok_or_else(|| MembershipError::Refused("no such member".to_owned()))?;
        let info = MemberInfo { cluster_addr, api_addr, ..current.clone() };
        if info == current {
            return Ok(());
        }
        let permit = self.membership_lock.try_acquire().ok().filter(|_| settled);
        let _permit = permit.ok_or(MembershipError::Unavailable)?;
        let change = ChangeMembers::SetNodes(BTreeMap::from([(node_id, info)]));
        // Without this precondition, the change could re-add a member that was just removed.
        let unchanged = Precondition::LastMembershipLogId { last_membership_log_id };
        let committing = async {
            let committed = self.raft.change_membership_if(change, true, [unchanged]).await;
            committed.map(drop).map_err(|_| MembershipError::Unavailable)
        };
        self.within_elections(CHANGE_TIMEOUT_ELECTIONS, committing).await
    }
}
