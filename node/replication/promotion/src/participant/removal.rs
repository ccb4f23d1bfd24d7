//! How a survivor learns that it was removed before the new leader's entries reached it.
//!
//! Raft cannot find that out: the node's log still names the old cluster, which it does not trust.

use conclave_proto::v1;
use conclave_raft::Quarantined;
use conclave_store::identity::QuarantineReason;
use futures::StreamExt as _;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;

use super::Participant;
use crate::entries::membership_id;
use crate::host::target;

impl Participant {
    /// Checks that this node was not removed after its last promotion. It polls the other survivors
    /// only while this node lacks that promotion's entries. Call it periodically. The future keeps
    /// no file open.
    ///
    /// # Errors
    /// A survivor reports that this node was removed. The caller must stop Raft and record the
    /// quarantine.
    pub fn check_not_removed(&self) -> BoxFuture<'static, Result<(), Quarantined>> {
        let mut polls = FuturesUnordered::new();
        if let Some(record) = self.last_decided().filter(|last| self.lacks_entries(last)) {
            // Only a survivor that has applied this entry, which lists this node, reports a removal.
            let durable = Some(membership_id(&record));
            let own = v1::Seen { node_id: self.config.node_id, durable, ..v1::Seen::default() };
            let request = v1::GreetRequest { own: Some(own), epoch: record.epoch };
            for member in self.others(&record.membership) {
                let reply = self.parts.transport.greet(&target(&member), request);
                let (ports, limit) = (self.parts.ports.clone(), self.config.election_timeout_max);
                polls.push(async move { ports.within(limit, reply).await });
            }
        }
        Box::pin(async move {
            while let Some(reply) = polls.next().await {
                if let Ok(Ok(v1::GreetReply { removed: true, epoch, .. })) = reply {
                    let text = format!(
                        "this node is no longer a member: it was removed after a promotion (epoch \
                         {epoch}). Run `conclaved rejoin --config FILE` to move its data aside and \
                         join again"
                    );
                    return Err(Quarantined { why: QuarantineReason::Fenced, text });
                }
            }
            Ok(())
        })
    }

    fn lacks_entries(&self, record: &v1::PromotionRecord) -> bool {
        let needed = membership_id(record);
        let ends = [self.parts.log.state().last, self.parts.state.applied_id()];
        ends.into_iter().flatten().all(|id| (id.term, id.index) < (needed.term, needed.index))
    }
}
