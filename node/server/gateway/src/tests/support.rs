//! A fake service, test ports, raw HTTP conversations and golden files.

use std::net::IpAddr;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use conclave_ports::{Clock, Ports, Rng, Spawn};
use std::future::ready;

use futures::future::BoxFuture;
use futures::stream;
use futures::{FutureExt, StreamExt};
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};
use tokio::sync::watch;
use zeroize::Zeroizing;

use crate::config::Limits;
use crate::core::{Error, ErrorCode, Idempotency, Operation, RateLimitStatus, Request, Response};
use crate::{Gateway, GatewayConfig, InitRequest, InitResponse, JoinRequest, NodeStatus, Service};

/// A service with a fixed response for each path. `echo/…` returns the request as JSON.
pub(super) struct FakeService {
    pub(super) status: Mutex<NodeStatus>,
    /// The number of calls that reached the service.
    pub(super) calls: AtomicUsize,
    /// The number of calls that completed.
    pub(super) finished: AtomicUsize,
    /// The number of requests counted against the quota.
    pub(super) quota_used: AtomicUsize,
    /// The number of backups being streamed.
    pub(super) open_backups: Arc<AtomicUsize>,
    /// A description of each init, unseal, join, save and restore.
    pub(super) call_log: Mutex<Vec<String>>,
    /// The origin that CORS allows; `None` if CORS is not configured.
    pub(super) origin: Mutex<Option<&'static str>>,
}

impl FakeService {
    pub(super) fn new() -> Arc<Self> {
        let status = NodeStatus {
            initialized: true,
            threshold: 3,
            shares: 5,
            seal_type: "shamir".into(),
            cluster_name: "conclave".into(),
            cluster_id: "c-1".into(),
            node_id: 1,
            node_name: "one".into(),
            leader_id: 1,
            leader_api_addr: "https://one:8200".into(),
            leader_cluster_addr: "one:8201".into(),
            term: 2,
            committed_index: 41,
            applied_index: 40,
            member_api_addrs: vec!["https://one:8200".into()],
            has_quorum: true,
            ..NodeStatus::default()
        };
        Arc::new(Self {
            status: Mutex::new(status),
            calls: AtomicUsize::new(0),
            finished: AtomicUsize::new(0),
            quota_used: AtomicUsize::new(0),
            open_backups: Arc::default(),
            call_log: Mutex::new(Vec::new()),
            origin: Mutex::default(),
        })
    }

    pub(super) fn set(&self, change: impl FnOnce(&mut NodeStatus)) {
        change(&mut self.status.lock().unwrap());
    }

    fn note(&self, text: String) {
        self.call_log.lock().unwrap().push(text);
    }
}

/// Counts a backup as open while it lives.
struct OpenBackup(Arc<AtomicUsize>);

impl OpenBackup {
    fn new(count: &Arc<AtomicUsize>) -> Self {
        count.fetch_add(1, Ordering::SeqCst);
        Self(Arc::clone(count))
    }

    /// A stream's closure calls this, which keeps the guard alive as long as the stream.
    fn assert_open(&self) {
        assert!(self.0.load(Ordering::SeqCst) > 0);
    }
}

impl Drop for OpenBackup {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::SeqCst);
    }
}

fn endless(open: OpenBackup) -> crate::SnapshotBytes {
    let part = Bytes::from(vec![7; 64 << 10]);
    stream::repeat_with(move || {
        open.assert_open();
        Ok(part.clone())
    })
    .boxed()
}

fn json(text: impl Into<String>) -> Result<Response, Error> {
    Ok(Response { data: Some(Bytes::from(text.into())), revision: 7, ..Response::default() })
}

fn echo(request: &Request) -> Result<Response, Error> {
    let mut echoed = serde_json::json!({
        "operation": request.operation.name(),
        "path": request.path,
        "namespace": request.namespace,
        "token": request.token.as_ref().map(|token| token.expose()),
        "body": String::from_utf8_lossy(&request.body),
        "query": request.query,
        "client": request.client.map(|ip| ip.to_string()),
        "sequence": match &request.idempotency {
            Some(Idempotency::Numbered(number)) => Some(number.sequence),
            _ => None,
        },
        "read_level": format!("{:?}", request.read_level),
        "time_limit_ms": u64::try_from(request.time_limit.as_millis()).unwrap(),
    });
    if let Some(Idempotency::Keyed(key)) = &request.idempotency {
        echoed["key"] = key.as_str().into();
    }
    if let Some(wrap) = &request.wrap {
        echoed["wrap"] = format!("{wrap:?}").into();
    }
    json(echoed.to_string())
}

