//! The way back for a node that missed a forced promotion or a quorum recovery: it is fenced, sets its
//! data aside, joins as a new member, and reports the writes that only it had.

use std::sync::Arc;
use std::time::Duration;

use conclave_core::Error;
use conclave_lost_writes::{Wait, is_unacknowledged};
use conclave_promotion::Lineage;
use conclave_store::disk::{Disk, RealDisk};
use conclave_store::identity::QuarantineReason;

use super::{lost_writes, retried};
use crate::base::Base;
use crate::config::Storage;
use crate::contacts::Contacts;
use crate::data_dir::Returning;
use crate::failure_streak::FailureStreak;
use crate::join::Joiner;
use crate::peer::TonicTransport;
use crate::phase::Phase;
use crate::recovery::{Found, read_files};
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
        self.identify_old_data().await?;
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

    /// After `conclaved rejoin`, finds the promotion or recovery that excluded the old data. Without
    /// one, the node has no lost writes. It needs no key.
    async fn identify_old_data(&self) -> Result<(), Error> {
        let (storage, data_dir) = (&self.base.config.storage, &self.base.config.storage.path);
        let Some(store) = self.base.phase().running().map(|it| it.store.clone()) else {
            return Ok(());
        };
        let returning = Returning::load(data_dir).map_err(retried)?;
        let Some(returning) = returning.filter(|it| it.is_manual) else { return Ok(()) };
        let Some(recovery) = self.replica.identity().and_then(|identity| identity.recovery) else {
            return Returning::finish(data_dir).map_err(retried);
        };
        let (own, cluster_id) = (store.node_id, hex::encode(store.cluster_id));
        let mut peers = store.promotion.view().members;
        drop(store);
        if peers.extract_if(.., |member| member.node_id == own).count() == 0 {
            // The node is still catching up.
            return Ok(());
        }
        // The members' replies have the record of the promotions.
        let replies = self.replica.split.call(&*self.replica, &peers).await;
        let old = Storage { path: returning.old_data(data_dir), ..storage.clone() };
        let old = tokio::task::spawn_blocking(move || read_lineage(&old)).await.map_err(retried)?;
        let is_replaced = |found: &Found| {
            found.cluster_id == cluster_id && found.last.is_some_and(|id| id.term < recovery.term)
        };
        let successor = match old {
            Ok((lineage, found)) if is_replaced(&found) => {
                self.replica.split.settle_rejoined(&lineage, &found.name).map_err(retried)?
            }
            Ok(_) => return Returning::finish(data_dir).map_err(retried),
            Err(error) => {
                tracing::warn!("the old data cannot be searched for lost writes: {error:#}");
                return Returning::finish(data_dir).map_err(retried);
            }
        };
        match successor {
            Some(successor) => returning.set_successor(data_dir, successor).map_err(retried),
            None if replies.iter().all(Option::is_some) => {
                Returning::finish(data_dir).map_err(retried)
            }
            None => {
                Err(retried("a member that may know the cluster's promotions does not respond"))
            }
        }
    }

    async fn report(&self, wait: &mut Option<Wait>) -> Result<(), Error> {
        let data_dir = &self.base.config.storage.path;
        let returning = Returning::load(data_dir).map_err(retried)?;
        let Some(returning) = returning.filter(|it| !it.is_manual) else { return Ok(()) };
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

/// Reads the history and the summary of data that was set aside.
fn read_lineage(old: &Storage) -> anyhow::Result<(Lineage, Found)> {
    anyhow::ensure!(old.path.is_dir(), "{} was deleted", old.path.display());
    let disk: Arc<dyn Disk> = Arc::new(RealDisk::open(&old.path)?);
    let files = read_files(&disk, old)?;
    Ok((files.lineage()?, files.found().clone()))
}

const POLL_INTERVAL: Duration = Duration::from_millis(250);
const BACKOFF_MAX: Duration = Duration::from_secs(120);
const RETRY_INTERVAL: Duration = Duration::from_millis(500);
