//! An in-memory mount for testing engines that use a [`Context`].

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use bytes::Bytes;
use conclave_ports::{Clock, Ports, Rng, Spawn};
use conclave_signer::internal::{Binding, ManagedKey, Selector};
use futures::channel::oneshot;
use futures::future::{BoxFuture, FutureExt, ready};
use serde_json::Value;
use zeroize::Zeroizing;

use super::{Inline, MemoryStorage, Mount, json};
use crate::{
    Client, Context, Engine, EngineError, Entry, Host, IssuedLogin, Lease, ListPage, Login,
    LoginDetails, MountKey, NewLease, Offline, Operation, PendingIssue, Plan, Raw, Renewal,
    Request, Response, RowCache, Services, Storage, StorageError,
};

/// Runs an engine as the core does: it commits on success, then runs any job started with
/// [`Context::effect`]. Time moves only in [`Harness::advance`]. The caller's executor drives it,
/// so handlers may use real servers.
pub struct Harness<E> {
    /// The engine, its rows, the caller and the cluster time.
    pub mount: Mount<E>,
    /// The node's services. Replace `network` or `ports` to reach real servers.
    pub services: Services,
    /// Scheduled jobs and their due times.
    pub jobs: BTreeMap<String, u64>,
    /// The password that each password policy generates.
    pub passwords: BTreeMap<String, String>,
    /// Runs each handler twice and discards the first attempt, as after a write conflict.
    pub lose_races: bool,
    /// Simulates a crash at the nth commit from now, starting at 1. That commit is lost.
    pub crash_at_commit: Option<u32>,
    /// The headers, method and certificates of the next requests.
    pub client: Client,
    /// The caller's template values, by selector: `identity.entity.name`.
    pub identity: BTreeMap<String, String>,
    /// Whether the mount is outside the root namespace.
    pub is_tenant: bool,
    /// The cluster's feature level. By default, every feature is available.
    pub feature_level: u32,
    /// The alias metadata and private data that the last login handler set.
    pub login: LoginDetails,
    /// The private lease data that was committed before the last [`Context::issue`] ran.
    pub intent: Option<Bytes>,
    /// The managed keys that the mount may use.
    #[doc(hidden)]
    pub managed_keys: Vec<ManagedKey>,
    clock: Arc<TestPorts>,
    revisions: Revisions,
}

impl<E: Engine> Harness<E> {
    /// An empty mount without a network, at [`START_MS`](super::START_MS).
    pub fn new(engine: E) -> Self {
        let mount = Mount::new(engine, &[]);
        let clock = Arc::new(TestPorts { now_ms: mount.now_ms.into(), draws: 0.into() });
        let services = Services {
            ports: Ports { clock: clock.clone(), rng: clock.clone(), spawn: clock.clone() },
            network: Arc::new(Offline),
            workers: Arc::new(Inline),
            cache: RowCache::default(),
        };
        let (jobs, passwords, revisions, lose_races, crash_at_commit) = Default::default();
        let (client, identity, is_tenant, login, intent) = Default::default();
        Self {
            mount,
            services,
            jobs,
            passwords,
            lose_races,
            crash_at_commit,
            client,
            identity,
            is_tenant,
            feature_level: u32::MAX,
            login,
            intent,
            managed_keys: Vec::new(),
            clock,
            revisions,
        }
    }

    /// Sets the cluster time and the wall clock.
    pub fn set_time(&mut self, now_ms: u64) {
        self.mount.now_ms = now_ms;
        self.clock.now_ms.store(now_ms, Relaxed);
    }

    /// Moves time forward and runs each due job once. Returns the errors; failed jobs stay due.
    pub async fn advance(&mut self, by: Duration) -> Vec<EngineError> {
        self.set_time(self.mount.now_ms + millis(by));
        let mut errors = Vec::new();
        for (job, due_ms) in self.jobs.clone() {
            if due_ms <= self.mount.now_ms {
                errors.extend(self.run_jobs(Some(job)).await.err());
            }
        }
        errors
    }

    /// Serves a request and returns its `data`. A GET sends `body` as its query.
    ///
    /// # Errors
    /// The engine's.
    pub async fn call(
        &mut self,
        operation: Operation,
        path: &str,
        body: &Value,
    ) -> Result<Value, EngineError> {
        self.respond(operation, path, body).await.map(|response| json(&response))
    }

    /// Serves a GET.
    ///
    /// # Errors
    /// The engine's.
    pub async fn read(&mut self, path: &str) -> Result<Value, EngineError> {
        self.call(Operation::Read, path, &Value::Null).await
    }

    /// Serves a POST.
    ///
    /// # Errors
    /// The engine's.
    pub async fn write(&mut self, path: &str, body: &Value) -> Result<Value, EngineError> {
        self.call(Operation::Write, path, body).await
    }