const METADATA: &str = r#"{"version":2,"created_time":"2026-11-25T00:00:00Z","deletion_time":"","destroyed":false,"custom_metadata":null}"#;
const DELETED: &str = r#"{"data":null,"metadata":{"version":3,"created_time":"2026-11-25T00:00:00Z","deletion_time":"2026-11-25T00:00:01Z","destroyed":false,"custom_metadata":null}}"#;

fn respond(request: &Request) -> Result<Response, Error> {
    let path = request.path.as_str();
    if path.starts_with("echo/") {
        return echo(request);
    }
    if let Some((name, _)) = oidc_provider(path) {
        return if name == "fine" { echo(request) } else { Err(oauth_error(name)) };
    }
    if path == "errors/plugin" {
        let packed = r#"{"http_status_code":410,"http_headers":[["x-a","b"]],"data":{"n":1}}"#;
        return Err(Error::new(ErrorCode::NotFound, "gone").with_data(packed.into()));
    }
    if path == "errors/large-data" {
        let data = format!("\"{}\"", "x".repeat(64 << 10));
        return Err(Error::not_found().with_data(data.into()));
    }
    if let Some(code) = path.strip_prefix("errors/") {
        return Err(error_named(code));
    }
    match (request.operation, path) {
        (Operation::Read, _) if request.query.contains_key("help") => {
            json(r#"{"help":"Helps.","see_also":null,"openapi":{}}"#)
        }
        (Operation::Read, "secret/data/app") => {
            json(format!(r#"{{"data":{{"a":"b"}},"metadata":{METADATA}}}"#))
        }
        (Operation::Write, "secret/data/app") => json(METADATA),
        (Operation::Delete, "secret/data/app") => {
            Ok(Response { revision: 8, ..Response::default() })
        }
        (Operation::Read, "secret/data/deleted") => {
            Err(Error::not_found().with_data(Bytes::from_static(DELETED.as_bytes())))
        }
        (Operation::Read, "secret/app" | "secret/data/hint") => {
            let hint = Error::new(ErrorCode::NotFound, "put 'data/' between mount and name");
            Err(hint.with_data(Bytes::from_static(b"null")))
        }
        (Operation::List, "secret/metadata/" | "secret/metadata") => {
            json(r#"{"keys":["app","dir/"]}"#)
        }
        (_, "sys/internal/specs/openapi") => json(r#"{"openapi":"3.0.2"}"#),
        (Operation::Read, "sys/mounts") => json(r#"{ "secret/": {"type":"kv"} }"#),
        (Operation::Read, "sys/rekey/init") => json(r#"{"started":false}"#),
        (Operation::Read, "sys/metrics") => json(r#""a_metric 1\n""#),
        (Operation::Read, "sys/storage/raft/configuration") => json(
            r#"{"config":{"index":5,"epoch":3,"backup_key":"ab","servers":[{"address":"one:8201","api_addr":"https://one:8200","leader":true,"node_id":"one","raft_id":1,"voter":true,"protocol_version":"3","health":{"applied_index":40,"sealed":false,"state_hash":"0102","unfit":true}}]}}"#,
        ),
        (Operation::Write, "sys/storage/raft/join-token") => {
            json(r#"{"token":"jt","ttl":600,"ttl_ms":600000}"#)
        }
        (Operation::Write, "sys/sessions/open") => json(r#"{"session":"73657373","ttl_ms":5000}"#),
        (Operation::Write, "warn/me") => {
            Ok(Response { warnings: vec!["mind \"this\"".into()], ..Response::default() })
        }
        (Operation::Write, "sys/seal" | "sys/step-down" | "sys/sessions/close")
        | (
            Operation::Write,
            "sys/storage/raft/remove-peer" | "sys/storage/raft/promote" | "sys/storage/raft/demote",
        ) => Ok(Response::default()),
        (_, "panic") => panic!("the fake panics on request"),
        _ => Err(Error::not_found()),
    }
}

/// Splits a path into the provider's name, which selects the error to return, and the endpoint.
fn oidc_provider(path: &str) -> Option<(&str, &str)> {
    path.strip_prefix("identity/oidc/provider/")?.split_once('/')
}

fn oauth_error(name: &str) -> Error {
    let code = match name {
        "invalid_client" | "invalid_token" | "access_denied" => ErrorCode::PermissionDenied,
        _ => ErrorCode::InvalidRequest,
    };
    let message = format!(r#"{{"error":"{name}","error_description":"what went wrong"}}"#);
    Error::new(code, "what went wrong").with_data(message.into())
}

fn error_named(name: &str) -> Error {
    let (name, message) = match name.strip_suffix("/silent") {
        Some(name) => (name, ""),
        None => (name, "what went wrong; what to do"),
    };
    let code = ALL_CODES.into_iter().find(|code| format!("{code:?}") == name).unwrap();
    let mut error = Error::new(code, message);
    error.internal = Some("only for the log".into());
    error
}

pub(super) const ALL_CODES: [ErrorCode; 18] = [
    ErrorCode::InvalidRequest,
    ErrorCode::CasMismatch,
    ErrorCode::PermissionDenied,
    ErrorCode::NotFound,
    ErrorCode::UnsupportedOperation,
    ErrorCode::Conflict,
    ErrorCode::TooLarge,
    ErrorCode::Busy,
    ErrorCode::NotInitialized,
    ErrorCode::Sealed,
    ErrorCode::NoLeader,
    ErrorCode::Unavailable,
    ErrorCode::OutcomeUnknown,
    ErrorCode::DeadlineExceeded,
    ErrorCode::Quarantined,
    ErrorCode::Internal,
    ErrorCode::SessionUnknown,
    ErrorCode::DiskFull,
];

impl Service for FakeService {
    fn call(&self, request: Request) -> BoxFuture<'_, Result<Response, Error>> {
        self.calls.fetch_add(1, Ordering::SeqCst);
        async move {
            if request.path == "never" {
                futures::future::pending::<()>().await;
            }
            if request.path == "slow" {
                TestClock::new().sleep(Duration::from_secs(20)).await;
            }
            let outcome = respond(&request);
            self.finished.fetch_add(1, Ordering::SeqCst);
            outcome
        }
        .boxed()
    }

    /// `echo/queued` simulates work that is still queued when its client disconnects.
    fn call_detached(
        &self,
        request: Request,
        hangup: crate::Hangup,
    ) -> BoxFuture<'_, Result<Response, Error>> {
        async move {
            while request.path == "echo/queued" && !hangup.has_happened() {
                TestClock::new().sleep(Duration::from_millis(100)).await;
            }
            self.call(request).await
        }
        .boxed()
    }

    /// The only namespace is `tenant`.
    fn namespace_bytes(&self, named: &str, path: &str) -> usize {
        if named.is_empty() && path.starts_with("tenant/") { "tenant/".len() } else { 0 }
    }

    /// The quota allows one request in total below `limited/` and `echo/limited/`. A request that
    /// loses the exemption of `sys/leader`, `echo/exempt` or `tenant/echo/exempt` counts too.
    fn within_quota(
        &self,
        path: &str,
        _: Option<IpAddr>,
        _: &dyn Fn() -> Option<crate::core::Token>,
        may_be_exempt: &dyn Fn() -> bool,
    ) -> Option<RateLimitStatus> {
        let is_exempt = ["sys/leader", "echo/exempt", "tenant/echo/exempt"].contains(&path);
        let path = if is_exempt && !may_be_exempt() { "limited/a" } else { path };
        let rest = path.strip_prefix("echo/").unwrap_or(path).strip_prefix("limited/")?;
        let allowed = self.quota_used.fetch_add(1, Ordering::SeqCst) == 0;
        let (remaining, retry_after_s) = (0, if allowed { 0 } else { 7 });
        Some(RateLimitStatus {
            allowed,
            shown: rest == "shown",
            limit: 1,
            remaining,
            reset_s: 9,
            retry_after_s,
        })
    }

    fn status(&self) -> NodeStatus {
        self.status.lock().unwrap().clone()
    }

    fn leader_for(&self, request: &Request) -> Option<String> {
        let is_leader = self.status().leader_id == 1;
        (!is_leader && request.operation == Operation::Write).then(|| "https://two:8200/".into())
    }

    fn init(&self, request: InitRequest) -> BoxFuture<'_, Result<InitResponse, Error>> {
        self.note(format!("init {} {}", request.shares, request.threshold));
        let outcome = if request.threshold > request.shares {
            Err(Error::invalid("the threshold is above the shares; lower it"))
        } else {
            Ok(InitResponse {
                keys: vec![Zeroizing::new(vec![1, 2, 255])],
                root_token: Zeroizing::new("hvs.root".into()),
            })
        };
        async move { outcome }.boxed()
    }

    fn unseal(
        &self,
        share: Zeroizing<Vec<u8>>,
        reset: bool,
    ) -> BoxFuture<'_, Result<NodeStatus, Error>> {
        self.note(format!("unseal {:?} {reset}", *share));
        let status = self.status();
        async move { Ok(status) }.boxed()
    }

    fn join(&self, request: JoinRequest) -> BoxFuture<'_, Result<(), Error>> {
        let JoinRequest { leader_cluster_addr: leader, token, non_voter } = request;
        self.note(format!("join {leader:?} {token:?} {non_voter}"));
        async move { Ok(()) }.boxed()
    }

    fn save_snapshot(
        &self,
        request: Request,
    ) -> BoxFuture<'_, Result<crate::SnapshotBytes, Error>> {
        self.note(format!("save {:?} {}", request.operation, request.path));
        if request.token.is_none() {
            return Box::pin(ready(Err(Error::new(ErrorCode::PermissionDenied, ""))));
        }
        let open = OpenBackup::new(&self.open_backups);
        let parts: Vec<_> = match request.namespace.as_str() {
            "broken" => vec![Ok("one".into()), Err(std::io::Error::other("the disk failed"))],
            "endless" => return Box::pin(ready(Ok(endless(open)))),
            _ => ["one", "two", "three"].map(|part| Ok(Bytes::from(part))).into(),
        };
        let parts = stream::iter(parts).inspect(move |_| open.assert_open());
        Box::pin(ready(Ok(parts.boxed())))
    }

    fn restore_snapshot(
        &self,
        request: Request,
        force: bool,
        mut backup: crate::SnapshotBytes,
    ) -> BoxFuture<'_, Result<Response, Error>> {
        async move {
            if request.token.is_none() {
                return Err(Error::new(ErrorCode::PermissionDenied, ""));
            }
            let mut length = 0;
            let end = loop {
                match backup.next().await {
                    Some(Ok(part)) => length += part.len(),
                    Some(Err(error)) => break error.to_string(),
                    None => break "intact".to_owned(),
                }
            };
            self.note(format!("restore {} {force} {length} {end}", request.path));
            if end != "intact" {
                return Err(Error::invalid(end));
            }
            let data = Bytes::from_static(b"{\"epoch\":2}");
            Ok(Response { data: Some(data), revision: 9, ..Response::default() })
        }
        .boxed()
    }

    fn metrics(&self) -> String {
        "open_metric 1\n".into()
    }

    fn allows_origin(&self, origin: &str) -> Option<bool> {
        self.origin.lock().unwrap().map(|allowed| allowed == origin || allowed == "*")
    }

    fn allowed_headers(&self) -> Vec<String> {
        ["Content-Type", "X-Vault-Token"].map(str::to_owned).to_vec()
    }

    fn make_request_id(&self) -> String {
        "00000000-0000-0000-0000-000000000001".into()
    }
}

pub(super) struct TestClock(tokio::time::Instant);

impl TestClock {
    pub(super) fn new() -> Self {
        Self(tokio::time::Instant::now())
    }
}

impl Clock for TestClock {
    fn wall_ms(&self) -> u64 {
        1_795_564_800_000
    }

    fn monotonic(&self) -> Duration {
        self.0.elapsed()
    }

    fn sleep(&self, duration: Duration) -> BoxFuture<'static, ()> {
        #[expect(clippy::disallowed_methods, reason = "the port's implementation for these tests")]
        tokio::time::sleep(duration).boxed()
    }
}

struct Zeros;

impl Rng for Zeros {
    fn fill(&self, out: &mut [u8]) {
        out.fill(0);
    }
}

struct TestSpawn;

impl Spawn for TestSpawn {
    fn spawn(&self, _: &'static str, task: BoxFuture<'static, ()>) {
        spawn(task);
    }
}

#[expect(clippy::disallowed_methods, reason = "the port's implementation for these tests")]
pub(super) fn spawn(task: BoxFuture<'static, ()>) {
    tokio::spawn(task);
}

/// A gateway with its fake service and shutdown signal.
pub(super) struct Server {
    pub(super) fake: Arc<FakeService>,
    pub(super) gateway: Gateway,
    pub(super) shutdown: watch::Sender<bool>,
}

impl Server {
    pub(super) fn new() -> Self {
        Self::with(|_, _| ())
    }

    pub(super) fn with(change: impl FnOnce(&mut GatewayConfig, &mut Limits)) -> Self {
        let mut config = GatewayConfig::default();
        let mut limits = Limits::of(&config);
        change(&mut config, &mut limits);
        let fake = FakeService::new();
        let ports = Ports {
            clock: Arc::new(TestClock::new()),
            rng: Arc::new(Zeros),
            spawn: Arc::new(TestSpawn),
        };
        let gateway =
            Gateway::with_limits(Arc::clone(&fake) as Arc<dyn Service>, ports, config, limits);
        Self { fake, gateway, shutdown: watch::channel(false).0 }
    }

    /// A new connection to the gateway.
    pub(super) fn connect(&self) -> DuplexStream {
        let (client, server) = tokio::io::duplex(64 << 10);
        let (gateway, shutdown) = (self.gateway.clone(), self.shutdown.subscribe());
        let address = "192.0.2.7".parse().unwrap();
        spawn(Box::pin(async move {
            gateway.serve_connection(TokioIo::new(server), address, shutdown).await;
        }));
        client
    }

    /// How a connection ends if the client sends only these bytes.
    pub(super) async fn ending(&self, sent: &[u8]) -> crate::Ending {
        let (mut client, server) = tokio::io::duplex(64 << 10);
        client.write_all(sent).await.unwrap();
        client.shutdown().await.unwrap();
        let address = "192.0.2.7".parse().unwrap();
        self.gateway
            .serve_connection(TokioIo::new(server), address, self.shutdown.subscribe())
            .await
    }

    /// Sends bytes on a new connection. Returns everything received until it closes, except for the
    /// `date` header.
    pub(super) async fn send_raw(&self, bytes: impl Into<Vec<u8>>) -> String {
        let (mut read, mut write) = tokio::io::split(self.connect());
        let bytes = bytes.into();
        let sending = async {
            // The gateway may close early, and its response then gives the reason.
            let _ = write.write_all(&bytes).await;
            let _ = write.shutdown().await;
        };
        let mut response = Vec::new();
        let (_, received) = futures::join!(sending, read.read_to_end(&mut response));
        received.unwrap();
        let text = String::from_utf8(response).unwrap();
        text.split_inclusive("\r\n").filter(|line| !line.starts_with("date: ")).collect()
    }

    /// Sends one request with these header lines and this body.
    pub(super) async fn send(&self, line: &str, headers: &str, body: &str) -> String {
        self.send_raw(request(line, headers, body)).await
    }

    /// Sends one request and returns the status code.
    pub(super) async fn status_of(&self, line: &str, headers: &str, body: &str) -> u16 {
        status(&self.send(line, headers, body).await)
    }
}

pub(super) fn status(response: &str) -> u16 {
    let line = response.lines().next().expect("every request gets a response");
    line.split(' ').nth(1).unwrap().parse().unwrap()
}

pub(super) fn body(response: &str) -> &str {
    response.split_once("\r\n\r\n").unwrap().1
}

pub(super) fn request(line: &str, headers: &str, body: &str) -> String {
    let mut text = format!("{line} HTTP/1.1\r\nhost: conclave\r\n");
    for header in headers.lines() {
        text += &format!("{header}\r\n");
    }
    if !body.is_empty() {
        text += &format!("content-length: {}\r\n", body.len());
    }
    text + "\r\n" + body
}

/// A readable record of requests and responses.
#[derive(Default)]
pub(super) struct Transcript(String);

impl Transcript {
    pub(super) async fn send(&mut self, server: &Server, line: &str, headers: &str, body: &str) {
        self.send_raw(server, &request(line, headers, body)).await;
    }

    pub(super) async fn send_raw(&mut self, server: &Server, request: &str) {
        let response = server.send_raw(request).await;
        for (mark, text) in [("> ", request), ("< ", response.as_str())] {
            for line in text.lines().map(str::trim_end).filter(|line| !line.is_empty()) {
                self.0 += mark;
                self.0 += line;
                self.0.push('\n');
            }
        }
        self.0.push('\n');
    }

    /// Compares with the golden file, or with `UPDATE=1` rewrites it.
    pub(super) fn check(&self, name: &str) {
        let file = format!("{}/src/tests/golden/{name}.txt", env!("CARGO_MANIFEST_DIR"));
        if std::env::var_os("UPDATE").is_some() {
            std::fs::create_dir_all(std::path::Path::new(&file).parent().unwrap()).unwrap();
            std::fs::write(&file, &self.0).unwrap();
        }
        let golden = std::fs::read_to_string(&file).unwrap_or_default();
        assert!(golden == self.0, "{file} differs; see it with UPDATE=1. Now:\n{}", self.0);
    }
}
