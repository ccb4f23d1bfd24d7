//! The client, its sessions, and the ways to send a request.

mod attempts;
mod read_level;

use std::fmt;
use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use conclave_proto::ErrorCode;
use conclave_proto::v1::session_client::SessionClient;
use conclave_proto::v1::{RequestTag, SessionCloseRequest, SessionOpenRequest};
use tonic::metadata::{Ascii, MetadataValue};
use tonic::{Request, Response, Status};

use crate::address::Address;
use crate::channel::Channel;
use crate::cluster::{Cluster, Route};
use crate::config::{Config, ReadLevel, ReadPreference, RetryLimits, Timeouts, Token};
use crate::consistency::LastWrite;
use crate::error::Error;
use crate::header::Header;
use crate::kv::Kv;
use crate::logical::Logical;
use crate::operator::Operator;
use crate::options::ConnectOptions;
use crate::retry::{CUT_OFF, Progress, Replay, SESSION_LIMIT, xorshift};
use crate::runtime;
use crate::session::{Next, Sessions, Ticket};

/// A client for one cluster. Clones share their connections, session and view of the leader.
///
/// ```no_run
/// # async fn example() -> Result<(), conclave_sdk::Error> {
/// use conclave_sdk::{Client, Config};
///
/// let config = Config::new(["https://10.0.0.1:8200", "https://10.0.0.2:8200"])
///     .with_ca_file("/etc/conclave/ca.pem")
///     .with_token(std::env::var("CONCLAVE_TOKEN").unwrap_or_default());
/// let client = Client::connect(config).await?;
///
/// let kv = client.kv("secret");
/// let written = kv.put("app/database", serde_json::json!({"password": "s3cr3t"}), None).await?;
/// let secret = kv.get("app/database", None).await?.expect("it was just written");
/// assert_eq!(secret.version, written.version);
/// # Ok(())
/// # }
/// ```
#[derive(Clone)]
pub struct Client {
    pub(crate) shared: Arc<Shared>,
}

pub(crate) struct Shared {
    pub(crate) cluster: Arc<Cluster>,
    /// The settings that the connections were opened with.
    settings: Arc<(Config, ConnectOptions)>,
    identity: Identity,
    pub(crate) timeouts: Timeouts,
    retry: RetryLimits,
    read_preference: ReadPreference,
    read_level: ReadLevel,
    pub(crate) last_write: LastWrite,
    /// Whether to use sessions once the client has a token.
    request_ids: bool,
    sessions: Option<Sessions>,
    seed: AtomicU64,
}

/// The metadata of every request.
#[derive(Clone)]
struct Identity {
    /// The header's name and value.
    token: Option<(&'static str, MetadataValue<Ascii>)>,
    namespace: String,
    namespace_header: Option<MetadataValue<Ascii>>,
    headers: Vec<Header>,
}

impl Client {
    /// Creates a client and, if `config.discover` is set, discovers the leader and members.
    /// Unreachable nodes are not an error: connections are opened on demand and reopened after a
    /// loss. Must be called inside a tokio runtime.
    pub async fn connect(config: Config) -> Result<Self, Error> {
        Self::connect_with(config, ConnectOptions::default()).await
    }

    /// Like [`Self::connect`], with a proxy or other transport settings.
    pub async fn connect_with(config: Config, mut options: ConnectOptions) -> Result<Self, Error> {
        let identity = Identity::new(config.token.as_ref(), &config.namespace, &config.headers)?;
        options.seen_epoch.get_or_insert_default();
        let cluster = Arc::new(Cluster::new(&config, options.clone())?);
        if config.discover {
            cluster.refresh().await;
            cluster.start_discovery();
        }
        cluster.start_measuring().await;
        let sessions = (config.request_ids && config.token.is_some()).then(Sessions::new);
        let shared = Shared {
            cluster,
            identity,
            timeouts: config.timeouts,
            retry: config.retry,
            read_preference: config.read_preference,
            read_level: options.read_level,
            last_write: options.last_write.get_or_insert_default().clone(),
            request_ids: config.request_ids,
            sessions,
            seed: AtomicU64::new(runtime::make_seed()),
            settings: Arc::new((Config { token: None, ..config }, options)),
        };
        Ok(Self { shared: Arc::new(shared) })
    }

