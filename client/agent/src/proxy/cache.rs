//! Caches responses that carry a renewable token or lease, and renews them.
//!
//! **A response is served only to an identical request with the same token.** An entry ends when
//! its replacement is due, when the entry of its token ends, or when a revocation passes through.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, Weak};

use aws_lc_rs::digest::{Context, SHA256};
use bytes::Bytes;
use conclave_sdk::{Client, Error, LogicalResponse, Token};
use http::{HeaderValue, Response, StatusCode};
use serde_json::Value;
use tokio::sync::{Mutex as AsyncMutex, OwnedMutexGuard};
use tokio::time::Instant;

use super::{NAMESPACE, header, text, token};
use crate::listener::Request;
use crate::metrics;
use crate::time::Task;

#[derive(Clone, Default)]
pub(super) struct Cache(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    entries: BTreeMap<Key, Entry>,
    /// Requests in progress. Identical ones wait, so that they share one lease.
    flights: BTreeMap<Key, Weak<AsyncMutex<()>>>,
}

type Key = Vec<u8>;

/// A string that does not apply is empty.
struct Entry {
    response: Response<Bytes>,
    stored: Instant,
    namespace: String,
    path: String,
    request_token: String,
    token: String,
    accessor: String,
    lease_id: String,
    _renewal: Task,
}

pub(super) enum Lookup<'a> {
    Hit(Response<Bytes>),
    Miss(Vacancy<'a>),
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
    Key(&'a [u8]),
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
    pub(super) async fn lookup(&self, request: &Request) -> Lookup<'_> {
        let key = key(request);
        let flight = self.flight(&key);
        let guard = flight.clone().try_lock_owned().ok();
        if guard.is_none() {
            drop(flight.lock().await);
        }
        let state = self.lock();
        let Some(entry) = state.entries.get(&key) else {
            return Lookup::Miss(Vacancy {
                cache: self,
                key,
                requested_at: Instant::now(),
                _flight: guard,
            });
        };
        metrics::CACHE_HITS.increment();
        let mut response = entry.response.clone();
        response.headers_mut().insert("x-cache", HeaderValue::from_static("HIT"));
        response.headers_mut().insert("age", entry.stored.elapsed().as_secs().into());
        Lookup::Hit(response)
    }

    /// Removes the selected entries, and everything that was obtained with their tokens.
    pub(super) fn evict(&self, selector: Selector) {
        let entries = &mut self.lock().entries;
        let mut removed: Vec<_> =
            entries.extract_if(.., |key, it| selector.selects(key, it)).collect();
        while let Some((_, parent)) = removed.pop() {
            if !parent.token.is_empty() {
                removed.extend(entries.extract_if(.., |_, it| it.request_token == parent.token));
            }
        }
    }

    fn flight(&self, key: &Key) -> Arc<AsyncMutex<()>> {
        let flights = &mut self.lock().flights;
        flights.retain(|_, flight| flight.strong_count() > 0);
        let flight = flights.get(key).and_then(Weak::upgrade).unwrap_or_default();
        flights.insert(key.clone(), Arc::downgrade(&flight));
        flight
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().expect("no panic while the lock is held")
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
        let entries = &mut self.cache.lock().entries;
        let is_managed = is_own
            || (is_token && path.contains("/login"))
            || entries.values().any(|entry| entry.token == request_token);
        if !is_managed || entries.len() >= ENTRIES_MAX || entries.contains_key(&self.key) {
            return;
        }
        let namespace = header(request, NAMESPACE).trim_matches('/');
        let holder = Token::new(if is_token { text(&auth["client_token"]) } else { request_token });
        let client = client.with_namespace(namespace).and_then(|it| it.with_token(&holder));
        let Ok(client) = client else { return };
        let lease = (!is_token).then(|| lease(&body, self.requested_at));
        let (cache, key) = (self.cache.clone(), self.key.clone());
        let entry = Entry {
            response: response.clone(),
            stored: self.requested_at,
            namespace: namespace.to_owned(),
            path: path.to_owned(),
            request_token: request_token.to_owned(),
            token: text(&auth["client_token"]).to_owned(),
            accessor: text(&auth["accessor"]).to_owned(),
            lease_id: text(&body["lease_id"]).to_owned(),
            _renewal: Task::spawn(async move {
                let _ = renew(&client, lease).await;
                cache.evict(Selector::Key(&key));
            }),
        };
        entries.insert(self.key, entry);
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

    fn selects(self, key: &[u8], entry: &Entry) -> bool {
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

/// Renews the lease, or else the client's token, until a replacement is due.
async fn renew(client: &Client, lease: Option<LogicalResponse>) -> Result<(), Error> {
    let mut keeper = match lease {
        Some(lease) => client.keep(&lease)?,
        None => client.keep_token().await?,
    };
    keeper.replacement_due().await;
    Ok(())
}

fn lease(body: &Value, requested_at: Instant) -> LogicalResponse {
    LogicalResponse {
        lease_id: text(&body["lease_id"]).to_owned(),
        lease_duration_s: body["lease_duration"].as_u64().unwrap_or(0),
        renewable: true,
        asked: requested_at.into_std(),
        data: Bytes::new(),
        warnings: Vec::new(),
        request_id: String::new(),
        revision: 0,
        auth: None,
        wrap_info: None,
        goes_on: false,
        bare: false,
    }
}

/// Covers every header that may carry a credential, but not those that differ in each request.
fn key(request: &Request) -> Key {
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
    hash.finish().as_ref().to_vec()
}

const UNKEYED_HEADERS: [&str; 8] = [
    "idempotency-key",
    "traceparent",
    "tracestate",
    "user-agent",
    "x-conclave-revision",
    "x-correlation-id",
    "x-request-id",
    "x-vault-index",
];

const ENTRIES_MAX: usize = 100_000;
