//! Caches KV secrets, and drops them when the cluster reports a change.
//!
//! **A response is served only to an identical request with the same token**, and only for the
//! refresh interval. The next request then goes to the cluster, which checks that token's policies again.
//! In between, [`TokenCheck`] notices if the token is revoked or expires.
//!
//! The auto-auth token watches each mount. It sees only the events of secrets that it may read, so
//! no others are cached.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use bytes::Bytes;
use conclave_sdk::{Auth, Backoff, Client, Error, TokenSource};
use http::{Method, Response, StatusCode};
use serde_json::Value;
use tokio::sync::watch;
use tokio::time::Instant;
use tracing::warn;

use super::cache::{self, Key, Lookup, Stored};
use super::token_check::{TokenCheck, Verdict};
use super::{NAMESPACE, header, text, token};
use crate::block::Block;
use crate::dependency::login_after;
use crate::lease;
use crate::listener::Request;
use crate::path::Target;
use crate::time::{self, Task};

#[derive(Clone, Copy)]
pub(super) struct Settings {
    interval: Duration,
    /// Whether entries are served while the cluster is unavailable.
    is_optimistic: bool,
}

#[derive(Clone)]
pub(super) struct StaticCache {
    settings: Settings,
    tokens: TokenSource,
    token_check: Arc<TokenCheck>,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    /// `None` for a mount that is not KV.
    mounts: BTreeMap<Scope, Option<Watch>>,
    entries: BTreeMap<Key, Entry>,
    /// Rises with each eviction. A response that was in flight then may be out of date.
    generation: u64,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Scope {
    namespace: String,
    /// With a final slash.
    mount: String,
}

struct Watch {
    /// What precedes a secret's name after the mount.
    infix: &'static str,
    status: watch::Receiver<Status>,
    /// Whether the last request found the watch down. Requests then stop waiting for it to start,
    /// because a replica that is cut off serves reads, but no watch.
    was_down: bool,
    _task: Task,
}

#[derive(Clone, Copy, PartialEq)]
enum Status {
    Starting,
    Live,
    Unavailable,
    Refused,
}

struct Entry {
    response: Stored,
    scope: Scope,
    path: String,
    expiry: Instant,
}

pub(super) struct Vacancy<'a> {
    cache: &'a StaticCache,
    auth: Auth,
    scope: Scope,
    path: String,
    generation: u64,
}

impl Settings {
    pub(super) fn parse(cache: &mut Block) -> Result<Option<Self>, crate::Error> {
        if !cache.flag("cache_static_secrets", false)? {
            return Ok(None);
        }
        let interval = cache.duration("static_secret_token_capability_refresh_interval")?;
        let behaviors = [("optimistic", true), ("pessimistic", false)];
        let behavior =
            cache.choice("static_secret_token_capability_refresh_behavior", &behaviors)?;
        Ok(Some(Self {
            interval: interval.unwrap_or(Duration::from_secs(300)),
            is_optimistic: behavior.unwrap_or(true),
        }))
    }
}

impl StaticCache {
    pub(super) fn new(settings: Settings, client: &Client, tokens: TokenSource) -> Self {
        let token_check = Arc::new(TokenCheck::new(client.clone()));
        Self { settings, tokens, token_check, state: Arc::default() }
    }

