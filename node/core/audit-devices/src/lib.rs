//! The enabled audit devices and their keys.
//!
//! One row lists the devices that were enabled through the API, and the audited headers; a node's
//! configuration can add devices. Each request reads that row in its own view, so a device records
//! every request that runs after it was enabled, on every node.
//!
//! The crate knows nothing of requests, and opens no file. `conclave-kernel` re-exports it.

mod anchors;
#[doc(hidden)]
pub mod internal;
mod restores;
mod sinks;
mod table;

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, PoisonError, RwLock};

use conclave_audit::{Audit, HashKey, HeaderRules};
use conclave_barrier::ledger::LedgerView;
use conclave_barrier::{Barrier, HashPurpose, Transaction};
use conclave_mount::EngineError as Error;
use conclave_ports::Ports;
use conclave_records::pause::Pause;
use conclave_records::{errors, rows};

use table::AuditTable;

pub use anchors::{AuditHead, DeviceAnchors, read_anchors};
pub use sinks::{AuditSinks, NoAuditSinks, WantedDevice};
pub use table::{DeviceRecord, HeaderRecord, read_table, write_table};

/// Keeps this node's open audit devices in sync with the stored device table.
pub struct AuditDevices {
    barrier: Arc<Barrier>,
    ports: Ports,
    /// The node's interface for opening audit devices.
    pub places: Arc<dyn AuditSinks>,
    newest: RwLock<Option<Arc<OpenDevices>>>,
    /// The ledger's core revision (its last write to kernel rows) at the last [`Self::applied`].
    checked_revision: AtomicU64,
}

/// The open audit devices for one revision of the device table.
pub struct OpenDevices {
    at: Version,
    /// Device IDs, in the order of the devices.
    ids: Vec<[u8; 16]>,
    /// Writes records to all devices.
    pub audit: Audit,
    /// The audited request headers.
    pub headers: HeaderRules,
}

/// The epoch and revision of the device table. A restore raises the epoch, so it compares as newer.
type Version = (u64, u64);

impl AuditDevices {
    /// Opens no device until the table is first read.
    pub fn new(barrier: Arc<Barrier>, ports: Ports, sinks: Arc<dyn AuditSinks>) -> Self {
        Self {
            barrier,
            ports,
            places: sinks,
            newest: RwLock::default(),
            checked_revision: u64::MAX.into(),
        }
    }

    /// The open devices for the table in this transaction's view, or a newer one. The table's row
    /// becomes a condition of the commit.
    pub fn at(&self, tx: &mut Transaction) -> Result<Arc<OpenDevices>, Error> {
        let revision = tx.revision_of(&rows::audit()).map_err(errors::from_barrier)?;
        let at = (tx.view().epoch(), revision);
        match self.newest().filter(|newest| newest.at >= at) {
            Some(newest) => Ok(newest),
            None => self.renew(at, &read_table(tx)?, tx.view()),
        }
    }

    fn renew(
        &self,
        at: Version,
        table: &AuditTable,
        view: &Arc<dyn LedgerView>,
    ) -> Result<Arc<OpenDevices>, Error> {
        let mut newest = self.newest.write().unwrap_or_else(PoisonError::into_inner);
        if let Some(newest) = newest.as_ref().filter(|newest| newest.at >= at) {
            return Ok(newest.clone());
        }
        let enabled = Arc::new(self.open(at, table, view)?);
        *newest = Some(enabled.clone());
        Ok(enabled)
    }

    /// Loads the devices from this node's newest state, as a node that only forwards requests must.
    pub fn applied(&self) -> Option<Arc<OpenDevices>> {
        let ledger = self.barrier.ledger();
        if self.checked_revision.load(Ordering::Acquire) != ledger.core_revision() {
            let mut tx = self.barrier.transaction(ledger.view());
            // A read error also fails the request, which reports it.
            if self.at(&mut tx).is_ok() {
                self.checked_revision.store(tx.view().core_revision(), Ordering::Release);
            }
        }
        self.newest()
    }

    /// The most recently loaded devices.
    pub fn newest(&self) -> Option<Arc<OpenDevices>> {
        self.newest.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Reuses open devices, opens new ones and closes those that were disabled.
    fn open(
        &self,
        at: Version,
        table: &AuditTable,
        view: &Arc<dyn LedgerView>,
    ) -> Result<OpenDevices, Error> {
        let (known, cluster) = (self.known(view)?, restores::Cluster::of(self, &**view)?);
        let open = |wanted: &WantedDevice| {
            let device = self.places.device(wanted, cluster.newest_head(&known, &wanted.id)?);
            cluster.record_restore(&device, &known, &wanted.id).map(|()| device)
        };
        let mut devices = Vec::new();
        let mut ids = Vec::new();
        for wanted in self.places.configured() {
            let salt = WantedDevice::derive_salt(&wanted.path);
            devices.push((open(&wanted)?, self.key(&salt)));
            ids.push(wanted.id);
        }
        // The stored devices are production's. The newest state decides, because `at` has its epoch.
        let is_drill = Pause::load(self.barrier.ledger().view().as_ref())?.is_drill();
        for record in table.devices.iter().filter(|_| !is_drill) {
            let wanted = record.wanted()?;
            devices.push((open(&wanted)?, self.key(&record.salt()?)));
            ids.push(wanted.id);
        }
        self.places.retain(&ids);
        let headers = table.header_rules(!devices.is_empty());
        Ok(OpenDevices { at, ids, audit: Audit::new(devices, self.ports.clone()), headers })
    }

    fn key(&self, salt: &[u8; 32]) -> HashKey {
        HashKey::derive(|message| self.barrier.keyed_hash(HashPurpose::Audit, message), salt)
    }
}
