//! The steps of the chosen node, and the entries that start the new cluster.

use std::io;
use std::sync::atomic::Ordering;
use std::time::Duration;

use conclave_proto::v1;
use conclave_proto::v1::promotion_request::Step;
use conclave_raft::PeerError;
use conclave_store::log::Done;
use futures::future::join_all;
use tokio::sync::oneshot;

use super::Participant;
use crate::entries::{as_rehearsal, entries, is_rehearsal, to_peer};
use crate::host::{Host, PromotionError, lists, members};
use crate::plan::{Plan, Survivor};
use crate::position::{first_id, index, last_id, order};

impl Participant {
    /// Prepares every survivor, and decides the promotion if the plan still holds.
    pub(super) async fn lead(
        &self,
        host: &dyn Host,
        proposal: v1::PromotionRecord,
    ) -> Result<(), PromotionError> {
        if proposal.chosen != self.config.node_id {
            return Err(PromotionError::Malformed);
        }
        let _lock = self.lock.lock().await;
        let position = self.position(host)?;
        if let Some(last) = self.last_decided().filter(|last| is_in(last, &position))
            && self.others(&last.membership) == self.others(&proposal.membership)
            && position.membership == last.membership
        {
            // Another operator has just promoted the same survivors.
            let is_same =
                last.term == proposal.term && is_rehearsal(&last) == is_rehearsal(&proposal);
            return is_same.then_some(()).ok_or(PromotionError::Overtaken);
        }
        let old = members(&position.membership).iter().map(|member| member.node_id);
        let mark = is_rehearsal(&proposal).then(|| host.rehearsal_mark()).transpose()?;
        let fork = last_id(&position);
        let record = v1::PromotionRecord {
            epoch: position.epoch + 1,
            fork,
            committed: position.committed,
            lost: old.filter(|id| !lists(&proposal.membership, *id)).collect(),
            ..proposal
        };
        let record = if mark.is_some() { as_rehearsal(record) } else { record };
        // After a failure, `resolve` finds the promotion pending but not in the log, and aborts it.
        let position = self.prepare(host, record.clone()).await?;
        if self.parts.log.state().last != fork {
            let reconciled = host.reconcile(self.raft_config(), self.parts.clone());
            let reconciled = self.parts.ports.within(PREPARE_WAIT_MAX, reconciled).await;
            reconciled.map_err(|_| io::Error::other("the log ends before the state"))??;
        }
        let mut requests = Vec::new();
        for member in members(&record.membership) {
            requests.push(self.request_prepare(member.clone(), &record, &position));
        }
        let plan = Plan::make(join_all(requests).await.into_iter().collect::<Result<_, _>>()?)?;
        if plan.chosen.member.node_id != record.chosen || self.parts.log.state().last != fork {
            return Err(PromotionError::Changed);
        }
        Ok(self.decide(record, mark).await?)
    }

    /// Completes a promotion that this node began before a crash or failure, if it had reached the
    /// commit point. Otherwise aborts it.
    pub(super) async fn finish_interrupted(&self, record: v1::PromotionRecord) -> io::Result<()> {
        if self.parts.log.state().last.is_some_and(|last| last.term == record.term) {
            self.decide(record, None).await
        } else {
            self.abort(record.term)
        }
    }

    /// Stores a promotion as decided, and votes for the chosen node in its term. The new term also
    /// ends the old leader's lease.
    pub(super) async fn adopt(&self, record: v1::PromotionRecord) -> io::Result<()> {
        let v1::PromotionRecord { term, epoch, chosen, .. } = record;
        if self.parts.log.vote().is_none_or(|vote| vote.term <= term) {
            let vote = v1::Vote { term, node_id: chosen, committed: false };
            synced(|done| self.parts.log.save_vote(vote, done)).await?;
        }
        tracing::warn!(term, epoch, chosen, "the surviving members are now the cluster");
        self.was_running.store(false, Ordering::Release);
        self.store(|history| {
            history.pending.retain(|pending| pending.term > term);
            history.decided.push(record);
        })
    }

    async fn request_prepare(
        &self,
        member: v1::Member,
        record: &v1::PromotionRecord,
        own: &v1::ReplicaPosition,
    ) -> Result<Survivor, PromotionError> {
        if member.node_id == self.config.node_id {
            return Ok(Survivor { member, position: own.clone() });
        }
        let step = Step::Prepare(to_peer(record.clone()));
        let reason = match self.send(&member, step, PREPARE_WAIT_MAX).await {
            Ok(v1::PromotionReply { position: Some(position), .. }) => {
                return Ok(Survivor { member, position });
            }
            Err(PeerError::Refused { reason, .. }) => reason,
            _ => "it stopped responding, so nothing was promoted; try again".to_owned(),
        };
        Err(PromotionError::Survivor(member.name, reason))
    }

    /// Decides a promotion: appends its entries unless the log has them, and adopts it.
    async fn decide(
        &self,
        record: v1::PromotionRecord,
        mark: Option<v1::Command>,
    ) -> io::Result<()> {
        let mut entries = entries(&record, mark);
        entries.retain(|entry| index(entry.id) > index(self.parts.log.state().last));
        if !entries.is_empty() {
            synced(|done| self.parts.log.append(entries, done)).await?;
        }
        self.adopt(record).await
    }
}

/// Whether a replica has both entries of a promotion.
pub(super) fn is_in(record: &v1::PromotionRecord, position: &v1::ReplicaPosition) -> bool {
    order(position) > (record.term, first_id(record).index)
}

/// Queues a log operation, and waits until it is durable.
async fn synced(operation: impl FnOnce(Done)) -> io::Result<()> {
    let (sender, result) = oneshot::channel();
    operation(Box::new(move |outcome| drop(sender.send(outcome))));
    result.await.map_err(io::Error::other)?
}

const PREPARE_WAIT_MAX: Duration = Duration::from_secs(10);