    /// Returns a client with another token that shares this client's connections. It has its own
    /// session, because request IDs belong to a token.
    pub fn with_token(&self, token: &Token) -> Result<Self, Error> {
        let token = Some(token_header(token, &self.shared.identity.headers)?);
        Ok(self.derive(|shared| shared.identity.token = token))
    }

    /// Returns a client for another namespace that shares this client's connections and token.
    pub fn with_namespace(&self, namespace: &str) -> Result<Self, Error> {
        let Identity { token, headers, .. } = &self.shared.identity;
        let identity =
            Identity { token: token.clone(), ..Identity::new(None, namespace, headers)? };
        Ok(self.derive(|shared| shared.identity = identity))
    }

    pub(crate) fn without_token(&self) -> Self {
        self.derive(|shared| shared.identity.token = None)
    }

    pub(crate) fn with_attempts_max(&self, attempts: u32) -> Self {
        self.derive(|shared| shared.retry.attempts_max = shared.retry.attempts_max.min(attempts))
    }

    /// For a token with limited uses, because opening a session would spend one.
    pub(crate) fn without_request_ids(&self) -> Self {
        self.derive(|shared| shared.request_ids = false)
    }

    /// Returns a client whose default timeouts outlast the leader's wait for outside calls.
    pub(crate) fn for_hand_over(&self) -> Self {
        self.derive(|shared| {
            if shared.timeouts.attempt == Timeouts::default().attempt {
                shared.timeouts.attempt = HAND_OVER_TIMEOUT;
                if shared.timeouts.request == Timeouts::default().request {
                    shared.timeouts.request = HAND_OVER_TIMEOUT;
                }
            }
        })
    }

    /// Returns a client with day-long timeouts and no request IDs, for snapshots and log streams.
    pub(crate) fn long_running(&self) -> Self {
        self.derive(|shared| {
            shared.timeouts =
                Timeouts { attempt: LONG_TIMEOUT, request: LONG_TIMEOUT, ..shared.timeouts };
            shared.request_ids = false;
        })
    }

    /// Returns a client without a token that has connections of its own.
    pub(crate) async fn reconnect(&self, change: impl FnOnce(&mut Config)) -> Result<Self, Error> {
        let (mut config, options) = (*self.shared.settings).clone();
        config.namespace = self.namespace().to_owned();
        change(&mut config);
        Self::connect_with(config, options.with_read_level(self.read_level())).await
    }

    /// Returns a changed copy that shares the connections but not the session.
    fn derive(&self, change: impl FnOnce(&mut Shared)) -> Self {
        let mut shared = Shared {
            cluster: self.shared.cluster.clone(),
            settings: self.shared.settings.clone(),
            identity: self.shared.identity.clone(),
            last_write: self.shared.last_write.clone(),
            sessions: None,
            seed: AtomicU64::new(self.random()),
            ..*self.shared
        };
        change(&mut shared);
        shared.sessions =
            (shared.request_ids && shared.identity.token.is_some()).then(Sessions::new);
        Self { shared: Arc::new(shared) }
    }

    /// Returns a handle for the KV version 2 engine at `mount`.
    pub fn kv(&self, mount: impl Into<String>) -> Kv {
        Kv::new(self.clone(), mount.into())
    }

    /// Returns a handle for requests to any API path.
    pub fn logical(&self) -> Logical {
        Logical::new(self.clone())
    }

    /// Returns a handle for administering the cluster and its nodes.
    pub fn operator(&self) -> Operator {
        Operator::new(self.clone())
    }

    /// The configured and discovered node addresses.
    pub fn addresses(&self) -> Vec<Address> {
        self.shared.cluster.addresses().0
    }

    /// The leader's address, if known.
    pub fn leader(&self) -> Option<Address> {
        self.shared.cluster.addresses().1
    }

