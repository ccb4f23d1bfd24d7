//! Caches responses that carry a renewable token or lease, and renews them.
//!
//! **A response is served only to an identical request with the same token.** An entry ends when
//! its replacement is due, when the entry of its token ends, or when a revocation passes through.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, Weak};
use std::time::Duration;

use aws_lc_rs::digest::{Context, SHA256};
use bytes::Bytes;
use conclave_sdk::{Client, Error, Keeper, Token};
use futures::future::BoxFuture;
use futures::{FutureExt, StreamExt, stream};
use http::{HeaderName, HeaderValue, Response, StatusCode};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tokio::sync::{Mutex as AsyncMutex, OwnedMutexGuard, RwLock};
use tokio::time::Instant;

use super::{NAMESPACE, header, text, token};
use crate::listener::Request;
use crate::persist::{Section, Store};
use crate::time::{self, Task};
use crate::{lease, metrics};

#[derive(Clone)]
pub(super) struct Cache {
    state: Arc<Mutex<State>>,
    client: Client,
    store: Store,
    /// Locked while the entries of an earlier process are checked.
    restoring: Arc<RwLock<()>>,
}

#[derive(Default)]
struct State {
    /// Each with its renewal.
    entries: BTreeMap<Key, (Entry, Task)>,
    /// Requests in progress. Identical ones wait, so that they share one lease.
    flights: BTreeMap<Key, Weak<AsyncMutex<()>>>,
    /// The entries of an earlier process that are only in the store so far.
    unchecked: BTreeSet<Key>,
    restoration: Option<Task>,
}

pub(super) type Key = String;

/// A string that does not apply is empty.
#[derive(Serialize, Deserialize)]
struct Entry {
    response: Stored,
    namespace: String,
    path: String,
    request_token: String,
    token: String,
    accessor: String,
    lease_id: String,
    lease_duration_s: u64,
}

/// A response with status 200.
#[derive(Serialize, Deserialize)]
pub(super) struct Stored {
    headers: Vec<(String, String)>,
    pub(super) body: String,
    /// In Unix seconds.
    time_s: u64,
}

pub(super) enum Lookup<V> {
    Hit(Response<Bytes>),
    Miss(V),
}

pub(super) struct Vacancy<'a> {
    cache: &'a Cache,
    key: Key,
    requested_at: Instant,
    _flight: Option<OwnedMutexGuard<()>>,
}

