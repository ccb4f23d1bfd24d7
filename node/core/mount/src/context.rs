//! Everything that a handler can use.
//!
//! A handler runs again if its commit conflicts. Each run is an *attempt*.

use std::any::Any;
use std::sync::Arc;
use std::time::Duration;

use conclave_ports::Ports;
use prost::Message;
use zeroize::Zeroizing;

use crate::catalog::{Launcher, Plugin, PluginType};
use crate::client::ClientSource;
use crate::identity::Rendered;
use crate::storage::decode;
use crate::workers::compute;
use crate::{
    EngineError, Host, Network, Plan, Request, Response, RowCache, Storage, Workers, pattern,
};

/// How long one run of a job may take. It is cancelled then, and retried later.
pub const JOB_TIME_MAX: Duration = Duration::from_secs(15);

/// The most names that one LIST returns.
const LIST_NAMES_MAX: usize = 100_000;

/// A handler's access to its request, its mount's rows and the node's services.
///
/// Writes and scheduled jobs are committed together after the handler returns `Ok`. If that commit
/// has a conflict, the handler runs again. So a handler reads external systems through
/// [`once`](Self::once), and changes them only in a job or in [`NewLease::after`](crate::NewLease).
pub struct Context<'a> {
    /// The request. In a job or a lease hook, it has only a path, the time and the mount.
    pub request: &'a Request,
    /// The pattern of the route or job that matched.
    pub(crate) pattern: &'static str,
    pub(crate) client: Option<&'a dyn ClientSource>,
    pub(crate) backend: Backend<'a>,
    pub(crate) rendered: Rendered,
    /// Replaces the node's workers.
    pub(crate) workers: Option<&'a dyn Workers>,
}

/// What backs a [`Context`]: the node's transaction and services, or only storage.
pub(crate) enum Backend<'a> {
    Node(&'a mut dyn Host, &'a Services),
    StorageOnly(&'a mut dyn Storage),
}

impl<'a> Backend<'a> {
    pub(crate) fn host(&mut self) -> &mut dyn Host {
        let Self::Node(host, _) = self else { panic!("a storage-only context has no host") };
        *host
    }

    fn services(&self) -> &'a Services {
        let Self::Node(_, services) = self else {
            panic!("a storage-only context has no services")
        };
        services
    }
}

/// What a node shares among all mounts. It is dropped when the node seals.
pub struct Services {
    /// The clock, random source and task spawner.
    pub ports: Ports,
    /// Outbound connections.
    pub network: Arc<dyn Network>,
    /// Threads for key generation.
    pub workers: Arc<dyn Workers>,
    /// See [`Context::cached`].
    pub cache: RowCache,
}

impl<'a> Context<'a> {
    /// A context for one attempt at `request`.
    pub fn new(request: &'a Request, services: &'a Services, host: &'a mut dyn Host) -> Self {
        let backend = Backend::Node(host, services);
        Self {
            request,
            pattern: "",
            client: None,
            backend,
            rendered: Rendered::default(),
            workers: None,
        }
    }

    /// A context with only `storage` and `workers`. Using anything else, such as jobs, the network or
    /// the clock, panics. See [`Engine::router`](crate::Engine::router).
    pub fn storage_only(
        request: &'a Request,
        storage: &'a mut dyn Storage,
        workers: Option<&'a dyn Workers>,
    ) -> Self {
        Self {
            request,
            pattern: "",
            client: None,
            backend: Backend::StorageOnly(storage),
            rendered: Rendered::default(),
            workers,
        }
    }

    /// The same context with other [workers](Self::workers).
    #[must_use]
    pub fn with_workers(self, workers: &'a dyn Workers) -> Self {
        Self { workers: Some(workers), ..self }
    }

    /// The same context for a changed request.
    pub(crate) fn for_request<'b>(&'b mut self, request: &'b Request) -> Context<'b> {
        let Self { pattern, client, workers, .. } = *self;
        let backend = match &mut self.backend {
            Backend::Node(host, services) => Backend::Node(&mut **host, services),
            Backend::StorageOnly(storage) => Backend::StorageOnly(&mut **storage),
        };
        Context { request, pattern, client, backend, rendered: Rendered::default(), workers }
    }