    /// Refreshes the leader and members immediately.
    pub async fn refresh(&self) {
        self.shared.cluster.refresh().await;
    }

    /// Closes this client's session, so the cluster can discard its stored responses before the
    /// session expires. A later write opens a new session.
    pub async fn close(&self) -> Result<(), Error> {
        let Some(session) = self.shared.sessions.as_ref().and_then(Sessions::take) else {
            return Ok(());
        };
        self.call(Route::Leader, Replay::Free, |channel| {
            let request = self.request(SessionCloseRequest { session: session.clone() });
            async move { SessionClient::new(channel).close(request).await }
        })
        .await?;
        Ok(())
    }

    /// The namespace of every request; empty for the root namespace.
    pub fn namespace(&self) -> &str {
        &self.shared.identity.namespace
    }

    pub(crate) fn headers(&self) -> &[Header] {
        &self.shared.identity.headers
    }

    /// Wraps a message in a gRPC request with the token, namespace, headers and timeout.
    pub(crate) fn request<M>(&self, message: M) -> Request<M> {
        self.request_at(self.read_level(), message)
    }

    /// Like [`Self::request`], with another read level.
    pub(crate) fn request_at<M>(&self, level: ReadLevel, message: M) -> Request<M> {
        let Shared { identity, timeouts, .. } = &*self.shared;
        let mut request = Request::new(message);
        request.set_timeout(timeouts.attempt);
        for header in &identity.headers {
            header.add_to(request.metadata_mut());
        }
        self.add_read_level(level, request.metadata_mut());
        if let Some((name, token)) = &identity.token {
            request.metadata_mut().insert(*name, token.clone());
        }
        if let Some(namespace) = &identity.namespace_header {
            request.metadata_mut().insert(NAMESPACE_METADATA, namespace.clone());
        }
        request
    }

    /// Sends a read that is safe to retry.
    pub(crate) async fn send_read<T, F, A>(&self, attempt: F) -> Result<T, Error>
    where
        F: Fn(Channel) -> A,
        A: Future<Output = Result<Response<T>, Status>>,
    {
        self.call(self.read_route(), Replay::Free, attempt).await
    }

    /// A read that may issue a credential. If it stalls or its outcome is unknown, it is repeated
    /// only if `is_repeatable`, which is not called otherwise.
    pub(crate) async fn send_read_once<T, F, A, R>(
        &self,
        attempt: F,
        is_repeatable: impl Fn() -> R,
    ) -> Result<T, Error>
    where
        F: Fn(Channel) -> A,
        A: Future<Output = Result<Response<T>, Status>>,
        R: Future<Output = bool>,
    {
        let route = self.read_route();
        let mut first = self.progress(&route, Replay::Once);
        let result = self
            .run_attempts_with(&route, &mut first, &attempt, &is_repeatable)
            .await
            .map_err(CallError::without_session);
        let code = result.as_ref().err().and_then(Error::code);
        let time_left = first.time_left(runtime::now());
        if !matches!(code, Some(ErrorCode::OutcomeUnknown | ErrorCode::Internal))
            || self.shared.retry.attempts_max <= 1
            || runtime::within(time_left, Box::pin(is_repeatable())).await != Some(true)
        {
            return result;
        }
        let mut again = self.progress(&route, Replay::Free).within(&first);
        self.run_attempts(&route, &mut again, &attempt).await.map_err(CallError::without_session)
    }

