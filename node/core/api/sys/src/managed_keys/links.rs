//! This node's clients of the devices, and the probe that tells whether it can reach each key.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use conclave_barrier::{NamespaceId, Transaction};
use conclave_kernel::internal::attachment;
use conclave_kernel::pause::Pause;
use conclave_kernel::{Error, ErrorCode, Kernel};
use conclave_mount::internal::managed_keys::{
    Binding, DeviceSettings, Devices, Fault, Link, ManagedKey,
};
use futures::FutureExt;

use super::network::PerCall;
use super::record::{KeyRecord, Pin};

/// A key that this node's last call did not reach.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Unreachable {
    /// The key's UUID, which reveals nothing about it.
    pub id: String,
    /// The type of its device.
    pub kind: String,
    /// The cause. Its text may name the key on the device.
    pub fault: Fault,
}

/// Dropped when the node seals, and with it every PIN and credential.
#[derive(Default)]
struct Links {
    devices: OnceLock<Arc<dyn Devices>>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    entries: BTreeMap<Slot, Entry>,
    /// The keys that a request is adopting or generating.
    pinning: BTreeSet<Slot>,
    /// When the registries are read next, and the position of the first namespace then.
    next_scan: (Duration, usize),
}

/// A namespace and a key's name.
type Slot = (NamespaceId, String);

struct Entry {
    write_id: String,
    id: String,
    kind: String,
    /// An error means that this node cannot use the settings, perhaps for lack of their library.
    link: Result<Arc<Link>, String>,
    /// Set once the probe has seen the key pinned.
    probed: Option<ManagedKey>,
    probed_at: Option<Duration>,
    /// Whether the log's last line about it reports a fault.
    is_logged: bool,
}

/// Gives the kernel the kinds of devices that its node can use.
pub fn set_devices(kernel: &Kernel, devices: Arc<dyn Devices>) {
    _ = attachment::<Links>(kernel).devices.set(devices);
}

/// The shared client for a stored record.
pub(super) fn link(
    kernel: &Kernel,
    tx: &Transaction,
    record: &KeyRecord,
) -> Result<Arc<Link>, Error> {
    refuse_calls(tx, record)?;
    let links = attachment::<Links>(kernel);
    let link = links.lock().entry(kernel, &links, tx.namespace(), record).link.clone();
    link.map_err(|cause| {
        let cause = format!("{cause} (on node {})", kernel.operator.node_name());
        Error::new(ErrorCode::Unavailable, named(record, &cause))
    })
}

/// A client of its own, for a record that is being written.
pub(super) fn trial_link(
    kernel: &Kernel,
    tx: &Transaction,
    record: &KeyRecord,
) -> Result<Arc<Link>, Error> {
    attachment::<Links>(kernel).open(kernel, tx.namespace(), record).map_err(Error::invalid)
}

/// Fails where no device may be called. A drill has production's PINs and credentials.
pub(super) fn refuse_calls(tx: &Transaction, record: &KeyRecord) -> Result<(), Error> {
    let refusal = Pause::at(tx)?.refuse_on_drill().err().map(|refusal| refusal.message);
    refusal.map_or(Ok(()), |cause| Err(Error::invalid(named(record, &cause))))
}

/// The pinned key behind `link`, as an engine that stored `binding` uses it.
pub(super) fn key(record: &KeyRecord, pin: &Pin, binding: &Binding, link: Arc<Link>) -> ManagedKey {
    ManagedKey::new(binding.clone(), pin.device_key(), record.allowed_usages(), link)
}

/// Why this node's last call for a key failed.
pub(super) fn fault(kernel: &Kernel, namespace: NamespaceId, record: &KeyRecord) -> Option<Fault> {
    let links = attachment::<Links>(kernel);
    let state = links.lock();
    let entry = state.entries.get(&(namespace, record.name.clone()))?;
    entry.fault().filter(|_| entry.write_id == record.write_id)
}