    /// The path segment that matched `:name` or `*name`; empty if the pattern has no such name.
    pub fn param(&self, name: &str) -> &'a str {
        pattern::parameter(self.pattern, &self.request.path, name).unwrap_or_default()
    }

    /// The mount's rows.
    pub fn storage(&mut self) -> &mut dyn Storage {
        match &mut self.backend {
            Backend::Node(host, _) => *host,
            Backend::StorageOnly(storage) => *storage,
        }
    }

    pub(crate) fn into_storage(self) -> &'a mut dyn Storage {
        match self.backend {
            Backend::Node(host, _) => host,
            Backend::StorageOnly(storage) => storage,
        }
    }

    /// Reads and decodes a row.
    ///
    /// # Errors
    /// The row cannot be read or decoded.
    pub fn load<M: Message + Default>(&mut self, path: &str) -> Result<Option<M>, EngineError> {
        self.storage().load(path)
    }

    /// Encodes and writes a row.
    ///
    /// # Errors
    /// The record is too large, or the path is invalid.
    pub fn store(&mut self, path: &str, record: &impl Message) -> Result<(), EngineError> {
        Ok(self.storage().put(path, record.encode_to_vec().into())?)
    }

    /// Deletes a row, if it exists.
    ///
    /// # Errors
    /// The path is invalid.
    pub fn delete(&mut self, path: &str) -> Result<(), EngineError> {
        Ok(self.storage().delete(path)?)
    }

    /// The response to a LIST of `directory`: the requested page of its names, as `keys`.
    ///
    /// # Errors
    /// `NotFound` if there are none.
    pub fn list(&mut self, directory: &str) -> Result<Response, EngineError> {
        let wanted = &self.request.page;
        let limit = wanted.names(LIST_NAMES_MAX);
        let page = self.storage().list(directory, wanted.after.as_deref(), limit)?;
        if page.names.is_empty() {
            return Err(EngineError::not_found());
        }
        let response = Response::json(&serde_json::json!({ "keys": page.names }))?;
        Ok(Response { has_more: page.more, ..response })
    }

    /// Returns the value that `build` derives from a row, or `None` if the row is missing. This
    /// node caches the value until the row changes, so `build` must depend on that row alone. The
    /// cache is bounded and may drop a value at any time.
    ///
    /// # Errors
    /// The row cannot be read, or `build` fails. Errors are not cached.
    pub fn cached<M: Message + Default, T: Any + Send + Sync>(
        &mut self,
        path: &str,
        build: impl FnOnce(M) -> Result<T, EngineError>,
    ) -> Result<Option<Arc<T>>, EngineError> {
        let (cache, mount) = (&self.backend.services().cache, self.backend.host().mount_key());
        let version = (self.storage().epoch(), self.backend.host().revision(path)?);
        if let Some(value) = cache.get(mount, path, version) {
            return Ok(Some(value));
        }
        let Some(row) = self.storage().get(path)? else { return Ok(None) };
        let bytes = row.value.len();
        let value = Arc::new(build(decode(row.value)?)?);
        let is_committed = version.1 != 0;
        Ok(Some(if is_committed {
            cache.insert(mount, path, version, bytes, value)
        } else {
            value
        }))
    }

    /// Awaits `work` at most once for this request. Later attempts with an equal `key` get the same
    /// result or error. `key` must include every stored value that `work` depends on.
    pub fn once<K, T, F>(
        &self,
        key: K,
        work: F,
    ) -> impl Future<Output = Result<T, EngineError>> + use<'a, K, T, F>
    where
        K: PartialEq + Send + 'static,
        T: Clone + Send + 'static,
        F: Future<Output = Result<T, EngineError>>,
    {
        self.request.computed.remember(key, work)
    }

    /// Runs CPU-heavy `work`, such as RSA key generation, on a worker thread. Wrap it in
    /// [`once`](Self::once) to keep the result across attempts. Fails with `Busy` if the queue is
    /// full.
    pub fn blocking<T, F>(
        &self,
        work: F,
    ) -> impl Future<Output = Result<T, EngineError>> + use<'a, T, F>
    where
        T: Send + 'static,
        F: FnOnce() -> Result<T, EngineError> + Send + 'static,
    {
        let workers = self.workers();
        async move { compute(workers, work).await? }
    }

    /// The threads that run [`blocking`](Self::blocking) work.
    pub fn workers(&self) -> &'a dyn Workers {
        self.workers.unwrap_or_else(|| &*self.backend.services().workers)
    }

    /// Schedules a durable job, replacing any earlier schedule of that name, even one that is being
    /// retried. The leader runs the [`Router::job`](crate::Router::job) that matches the name, and
    /// retries it with back-off until it succeeds. A job that repeats schedules itself again.
    ///
    /// # Errors
    /// As a write.
    pub fn schedule(&mut self, job: &str, delay: Duration) -> Result<(), EngineError> {
        self.backend.host().plan(job, Plan::After(delay))
    }

    /// Changes an external system in a way that survives a crash. The handler's writes are
    /// committed first, as a record of intent. Then `job` runs, and its own writes are committed.
    /// The caller gets the handler's response if the job succeeded, and the job's error otherwise.
    /// After a failure or a crash the leader runs the job again, so it must be idempotent.
    ///
    /// A job may call this too: its writes are committed, and `job` runs next.
    ///
    /// # Errors
    /// As a write.
    pub fn effect(&mut self, job: &str) -> Result<(), EngineError> {
        self.backend.host().plan(job, Plan::Effect)
    }

    /// In a job started by [`effect`](Self::effect), replaces the `data` of the waiting request's
    /// response, unless it uses response wrapping. A background retry has no client, so the data
    /// may never be delivered.
    ///
    /// # Errors
    /// The data cannot be serialised.
    pub fn set_reply(&mut self, data: &impl serde::Serialize) -> Result<(), EngineError> {
        self.backend.host().set_reply(Response::json(data)?.data.unwrap_or_default());
        Ok(())
    }

    /// On a read-only route, restarts the request on the leader now, before costly work is wasted.
    ///
    /// # Errors
    /// The request is not running as a write yet. Return the error; the client never sees it.
    pub fn will_write(&mut self) -> Result<(), EngineError> {
        self.backend.host().will_write()
    }

    /// Cancels a job, if it is scheduled.
    ///
    /// # Errors
    /// As a write.
    pub fn cancel(&mut self, job: &str) -> Result<(), EngineError> {
        self.backend.host().plan(job, Plan::Cancel)
    }

    /// Commits the writes even if the handler returns an error, for example to consume a single-use
    /// value or to delete a record of intent. A job that calls this is not retried.
    pub fn commit_on_error(&mut self) {
        self.backend.host().commit_on_error();
    }

    /// Generates a password from the named password policy.
    ///
    /// # Errors
    /// `InvalidRequest` if the policy does not exist.
    pub fn password(&mut self, policy: &str) -> Result<Zeroizing<String>, EngineError> {
        self.backend.host().password(policy)
    }

    /// `N` cryptographically random bytes, different on every call and attempt.
    pub fn random<const N: usize>(&self) -> [u8; N] {
        self.backend.services().ports.random()
    }

    /// This node's wall clock in Unix milliseconds, for times that other systems compare: JWT claims,
    /// certificates, schedules. Leases use the cluster time in [`Request::now_ms`].
    pub fn wall_time_ms(&self) -> u64 {
        self.backend.services().ports.clock.wall_ms()
    }

    /// The wall time of the latest restore in Unix milliseconds, or 0. It rises with each restore, so
    /// it can be the floor of a counter that must never go back.
    ///
    /// # Errors
    /// As a read.
    pub fn restored_ms(&mut self) -> Result<u64, EngineError> {
        self.backend.host().restored_ms()
    }

    /// The cluster time at which the [epoch](Storage::epoch) began, or 0 in the first. Two successors
    /// of one state can share it.
    ///
    /// # Errors
    /// As a read.
    pub fn epoch_began_ms(&mut self) -> Result<u64, EngineError> {
        self.backend.host().epoch_began_ms()
    }

    /// Whether clients may hold something from a history that the cluster has left, such as a
    /// ciphertext of an unknown key. It is false after a restore that has merged all that it replaced.
    ///
    /// # Errors
    /// As a read.
    pub fn has_lost_history(&mut self) -> Result<bool, EngineError> {
        Ok(self.storage().epoch() > 1 && self.backend.host().has_lost_history()?)
    }

    /// Fails on a cluster that was restored from another cluster's backup and is still paused. Call
    /// it before leasing an existing account whose revocation changes its password, because the
    /// original cluster may be using that account.
    ///
    /// # Errors
    /// `InvalidRequest` on such a cluster.
    pub fn refuse_on_copy(&mut self) -> Result<(), EngineError> {
        self.backend.host().refuse_on_copy()
    }

    /// Whether the node's configuration sets `emulate_vault`.
    pub fn emulates_vault(&self) -> bool {
        matches!(&self.backend, Backend::Node(host, _) if host.emulates_vault())
    }

    /// Fails during the trial period after an import. Call it before rotating a key.
    ///
    /// # Errors
    /// `InvalidRequest` during that period.
    pub fn refuse_in_trial(&mut self) -> Result<(), EngineError> {
        self.backend.host().refuse_in_trial()
    }

    /// Adds a warning to the response during the trial period after an import. Call it before a
    /// request stores a new key, which Vault would lack.
    ///
    /// # Errors
    /// `InvalidRequest` during that period if the cluster setting `safeguards` is on.
    pub fn admit_new_key(&mut self) -> Result<(), EngineError> {
        self.backend.host().admit_new_key()
    }

    /// The node's plugin host; `None` if it has no plugin directory.
    pub fn plugin_host(&mut self) -> Option<Arc<dyn Launcher>> {
        self.backend.host().plugin_host()
    }

    /// The catalog's record of an external plugin, which is empty if none is registered.
    ///
    /// # Errors
    /// As a read.
    pub fn plugin(&mut self, kind: PluginType, name: &str) -> Result<Plugin, EngineError> {
        self.backend.host().plugin(kind, name)
    }

    /// Checks that all members support `feature`, which was introduced at `level`. Call it before
    /// storing a new field that an older member must not ignore.
    ///
    /// # Errors
    /// `InvalidRequest` until every member is upgraded.
    pub fn require_feature_level(&mut self, level: u32, feature: &str) -> Result<(), EngineError> {
        self.backend.host().require_feature_level(level, feature)
    }

    /// Outbound connections, within the connection limits of the mount's namespace.
    pub fn network(&self) -> &'a Arc<dyn Network> {
        let Backend::Node(host, Services { network, .. }) = &self.backend else {
            panic!("a storage-only context has no network")
        };
        let confine = || network.for_namespace(&host.namespace_path());
        self.request.computed.network(|| confine().unwrap_or_else(|| network.clone()))
    }

    /// The clock, for time limits, and the random source and task spawner.
    pub fn ports(&self) -> &'a Ports {
        &self.backend.services().ports
    }
}