    /// Sends a write. It carries a request ID if the client uses them, the token may open a
    /// session, and the path supports them. Later reads see the `revision` of its response.
    pub(crate) async fn send_write<T, F, A>(
        &self,
        revision: fn(&T) -> u64,
        attempt: F,
    ) -> Result<T, Error>
    where
        F: Fn(Channel, Option<RequestTag>) -> A,
        A: Future<Output = Result<Response<T>, Status>>,
    {
        let (route, before) = (self.write_route(), self.shared.last_write.revision());
        let record = |response: &T| self.shared.last_write.record(before, revision(response));
        let mut progress = self.progress(&route, Replay::Tagged);
        while let Some(sessions) = &self.shared.sessions {
            let ticket = match self.ticket(sessions, &progress).await {
                // Falling back is safe: once an attempt may have run, no new session is opened.
                Err(error) if error.code() == Some(ErrorCode::PermissionDenied) => break,
                Err(error) if error.data() == Some(SESSION_LIMIT) => break,
                // The request may need no write, such as a transit operation.
                Err(error) if error.data() == Some(CUT_OFF) => break,
                ticket => ticket?,
            };
            let tagged = |channel| attempt(channel, Some(ticket.tag()));
            match self.run_attempts(&route, &mut progress, tagged).await.inspect(record) {
                Ok(response) => return Ok(response),
                Err(CallError::SessionUnknown) => sessions.forget(&ticket),
                Err(CallError::Failed(error)) if error.data() == Some(ErrorCode::ID_NOT_KEPT) => {
                    // An older node executes requests that this one refuses.
                    if progress.may_have_run() {
                        let message = "a response was lost, and this path has no request IDs";
                        return Err(Error::OutcomeUnknown { message: message.to_owned() });
                    }
                    break;
                }
                Err(CallError::Failed(error)) => {
                    if progress.saw_unknown_session() {
                        sessions.forget(&ticket);
                    }
                    return Err(error);
                }
            }
        }
        progress = self.progress(&route, Replay::Once).within(&progress);
        let untagged = |channel| attempt(channel, None);
        self.run_attempts(&route, &mut progress, untagged)
            .await
            .inspect(record)
            .map_err(CallError::without_session)
    }

    /// Sends a request without a request ID.
    pub(crate) async fn call<T, F, A>(
        &self,
        route: Route,
        replay: Replay,
        attempt: F,
    ) -> Result<T, Error>
    where
        F: Fn(Channel) -> A,
        A: Future<Output = Result<Response<T>, Status>>,
    {
        let mut progress = self.progress(&route, replay);
        self.run_attempts(&route, &mut progress, attempt).await.map_err(CallError::without_session)
    }

    fn progress(&self, route: &Route, replay: Replay) -> Progress {
        let deadline = runtime::now() + self.shared.timeouts.request;
        Progress::new(replay, self.limits(route), deadline, self.random())
    }

    /// A random number for jitter. It is not cryptographically secure.
    pub(crate) fn random(&self) -> u64 {
        xorshift(self.shared.seed.fetch_add(SEED_STEP, Ordering::Relaxed))
    }

    /// A call to one specific node gets fewer attempts.
    fn limits(&self, route: &Route) -> RetryLimits {
        let mut limits = self.shared.retry;
        if let Route::Node(_) = route {
            limits.attempts_max = limits.attempts_max.min(NODE_ATTEMPTS_MAX);
        }
        limits
    }

    /// Takes the next sequence number, opening a session if necessary.
    async fn ticket(&self, sessions: &Sessions, progress: &Progress) -> Result<Ticket, Error> {
        loop {
            match sessions.next(runtime::now()) {
                Next::Number(ticket) => return Ok(ticket),
                // Boxed, so that this rare path does not enlarge the future of every write.
                Next::Open => return Box::pin(self.open_session(sessions, progress)).await,
                Next::Wait if progress.time_left(runtime::now()).is_zero() => {
                    return Err(busy(
                        "too many requests are waiting for an earlier request of this client",
                    ));
                }
                Next::Wait => runtime::sleep(WINDOW_PAUSE).await,
            }
        }
    }