    /// Serves a request and returns the whole response. It runs the action of [`Context::issue`], but
    /// leaves that of [`NewLease::after`] to the test.
    ///
    /// # Errors
    /// The engine's.
    pub async fn respond(
        &mut self,
        operation: Operation,
        path: &str,
        body: &Value,
    ) -> Result<Response, EngineError> {
        let path = self.mount.engine.fold_case(path).unwrap_or_else(|| path.to_owned());
        let mut request = self.mount.request(operation, &path, b"", &[]);
        if operation.reads() {
            let text = |value: &Value| value.as_str().map_or_else(|| value.to_string(), Into::into);
            let fields = body.as_object().into_iter().flatten();
            request.query = fields.map(|(name, value)| (name.clone(), text(value))).collect();
        } else if !body.is_null() {
            request.body = body.to_string().into();
        }
        self.serve(request).await
    }

    /// Serves a request whose response is [`Raw`]. `body` may be JSON or binary.
    ///
    /// # Errors
    /// The engine's, or `Internal` if the response is not raw.
    pub async fn raw(
        &mut self,
        operation: Operation,
        path: &str,
        body: &[u8],
    ) -> Result<Raw, EngineError> {
        let mut request = self.mount.request(operation, path, body, &[]);
        if !matches!(body.first(), None | Some(b'{')) {
            request.body = Raw::request_body(body);
        }
        let response = self.serve(request).await?;
        Raw::of(&response).ok_or_else(|| EngineError::internal("the response is not raw"))
    }

    /// Calls the token renewal hook with the private data of the last login.
    ///
    /// # Errors
    /// The engine's, or `Internal` if it has no such hook.
    pub async fn renew_login(&mut self, login: &Login) -> Result<Renewal, EngineError> {
        let login =
            IssuedLogin { metadata: login.metadata.clone(), private: self.login.private.clone() };
        let (mut request, mut tx) = (self.internal("login"), self.begin());
        request.caller = self.mount.caller.clone();
        let cx = Context::new(&request, &self.services, &mut tx).with_client(&self.client);
        let missing = || EngineError::internal("the engine has no renewal hook");
        let outcome = self.mount.engine.renew_login(cx, &login).ok_or_else(missing)?.await;
        Ok(self.commit(tx, outcome)?.0)
    }

    /// Builds a lease that expires after `ttl`, to pass to [`Self::renew`] or [`Self::revoke`].
    pub fn lease(&self, path: &str, private: Bytes, ttl: Duration) -> Lease {
        let (now_ms, mount) = (self.mount.now_ms, Arc::new(self.mount.view.clone()));
        let expires_ms = now_ms + millis(ttl);
        Lease { path: path.to_owned(), private, issued_ms: now_ms, expires_ms, now_ms, mount }
    }

    /// Calls the renewal hook.
    ///
    /// # Errors
    /// The engine's.
    pub async fn renew(&mut self, lease: &Lease) -> Result<(), EngineError> {
        let (request, mut tx) = (self.internal(&lease.path), self.begin());
        let cx = Context::new(&request, &self.services, &mut tx);
        let outcome = self.mount.engine.renew_lease(cx, lease).await;
        self.commit(tx, outcome).map(drop)
    }

    /// Calls the revocation hook.
    ///
    /// # Errors
    /// The engine's.
    pub async fn revoke(&mut self, lease: &Lease) -> Result<(), EngineError> {
        let (request, mut tx) = (self.internal(&lease.path), self.begin());
        let cx = Context::new(&request, &self.services, &mut tx);
        let outcome = self.mount.engine.revoke_lease(cx, lease).await;
        self.commit(tx, outcome).map(drop)
    }

    /// The request fields that lack a doc comment, as `pattern: field`. Tests expect none.
    pub fn undocumented_fields(&self) -> Vec<String> {
        let routes = self.mount.engine.routes(&self.mount.view.options).iter();
        let undocumented = routes.flat_map(|route| {
            let fields = route.bodies.iter().flat_map(crate::BodyFields::undocumented);
            fields.map(|field| format!("{}: {field}", route.pattern))
        });
        undocumented.collect()
    }

    async fn serve(&mut self, mut request: Request) -> Result<Response, EngineError> {
        request.unique = self.services.ports.random();
        if self.lose_races {
            let mut lost = self.begin();
            let cx = Context::new(&request, &self.services, &mut lost).with_client(&self.client);
            drop(self.mount.engine.serve(cx).await);
        }
        let mut tx = self.begin();
        let cx = Context::new(&request, &self.services, &mut tx).with_client(&self.client);
        let outcome = self.mount.engine.serve(cx).await;
        let (login, issue) = (tx.login.clone(), tx.issue.take());
        let (mut response, effect) = self.commit(tx, outcome)?;
        response.data = self.run_jobs(effect).await?.or(response.data);
        if response.login.is_some() {
            self.login = login;
        }
        if let (Some(issue), Some(lease)) = (issue, &mut response.lease) {
            response.data = Some(self.finish_issue(lease, issue).await?);
        }
        Ok(response)
    }

