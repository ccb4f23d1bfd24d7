//! What a restore means for anchors.
//!
//! A restore in place keeps the cluster's anchors, so it cannot hide a change to a log. Another
//! cluster's backup brings that cluster's anchors. These are *inherited*: a node with the same name
//! may be another machine, so they do not constrain its chain. They are kept for verification.

use std::sync::Arc;

use conclave_audit::internal::{Restore, enter_epoch, record_restore};
use conclave_audit::{Device, Head};
use conclave_barrier::Barrier;
use conclave_barrier::ledger::LedgerView;
use conclave_records::transaction::update;
use conclave_records::{errors, rows};

use crate::anchors::{Anchor, DeviceAnchors, NodeAnchors, read_anchors};
use crate::{AuditDevices, Error};

/// The running cluster, which tells its own anchors from inherited ones.
#[derive(Debug, Clone, Copy, Default)]
pub struct Cluster {
    /// The Raft cluster ID.
    pub(crate) id: [u8; 16],
    pub(crate) epoch: u64,
    /// Whether a restore began the epoch.
    is_restored: bool,
    /// Anchors of 0.3.0 and earlier name no cluster. Those before this time are inherited.
    own_since_ms: u64,
}

impl Cluster {
    /// Describes the cluster in `view`.
    pub fn of(devices: &AuditDevices, view: &dyn LedgerView) -> Result<Self, Error> {
        let (origin, epoch) = (devices.barrier.cluster_id(), view.epoch());
        let id = devices.places.cluster_id().unwrap_or(origin);
        let began_ms = view.epoch_began_ms().map_err(errors::from_ledger)?;
        Ok(Self {
            id,
            epoch,
            is_restored: epoch > 1 && view.recovery().map_err(errors::from_ledger)?.is_none(),
            own_since_ms: if id == origin { 0 } else { began_ms },
        })
    }

    /// Whether this cluster committed these anchors.
    #[must_use]
    pub fn owns(&self, device: &DeviceAnchors) -> bool {
        device.anchors.last().is_none_or(|newest| match newest.cluster.is_empty() {
            true => newest.time_ms >= self.own_since_ms,
            false => newest.cluster == self.id,
        })
    }

    /// The newest head that this cluster committed for a device.
    pub(crate) fn newest_head(
        &self,
        node: &NodeAnchors,
        id: &[u8; 16],
    ) -> Result<Option<Head>, Error> {
        self.anchors(node, id, true).last().map(Anchor::head).transpose()
    }

    /// Records the restore that began the epoch in a device's log, unless the log has it already or
    /// began after it.
    pub(crate) fn record_restore(
        &self,
        device: &Device,
        node: &NodeAnchors,
        id: &[u8; 16],
    ) -> Result<(), Error> {
        let (own, inherited) = (self.anchors(node, id, true), self.anchors(node, id, false).last());
        let used_in = enter_epoch(device, self.epoch).or(own.last().map(|anchor| anchor.epoch));
        if self.is_restored && used_in.map_or(inherited.is_some(), |epoch| epoch < self.epoch) {
            let own = own.iter().rfind(|anchor| anchor.epoch < self.epoch);
            let anchor = own.or(inherited).map(Anchor::head).transpose()?;
            let is_inherited = own.is_none() && inherited.is_some();
            record_restore(device, Restore { epoch: self.epoch, anchor, is_inherited });
        }
        Ok(())
    }

    /// A device's own anchors, or the newest inherited ones.
    fn anchors<'a>(&self, node: &'a NodeAnchors, id: &[u8; 16], are_own: bool) -> &'a [Anchor] {
        let found = node.devices.iter().find(|it| it.id == id && self.owns(it) == are_own);
        found.map_or(&[], |device| &device.anchors)
    }
}

/// The anchors of the state that a restore replaces. With only the backup's, a change to later
/// records would pass verification.
pub struct SavedAnchors(Vec<NodeAnchors>);

impl SavedAnchors {
    /// Reads the anchors of all nodes.
    pub fn read(barrier: &Arc<Barrier>) -> Result<Self, Error> {
        read_anchors(&mut barrier.transaction(barrier.ledger().view())).map(Self)
    }

    /// Stores them in the restored state.
    pub async fn write(self, barrier: &Arc<Barrier>) -> Result<(), Error> {
        for node in self.0 {
            let row = rows::audit_anchors(&node.node);
            update(barrier, |tx, _| rows::write(tx, &row, &node)).await?;
        }
        Ok(())
    }
}