    /// Opens a session within the call's deadline, unless another request just did.
    async fn open_session(
        &self,
        sessions: &Sessions,
        progress: &Progress,
    ) -> Result<Ticket, Error> {
        let time_left = || progress.time_left(runtime::now());
        // The wait is bounded, because each request ahead of this one may fail in turn.
        let opening = runtime::within(time_left(), sessions.opening.acquire()).await;
        let Some(opening) = opening.filter(|_| !time_left().is_zero()) else {
            return Err(busy("timed out waiting to open a session"));
        };
        let _opening = opening.expect("the semaphore is never closed");
        if let Next::Number(ticket) = sessions.next(runtime::now()) {
            return Ok(ticket);
        }
        // The TTL is short because an abandoned session counts against the token's limit until it
        // expires. It is still far longer than any request.
        let ttl = (self.shared.timeouts.request * 4).clamp(SESSION_TTL, SESSION_TTL_MAX);
        let ttl_ms = ttl.as_millis() as u64;
        let requested_at = runtime::now();
        // If a response is lost, the retry opens a second session and the first one expires.
        let route = self.write_route();
        let mut attempts = self.progress(&route, Replay::Free).within(progress);
        attempts.stops_if_cut_off = self.read_level() != ReadLevel::Linearizable;
        let open = |channel| {
            let request = self.request(SessionOpenRequest { ttl_ms });
            async move { SessionClient::new(channel).open(request).await }
        };
        let opened = self.run_attempts(&route, &mut attempts, open).await;
        let opened = opened.map_err(CallError::without_session)?;
        Ok(sessions.install(opened, requested_at))
    }
}

/// Why [`Client::run_attempts`] failed.
enum CallError {
    SessionUnknown,
    Failed(Error),
}

impl CallError {
    /// The error of a request that carried no request ID.
    fn without_session(self) -> Error {
        match self {
            Self::Failed(error) => error,
            Self::SessionUnknown => unreachable!("only tagged requests have a session"),
        }
    }
}

/// The error of a request that was never sent, because the client's other requests blocked it.
fn busy(message: &str) -> Error {
    Error::Refused { code: ErrorCode::Busy, message: message.to_owned(), data: None }
}

impl fmt::Debug for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Client").field("addresses", &self.addresses()).finish_non_exhaustive()
    }
}

impl Identity {
    fn new(token: Option<&Token>, namespace: &str, headers: &[Header]) -> Result<Self, Error> {
        let token = token.map(|token| token_header(token, headers)).transpose()?;
        let namespace_header = (!namespace.is_empty())
            .then(|| MetadataValue::try_from(namespace))
            .transpose()
            .map_err(|_| Error::Config {
                message: "the namespace contains characters that are not valid in a header".into(),
            })?;
        Ok(Self {
            token,
            namespace: namespace.to_owned(),
            namespace_header,
            headers: headers.to_vec(),
        })
    }
}

/// Sends the token as a bearer token, unless the caller uses `Authorization` for a proxy.
fn token_header(
    token: &Token,
    headers: &[Header],
) -> Result<(&'static str, MetadataValue<Ascii>), Error> {
    let is_taken = headers.iter().any(|header| header.name() == "authorization");
    let (name, scheme) =
        if is_taken { ("x-vault-token", "") } else { ("authorization", "Bearer ") };
    let mut value = MetadataValue::try_from(format!(
        "{scheme}{}",
        token.expose().trim_start_matches('\u{feff}').trim()
    ))
    .map_err(|_| Error::Config { message: "the token contains invalid characters".into() })?;
    // Keeps it out of header compression tables and of tonic's own debug output.
    value.set_sensitive(true);
    Ok((name, value))
}

/// List responses have no byte limit; nodes limit their number of keys.
pub(crate) const RESPONSE_BYTES_MAX: usize = usize::MAX;
/// The typed services read the namespace from this header.
const NAMESPACE_METADATA: &str = "x-vault-namespace";
/// The minimum session TTL to request. New requests use a session for the first half of its TTL.
const SESSION_TTL: Duration = Duration::from_secs(120);
/// The longest TTL that nodes accept.
const SESSION_TTL_MAX: Duration = Duration::from_secs(3600);
/// How often a request polls a full window of sequence numbers.
const WINDOW_PAUSE: Duration = Duration::from_millis(5);
const LONG_TIMEOUT: Duration = Duration::from_secs(24 * 3600);
const HAND_OVER_TIMEOUT: Duration = Duration::from_secs(60);
const NODE_ATTEMPTS_MAX: u32 = 3;
/// An odd constant (2⁶⁴ divided by the golden ratio) that spreads consecutive seeds.
const SEED_STEP: u64 = 0x9e37_79b9_7f4a_7c15;
