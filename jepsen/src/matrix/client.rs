//! A client of one node. It never retries an operation, so each is one request in the history.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context, anyhow};
use conclave_proto::ErrorCode;
use conclave_testkit::Response;
use serde_json::Value;

use super::history::{Event, History, Kind, UNEXPECTED};
use crate::http::{NodeClient, Request, SDK_HEADER, Session};
use crate::response::ResponseExt;
use crate::seed::Seed;
use crate::time;

pub(super) struct Client<'a> {
    pub(super) process: usize,
    /// The index of the node to which this client sends its requests.
    pub(super) node: usize,
    pub(super) random: Seed,
    pub(super) http: Connection,
    pub(super) history: &'a History,
    /// Keys on which a write of this client has an unknown outcome. Workloads send no further
    /// unconditional writes to them, because each unknown one doubles Porcupine's search.
    pub(super) uncertain_keys: BTreeSet<usize>,
}

/// Why an operation has no result.
#[derive(Debug)]
pub(super) enum Failure {
    /// The request was not sent, or the server guarantees that it was not executed.
    Refused(String),
    /// The request may have been executed.
    Unknown(String),
    /// The response is wrong whatever the fault. It fails the cell.
    Unexpected(anyhow::Error),
}

impl From<anyhow::Error> for Failure {
    fn from(error: anyhow::Error) -> Self {
        Self::Unexpected(error)
    }
}

impl Client<'_> {
    /// Runs and records one operation. Returns its result, if it has one.
    pub(super) async fn invoke(
        &mut self,
        f: &str,
        key: Option<usize>,
        value: Value,
        operation: impl AsyncFnOnce(&mut Connection) -> Result<Value, Failure>,
    ) -> Option<Value> {
        let (process, node) = (Some(self.process), Some(self.node + 1));
        let event = Event { process, node, f: f.to_owned(), key, ..Event::default() };
        self.history.record(Event { kind: Kind::Invoke, value, ..event.clone() });
        let (kind, error) = match operation(&mut self.http).await {
            Ok(value) => {
                self.history.record(Event { kind: Kind::Ok, value: value.clone(), ..event });
                return Some(value);
            }
            Err(Failure::Refused(error)) => (Kind::Fail, error),
            Err(Failure::Unknown(error)) => (Kind::Info, error),
            Err(Failure::Unexpected(error)) => (Kind::Info, format!("{UNEXPECTED}: {error:#}")),
        };
        self.uncertain_keys.extend(key.filter(|_| kind == Kind::Info && f != "decrypt"));
        self.history.record(Event { kind, error: Some(error), ..event });
        time::sleep(BACKOFF).await;
        None
    }
}

/// A keep-alive HTTP connection that reconnects on the request after a failure.
pub(super) struct Connection {
    pub(super) root: NodeClient,
    session: Option<Session>,
}

impl Connection {
    pub(super) fn new(root: NodeClient) -> Self {
        Self { root, session: None }
    }

    pub(super) async fn get(&mut self, path: &str) -> Result<Response, Failure> {
        self.send("GET", path, None, &[], &Value::Null).await
    }

    pub(super) async fn post(&mut self, path: &str, body: &Value) -> Result<Response, Failure> {
        self.send("POST", path, None, &[], body).await
    }

    /// Sends a request with `token`, or else with the root token.
    pub(super) async fn send(
        &mut self,
        method: &str,
        path: &str,
        token: Option<&str>,
        headers: &[(&str, &str)],
        body: &Value,
    ) -> Result<Response, Failure> {
        let session = match self.session.take() {
            Some(session) => Ok(session),
            None => time::timeout(TIMEOUT, "a connection", self.root.session()).await.flatten(),
        };
        let mut session = session.map_err(|error| Failure::Refused(error.to_string()))?;
        let body = if body.is_null() { String::new() } else { body.to_string() };
        let token = token.unwrap_or(&self.root.token);
        let headers = &[headers, &[SDK_HEADER]].concat();
        let request = Request { method, target: path, token, headers, body: body.as_bytes() };
        let response = time::timeout(TIMEOUT, "a response", session.send(&request)).await.flatten();
        let response = response.map_err(|error| Failure::Unknown(error.to_string()))?;
        self.session = Some(session);
        classify(response)
    }
}

/// Trusts the server's claim that a request was not executed. If it takes effect, the history
/// becomes invalid.
fn classify(response: Response) -> Result<Response, Failure> {
    let code = response.header("x-conclave-error").and_then(|code| code.parse().ok());
    let is_refused = NOT_EXECUTED.iter().any(|known| Some(*known as u32) == code);
    match response.status {
        429 | 501 | 507 => Err(Failure::Refused(response.to_string())),
        503 if is_refused => Err(Failure::Refused(response.to_string())),
        503 => Err(Failure::Unknown(response.to_string())),
        _ => Ok(response),
    }
}

/// Repeats a set-up request after a connection error or a status in [`NOT_READY`].
pub(super) async fn configure(root: &NodeClient, path: &str, body: Value) -> anyhow::Result<()> {
    let is_mount = path.starts_with("sys/mounts/") || path.starts_with("sys/auth/");
    let mut last = Err(anyhow!("no response"));
    let done = time::wait_until(SET_UP_MAX, path, async || {
        last = root.post(path, &body).await;
        if is_mount && last.as_ref().is_ok_and(|response| response.status == 400) {
            // An attempt whose response was lost may have created the mount.
            last = root.get(&format!("{path}/tune")).await;
        }
        last.as_ref().is_ok_and(|response| !NOT_READY.contains(&response.status))
    });
    let waited = done.await;
    last.with_context(|| path.to_owned())?.check(&[200, 202, 204], path).and(waited)
}

/// The codes of a 503 that guarantee that nothing was executed.
const NOT_EXECUTED: [ErrorCode; 5] = [
    ErrorCode::Sealed,
    ErrorCode::NoLeader,
    ErrorCode::Unavailable,
    ErrorCode::DeadlineExceeded,
    ErrorCode::Quarantined,
];
/// The statuses during an election, a membership change, an upgrade or a lack of space.
const NOT_READY: [u16; 7] = [400, 404, 409, 429, 501, 503, 507];
/// Shorter than a fault, so that a deposed leader receives requests after its successor's writes.
const TIMEOUT: Duration = Duration::from_secs(2);
const BACKOFF: Duration = Duration::from_millis(100);
const SET_UP_MAX: Duration = Duration::from_secs(120);
