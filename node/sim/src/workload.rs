//! The KV workload. Clients send writes, check-and-set writes, reads, lists and deletes to random
//! nodes, and check each response against the history.

use std::collections::BTreeSet;
use std::sync::{Arc, MutexGuard};
use std::time::Duration;

use bytes::Bytes;
use conclave_core::{ErrorCode, Idempotency, Operation, RequestNumber};
use conclave_ports::Clock;
use serde_json::Value;

use crate::cluster::Cluster;
use crate::invariants::{
    History, KeyState, LIVENESS, LowerBound, NO_INTERNAL_FAILURE, NOTHING_LOST, Violation,
};
use crate::node::SEALED;
use crate::request::{ClientError, ClientRequest, ClientResult, Reply, TIME_LIMIT};
use crate::world::Prng;

mod leases;
mod restore;
mod tenants;

pub(crate) use leases::{MOUNT as LEASE_MOUNT, expect_all_revoked, run_leases};
pub(crate) use tenants::run_tenants;

pub(crate) const CLIENTS: u64 = 6;
const KEYS: u64 = 6;
const DIRECTORY: &str = "app";
/// The key written after the cluster has healed.
const LAST_KEY: &str = "app/last";
const FINAL_TRIES_MAX: u32 = 100;
/// Covers the node's own time limit and the network in both directions.
const CLIENT_TIMEOUT: Duration = Duration::from_millis(4_500);
/// The maximum number of attempts with one request number.
const TRIES_MAX: u32 = 4;

/// One client.
pub(crate) struct Client {
    cluster: Arc<Cluster>,
    rng: Prng,
    /// The ID of the next write. Each client has its own range.
    next_write: u64,
    session: Option<Session>,
}

struct Session {
    id: Bytes,
    next: u64,
}

/// The outcome of a request.
enum RequestOutcome {
    Acknowledged(Reply),
    /// The request had no effect.
    Rejected(ClientError),
    Unknown,
}

impl Client {
    pub(crate) fn new(cluster: Arc<Cluster>, seed: u64, number: u64) -> Self {
        let rng = Prng::new(seed, 1_000 + number);
        Self { cluster, rng, next_write: (number + 1) * 1_000_000, session: None }
    }

    /// Sends random requests until `deadline`.
    pub(crate) async fn run(mut self, deadline: Duration) {
        while self.cluster.has_no_violation() && self.cluster.world.clock.elapsed() < deadline {
            let pause = self.rng.duration(0, 80_000);
            self.cluster.world.clock.sleep(pause).await;
            let key = format!("{DIRECTORY}/key-{}", self.rng.below(KEYS));
            match self.rng.below(100) {
                0..25 => drop(self.put(&key, false).await),
                25..45 => drop(self.put(&key, true).await),
                45..85 => drop(self.get(&key).await),
                85..92 => drop(self.list().await),
                _ => self.delete(&key).await,
            }
            self.cluster.observe();
        }
    }

    /// Writes to random nodes until a write is acknowledged. Returns `None` if it runs out of
    /// tries.
    pub(crate) async fn put_until_acknowledged(&mut self) -> Option<()> {
        for _ in 0..FINAL_TRIES_MAX {
            if self.put(LAST_KEY, false).await.is_some() {
                return Some(());
            }
            self.cluster.world.clock.sleep(Duration::from_millis(100)).await;
        }
        None
    }

    /// Checks that `node` serves every key and every acknowledged version that is still retained.
    pub(crate) async fn read_all(&mut self, node: u64) {
        let keys: Vec<_> = (0..KEYS).map(|key| format!("{DIRECTORY}/key-{key}")).collect();
        for key in keys.iter().map(String::as_str).chain([LAST_KEY]) {
            if self.get_on(node, key).await.is_none() {
                self.report_unavailable(node, key);
            }
        }
        if self.list_on(node).await.is_none() {
            self.report_unavailable(node, DIRECTORY);
        }
        let kept: Vec<_> = {
            let history = self.history();
            let if_kept = |(key, version, write_id): (&str, u64, u64)| {
                let kept = version + VERSIONS_KEPT > history.state(key).version;
                kept.then(|| (key.to_owned(), version, write_id))
            };
            history.acknowledged().filter_map(if_kept).collect()
        };
        for (key, version, write_id) in kept {
            self.read_version(node, &key, version, write_id).await;
        }
    }

