//! Keys that are fetched from a URL, and this node's copy of them.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use conclave_jose::{Token, VerifyingKey};
use conclave_mount::{Network, Reservation};
use conclave_ports::Clock;
use serde::Deserialize;
use serde_json::Value;

use crate::fetch::Client;

/// A JWKS URL, or an issuer whose discovery document names one.
///
/// Anyone can cause a fetch by sending a token with an unknown key. So one fetch runs at a time, at
/// most one starts per [`FETCH_INTERVAL_MIN`], and waiting requests share its result.
pub(crate) struct KeySource {
    url: String,
    ca_pem: String,
    is_issuer: bool,
    state: Mutex<State>,
    fetching: futures::lock::Mutex<()>,
}

/// What one fetch returned.
pub(crate) struct KeySet {
    pub(crate) keys: Vec<VerifyingKey>,
    /// Empty for a JWKS URL.
    pub(crate) discovery: Discovery,
    /// Monotonic, like the other times here.
    fetched_at: Duration,
    _memory: Box<dyn Reservation>,
}

/// The provider metadata of OpenID Connect Discovery, section 3.
#[derive(Default, Deserialize)]
pub(crate) struct Discovery {
    pub(crate) issuer: String,
    jwks_uri: String,
    pub(crate) authorization_endpoint: Option<String>,
    pub(crate) token_endpoint: Option<String>,
    pub(crate) userinfo_endpoint: Option<String>,
}

/// The network and the clock.
#[derive(Clone, Copy)]
pub(crate) struct Io<'a> {
    pub(crate) network: &'a dyn Network,
    pub(crate) clock: &'a dyn Clock,
}

#[derive(Default)]
struct State {
    set: Option<Arc<KeySet>>,
    /// Why the last fetch failed.
    error: Option<String>,
    /// Fetches are numbered from 1. One that is cancelled starts and never finishes.
    started: u64,
    finished: u64,
    started_at: Option<Duration>,
}

impl KeySource {
    pub(crate) fn jwks(url: &str, ca_pem: &str) -> Self {
        let (state, fetching) = Default::default();
        Self { url: url.to_owned(), ca_pem: ca_pem.to_owned(), is_issuer: false, state, fetching }
    }

    pub(crate) fn issuer(url: &str, ca_pem: &str) -> Self {
        Self { is_issuer: true, ..Self::jwks(url, ca_pem) }
    }

    /// Checks a new configuration by fetching the configured URL.
    pub(crate) async fn check(&self, network: &dyn Network) -> Result<(), String> {
        let client = self.client(network);
        if self.is_issuer {
            let result = self.discover(client).await.map(drop);
            return result.map_err(|cause| format!("error checking oidc discovery URL: {cause}"));
        }
        let result = fetch_keys(client, &self.url).await.map(drop);
        result.map_err(|cause| format!("error checking jwks URL: {cause}"))
    }

    pub(crate) fn client<'a>(&'a self, network: &'a dyn Network) -> Client<'a> {
        Client { network, ca_pem: &self.ca_pem }
    }

    /// The cached keys, unless they are due for a refresh.
    pub(crate) fn fresh(&self, clock: &dyn Clock) -> Option<Arc<KeySet>> {
        self.younger_than(REFRESH_AGE, clock)
    }

    /// The current keys. While the provider is slow or down, one request at a time tries to refresh
    /// them and the others use the old ones.
    pub(crate) async fn current(&self, io: Io<'_>) -> Result<Arc<KeySet>, String> {
        let next = self.state().finished + 1;
        if let Some(set) = self.fresh(io.clock) {
            return Ok(set);
        }
        let Some(old) = self.younger_than(STALE_AGE_MAX, io.clock) else {
            return self.fetch(io, next).await;
        };
        if self.since_last_fetch(io.clock) < RETRY_INTERVAL {
            return Ok(old);
        }
        Ok(self.fetch(io, next).await.unwrap_or(old))
    }

    /// The token's claims, or `None` if none of the source's keys signed it.
    pub(crate) async fn verify(
        &self,
        io: Io<'_>,
        token: &Token<'_>,
    ) -> Result<Option<Value>, String> {
        let next = self.state().started + 1;
        let set = self.current(io).await?;
        if let Some(claims) = token.verify(&set.keys) {
            return Ok(Some(claims));
        }
        // A new key id suggests a rollover, which is worth waiting for. Anything else fails at once.
        if !token.names_other_key(&set.keys) && self.since_last_fetch(io.clock) < FETCH_INTERVAL_MIN
        {
            return Ok(None);
        }
        Ok(token.verify(&self.fetch(io, next).await?.keys))
    }

