//! Quarantines a node that has diverged, lost data or been removed, so that it neither votes nor
//! serves requests.
//!
//! The quarantine is stored on disk. An operator ends it with `conclaved rejoin`. Only a node that
//! missed a forced promotion rejoins by itself (`returning.rs`).

use std::sync::Arc;

use conclave_store::identity::QuarantineReason;

use super::Replica;
use crate::base::Transition;
use crate::data_dir::MemberStore;
use crate::phase::{Phase, Quarantine};
use crate::running::Running;
use crate::stored_state;

impl Replica {
    /// Quarantines the node and stops Raft if the node has diverged, was removed or was rolled
    /// back.
    pub(crate) async fn quarantine_if_required(&self, running: &Arc<Running>) {
        let status = running.raft.status();
        let (reason, message) = if status.quarantined {
            (QuarantineReason::Quarantined, DIVERGED)
        } else if status.fenced {
            (QuarantineReason::Fenced, FENCED)
        } else if status.rolled_back {
            (QuarantineReason::RolledBack, ROLLED_BACK)
        } else {
            return;
        };
        let transition = self.base.lock_transition().await;
        if self.base.phase().running().is_some_and(|now| Arc::ptr_eq(now, running)) {
            self.quarantine(&transition, &running.store, reason, message);
            running.stop().await;
        }
    }

    /// Records the quarantine on disk and drops the core. The caller stops Raft and closes `store`.
    pub(super) fn quarantine(
        &self,
        _: &Transition<'_>,
        store: &MemberStore,
        reason: QuarantineReason,
        message: &str,
    ) {
        self.remember_cluster(store);
        let identities = &self.directory.identities;
        if let Err(error) = identities.set_quarantine(reason, message) {
            tracing::error!(%error, "failed to save this node's exclusion marker");
        }
        // The first reason is kept, even across restarts.
        let (reason, message) = identities.quarantine().unwrap_or((reason, message.to_owned()));
        let (cluster_id, node_id) = (store.cluster_id, store.node_id);
        let seal = stored_state::seal_record(&store.raft_arguments().1).ok().flatten();
        self.enter_quarantine(Quarantine { cluster_id, node_id, reason, message, seal });
    }

    /// Replaces a fenced node's advice to rejoin for as long as there are rivals.
    pub(super) async fn update_advice(&self) {
        let _transition = self.base.lock_transition().await;
        let Phase::Quarantined(current) = self.base.phase() else { return };
        let Some((_, stored)) = self.directory.identities.quarantine() else { return };
        let message =
            if self.split.rivals(self).is_empty() { stored } else { BETWEEN_RIVALS.to_owned() };
        if message != current.message {
            self.enter_quarantine(Quarantine { message, ..(*current).clone() });
        }
    }

    pub(super) fn enter_quarantine(&self, quarantine: Quarantine) {
        let quarantine = Arc::new(quarantine);
        self.base.set_phase(Phase::Quarantined(quarantine.clone()));
        let Quarantine { reason, message, .. } = &*quarantine;
        tracing::error!(why = ?reason, "this node is excluded from the cluster: {message}");
    }
}

const DIVERGED: &str = "the state of this node differs from that of a majority of its peers, so it is quarantined: run `conclaved rejoin --config FILE` on its host and restart it; until then use another node";
const FENCED: &str = "this node is no longer a member: it was removed, or the cluster was recovered or restored without it; run `conclaved rejoin --config FILE` on its host and restart it; until then use another node";
const BETWEEN_RIVALS: &str = "this node is no longer a member: rival clusters were promoted without it; it joins by itself after `conclave operator region yield` has ended all but one; until then use another node";
const ROLLED_BACK: &str = "this node's data directory was rolled back: it lacks data that a peer has seen, so it is quarantined: run `conclaved rejoin --config FILE` on its host and restart it; until then use another node";