#[derive(Clone, Copy)]
pub(super) enum Selector<'a> {
    All,
    Key(&'a str),
    Path {
        namespace: &'a str,
        prefix: &'a str,
    },
    Token(&'a str),
    Accessor(&'a str),
    /// A lease ID or a prefix.
    Leases(&'a str),
}

impl Cache {
    /// Starts with the entries in `store` that are still valid. Lookups wait for the first check,
    /// which is repeated while the cluster cannot answer it.
    pub(super) fn restore(client: &Client, store: Store) -> Self {
        let unchecked = store.keys(Section::Responses).into_iter().collect();
        let state = Arc::new(Mutex::new(State { unchecked, ..State::default() }));
        let cache = Self { state, client: client.clone(), store, restoring: Arc::default() };
        let (guard, restored) = (cache.restoring.clone().try_write_owned(), cache.clone());
        cache.lock().restoration = Some(Task::spawn(async move {
            time::within(RESTORE_TIME_MAX, restored.resume_all()).await;
            drop(guard);
            while !restored.lock().unchecked.is_empty() {
                time::sleep(RESTORE_PAUSE).await;
                restored.resume_all().await;
            }
        }));
        cache
    }

    fn resume_all(&self) -> BoxFuture<'static, ()> {
        let (cache, keys) = (self.clone(), stream::iter(self.lock().unchecked.clone()));
        keys.for_each_concurrent(RESTORES_MAX, move |key| cache.clone().resume(key)).boxed()
    }

    /// Restores an unchecked entry, or drops it if the cluster rejects its token or lease.
    async fn resume(self, key: Key) {
        let mut valid = None;
        if let Some(entry) = self.store.get::<Entry>(Section::Responses, &key) {
            match entry.resume(&self.client).await {
                Ok(keeper) => valid = Some((entry, keeper)),
                Err(error) if lease::is_refusal(&error) => {}
                Err(_) => return,
            }
        }
        let mut state = self.lock();
        match (state.unchecked.remove(&key), valid) {
            (false, _) => {}
            (true, None) => self.store.remove(Section::Responses, &key),
            (true, Some((entry, keeper))) => {
                self.insert(&mut state, key, entry, async { Ok(keeper) })
            }
        }
    }

    pub(super) async fn lookup(&self, request: &Request) -> Lookup<Vacancy<'_>> {
        drop(self.restoring.read().await);
        let key = key(request);
        if self.lock().unchecked.contains(&key) {
            self.clone().resume(key.clone()).boxed().await;
        }
        let flight = self.flight(&key);
        let guard = flight.clone().try_lock_owned().ok();
        if guard.is_none() {
            drop(flight.lock().await);
        }
        let state = self.lock();
        match state.entries.get(&key) {
            Some((entry, _)) => Lookup::Hit(entry.response.serve()),
            None => Lookup::Miss(Vacancy {
                cache: self,
                key,
                requested_at: Instant::now(),
                _flight: guard,
            }),
        }
    }

    /// Removes the selected entries, and everything that was obtained with their tokens.
    pub(super) fn evict(&self, selector: Selector) {
        let State { entries, unchecked, .. } = &mut *self.lock();
        let stored = |key: &Key| self.store.get::<Entry>(Section::Responses, key);
        unchecked
            .extract_if(.., |key| stored(key).is_some_and(|it| selector.selects(key, &it)))
            .for_each(|key| self.store.remove(Section::Responses, &key));
        let mut removed: Vec<_> =
            entries.extract_if(.., |key, (it, _)| selector.selects(key, it)).collect();
        while let Some((key, (parent, _))) = removed.pop() {
            self.store.remove(Section::Responses, &key);
            if !parent.token.is_empty() {
                removed
                    .extend(entries.extract_if(.., |_, (it, _)| it.request_token == parent.token));
            }
        }
    }

    /// Keeps an entry until its replacement is due.
    fn insert(
        &self,
        state: &mut State,
        key: Key,
        entry: Entry,
        keeper: impl Future<Output = Result<Keeper, Error>> + Send + 'static,
    ) {
        let (cache, own_key) = (self.clone(), key.clone());
        let renewal = Task::spawn(async move {
            if let Ok(mut keeper) = keeper.await {
                keeper.replacement_due().await;
            }
            cache.evict(Selector::Key(&own_key));
        });
        self.store.put(Section::Responses, &key, &entry);
        state.unchecked.remove(&key);
        state.entries.insert(key, (entry, renewal));
    }

    fn flight(&self, key: &str) -> Arc<AsyncMutex<()>> {
        let flights = &mut self.lock().flights;
        flights.retain(|_, flight| flight.strong_count() > 0);
        let flight = flights.get(key).and_then(Weak::upgrade).unwrap_or_default();
        flights.insert(key.to_owned(), Arc::downgrade(&flight));
        flight
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("no panic while the lock is held")
    }
}

impl Vacancy<'_> {
    /// Stores a response if the agent can keep it valid, which requires it to renew the request's
    /// token too. `is_own` says that this is the auto-auth token.
    pub(super) fn fill(
        self,
        client: &Client,
        request: &Request,
        response: &Response<Bytes>,
        is_own: bool,
    ) {
        let Ok(body) = serde_json::from_slice::<Value>(response.body()) else { return };
        let (auth, path, request_token) = (&body["auth"], request.uri().path(), token(request));
        let is_token = auth["renewable"] == true && auth["num_uses"].as_u64().unwrap_or(0) == 0;
        let is_lease = body["renewable"] == true && !text(&body["lease_id"]).is_empty();
        // Renewals, unwrapping and logins with a one-time code must reach the cluster every time.
        let is_repeatable = !request.headers().contains_key("x-vault-mfa")
            && !["/sys/", "/token/renew", "/oidc/callback"].iter().any(|it| path.contains(it));
        if response.status() != StatusCode::OK || !(is_token || is_lease) || !is_repeatable {
            return;
        }
        let mut state = self.cache.lock();
        let is_managed = is_own
            || (is_token && path.contains("/login"))
            || state.entries.values().any(|(entry, _)| entry.token == request_token);
        if !is_managed
            || state.entries.len() >= ENTRIES_MAX
            || state.entries.contains_key(&self.key)
        {
            return;
        }
        let entry = Entry {
            response: Stored::new(response),
            namespace: header(request, NAMESPACE).trim_matches('/').to_owned(),
            path: path.to_owned(),
            request_token: request_token.to_owned(),
            token: text(&auth["client_token"]).to_owned(),
            accessor: text(&auth["accessor"]).to_owned(),
            lease_id: text(&body["lease_id"]).to_owned(),
            lease_duration_s: body["lease_duration"].as_u64().unwrap_or(0),
        };
        let Ok(client) = entry.client(client) else { return };
        let lease = lease::response(&entry.lease_id, entry.lease_duration_s, self.requested_at);
        let keeper =
            async move { if is_token { client.keep_token().await } else { client.keep(&lease) } };
        self.cache.insert(&mut state, self.key, entry, keeper);
    }
}