    /// The result of the fetch with this number or a later one.
    async fn fetch(&self, io: Io<'_>, number: u64) -> Result<Arc<KeySet>, String> {
        let _fetching = self.fetching.lock().await;
        if self.state().finished < number {
            let wait = FETCH_INTERVAL_MIN.saturating_sub(self.since_last_fetch(io.clock));
            if !wait.is_zero() {
                io.clock.sleep(wait).await;
            }
            self.state().start(io.clock.monotonic());
            let result = self.download(io).await;
            self.state().finish(result);
        }
        let state = self.state();
        let set = state.set.clone().filter(|_| state.error.is_none());
        set.ok_or_else(|| format!("fetching keys: {}", state.error.as_deref().unwrap_or_default()))
    }

    async fn download(&self, io: Io<'_>) -> Result<KeySet, String> {
        let client = self.client(io.network);
        let discovery =
            if self.is_issuer { self.discover(client).await? } else { Discovery::default() };
        let url = if self.is_issuer { &discovery.jwks_uri } else { &self.url };
        let keys = fetch_keys(client, url).await?;
        let bytes =
            keys.iter().map(VerifyingKey::memory_bytes).sum::<usize>() + discovery.memory_bytes();
        let memory = io.network.reserve_bytes(bytes).map_err(|error| error.message)?;
        Ok(KeySet { keys, discovery, fetched_at: io.clock.monotonic(), _memory: memory })
    }

    async fn discover(&self, client: Client<'_>) -> Result<Discovery, String> {
        let issuer = self.url.trim_end_matches('/');
        if issuer.ends_with(WELL_KNOWN) {
            return Err(format!("remove {WELL_KNOWN} from its end"));
        }
        let document = client.get(&format!("{issuer}{WELL_KNOWN}")).await?;
        let discovery = Discovery::deserialize(document)
            .map_err(|_| "the discovery document lacks 'issuer' or 'jwks_uri'")?;
        if discovery.issuer.trim_end_matches('/') != issuer {
            return Err("the discovery document's 'issuer' differs from the configured URL".into());
        }
        Ok(discovery)
    }

    fn younger_than(&self, age: Duration, clock: &dyn Clock) -> Option<Arc<KeySet>> {
        let set = self.state().set.clone()?;
        (clock.monotonic().saturating_sub(set.fetched_at) < age).then_some(set)
    }

    fn since_last_fetch(&self, clock: &dyn Clock) -> Duration {
        self.state().started_at.map_or(Duration::MAX, |at| clock.monotonic().saturating_sub(at))
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Discovery {
    fn memory_bytes(&self) -> usize {
        let urls = [&self.authorization_endpoint, &self.token_endpoint, &self.userinfo_endpoint];
        urls.into_iter().flatten().chain([&self.issuer, &self.jwks_uri]).map(String::len).sum()
    }
}

impl State {
    fn start(&mut self, now: Duration) {
        self.started += 1;
        self.started_at = Some(now);
    }

    fn finish(&mut self, result: Result<KeySet, String>) {
        self.finished = self.started;
        self.error = result.map(|set| self.set = Some(Arc::new(set))).err();
    }
}

async fn fetch_keys(client: Client<'_>, url: &str) -> Result<Vec<VerifyingKey>, String> {
    let document = client.get(url).await?;
    if document["keys"].as_array().is_some_and(|keys| keys.len() > KEYS_MAX) {
        return Err(format!("the set has more than {KEYS_MAX} keys"));
    }
    VerifyingKey::from_jwks(&document)
        .ok_or_else(|| "the response is not a JSON Web Key Set".into())
}

const WELL_KNOWN: &str = "/.well-known/openid-configuration";
/// A key that the provider has removed stops working within this time.
const REFRESH_AGE: Duration = Duration::from_secs(300);
/// How long keys stay usable while the provider is unreachable.
const STALE_AGE_MAX: Duration = Duration::from_secs(24 * 3600);
/// Between two attempts to refresh keys that are still usable.
const RETRY_INTERVAL: Duration = Duration::from_secs(30);
const FETCH_INTERVAL_MIN: Duration = Duration::from_secs(1);
const KEYS_MAX: usize = 1000;