    async fn read_version(&mut self, node: u64, key: &str, version: u64, write_id: u64) {
        let mut request = self.secret_request(Operation::Read, key, Bytes::new());
        request.version = Some(version);
        let lost = match self.send_checked(node, &request).await {
            Some(Ok(reply)) => {
                parse_secret(&reply.data).is_none_or(|seen| seen.1 != Some(write_id))
            }
            // A deleted version is an error that still carries metadata.
            Some(Err(error)) => error.data.is_none(),
            None => return self.report_unavailable(node, key),
        };
        if lost {
            let text =
                format!("{key}: version {version} of write {write_id} is not on node {node}");
            self.report_violation(NOTHING_LOST, text);
        }
    }

    async fn get(&mut self, key: &str) -> Option<()> {
        let node = self.any_node();
        self.get_on(node, key).await
    }

    async fn get_on(&mut self, node: u64, key: &str) -> Option<()> {
        let request = self.secret_request(Operation::Read, key, Bytes::new());
        let bound = self.history().begin(key);
        let (seen, revision) = match self.send_checked(node, &request).await? {
            Ok(reply) => (parse_secret(&reply.data), Some(reply.revision)),
            Err(error) if error.code == ErrorCode::NotFound => match &error.data {
                Some(_) => (parse_secret(&error.data), None),
                None => (Some((KeyState::default(), None)), None),
            },
            Err(error) => {
                self.check_error(&error, "a read");
                return None;
            }
        };
        let Some((state, write_id)) = seen else {
            self.report_violation(
                NO_INTERNAL_FAILURE,
                format!("{key}: node {node} returned something else"),
            );
            return None;
        };
        self.event(format_args!("read {key} on {node}: {state:?} of {write_id:?} at {revision:?}"));
        self.cluster.world.count(|coverage| coverage.reads += 1);
        let mut history = self.history();
        let result = revision.map_or(Ok(()), |revision| history.check_revision(&bound, revision));
        let result = result.and_then(|()| history.read(&bound, state, write_id));
        drop(history);
        self.cluster.world.check(result);
        Some(())
    }

    async fn list(&mut self) -> Option<()> {
        let node = self.any_node();
        self.list_on(node).await
    }

    async fn list_on(&mut self, node: u64) -> Option<()> {
        let mut request = self.secret_request(Operation::List, "", Bytes::new());
        request.path = format!("secret/metadata/{DIRECTORY}/");
        let bound = self.history().begin(DIRECTORY);
        let (names, revision) = match self.send_checked(node, &request).await? {
            Ok(reply) => (parse_names(&reply.data), Some(reply.revision)),
            Err(error) if error.code == ErrorCode::NotFound => (BTreeSet::new(), None),
            Err(error) => {
                self.check_error(&error, "a list");
                return None;
            }
        };
        self.event(format_args!("list on {node}: {} names at {revision:?}", names.len()));
        self.cluster.world.count(|coverage| coverage.reads += 1);
        let mut history = self.history();
        let result = revision.map_or(Ok(()), |revision| history.check_revision(&bound, revision));
        let result = result.and_then(|()| history.check_list(&bound, &names));
        drop(history);
        self.cluster.world.check(result);
        Some(())
    }

    /// Writes `key`, with check-and-set if `use_cas`. Returns `None` unless the write is
    /// acknowledged.
    async fn put(&mut self, key: &str, use_cas: bool) -> Option<()> {
        let write = self.next_write;
        self.next_write += 1;
        let bound = self.history().begin(key);
        let expected = use_cas.then(|| bound.version());
        let options =
            expected.map_or(String::new(), |cas| format!(",\"options\":{{\"cas\":{cas}}}"));
        let body = format!("{{\"data\":{{\"write\":{write}}}{options}}}");
        let request = self.secret_request(Operation::Write, key, body.into());
        let (outcome, tries) = self.write(request).await;
        match outcome {
            RequestOutcome::Acknowledged(reply) => {
                self.acknowledged(&bound, write, expected, &reply, tries);
                return Some(());
            }
            RequestOutcome::Rejected(error) => {
                self.event(format_args!("write {write} to {key}: {:?}", error.code));
                if error.code == ErrorCode::CasMismatch && use_cas {
                    self.cluster.world.count(|coverage| coverage.mismatches += 1);
                } else {
                    self.check_error(&error, "a write");
                }
                let result = self.history().rejected(write);
                self.cluster.world.check(result);
            }
            RequestOutcome::Unknown => {
                self.event(format_args!("write {write} to {key}: unknown"));
                self.cluster.world.count(|coverage| coverage.unknown += 1);
            }
        }
        None
    }

