//! Fences a node that missed a forced promotion, and empties it so that it can join again.

use std::sync::Arc;

use conclave_promotion::Successor;
use conclave_proto::v1;
use conclave_raft::Quarantined;
use futures::future::try_join;

use super::Replica;
use crate::data_dir::{MemberStore, Returning};
use crate::phase::Phase;
use crate::recovery::read_files;

impl Replica {
    /// Quarantines this node if one of `peers` was promoted without it, or if its own promotion's
    /// survivors have removed it.
    pub(crate) async fn fence_if_excluded(&self, store: Arc<MemberStore>, peers: Vec<v1::Member>) {
        let (node_id, promotion) = (store.node_id, &store.promotion);
        let check = try_join(promotion.check_not_replaced(peers), promotion.check_not_removed());
        drop(store);
        if let Err(fenced) = check.await {
            self.fence(node_id, fenced).await;
        }
    }

    /// Quarantines this node if the cluster that replaces its own has called it.
    pub(crate) async fn fence_if_notified(&self) {
        let Some(node_id) = self.base.phase().store().map(|store| store.node_id) else { return };
        if let Err(fenced) = self.split.check_not_replaced(self).await {
            self.fence(node_id, fenced).await;
        }
    }

    async fn fence(&self, node_id: u64, fenced: Quarantined) {
        let transition = self.base.lock_transition().await;
        let phase = self.base.phase();
        if let Some(store) = phase.store().filter(|store| store.node_id == node_id) {
            self.quarantine(&transition, store, fenced.why, &fenced.text);
            match phase.running() {
                Some(running) => running.stop().await,
                None => store.close(),
            }
        }
    }

    /// Polls a fenced node's former peers. If they are exactly one successor, moves its data aside,
    /// enters [`Phase::Uninitialized`] and returns true.
    pub(crate) async fn leave_if_replaced(self: &Arc<Self>) -> anyhow::Result<bool> {
        if self.former.load().is_none() {
            let this = self.clone();
            tokio::task::spawn_blocking(move || this.read_cluster()).await??;
        }
        let Some(former) = self.former.load_full() else { return Ok(false) };
        let polled = former.0.find_successor(&*self.transport, &former.1).await;
        let successor = self.split.choose_successor(&**self, polled).await;
        let Some(successor) = successor.filter(|it| it.was_member) else {
            self.update_advice().await;
            return Ok(false);
        };
        let _transition = self.base.lock_transition().await;
        // After a failure here, the next start completes the move.
        let left = self.split.reset(|| self.leave(successor));
        left.inspect_err(|error| self.base.fail(format!("{error:#}")))?;
        Ok(true)
    }

    /// The promoted cluster that this node has yet to join. It must neither join nor create another.
    pub(crate) fn successor(&self) -> Option<Successor> {
        let returning = Returning::load(&self.base.config.storage.path).ok()??;
        (self.identity().is_none() && !returning.is_manual)
            .then(|| self.split.locate(returning.successor))
    }

    pub(super) fn remember_cluster(&self, store: &MemberStore) {
        let membership = store.promotion.stored_position().ok().and_then(|it| it.membership);
        let members = membership.map_or_else(|| store.applied_members(), |it| it.members);
        self.former.store(Some(Arc::new((store.promotion.lineage(), members))));
    }

    /// [`Self::remember_cluster`] for a node that was already quarantined when it started.
    fn read_cluster(&self) -> anyhow::Result<()> {
        let files = read_files(&self.directory.disk, &self.base.config.storage)?;
        self.former.store(Some(Arc::new((files.lineage()?, files.found().members.clone()))));
        Ok(())
    }

    fn leave(&self, successor: Successor) -> anyhow::Result<()> {
        let (epoch, identities) = (successor.epoch, &self.directory.identities);
        let stays_sealed = identities.sealed_on_purpose();
        Returning::begin(&self.base.config.storage.path, successor)?;
        identities.reload()?;
        self.check_role()?;
        identities.set_sealed_on_purpose(stays_sealed)?;
        // The new cluster may give the old IDs to other nodes.
        self.transport.retain(&[]);
        self.base.set_phase(Phase::Uninitialized);
        tracing::warn!(epoch, "this node has set its data aside, and joins the promoted cluster");
        Ok(())
    }
}
