//! The way back for a node that missed a forced promotion: it is fenced, sets its data aside, joins
//! as a new member, and reports the writes that only it had.

use std::sync::Arc;
use std::time::Duration;

use conclave_core::Error;
use conclave_lost_writes::{Wait, is_unacknowledged};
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
    /// What keeps the node from uploading the rest of its lost writes.
    wait: Option<Wait>,
    /// The pause after a failed upload. It grows, because each attempt reads both states.
    backoff: Duration,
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
                let outcome = this.advance(&mut progress.wait).await;
                progress.failures.report("rejoining after a promotion", &outcome);
                progress.backoff = match outcome.is_err() && this.base.phase().is_unsealed() {
                    true => (progress.backoff * 2).clamp(POLL_INTERVAL, BACKOFF_MAX),
                    false => Duration::ZERO,
                };
                this.base.ports.clock.sleep(progress.backoff).await;
            })
        });
        let failures = FailureStreak::default();
        self.base.spawn_periodic("repair", self, RETRY_INTERVAL, failures, |this, failures| {
            Box::pin(
                async move { failures.report("the repair of lost writes", &this.repair().await) },
            )
        });
    }

    /// Sets the gauge and, on the leader, repairs the lost writes that nodes have uploaded.
    async fn repair(&self) -> Result<(), Error> {
        let gauge = metrics::gauge!("conclave_lost_writes_unacknowledged");
        while let Phase::Unsealed(running, core) = self.base.phase() {
            let was_promoted = running.state.applied().epoch > 1;
            gauge.set(u8::from(is_unacknowledged(core.kernel())?));
            if !(was_promoted && running.raft.leads() && core.repair_lost_writes().await?) {
                return Ok(());
            }
        }
        gauge.set(0);
        Ok(())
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

    async fn advance(&self, wait: &mut Option<Wait>) -> Result<(), Error> {
        if self.base.phase().is_unsealed() {
            return self.report(wait).await;
        }
        *wait = None;
        let Phase::Quarantined(quarantine) = self.base.phase() else { return Ok(()) };
        self.unsealer.retain_root_key(None);
        if quarantine.reason == QuarantineReason::Fenced
            && self.replica.leave_if_replaced().await.map_err(retried)?
        {
            self.joiner.spawn();
        }
        Ok(())
    }

    async fn report(&self, wait: &mut Option<Wait>) -> Result<(), Error> {
        let data_dir = &self.base.config.storage.path;
        let Some(returning) = Returning::load(data_dir).map_err(retried)? else { return Ok(()) };
        let old_data = returning.old_data(data_dir);
        if let Some(wait) = wait
            && !wait.is_over(self.base.core()?.kernel()).await?
        {
            return Ok(());
        }
        *wait = lost_writes::upload(&self.base, &self.unsealer.seals, &*self.transport, returning)
            .await?;
        if wait.is_some() {
            return Ok(());
        }
        Returning::finish(data_dir).map_err(retried)?;
        tracing::warn!(
            old_data = %old_data.display(),
            "this node has rejoined; `conclave operator region lost-writes` lists what only it had"
        );
        Ok(())
    }
}

const POLL_INTERVAL: Duration = Duration::from_millis(250);
const BACKOFF_MAX: Duration = Duration::from_secs(120);
const RETRY_INTERVAL: Duration = Duration::from_millis(500);