    async fn finish_issue(
        &mut self,
        lease: &mut NewLease,
        issue: PendingIssue,
    ) -> Result<Bytes, EngineError> {
        self.intent = Some(lease.private.clone());
        if let Some(effect) = lease.effect.take() {
            effect.run.await?;
        }
        let issued = issue.await.map_err(|_| EngineError::internal("the action did not run"))?;
        self.commit(self.begin(), Ok(()))?;
        if let Some(private) = issued.private {
            lease.private = private;
        }
        if let Some(ttl_ms) = issued.ttl_ms.filter(|ms| lease.ttl_ms == 0 || *ms < lease.ttl_ms) {
            lease.ttl_ms = ttl_ms;
        }
        Ok(issued.data)
    }

    async fn run_jobs(&mut self, mut next: Option<String>) -> Result<Option<Bytes>, EngineError> {
        let mut reply = None;
        while let Some(job) = next {
            let (request, mut tx) = (self.internal(&job), self.begin());
            tx.jobs.remove(&job);
            let cx = Context::new(&request, &self.services, &mut tx);
            let outcome = self.mount.engine.run_job(cx).await;
            reply = tx.reply.take().or(reply);
            next = self.commit(tx, outcome)?.1;
        }
        Ok(reply)
    }

    fn internal(&self, path: &str) -> Request {
        Request::internal(path, self.mount.now_ms, Arc::new(self.mount.view.clone()))
    }

    fn begin(&self) -> Transaction {
        Transaction {
            revisions: self.revisions.clone(),
            rows: self.mount.rows.clone(),
            jobs: self.jobs.clone(),
            passwords: self.passwords.clone(),
            now_ms: self.mount.now_ms,
            effect: None,
            commit_on_error: false,
            identity: self.identity.clone(),
            is_tenant: self.is_tenant,
            feature_level: self.feature_level,
            login: LoginDetails::default(),
            issue: None,
            reply: None,
            managed_keys: self.managed_keys.clone(),
        }
    }

    fn commit<T>(
        &mut self,
        tx: Transaction,
        outcome: Result<T, EngineError>,
    ) -> Result<(T, Option<String>), EngineError> {
        if outcome.is_ok() || tx.commit_on_error {
            let crashes = self.crash_at_commit == Some(1);
            self.crash_at_commit = self.crash_at_commit.filter(|at| *at > 1).map(|at| at - 1);
            if crashes {
                self.services.cache = RowCache::default();
                return Err(EngineError::internal("simulated crash"));
            }
            (self.mount.rows, self.jobs) = (tx.rows, tx.jobs);
            for (path, value) in &self.mount.rows.rows {
                let known = self.revisions.entry(path.clone()).or_insert((value.clone(), 1));
                if known.0 != value {
                    *known = (value.clone(), known.1 + 1);
                }
            }
        }
        Ok((outcome?, tx.effect))
    }
}

/// The committed value and revision of each row.
type Revisions = BTreeMap<String, (Bytes, u64)>;

struct Transaction {
    revisions: Revisions,
    rows: MemoryStorage,
    jobs: BTreeMap<String, u64>,
    passwords: BTreeMap<String, String>,
    now_ms: u64,
    effect: Option<String>,
    commit_on_error: bool,
    identity: BTreeMap<String, String>,
    is_tenant: bool,
    feature_level: u32,
    login: LoginDetails,
    issue: Option<PendingIssue>,
    reply: Option<Bytes>,
    managed_keys: Vec<ManagedKey>,
}

impl Storage for Transaction {
    fn epoch(&self) -> u64 {
        self.rows.epoch()
    }

    fn get(&mut self, path: &str) -> Result<Option<Entry>, StorageError> {
        self.rows.get(path)
    }

    fn put(&mut self, path: &str, value: Bytes) -> Result<(), StorageError> {
        self.rows.put(path, value)
    }

    fn delete(&mut self, path: &str) -> Result<(), StorageError> {
        self.rows.delete(path)
    }

    fn list(
        &mut self,
        path: &str,
        after: Option<&str>,
        limit: usize,
    ) -> Result<ListPage, StorageError> {
        self.rows.list(path, after, limit)
    }
}

impl Host for Transaction {
    fn mount_key(&self) -> MountKey {
        MountKey::default()
    }