impl Entry {
    /// A client that may renew the token or lease.
    fn client(&self, client: &Client) -> Result<Client, Error> {
        let token = if self.token.is_empty() { &self.request_token } else { &self.token };
        client.with_namespace(&self.namespace)?.with_token(&Token::new(token))
    }

    async fn resume(&self, client: &Client) -> Result<Keeper, Error> {
        let client = self.client(client)?;
        match self.token.is_empty() {
            true => lease::resume(&client, &self.lease_id, self.lease_duration_s).await,
            false => client.keep_token().await,
        }
    }
}

impl Stored {
    pub(super) fn new(response: &Response<Bytes>) -> Self {
        let headers = response.headers().iter();
        let headers =
            headers.filter_map(|(name, it)| Some((name.to_string(), it.to_str().ok()?.into())));
        let body = String::from_utf8_lossy(response.body()).into_owned();
        Self { headers: headers.collect(), body, time_s: time::unix().as_secs() }
    }

    pub(super) fn serve(&self) -> Response<Bytes> {
        metrics::CACHE_HITS.increment();
        let mut response = Response::new(Bytes::from(self.body.clone()));
        let headers = response.headers_mut();
        for (name, value) in &self.headers {
            if let (Ok(name), Ok(value)) = (name.parse::<HeaderName>(), value.parse()) {
                headers.append(name, value);
            }
        }
        headers.insert("x-cache", HeaderValue::from_static("HIT"));
        headers.insert("age", time::unix().as_secs().saturating_sub(self.time_s).into());
        response
    }
}

impl<'a> Selector<'a> {
    /// What a successful request has revoked.
    pub(super) fn revoked_by(request: &'a Request, body: &'a Value) -> Option<Self> {
        let (base, rest) = request.uri().path().split_once("/revoke")?;
        let (variant, in_path) = rest.split_once('/').unwrap_or((rest, ""));
        let argument =
            |name: &str| body[name].as_str().or(Some(in_path)).filter(|it| !it.is_empty());
        Some(match (base.rsplit('/').next()?, variant) {
            ("token", "-self") => Self::Token(token(request)),
            ("token", "-accessor") => Self::Accessor(argument("accessor")?),
            ("token", _) => Self::Token(argument("token")?),
            ("sys" | "leases", _) => Self::Leases(argument("lease_id")?),
            _ => return None,
        })
    }

    fn selects(self, key: &str, entry: &Entry) -> bool {
        match self {
            Self::All => true,
            Self::Key(selected) => key == selected,
            Self::Path { namespace, prefix } => {
                entry.namespace == namespace.trim_matches('/')
                    && entry.path[1..].starts_with(prefix.trim_start_matches('/'))
            }
            Self::Token(token) => entry.token == token || entry.request_token == token,
            Self::Accessor(accessor) => entry.accessor == accessor,
            Self::Leases(prefix) => {
                let id = if entry.token.is_empty() { &entry.lease_id } else { &entry.path };
                id.trim_start_matches("/v1/").starts_with(prefix)
            }
        }
    }
}

/// Covers every header that may carry a credential, but not those that differ in each request.
pub(super) fn key(request: &Request) -> Key {
    let mut hash = Context::new(&SHA256);
    hash.update(format!("{} {}\n", request.method(), request.uri()).as_bytes());
    let mut headers: Vec<_> =
        request.headers().iter().map(|(name, it)| (name.as_str(), it)).collect();
    headers.retain(|(name, _)| !UNKEYED_HEADERS.contains(name));
    headers.sort_by_key(|(name, _)| *name);
    for (name, value) in headers {
        hash.update(&[name.as_bytes(), b":", value.as_bytes(), b"\n"].concat());
    }
    hash.update(b"\n");
    hash.update(request.body());
    hex::encode(hash.finish())
}

const UNKEYED_HEADERS: [&str; 10] = [
    "idempotency-key",
    "traceparent",
    "tracestate",
    "user-agent",
    "x-conclave-consistency",
    "x-conclave-last-write",
    "x-conclave-revision",
    "x-correlation-id",
    "x-request-id",
    "x-vault-index",
];

const ENTRIES_MAX: usize = 100_000;
const RESTORES_MAX: usize = 16;
const RESTORE_PAUSE: Duration = Duration::from_secs(5);
const RESTORE_TIME_MAX: Duration = Duration::from_secs(30);