    fn acknowledged(
        &mut self,
        bound: &LowerBound,
        write: u64,
        expected: Option<u64>,
        reply: &Reply,
        tries: u32,
    ) {
        let version = json(&reply.data).and_then(|data| data["version"].as_u64());
        let Some(version) = version else {
            return self.report_violation(
                NO_INTERNAL_FAILURE,
                format!("write {write} returned no version"),
            );
        };
        self.event(format_args!("write {write} made version {version} at {}", reply.revision));
        self.cluster.world.count(|coverage| coverage.writes += 1);
        let mut history = self.history();
        // A replayed response has the revision of the first attempt, which may be old.
        let result =
            if tries == 1 { history.check_revision(bound, reply.revision) } else { Ok(()) };
        let result = result.and_then(|()| history.check_write(bound, write, version, expected));
        drop(history);
        self.cluster.world.check(result);
    }

    async fn delete(&mut self, key: &str) {
        let bound = self.history().begin_delete(key);
        let request = self.secret_request(Operation::Delete, key, Bytes::new());
        let (outcome, tries) = self.write(request).await;
        match outcome {
            RequestOutcome::Acknowledged(reply) => {
                self.event(format_args!("deleted {key} at {}", reply.revision));
                self.cluster.world.count(|coverage| coverage.writes += 1);
                let mut history = self.history();
                history.deleted(&bound);
                let result = if tries == 1 {
                    history.check_revision(&bound, reply.revision)
                } else {
                    Ok(())
                };
                drop(history);
                self.cluster.world.check(result);
            }
            RequestOutcome::Rejected(error) => self.check_error(&error, "a delete"),
            RequestOutcome::Unknown => self.cluster.world.count(|coverage| coverage.unknown += 1),
        }
    }

    /// Sends a write, and returns its outcome and the number of attempts. Half of the writes carry
    /// a request number, and are retried while their outcome is unknown.
    async fn write(&mut self, mut request: ClientRequest) -> (RequestOutcome, u32) {
        let with_id = self.rng.chance(500) && self.open_session().await.is_some();
        if with_id && let Some(session) = &mut self.session {
            session.next += 1;
            let (sequence, id) = (session.next, session.id.clone());
            let number = RequestNumber { session: id, sequence, low_water: sequence };
            request.idempotency = Some(Idempotency::Numbered(number));
        }
        let mut unknown = false;
        for tries in 1..=TRIES_MAX {
            let node = self.any_node();
            let response = self.send_checked(node, &request).await;
            if let Some(Err(error)) = &response
                && error.code == ErrorCode::SessionUnknown
            {
                self.session = None;
            }
            match classify(response) {
                RequestOutcome::Unknown if !with_id => return (RequestOutcome::Unknown, tries),
                RequestOutcome::Unknown => unknown = true,
                // An error such as an expired session says nothing about the earlier attempt.
                RequestOutcome::Rejected(error) if unknown && is_retryable(&error) => {}
                outcome => return (outcome, tries),
            }
            if tries < TRIES_MAX {
                self.cluster.world.count(|coverage| coverage.retries += 1);
                let pause = self.rng.duration(50_000, 500_000);
                self.cluster.world.clock.sleep(pause).await;
            }
        }
        // The request number stays unresolved, so the next write needs a new session.
        self.session = None;
        (RequestOutcome::Unknown, TRIES_MAX)
    }

