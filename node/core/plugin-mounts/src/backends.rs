//! Starts each mount's backend on demand, and replaces it when it is out of date.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use conclave_barrier::{MountId, NamespaceId, Transaction};
use conclave_kernel::mounts::MountRecord;
use conclave_kernel::plugins::{Backend, Pending, PluginMounts};
use conclave_kernel::{Error, ErrorCode, Kernel, catalog};
use conclave_mount::catalog::{PluginType, Program, build_advice, not_allowed, not_registered};
use conclave_plugin::{Namespace, PluginHost};

use crate::backend::Running;
use crate::copy;
use crate::scope::{self, Scope};

/// How long a failed start is reported without another attempt.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// How long a backend may finish its work before its replacement takes over the storage.
const DRAIN_TIME_MAX: Duration = Duration::from_secs(60);
const DRAIN_POLL: Duration = Duration::from_millis(20);

/// How long a backend whose process is outdated is kept for its running requests.
const IDLE_WAIT_MAX: Duration = Duration::from_secs(90);

/// Identifies a mount in the cluster.
pub(crate) type Key = (NamespaceId, MountId);

/// The backends of one unsealed node.
pub(crate) struct Backends {
    pub(crate) kernel: Weak<Kernel>,
    host: Arc<PluginHost>,
    api_version: &'static str,
    running: Mutex<BTreeMap<Key, Arc<Running>>>,
    /// Serializes the starts of each mount's backend, and has the last one's failure.
    starts: Mutex<BTreeMap<Key, Arc<futures::lock::Mutex<Option<FailedStart>>>>>,
}

struct FailedStart {
    wanted: Wanted,
    retry_at: Duration,
    error: Error,
}

/// What should run for a mount.
#[derive(PartialEq)]
struct Wanted {
    mount: Arc<MountRecord>,
    program: Program,
}

impl Backends {
    pub(crate) fn new(
        kernel: &Arc<Kernel>,
        host: Arc<PluginHost>,
        api_version: &'static str,
    ) -> Self {
        let (running, starts) = Default::default();
        Self { kernel: Arc::downgrade(kernel), host, api_version, running, starts }
    }

    /// A mount's backend, with the current program, options and data.
    pub(crate) async fn get(&self, key: Key) -> Result<Arc<Running>, Error> {
        match self.look_up(key)? {
            (_, Some(running)) => Ok(running),
            (_, None) => Box::pin(self.replace(key)).await,
        }
    }

    /// Drops the backends that must not run, and returns the mounts that need a new one. A backend
    /// that is in use stops after its last request.
    pub(crate) fn retire(&self, kernel: &Kernel) -> Vec<Key> {
        let (follows, now) = (kernel.barrier.ledger().follows(), kernel.ports.clock.monotonic());
        for running in lock(&self.running).values() {
            running.activity.expire_entries(now);
        }
        let mut keys: Vec<Key> = lock(&self.running).keys().copied().collect();
        keys.retain(|&key| {
            let old = self.current(key);
            let found = self.look_up(key).map(|(_, running)| running.is_some());
            if follows || found.is_err() {
                if let Some(old) = old {
                    self.drain(key, &old);
                }
            } else if is_enabled(kernel, key).unwrap_or(false) {
                return matches!(found, Ok(false));
            } else {
                // A disabled mount keeps its backend while leases are being revoked.
                lock(&self.running).retain(|of, it| *of != key || Arc::strong_count(it) > 1);
            }
            false
        });
        lock(&self.starts).retain(|_, start| {
            let is_recent = |failed: &FailedStart| now < failed.retry_at;
            Arc::strong_count(start) > 1
                || start.try_lock().is_some_and(|failed| failed.as_ref().is_some_and(is_recent))
        });
        keys
    }

    /// Drops a mount's backend if it is out of date.
    pub(crate) fn stop_outdated(&self, key: Key) {
        if let Some(old) = self.current(key)
            && !matches!(self.look_up(key), Ok((_, Some(_))))
        {
            self.drain(key, &old);
        }
    }

    fn current(&self, key: Key) -> Option<Weak<Running>> {
        lock(&self.running).get(&key).map(Arc::downgrade)
    }

    /// Gives a backend no new work, and drops it unless it has results to store. Until then it stays
    /// in the table, where any replacement finds it. Returns whether it is gone.
    fn drain(&self, key: Key, old: &Weak<Running>) -> bool {
        let Some(old) = old.upgrade() else { return true };
        old.activity.drain();
        let is_done = !(is_busy(&old) && old.is_alive() && old.can_write());
        if is_done
            && let Entry::Occupied(entry) = lock(&self.running).entry(key)
            && Arc::ptr_eq(entry.get(), &old)
        {
            entry.remove();
        }
        is_done
    }

    /// What should run for a mount, and its backend if that is up to date.
    fn look_up(&self, key: Key) -> Result<(Wanted, Option<Arc<Running>>), Error> {
        let kernel = scope::upgrade(&self.kernel)?;
        let running = lock(&self.running).get(&key).cloned();
        let tx = &mut scope::begin(&kernel, key.0)?;
        let wanted = Wanted::load(&kernel, key.0, scope::find_mount(&kernel, tx, &key.1.0)?, tx)?;
        let running = running.filter(|running| {
            let (then, now) = (&running.scope.mount, &wanted.mount);
            running.is_alive()
                && !running.activity.is_draining()
                && running
                    .instance
                    .outdated_for()
                    .is_none_or(|time| is_busy(running) && time < IDLE_WAIT_MAX)
                && running.program == wanted.program
                && (&then.path, &then.options) == (&now.path, &now.options)
                && running.scope.check_owner(tx).is_ok()
        });
        Ok((wanted, running))
    }