/// The keys that this node's last call did not reach. It does not block.
pub fn unreachable(kernel: &Kernel) -> Vec<Unreachable> {
    let links = attachment::<Links>(kernel);
    let state = links.lock();
    let failing = |entry: &Entry| {
        Some(Unreachable { fault: entry.fault()?, id: entry.id.clone(), kind: entry.kind.clone() })
    };
    state.entries.values().filter_map(failing).collect()
}

/// Starts the probes that are due, and drops the clients of deleted keys. Every node calls it
/// periodically, so that a follower's fault is known before that node leads.
pub fn probe(kernel: &Kernel) {
    let (links, now) = (attachment::<Links>(kernel), kernel.ports.clock.monotonic());
    if links.devices.get().is_none() {
        return;
    }
    for namespace in links.namespaces_to_scan(kernel, now) {
        // A namespace that is sealed or deleted has no usable keys.
        let records = pinned_keys(kernel, namespace).unwrap_or_default();
        links.lock().refresh(kernel, &links, namespace, &records);
    }
    let mut state = links.lock();
    state.entries.values_mut().filter(|entry| entry.link.is_ok()).for_each(Entry::log_change);
    let mut due = Vec::from_iter(state.entries.values_mut().filter(|entry| entry.is_due(now)));
    due.sort_by_key(|entry| entry.probed_at);
    for entry in due.into_iter().take(PROBES_MAX) {
        entry.probed_at = Some(now);
        if let Some(key) = entry.probed.clone() {
            // The link keeps the outcome.
            let probe = async move { drop(key.probe().await) };
            kernel.ports.spawn.spawn_contained("managed key probe", probe.boxed());
        }
    }
}

fn pinned_keys(kernel: &Kernel, namespace: NamespaceId) -> Result<Vec<KeyRecord>, Error> {
    let mut tx = kernel.transaction();
    Pause::at(&tx)?.refuse_on_drill()?;
    kernel.enter(&mut tx, namespace)?;
    Ok(KeyRecord::all(&mut tx)?.into_iter().filter(|record| record.pin.is_some()).collect())
}

/// Keeps other requests from pinning a key until it is dropped. Two would each generate one.
pub(super) struct Pinning(Arc<Links>, Slot);

impl Pinning {
    pub(super) fn begin(kernel: &Kernel, tx: &Transaction, name: &str) -> Option<Self> {
        let (links, slot) = (attachment::<Links>(kernel), (tx.namespace(), name.to_owned()));
        let is_first = links.lock().pinning.insert(slot.clone());
        is_first.then(|| Self(links, slot))
    }
}

impl Drop for Pinning {
    fn drop(&mut self) {
        self.0.lock().pinning.remove(&self.1);
    }
}

impl Links {
    fn open(
        &self,
        kernel: &Kernel,
        namespace: NamespaceId,
        record: &KeyRecord,
    ) -> Result<Arc<Link>, String> {
        let devices = self.devices.get().ok_or("this program has no clients for key devices")?;
        let table = kernel.namespaces.current();
        let namespace_path = match namespace {
            NamespaceId::ROOT => "",
            // Only the root namespace may have an empty path: it may use the node's credentials.
            id => table.path_of(id).ok_or("its namespace is not known on this node yet")?,
        };
        let node = kernel.engines.network.clone();
        let device = devices.open(&DeviceSettings {
            kind: &record.kind,
            name: &record.name,
            fields: &record.fields,
            namespace_id: namespace.0,
            namespace_path,
            network: Arc::new(PerCall { node, namespace_path: namespace_path.into() }),
            ports: kernel.ports.clone(),
        })?;
        let link = Link::new(&record.name, device, kernel.ports.clone());
        Ok(Arc::new(link.on_node(kernel.operator.node_name())))
    }