    /// There is no vacancy for a request whose response cannot be cached.
    pub(super) async fn lookup(&self, request: &Request) -> Lookup<Option<Vacancy<'_>>> {
        let Some(path) = plain_read(request) else { return Lookup::Miss(None) };
        let key = cache::key(request);
        let verdict = match self.serve(&key) {
            None => return Lookup::Miss(self.vacancy(namespace(request), path).await),
            Some((_, Status::Live)) => {
                self.token_check.check(token(request), namespace(request)).await
            }
            Some(_) => self.token_check.last_verdict(token(request)),
        };
        let may_serve = match verdict {
            Verdict::Valid => true,
            Verdict::Unconfirmed => self.settings.is_optimistic,
            Verdict::Refused => false,
        };
        // The secret may have changed during the check.
        match self.serve(&key).filter(|_| may_serve) {
            Some((response, _)) => Lookup::Hit(response),
            None => {
                self.lock().entries.remove(&key);
                Lookup::Miss(None)
            }
        }
    }

    /// Lets a client read its own writes, whose events may arrive after the response.
    pub(super) fn observe(&self, request: &Request) {
        if request.method().is_safe() || request.method() == "LIST" {
            return;
        }
        let rooted = |namespace: &str, path: &str| {
            format!("/{}/", Target::from_url(&format!("{namespace}/{path}")).path)
        };
        let written = rooted(namespace(request), &request.uri().path()["/v1/".len()..]);
        // These routes change policies, mounts and tokens, or run transactions.
        let affects_all = written.contains("/token/revoke")
            || (written.contains("/sys/") && !written.contains("/renew"));
        let affects =
            |it: &Scope| affects_all || written.starts_with(&rooted(&it.namespace, &it.mount));
        let scopes = Vec::from_iter(
            self.lock().mounts.iter().filter(|it| it.1.is_some()).map(|it| it.0.clone()),
        );
        for scope in scopes.into_iter().filter(affects) {
            self.evict(|entry| entry.scope == scope);
        }
    }

    pub(super) fn clear(&self) {
        self.evict(|_| true);
    }

    /// The response, and the status of its mount's watch.
    fn serve(&self, key: &str) -> Option<(Response<Bytes>, Status)> {
        let mut state = self.lock();
        let entry = state.entries.get(key)?;
        let watch = state.mounts.get(&entry.scope).and_then(Option::as_ref);
        let status = watch.map_or(Status::Refused, |watch| *watch.status.borrow());
        let is_valid = match status {
            Status::Live => Instant::now() < entry.expiry,
            Status::Unavailable => self.settings.is_optimistic,
            _ => false,
        };
        if is_valid {
            return Some((entry.response.serve(), status));
        }
        state.entries.remove(key);
        None
    }

    async fn vacancy(&self, namespace: &str, path: String) -> Option<Vacancy<'_>> {
        let auth = self.tokens.auth().await.ok().filter(|auth| !auth.has_limited_uses)?;
        let serves = |it: &&Scope| it.namespace == namespace && path.starts_with(&it.mount);
        let known = self.lock().mounts.keys().find(serves).cloned();
        let scope = match known {
            Some(scope) => scope,
            None => self.discover(&auth, namespace, &path).await?,
        };
        let (mut status, was_down) =
            self.lock().mounts.get(&scope)?.as_ref().map(|it| (it.status.clone(), it.was_down))?;
        if !was_down {
            time::within(START_TIME_MAX, status.wait_for(|it| *it != Status::Starting)).await;
        }
        let status = *status.borrow();
        let mut state = self.lock();
        let watch = state.mounts.get_mut(&scope)?.as_mut()?;
        watch.was_down = matches!(status, Status::Starting | Status::Unavailable);
        let is_watched =
            status == Status::Live && path[scope.mount.len()..].starts_with(watch.infix);
        let generation = state.generation;
        is_watched.then_some(Vacancy { cache: self, auth, scope, path, generation })
    }

    /// Looks up a path's mount, and starts watching it if it is KV.
    async fn discover(&self, auth: &Auth, namespace: &str, path: &str) -> Option<Scope> {
        let mount = auth.client.with_namespace(namespace).ok()?.mount_of(path).await.ok()?;
        let (scope, mut state) =
            (Scope { namespace: namespace.into(), mount: mount.path }, self.lock());
        if !path.starts_with(&scope.mount) || state.mounts.len() >= MOUNTS_MAX {
            return None;
        }
        state.mounts.entry(scope.clone()).or_insert_with(|| {
            let infix = if mount.kv_version? == 2 { "data/" } else { "" };
            let (sender, status) = watch::channel(Status::Starting);
            Some(Watch {
                infix,
                status,
                was_down: false,
                _task: Task::spawn(self.clone().watch(scope.clone(), sender)),
            })
        });
        Some(scope)
    }

    /// Runs until the mount is disabled or moved.
    async fn watch(self, scope: Scope, status: watch::Sender<Status>) {
        let mut backoff = Backoff::new(RETRY_DELAY_MIN, RETRY_DELAY_MAX);
        loop {
            let auth = match self.tokens.auth().await {
                Ok(auth) => auth,
                Err(_) => login_after(&self.tokens, None).await,
            };
            let attempt = async {
                let error = self.follow(&auth.client, &scope, &status).await.err()?;
                let is_refused = lease::is_refusal(&error);
                let failed = if is_refused { Status::Refused } else { Status::Unavailable };
                if status.send_replace(failed) != failed {
                    warn!("cannot watch {} for the static secret cache: {error}", scope.mount);
                }
                self.tokens.check();
                time::sleep(if is_refused { REFUSED_DELAY } else { backoff.next_delay() }).await;
                Some(())
            };
            tokio::select! {
                outcome = attempt => if outcome.is_none() { break },
                _ = login_after(&self.tokens, Some(&auth)) => { status.send_replace(Status::Starting); }
            }
        }
        self.evict(|entry| entry.scope == scope);
        self.lock().mounts.remove(&scope);
    }

    async fn follow(
        &self,
        client: &Client,
        scope: &Scope,
        status: &watch::Sender<Status>,
    ) -> Result<(), Error> {
        let mut watch = client.with_namespace(&scope.namespace)?.watch(&scope.mount);
        let mut batch = watch.next().await?;
        // Covers the changes before the watch started.
        batch.resync = true;
        while batch.events.iter().all(|event| !event.event_type.starts_with("mount/")) {
            // A heartbeat must not discard the responses in flight.
            if batch.resync || !batch.events.is_empty() {
                let is_changed =
                    |entry: &Entry| batch.events.iter().any(|it| entry.is_of(&it.path));
                self.evict(|entry| entry.scope == *scope && (batch.resync || is_changed(entry)));
            }
            status.send_replace(Status::Live);
            batch = watch.next().await?;
        }
        Ok(())
    }

    fn evict(&self, selects: impl Fn(&Entry) -> bool) {
        let mut state = self.lock();
        state.entries.retain(|_, entry| !selects(entry));
        state.generation += 1;
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("no panic while the lock is held")
    }
}