    async fn replace(&self, key: Key) -> Result<Arc<Running>, Error> {
        let clock = scope::upgrade(&self.kernel)?.ports.clock.clone();
        let start = lock(&self.starts).entry(key).or_default().clone();
        let mut failed = start.lock().await;
        let wanted = match (self.look_up(key)?, &*failed) {
            ((_, Some(running)), _) => return Ok(running),
            ((wanted, _), Some(last))
                if wanted == last.wanted && clock.monotonic() < last.retry_at =>
            {
                return Err(last.error.clone());
            }
            ((wanted, _), _) => wanted,
        };
        let old = self.current(key);
        let deadline = clock.monotonic() + DRAIN_TIME_MAX;
        while old.as_ref().is_some_and(|old| !self.drain(key, old)) && clock.monotonic() < deadline
        {
            clock.sleep(DRAIN_POLL).await;
        }
        lock(&self.running).remove(&key);
        let started = self.start(key.0, &wanted).await.map_err(unavailable);
        match &started {
            Ok(running) => drop(lock(&self.running).insert(key, running.clone())),
            Err(error) if error.code == ErrorCode::NoLeader => {}
            Err(error) => {
                let namespace = namespace_path(&*scope::upgrade(&self.kernel)?, key.0)?;
                tracing::warn!(
                    namespace,
                    mount = wanted.mount.path,
                    error = error.message,
                    "a plugin did not start"
                );
                let retry_at = clock.monotonic() + RETRY_DELAY;
                *failed = Some(FailedStart { wanted, retry_at, error: error.clone() });
            }
        }
        started
    }

    async fn start(&self, namespace: NamespaceId, wanted: &Wanted) -> Result<Arc<Running>, Error> {
        let mut running = self.set_up(namespace, wanted, true).await?;
        running.initialize().await?;
        Ok(Arc::new(running))
    }

    async fn set_up(
        &self,
        id: NamespaceId,
        wanted: &Wanted,
        may_write: bool,
    ) -> Result<Running, Error> {
        let Wanted { mount, program } = wanted;
        let kernel = scope::upgrade(&self.kernel)?;
        let scope = Arc::new(Scope::new(&kernel, id, mount.clone()));
        let path = &namespace_path(&kernel, id)?;
        // A plugin that hangs must not keep a sealed node's keys in memory.
        drop(kernel);
        let namespace = Namespace::new(id.0, path);
        let instance =
            self.host.open(type_of(mount), mount.type_name(), program, &namespace).await?;
        if may_write {
            scope.claim().await?;
        }
        Running::set_up(instance, scope, program.clone(), path, self.api_version).await
    }
}

impl PluginMounts for Backends {
    fn verify<'a>(&'a self, namespace: NamespaceId, mount: &'a MountRecord) -> Pending<'a, ()> {
        Box::pin(async move {
            let kernel = scope::upgrade(&self.kernel)?;
            let wanted = Wanted::load(
                &kernel,
                namespace,
                Arc::new(mount.clone()),
                &mut kernel.transaction(),
            )
            .map_err(|error| Error::invalid(error.message))?;
            drop(kernel);
            self.set_up(namespace, &wanted, false).await?.check_type().await
        })
    }

    fn backend(
        &self,
        namespace: NamespaceId,
        mount: &MountRecord,
    ) -> Pending<'_, Arc<dyn Backend>> {
        let key = (namespace, mount.id());
        Box::pin(async move { Ok(self.get(key).await? as Arc<dyn Backend>) })
    }
}

impl Wanted {
    fn load(
        kernel: &Kernel,
        namespace: NamespaceId,
        mount: Arc<MountRecord>,
        tx: &mut Transaction,
    ) -> Result<Self, Error> {
        copy::check_mount(tx, &mount)?;
        let (name, version) = mount.plugin().unwrap_or_default();
        let plugin = catalog::load(tx, type_of(&mount), name)?;
        if !plugin.namespaces.is_empty() && !plugin.allows(&namespace_path(kernel, namespace)?) {
            return Err(unavailable(not_allowed(name)));
        }
        let Some(program) = plugin.resolve(version).cloned() else {
            let mut error = not_registered(name, version);
            error.message.extend(build_advice(type_of(&mount), name).map(|it| format!(" ({it})")));
            return Err(unavailable(error));
        };
        Ok(Self { program, mount })
    }
}

/// Whether a backend has work in progress. The table and the caller have one reference each.
fn is_busy(running: &Arc<Running>) -> bool {
    Arc::strong_count(running) > 2 || running.activity.has_open_entries()
}

/// A mount that cannot start is not the fault of the request that finds it so.
fn unavailable(error: Error) -> Error {
    match error.code {
        ErrorCode::InvalidRequest => Error { code: ErrorCode::Unavailable, ..error },
        _ => error,
    }
}

fn namespace_path(kernel: &Kernel, id: NamespaceId) -> Result<String, Error> {
    let table = kernel.namespaces.at(&mut kernel.transaction())?;
    Ok(table.by_id(id).map(|record| record.path.clone()).unwrap_or_default())
}

fn is_enabled(kernel: &Kernel, (namespace, mount): Key) -> Result<bool, Error> {
    let tx = &mut scope::begin(kernel, namespace)?;
    let has_namespace =
        namespace == NamespaceId::ROOT || kernel.namespaces.at(tx)?.path_of(namespace).is_some();
    Ok(has_namespace && kernel.mounts.at(tx)?.by_id(&mount.0).is_some())
}

fn type_of(mount: &MountRecord) -> PluginType {
    if mount.is_auth() { PluginType::Auth } else { PluginType::Secret }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