    async fn open_session(&mut self) -> Option<()> {
        if self.session.is_some() && !self.rng.chance(50) {
            return Some(());
        }
        let mut request = self.secret_request(Operation::Write, "", Bytes::from_static(b"{}"));
        request.path = "sys/sessions/open".to_owned();
        let node = self.any_node();
        let RequestOutcome::Acknowledged(reply) = classify(self.send_checked(node, &request).await)
        else {
            return None;
        };
        let session = json(&reply.data)?["session"].as_str().map(hex::decode)?.ok()?;
        self.session = Some(Session { id: session.into(), next: 0 });
        Some(())
    }

    async fn send_checked(&self, node: u64, request: &ClientRequest) -> Option<ClientResult> {
        let network = self.cluster.network.clone();
        let pending = network.request(node, request.clone());
        let response = self.cluster.within(CLIENT_TIMEOUT.max(TIME_LIMIT), pending).await?;
        if let Some(Err(error)) = &response {
            self.check_error(error, "a request");
        }
        response
    }

    /// Reports errors that no injected fault can explain.
    fn check_error(&self, error: &ClientError, what: &str) {
        use ErrorCode::{
            Conflict, Internal, InvalidRequest, PermissionDenied, Quarantined, Sealed, TooLarge,
            UnsupportedOperation,
        };
        let unexplained = match error.code {
            Internal | InvalidRequest | PermissionDenied | Conflict | TooLarge | Quarantined
            | UnsupportedOperation => true,
            Sealed => error.message != SEALED,
            _ => false,
        };
        if unexplained {
            let text = format!("{what}: {:?}: {}", error.code, error.message);
            self.report_violation(NO_INTERNAL_FAILURE, text);
        }
    }

    fn secret_request(&self, operation: Operation, key: &str, body: Bytes) -> ClientRequest {
        ClientRequest {
            operation,
            path: format!("secret/data/{key}"),
            body,
            version: None,
            token: self.cluster.token(),
            idempotency: None,
            wrap: false,
        }
    }

    fn any_node(&mut self) -> u64 {
        self.rng.pick(&self.cluster.members()).number
    }

    fn report_unavailable(&self, node: u64, key: &str) {
        let text = format!("node {node} does not serve {key} after all faults ended");
        self.report_violation(LIVENESS, text);
    }

    fn report_violation(&self, invariant: &'static str, text: String) {
        self.cluster.world.report(Violation::new(invariant, text));
    }

    fn event(&self, text: impl std::fmt::Display) {
        self.cluster.world.event(text);
    }

    fn history(&self) -> MutexGuard<'_, History> {
        self.cluster.history()
    }
}

/// Classifies a response. A missing response has an unknown outcome.
fn classify(response: Option<ClientResult>) -> RequestOutcome {
    match response {
        None => RequestOutcome::Unknown,
        Some(Ok(reply)) => RequestOutcome::Acknowledged(reply),
        Some(Err(error)) if is_unknown(&error) => RequestOutcome::Unknown,
        Some(Err(error)) => RequestOutcome::Rejected(error),
    }
}

fn is_unknown(error: &ClientError) -> bool {
    matches!(error.code, ErrorCode::OutcomeUnknown | ErrorCode::Internal)
}

/// Whether a retry of the same request may get a different response.
fn is_retryable(error: &ClientError) -> bool {
    !matches!(error.code, ErrorCode::CasMismatch | ErrorCode::NotFound)
}

fn json(data: &Option<Bytes>) -> Option<Value> {
    serde_json::from_slice(data.as_ref()?).ok()
}

/// Parses a read response into the key's state and the ID of the write that stored the value.
fn parse_secret(data: &Option<Bytes>) -> Option<(KeyState, Option<u64>)> {
    let json = json(data)?;
    let version = json["metadata"]["version"].as_u64()?;
    let deleted = !json["metadata"]["deletion_time"].as_str()?.is_empty();
    let write_id = json["data"]["write"].as_u64();
    (deleted != write_id.is_some()).then_some((KeyState { version, deleted }, write_id))
}

fn parse_names(data: &Option<Bytes>) -> BTreeSet<String> {
    let keys = json(data).and_then(|json| json["keys"].as_array().cloned()).unwrap_or_default();
    keys.iter().filter_map(Value::as_str).map(|name| format!("{DIRECTORY}/{name}")).collect()
}

/// KV's default for the number of versions to keep.
const VERSIONS_KEPT: u64 = 10;