impl Vacancy<'_> {
    pub(super) async fn fill(self, request: &Request, response: &Response<Bytes>) {
        let Ok(body) = serde_json::from_slice::<Value>(response.body()) else { return };
        // A version that expires has no event.
        let expires = !text(&body["data"]["metadata"]["deletion_time"]).is_empty();
        let is_plain = body["wrap_info"].is_null() && text(&body["lease_id"]).is_empty();
        if response.status() != StatusCode::OK || expires || !is_plain {
            return;
        }
        if self.cache.token_check.check(token(request), &self.scope.namespace).await
            != Verdict::Valid
        {
            return;
        }
        if token(request) != self.auth.token.expose() {
            let Ok(client) = self.auth.client.with_namespace(&self.scope.namespace) else { return };
            let Ok(_) = client.read(&self.path).await else { return };
        }
        let (mut state, now) = (self.cache.lock(), Instant::now());
        let has_room = |state: &State| {
            let bytes: usize = state.entries.values().map(|it| it.response.body.len()).sum();
            state.entries.len() < ENTRIES_MAX && bytes + response.body().len() <= BYTES_MAX
        };
        if !has_room(&state) {
            state.entries.retain(|_, entry| now < entry.expiry);
        }
        if state.generation == self.generation && has_room(&state) {
            let (scope, path, expiry) = (self.scope, self.path, now + self.cache.settings.interval);
            let entry = Entry { response: Stored::new(response), scope, path, expiry };
            state.entries.insert(cache::key(request), entry);
        }
    }
}

impl Entry {
    /// Events omit `data/`. Both forms match, because a mount's KV version can change.
    fn is_of(&self, event_path: &str) -> bool {
        let own = self.path.strip_prefix(&self.scope.mount);
        let changed = event_path.strip_prefix(&self.scope.mount);
        own == changed || own.and_then(|own| own.strip_prefix("data/")) == changed
    }
}

/// The path of a request that may be the unwrapped read of one KV secret.
fn plain_read(request: &Request) -> Option<String> {
    let Target { path, options } =
        Target::from_url(request.uri().path_and_query()?.as_str().strip_prefix("/v1/")?);
    let is_plain = request.method() == Method::GET
        && options.keys().all(|name| name == "version")
        && !request.uri().path().ends_with('/')
        && !request.headers().contains_key("x-vault-wrap-ttl")
        && !token(request).is_empty()
        && !["sys/", "auth/", "identity/", "cubbyhole/"].iter().any(|it| path.starts_with(it));
    is_plain.then_some(path)
}

fn namespace(request: &Request) -> &str {
    header(request, NAMESPACE).trim_matches('/')
}

/// Each watch is a connection.
const MOUNTS_MAX: usize = 128;
const ENTRIES_MAX: usize = 10_000;
const BYTES_MAX: usize = 64 << 20;
const START_TIME_MAX: Duration = Duration::from_secs(5);
const RETRY_DELAY_MIN: Duration = Duration::from_millis(500);
const RETRY_DELAY_MAX: Duration = Duration::from_secs(5);
const REFUSED_DELAY: Duration = Duration::from_secs(60);