    fn revision(&mut self, path: &str) -> Result<u64, StorageError> {
        let committed = self.revisions.get(path);
        let unchanged = committed.filter(|(value, _)| self.rows.rows.get(path) == Some(value));
        Ok(unchanged.map_or(0, |(_, revision)| *revision))
    }

    fn password(&mut self, policy: &str) -> Result<Zeroizing<String>, EngineError> {
        let password = self.passwords.get(policy).cloned().map(Zeroizing::new);
        password.ok_or_else(|| EngineError::invalid("the password policy does not exist"))
    }

    fn plan(&mut self, job: &str, plan: Plan) -> Result<(), EngineError> {
        match plan {
            Plan::Effect => {
                self.effect = Some(job.to_owned());
                self.jobs.insert(job.to_owned(), self.now_ms)
            }
            Plan::After(delay) => self.jobs.insert(job.to_owned(), self.now_ms + millis(delay)),
            Plan::Cancel => self.jobs.remove(job),
        };
        Ok(())
    }

    fn commit_on_error(&mut self) {
        self.commit_on_error = true;
    }

    fn identity_value(&mut self, _: &str, selector: &str) -> Result<Option<String>, EngineError> {
        Ok(self.identity.get(selector).cloned())
    }

    fn identity_token<'a>(
        &'a mut self,
        audience: &'a str,
        ttl: Duration,
    ) -> BoxFuture<'a, Result<Zeroizing<String>, EngineError>> {
        ready(Ok(format!("identity-token:{audience}:{}", ttl.as_secs()).into())).boxed()
    }

    fn bind_managed_key<'a>(
        &'a mut self,
        selector: Selector<'a>,
    ) -> BoxFuture<'a, Result<ManagedKey, EngineError>> {
        let key = self.managed_keys.iter().find(|key| {
            [Selector::Name(&key.binding().name), Selector::Id(&key.binding().id)]
                .contains(&selector)
        });
        ready(key.cloned().ok_or_else(|| EngineError::invalid("no such managed key"))).boxed()
    }

    fn managed_key(&mut self, binding: &Binding) -> Result<ManagedKey, EngineError> {
        let key = self.managed_keys.iter().find(|key| key.binding() == binding);
        key.cloned().ok_or_else(|| EngineError::invalid("no such managed key"))
    }

    fn is_root_namespace(&self) -> bool {
        !self.is_tenant
    }

    fn require_feature_level(&self, level: u32, feature: &str) -> Result<(), EngineError> {
        if self.feature_level >= level {
            return Ok(());
        }
        Err(EngineError::invalid(format!("{feature} needs feature level {level}")))
    }

    fn login_details(&mut self) -> Option<&mut LoginDetails> {
        Some(&mut self.login)
    }

    fn set_reply(&mut self, data: Bytes) {
        self.reply = Some(data);
    }

    fn expect_issue(&mut self, pending: PendingIssue) {
        self.issue = Some(pending);
    }
}

/// A clock that the test sets, seeded randomness, and real timers and tasks on threads.
struct TestPorts {
    now_ms: AtomicU64,
    draws: AtomicU64,
}

impl Clock for TestPorts {
    fn wall_ms(&self) -> u64 {
        self.now_ms.load(Relaxed)
    }

    fn monotonic(&self) -> Duration {
        Duration::from_millis(self.wall_ms())
    }

    fn sleep(&self, duration: Duration) -> BoxFuture<'static, ()> {
        let (wake, woken) = oneshot::channel::<()>();
        on_thread(move || {
            std::thread::sleep(duration);
            drop(wake);
        });
        woken.map(drop).boxed()
    }
}

impl Rng for TestPorts {
    fn fill(&self, out: &mut [u8]) {
        out.fill_with(|| hash(&self.draws.fetch_add(1, Relaxed)).to_le_bytes()[0]);
    }
}

impl Spawn for TestPorts {
    fn spawn(&self, _: &'static str, task: BoxFuture<'static, ()>) {
        on_thread(move || block_on(task));
    }
}

/// Runs a future that needs no tokio runtime to completion on this thread.
pub fn block_on<F: Future>(future: F) -> F::Output {
    struct Unpark(std::thread::Thread);
    impl std::task::Wake for Unpark {
        fn wake(self: Arc<Self>) {
            self.0.unpark();
        }
    }
    let waker = Arc::new(Unpark(std::thread::current())).into();
    let mut future = std::pin::pin!(future);
    loop {
        match future.as_mut().poll(&mut std::task::Context::from_waker(&waker)) {
            std::task::Poll::Ready(output) => return output,
            std::task::Poll::Pending => std::thread::park(),
        }
    }
}

fn on_thread(work: impl FnOnce() + Send + 'static) {
    std::thread::Builder::new().spawn(work).expect("a thread starts");
}

fn hash(value: &impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
