//! The way back for a node that missed a forced promotion: it is fenced, sets its data aside, joins
//! as a new member, and reports the writes that only it had.

use std::sync::Arc;
use std::time::Duration;

use conclave_core::Error;
use conclave_lost_writes::Report;
use conclave_store::identity::QuarantineReason;

use super::{lost_writes, retried};
use crate::base::Base;
use crate::contacts::Contacts;
use crate::data_dir::Returning;
use crate::failure_streak::FailureStreak;
use crate::join::Joiner;
use crate::peer::TonicTransport;
use crate::phase::Phase;
use crate::replica::Replica;
use crate::unseal::Unsealer;

/// Takes each of those steps as soon as the node's phase allows it.
pub(crate) struct Rejoiner {
    base: Arc<Base>,
    replica: Arc<Replica>,
    joiner: Arc<Joiner>,
    unsealer: Arc<Unsealer>,
    contacts: Arc<Contacts>,
    transport: Arc<TonicTransport>,
}

#[derive(Default)]
struct Progress {
    failures: FailureStreak,
    /// A report that the leader has not stored yet.
    unsent: Option<Report>,
}

impl Rejoiner {
    pub(crate) fn new(
        base: &Arc<Base>,
        replica: &Arc<Replica>,
        joiner: &Arc<Joiner>,
        unsealer: &Arc<Unsealer>,
        contacts: &Arc<Contacts>,
        transport: &Arc<TonicTransport>,
    ) -> Arc<Self> {
        Arc::new(Self {
            base: base.clone(),
            replica: replica.clone(),
            joiner: joiner.clone(),
            unsealer: unsealer.clone(),
            contacts: contacts.clone(),
            transport: transport.clone(),
        })
    }

    pub(crate) fn spawn(self: &Arc<Self>) {
        self.base
            .spawn_periodic("fencing", self, POLL_INTERVAL, (), |this, ()| Box::pin(this.fence()));
        let progress = Progress::default();
        self.base.spawn_periodic("rejoin", self, RETRY_INTERVAL, progress, |this, progress| {
            Box::pin(async move {
                let outcome = this.advance(&mut progress.unsent).await;
                progress.failures.report("rejoining after a promotion", &outcome);
            })
        });
    }

    /// Polls the members that refuse this node, as every member of a promoted cluster does. It also
    /// polls the unreachable ones, so that a poll is among the first messages when a link returns.
    async fn fence(&self) {
        let Some(store) = self.base.phase().store().cloned() else { return };
        let mut peers = store.applied_members();
        peers.retain(|peer| self.contacts.has_failed(peer.node_id));
        if store.promotion.is_pending() {
            let membership = store.promotion.stored_position().ok().and_then(|it| it.membership);
            peers = membership.unwrap_or_default().members;
        }
        self.replica.fence_if_excluded(store, peers).await;
    }

    async fn advance(&self, unsent: &mut Option<Report>) -> Result<(), Error> {
        if self.base.phase().is_unsealed() {
            return self.report(unsent).await;
        }
        *unsent = None;
        let Phase::Quarantined(quarantine) = self.base.phase() else { return Ok(()) };
        self.unsealer.retain_root_key(None);
        if quarantine.reason == QuarantineReason::Fenced
            && self.replica.leave_if_replaced().await.map_err(retried)?
        {
            self.joiner.spawn();
        }
        Ok(())
    }

    async fn report(&self, unsent: &mut Option<Report>) -> Result<(), Error> {
        let data_dir = &self.base.config.storage.path;
        let Some(returning) = Returning::load(data_dir).map_err(retried)? else { return Ok(()) };
        let old_data = returning.old_data(data_dir);
        let report = match unsent.take() {
            Some(report) => report,
            None => {
                let (base, raft) = (self.base.clone(), self.base.phase().serving()?.0.raft.clone());
                raft.read_barrier().await.map_err(retried)?;
                let build = move || lost_writes::build(&base, &returning);
                tokio::task::spawn_blocking(build).await.map_err(retried)??
            }
        };
        lost_writes::send(&self.base, &*self.transport, unsent.insert(report)).await?;
        Returning::finish(data_dir).map_err(retried)?;
        *unsent = None;
        tracing::warn!(
            old_data = %old_data.display(),
            "this node has rejoined; `conclave operator region lost-writes` lists what only it had"
        );
        Ok(())
    }
}

const POLL_INTERVAL: Duration = Duration::from_millis(250);
const RETRY_INTERVAL: Duration = Duration::from_millis(500);