    /// The root namespace, those with a client, and the next few others.
    fn namespaces_to_scan(&self, kernel: &Kernel, now: Duration) -> BTreeSet<NamespaceId> {
        let mut state = self.lock();
        let (due, start) = state.next_scan;
        if now < due {
            return BTreeSet::new();
        }
        let table = kernel.namespaces.current();
        let next = table.all().skip(start).take(SCANNED_NAMESPACES_MAX);
        let mut namespaces = BTreeSet::from_iter(next.filter_map(|namespace| namespace.id().ok()));
        let is_last = namespaces.len() < SCANNED_NAMESPACES_MAX;
        state.next_scan = (now + SCAN_INTERVAL, if is_last { 0 } else { start + namespaces.len() });
        namespaces.extend(state.entries.keys().map(|(namespace, _)| *namespace));
        namespaces.insert(NamespaceId::ROOT);
        namespaces
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    fn entry(
        &mut self,
        kernel: &Kernel,
        links: &Links,
        namespace: NamespaceId,
        record: &KeyRecord,
    ) -> &mut Entry {
        let make = || Entry {
            write_id: record.write_id.clone(),
            id: record.id.clone(),
            kind: record.kind.clone(),
            link: links.open(kernel, namespace, record),
            probed: None,
            probed_at: None,
            is_logged: false,
        };
        let entry = self.entries.entry((namespace, record.name.clone()));
        let renew = |old: &mut Entry| {
            if old.write_id != record.write_id || old.link.is_err() {
                *old = make();
            }
        };
        entry.and_modify(renew).or_insert_with(make)
    }

    /// Makes a namespace's entries those of its pinned `records`.
    fn refresh(
        &mut self,
        kernel: &Kernel,
        links: &Links,
        namespace: NamespaceId,
        records: &[KeyRecord],
    ) {
        let names = BTreeSet::from_iter(records.iter().map(|record| &record.name));
        let own = (namespace, String::new())..(namespace, char::MAX.to_string());
        self.entries.extract_if(own, |(_, name), _| !names.contains(name)).for_each(drop);
        for record in records {
            let entry = self.entry(kernel, links, namespace, record);
            if let (None, Some(pin), Ok(link)) = (&entry.probed, &record.pin, &entry.link) {
                entry.probed = Some(key(record, pin, &pin.binding, link.clone()));
            }
        }
    }
}

impl Entry {
    fn fault(&self) -> Option<Fault> {
        match &self.link {
            Ok(link) => link.outage(),
            Err(cause) => Some(Fault::Unavailable(cause.clone())),
        }
    }

    /// The log has no names or causes, which belong to the tenant.
    fn log_change(&mut self) {
        let (id, kind, fault) = (&self.id, &self.kind, self.fault());
        match (std::mem::replace(&mut self.is_logged, fault.is_some()), fault) {
            (false, Some(Fault::Swapped)) => {
                tracing::error!(id, kind, "a managed key was replaced on its device")
            }
            (false, Some(_)) => {
                tracing::warn!(id, kind, "a managed key is unreachable; see `conclave doctor`")
            }
            (true, None) => tracing::info!(id, kind, "a managed key is reachable again"),
            _ => {}
        }
    }

    fn is_due(&self, now: Duration) -> bool {
        let interval = if self.fault().is_some() { RETRY_INTERVAL } else { PROBE_INTERVAL };
        self.probed.is_some() && self.probed_at.is_none_or(|last| now >= last + interval)
    }
}

fn named(record: &KeyRecord, cause: &str) -> String {
    format!("managed key {:?}: {cause}", record.name)
}

/// Clouds charge for each call.
const PROBE_INTERVAL: Duration = Duration::from_secs(60);
/// For a key that is unavailable.
const RETRY_INTERVAL: Duration = Duration::from_secs(10);
/// The probes that one call starts.
const PROBES_MAX: usize = 16;
const SCAN_INTERVAL: Duration = Duration::from_secs(10);
const SCANNED_NAMESPACES_MAX: usize = 128;
