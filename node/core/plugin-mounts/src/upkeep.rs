//! The leader's background work: it starts and stops backends, and runs their periodic functions.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::{Arc, Weak};
use std::time::Duration;

use conclave_barrier::NamespaceId;
use conclave_kernel::call_journal::{CallRecord, RecordedCall};
use conclave_kernel::pause::Pause;
use conclave_kernel::{Error, ErrorCode, Kernel, transaction};
use conclave_plugin::PluginHost;
use futures::channel::oneshot;
use futures::future::{BoxFuture, select};
use futures::{FutureExt, StreamExt};

use crate::backend::Running;
use crate::backends::{Backends, Key};
use crate::scope;

/// How often backends are checked. Requests do not depend on this check.
const TICK: Duration = Duration::from_millis(500);

/// The interval of periodic functions, which plugins expect to be that of Vault.
const PERIOD: Duration = Duration::from_secs(60);

/// The most mounts of one namespace that start or run their periodic function at once.
const CONCURRENT_MAX: usize = 16;

/// Lets `kernel` serve the mounts of plugins until it is dropped. Plugins see `api_version` as the
/// version of Vault.
pub fn install(kernel: &Arc<Kernel>, host: Arc<PluginHost>, api_version: &'static str) {
    let backends = Arc::new(Backends::new(kernel, host, api_version));
    let (weak, clock) = (Arc::downgrade(&backends), kernel.ports.clock.clone());
    kernel.external_mounts.get_or_init(|| backends);
    let task = async move {
        let mut upkeep = Upkeep { backends: weak, due: Duration::ZERO, busy: BTreeMap::new() };
        while upkeep.tick().await.is_some() {
            clock.sleep(TICK).await;
        }
    };
    kernel.ports.spawn.spawn_contained("plugin-mounts", Box::pin(task));
}

struct Upkeep {
    backends: Weak<Backends>,
    /// When the next periodic round starts.
    due: Duration,
    /// The mounts with background work. It is cancelled when its handle is dropped.
    busy: BTreeMap<Key, oneshot::Sender<()>>,
}

impl Upkeep {
    /// `None` once the node is sealed.
    async fn tick(&mut self) -> Option<()> {
        let backends = self.backends.upgrade()?;
        let kernel = backends.kernel.upgrade()?;
        let (outdated, now) = (backends.retire(&kernel), kernel.ports.clock.monotonic());
        let follows = kernel.barrier.ledger().follows();
        self.busy.retain(|_, handle| !follows && !handle.is_canceled());
        if follows || Pause::at(&kernel.transaction()).is_ok_and(Pause::is_paused) {
            outdated.into_iter().for_each(|key| backends.stop_outdated(key));
            self.due = now;
        } else if now >= self.due
            && let Ok(namespaces) = plugin_mounts(&kernel).await
        {
            self.due = now + PERIOD;
            namespaces.into_iter().for_each(|keys| self.spawn(&kernel, &backends, keys, true));
        } else if !outdated.is_empty() {
            self.spawn(&kernel, &backends, outdated, false);
        }
        Some(())
    }

    /// Starts the backends of those mounts that have no background work yet.
    fn spawn(
        &mut self,
        kernel: &Kernel,
        backends: &Arc<Backends>,
        keys: Vec<Key>,
        is_periodic: bool,
    ) {
        let mut jobs: Vec<BoxFuture<'static, ()>> = Vec::new();
        for key in keys {
            let Entry::Vacant(entry) = self.busy.entry(key) else { continue };
            let (handle, cancelled) = oneshot::channel();
            entry.insert(handle);
            let work = Box::pin(tend(backends.clone(), key, is_periodic));
            jobs.push(Box::pin(select(cancelled, work).map(drop)));
        }
        let task = futures::stream::iter(jobs).for_each_concurrent(CONCURRENT_MAX, |job| job);
        kernel.ports.spawn.spawn_contained("plugin-upkeep", Box::pin(task));
    }
}

async fn tend(backends: Arc<Backends>, key: Key, is_periodic: bool) {
    let pass = backends.kernel.upgrade().and_then(|kernel| kernel.outside_calls.try_pass(&key.1.0));
    let Some(_pass) = pass else { return };
    // A failed start is already logged.
    let Ok(running) = backends.get(key).await else { return };
    if is_periodic
        && let Err(error) = run_periodic(&running).await
        && error.code != ErrorCode::NoLeader
    {
        let (mount, error) = (&running.mount_point, error.message);
        tracing::warn!(mount, error, "a plugin's periodic work failed");
    }
}

/// Runs a periodic function if this node is the confirmed leader of a cluster that is not paused.
async fn run_periodic(running: &Running) -> Result<(), Error> {
    let kernel = running.scope.kernel()?;
    let (tx, now_ms) = transaction::begin(&kernel.barrier).await?;
    if Pause::at(&tx)?.is_paused() {
        return Ok(());
    }
    drop(tx);
    kernel.plugin_mounts()?;
    let record = CallRecord::new(&running.scope.mount.path, "periodic", "", now_ms);
    let mut call = kernel.call_journal.begin(running.scope.namespace, &record).await?;
    drop(kernel);
    running.run_periodic().await.map_err(|error| RecordedCall::fail(call.take(), error))?;
    RecordedCall::finish(call);
    Ok(())
}

/// The mounts of plugins, grouped by namespace. Sealed namespaces are left out.
async fn plugin_mounts(kernel: &Kernel) -> Result<Vec<Vec<Key>>, Error> {
    let table = kernel.namespaces.at(&mut transaction::begin(&kernel.barrier).await?.0)?;
    let mut ids = vec![NamespaceId::ROOT];
    ids.extend(table.all().flat_map(|one| one.id()).filter(|id| table.path_of(*id).is_some()));
    let mut found = Vec::new();
    for id in ids {
        if let Ok(table) = scope::begin(kernel, id).and_then(|mut tx| kernel.mounts.at(&mut tx)) {
            let mounts = table.mounts().filter(|mount| mount.plugin().is_some());
            found.push(mounts.map(|mount| (id, mount.id())).collect::<Vec<_>>());
        }
        conclave_ports::yield_once().await;
    }
    found.retain(|keys| !keys.is_empty());
    Ok(found)
}
