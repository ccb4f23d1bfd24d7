//! Audit logging, with in-memory devices.

mod anchors;
mod callers;
mod canaries;
mod canonical_paths;
mod devices;
mod restores;
mod vault_fields;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use conclave_audit::testing::{Executor, MemorySink};
use conclave_audit::{Device, DeviceOptions, Filter, Head};
use conclave_barrier::ledger::LedgerError;
use conclave_core::Core;
use conclave_core::testing::{Bench, assert_invalid, code, parsed, parsed_or_null};
use conclave_engines::{Cubbyhole, Kv};
use conclave_kernel::audit_devices::{AuditSinks, WantedDevice};
use conclave_kernel::kernel::CoreParts;
use conclave_kernel::mounts::EngineRegistry;
use conclave_kernel::request::{Idempotency, IdempotencyKey, Wrap, WrapFormat};
use conclave_kernel::testing::finish;
use conclave_kernel::{Error, ErrorCode, Operation, Request, Response, Token};
use conclave_mount::testing::Inline;
use conclave_mount::{Context, Engine, Router};
use futures::future::BoxFuture;
use serde_json::{Value, json};

use crate::cheap_hashes;

/// The audit devices of one node. Each writes to an in-memory file.
struct MemoryDevices {
    executor: Arc<Executor>,
    configured: Vec<WantedDevice>,
    cluster_id: Mutex<Option<[u8; 16]>>,
    opened: Mutex<BTreeMap<[u8; 16], Opened>>,
}

type Opened = (MemorySink, Arc<Device>);

impl MemoryDevices {
    fn sink(&self, path: &str) -> MemorySink {
        let opened = self.opened.lock().unwrap();
        let found = opened.values().find(|(_, device)| device.options().path == path);
        found.map(|(sink, _)| sink.clone()).expect("the device was opened")
    }
}

impl AuditSinks for MemoryDevices {
    fn node(&self) -> Option<&str> {
        Some("node-1")
    }

    fn cluster_id(&self) -> Option<[u8; 16]> {
        *self.cluster_id.lock().unwrap()
    }

    fn configured(&self) -> Vec<WantedDevice> {
        self.configured.clone()
    }

    fn device(&self, wanted: &WantedDevice, known: Option<Head>) -> Arc<Device> {
        let begin = || {
            let filter = wanted.options.get("filter").map(|text| Filter::parse(text).unwrap());
            let path = wanted.path.clone();
            let options = DeviceOptions { path, filter, ..DeviceOptions::default() };
            let sink = MemorySink::default();
            let own = Box::new(sink.clone());
            (sink, Device::start_unopened(options, own, known, &self.executor.ports()))
        };
        self.opened.lock().unwrap().entry(wanted.id).or_insert_with(begin).1.clone()
    }

    fn probe<'a>(
        &'a self,
        wanted: &'a WantedDevice,
        _: &'a [WantedDevice],
    ) -> BoxFuture<'a, Result<(), Error>> {
        let good = wanted.kind == "file";
        Box::pin(async move {
            if good { Ok(()) } else { Err(Error::invalid("only files; choose `file`")) }
        })
    }

    fn retain(&self, ids: &[[u8; 16]]) {
        self.opened.lock().unwrap().retain(|id, _| ids.contains(id));
    }
}

/// A node of the bench's cluster that has audit devices.
struct Node {
    core: Arc<Core>,
    devices: Arc<MemoryDevices>,
    executor: Arc<Executor>,
}

impl Node {
    /// Starts a node whose configuration file declares these devices, each a path and a filter.
    fn with(bench: &Bench, declared: &[(&str, Option<&str>)]) -> Self {
        let executor = Arc::new(Executor::default());
        let configured = declared.iter().map(|(path, filter)| {
            let filter = filter.map(|filter| ("filter".to_owned(), filter.to_owned()));
            wanted(path, filter.into_iter().collect())
        });
        let devices = Arc::new(MemoryDevices {
            executor: executor.clone(),
            configured: configured.collect(),
            cluster_id: Mutex::default(),
            opened: Mutex::default(),
        });
        let parts = CoreParts {
            barrier: bench.barrier.clone(),
            engines: EngineRegistry::new(local_engines()),
            operator: bench.node.clone(),
            audit_places: devices.clone(),
            ports: bench.ports.clone(),
            workers: Arc::new(Inline),
        };
        let core = Core::new(parts, conclave_core::CoreOptions::default());
        let core = core.unwrap_or_else(|error| panic!("{error}"));
        Self { core: Arc::new(core), devices, executor }
    }

    fn send(&self, request: &Request) -> Result<Value, Error> {
        let response = self.executor.run(self.core.execute(request))?;
        Ok(parsed_or_null(response.data.or(response.auth)))
    }

    fn call(
        &self,
        bench: &Bench,
        operation: Operation,
        path: &str,
        body: &Value,
    ) -> Result<Value, Error> {
        let body = if body.is_null() { Vec::new() } else { body.to_string().into_bytes() };
        self.send(&bench.request(operation, path, &body))
    }

    fn write(&self, bench: &Bench, path: &str, body: &Value) -> Result<Value, Error> {
        self.call(bench, Operation::Write, path, body)
    }

    fn read(&self, bench: &Bench, path: &str) -> Result<Value, Error> {
        self.call(bench, Operation::Read, path, &Value::Null)
    }

    /// The request and response records in a device's log.
    fn records(&self, path: &str) -> Vec<Value> {
        let text = self.devices.sink(path).text();
        let lines = text.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
        lines.filter(|line| line["type"] != "device").collect()
    }

    fn last_record(&self) -> Value {
        self.records("file/").pop().unwrap()
    }

    /// The records of `file/` after the first `seen`. Advances `seen`.
    fn new_records(&self, seen: &mut usize) -> Vec<Value> {
        let records = self.records("file/");
        let new = records[*seen..].to_vec();
        *seen = records.len();
        new
    }
}

/// The engines that reach no other system, and one whose route has no declaration.
fn local_engines() -> Vec<Arc<dyn Engine>> {
    async fn echo(cx: Context<'_>) -> Result<conclave_mount::Response, Error> {
        conclave_mount::Response::json(&cx.request.parse::<Value>()?)
    }
    vec![
        Arc::new(Kv::new()),
        Arc::new(Cubbyhole::new()),
        Arc::new(conclave_auth::AppRole::new()),
        Arc::new(cheap_hashes::userpass(Arc::new(Inline))),
        Arc::new(conclave_pki::engine()),
        Arc::new(conclave_ssh::engine()),
        Arc::new(conclave_transit::engine()),
        Arc::new(Router::secrets("outside").serving([conclave_mount::post("echo", "Echo.", echo)])),
    ]
}

fn wanted(path: &str, options: BTreeMap<String, String>) -> WantedDevice {
    WantedDevice {
        id: WantedDevice::derive_id(path),
        path: path.into(),
        kind: "file".into(),
        description: String::new(),
        local: true,
        options,
    }
}

fn node() -> (Bench, Node) {
    let bench = Bench::new();
    let node = Node::with(&bench, &[("file/", None)]);
    (bench, node)
}

/// Creates a token that may only read `secret/data/open`.
fn weak_token(bench: &Bench) -> String {
    bench.write_policy("weak", r#"path "secret/data/open" { capabilities = ["read"] }"#);
    let body = json!({"policies": ["weak"], "no_default_policy": true, "display_name": "anna"});
    bench.create_token(&body)
}

fn with_token(bench: &Bench, token: &str, operation: Operation, path: &str) -> Request {
    Request { token: Some(Token::new(token.into())), ..bench.request(operation, path, b"") }
}

#[test]
fn a_read_appends_both_records_together_and_a_write_separately() {
    let (bench, node) = node();
    let appends = || node.devices.sink("file/").change(|memory| memory.appends);
    node.write(&bench, "cubbyhole/a", &json!({"b": "c"})).unwrap();
    let before = appends();
    node.write(&bench, "cubbyhole/a", &json!({"b": "d"})).unwrap();
    assert_eq!(appends() - before, 2);
    node.read(&bench, "cubbyhole/a").unwrap();
    assert_eq!(appends() - before, 3);
}

#[test]
fn a_served_request_has_a_request_and_a_response_record() {
    let (bench, node) = node();
    let body = json!({"data": {"password": "canary-1"}});
    node.write(&bench, "secret/data/app", &body).unwrap();
    let [request, response] = &node.records("file/")[..] else { panic!("two records") };
    assert_eq!((&request["type"], &response["type"]), (&json!("request"), &json!("response")));
    for record in [request, response] {
        assert_eq!(record["request"]["path"], "secret/data/app");
        assert_eq!(record["request"]["operation"], "create");
        assert_eq!(record["request"]["mount_type"], "kv");
        assert_eq!(record["request"]["mount_point"], "secret/");
        assert_eq!(record["auth"]["display_name"], "root");
        assert_eq!(record["auth"]["policies"], json!(["root"]));
        let results = &record["auth"]["policy_results"];
        assert_eq!(results["allowed"], true);
        assert_eq!(results["granting_policies"][0]["name"], "root");
        assert_eq!(record["error"], Value::Null);
    }
    assert_eq!(response["response"]["data"]["version"], 1);
    node.read(&bench, "secret/data/app").unwrap();
    let text = node.devices.sink("file/").text();
    assert!(!text.contains("canary-1") && !text.contains(&bench.root_token));
}

/// Shows the format of a request record. Hashes are masked.
#[test]
fn golden_line_of_a_request() {
    let (bench, node) = node();
    node.read(&bench, "secret/config").unwrap();
    let text = node.devices.sink("file/").text();
    let line = text.lines().nth(1).unwrap();
    let mut masked = String::new();
    for (number, part) in line.split("hmac-sha256:").enumerate() {
        masked += if number == 0 { part } else { "hmac-sha256:…" };
        masked += if number == 0 { "" } else { &part[64..] };
    }
    let (masked, _) = masked.split_once(",\"seq\":").unwrap();
    assert_eq!(
        masked,
        r#"{"time":"2018-03-22T02:24:26.945Z","type":"request","auth":{"client_token":"hmac-sha256:…","accessor":"hmac-sha256:…","display_name":"root","policies":["root"],"token_policies":["root"],"token_type":"service","token_issue_time":"2018-03-22T02:24:26.945Z","policy_results":{"allowed":true,"granting_policies":[{"name":"root","namespace_id":"root","type":"acl"}]}},"request":{"client_id":"0DHqvq2D77kL2/JTPSZkTMJbkFVmUu0TzMi0jiXcFy8=","operation":"read","mount_point":"secret/","mount_type":"kv","mount_accessor":"ACCESSOR","mount_class":"secret","client_token":"hmac-sha256:…","client_token_accessor":"hmac-sha256:…","namespace":{"id":"root"},"id":"test","path":"secret/config"}"#
            .replace("ACCESSOR", bench.read("sys/mounts/secret").unwrap()["accessor"].as_str().unwrap())
    );
}

#[test]
fn a_denied_request_is_logged_with_its_caller_and_not_executed() {
    let (bench, node) = node();
    let (token, before) = (weak_token(&bench), bench.ledger.revision());
    let mut request = with_token(&bench, &token, Operation::Write, "secret/data/closed");
    request.body = json!({"data": {"a": "canary-1"}}).to_string().into();
    assert_eq!(code(node.send(&request)), ErrorCode::PermissionDenied);
    assert_eq!(bench.ledger.revision(), before);
    let [request, response] = &node.records("file/")[..] else { panic!("two records") };
    for record in [request, response] {
        assert_eq!(record["auth"]["display_name"], "token-anna");
        assert_eq!(record["auth"]["policy_results"], json!({"allowed": false}));
        assert!(record["error"].as_str().unwrap().contains("permission denied"));
    }
    node.send(&with_token(&bench, &token, Operation::Read, "secret/data/open")).unwrap_err();
    let records = node.records("file/");
    let granting = &records[2]["auth"]["policy_results"]["granting_policies"];
    assert_eq!(granting[0]["name"], "weak");
    assert!(!node.devices.sink("file/").text().contains("canary-1"));
}

#[test]
fn requests_with_a_missing_or_invalid_token_are_logged() {
    let (bench, node) = node();
    let anonymous = Request { token: None, ..bench.request(Operation::Read, "secret/data/a", b"") };
    assert_eq!(code(node.send(&anonymous)), ErrorCode::PermissionDenied);
    let bad = with_token(&bench, "hvs.canary", Operation::Read, "nowhere/at/all");
    assert_eq!(code(node.send(&bad)), ErrorCode::PermissionDenied);
    let records = node.records("file/");
    assert_eq!(records.len(), 4);
    assert!(records.iter().all(|record| record["auth"].is_null() && !record["error"].is_null()));
    assert_eq!(records[0]["request"].get("client_token"), None);
    assert!(records[2]["request"]["client_token"].as_str().unwrap().starts_with("hmac-sha256:"));
    assert!(!node.devices.sink("file/").text().contains("canary"));
}

/// The response record of a failed request includes the error.
#[test]
fn a_request_with_a_canonical_path_has_both_records_whatever_its_outcome() {
    let (bench, node) = node();
    let mut seen = 0;
    let mut requests = Vec::new();
    for operation in [Operation::Read, Operation::Write, Operation::List, Operation::Delete] {
        for path in
            ["secret/data/a", "secret/other", "sys/mounts", "sys/audit", "nowhere", "sys/none"]
        {
            requests.push(bench.request(operation, path, b"{}"));
        }
    }
    let other = bench.request(Operation::Read, "secret/data/a", b"");
    requests.push(Request { namespace: "team/".into(), ..other });
    requests.push(bench.request(Operation::Write, "secret/data/a", &vec![b'x'; 2 << 20]));
    for request in requests {
        let result = node.send(&request);
        let what = format!("{} {}", request.operation.name(), request.path);
        let records = node.new_records(&mut seen);
        let kinds: Vec<_> = records.iter().map(|record| &record["type"]).collect();
        assert_eq!(kinds, ["request", "response"], "{what}");
        let is_absent = result.as_ref().is_err_and(|error| error.message.is_empty());
        assert_eq!(records[1]["error"].is_null(), result.is_ok() || is_absent, "{what}");
    }
    let unclean = bench.request(Operation::Read, "secret//data", b"");
    assert_invalid(node.send(&unclean));
    assert_eq!(
        node.new_records(&mut seen),
        Vec::<Value>::new(),
        "a non-canonical path is not logged"
    );
}

#[test]
fn without_a_quorum_the_refusal_is_logged() {
    let (bench, node) = node();
    bench.ledger.faults.lock().unwrap().barrier = Some(LedgerError::Unavailable);
    assert_eq!(code(node.read(&bench, "secret/config")), ErrorCode::Unavailable);
    let records = node.records("file/");
    assert_eq!(records.len(), 2);
    assert!(records[1]["error"].as_str().unwrap().contains("no quorum"));
}

#[test]
fn nothing_is_executed_while_no_device_accepts_records() {
    let (bench, node) = node();
    node.read(&bench, "secret/config").unwrap();
    let (sink, before) = (node.devices.sink("file/"), bench.ledger.revision());
    sink.change(|memory| memory.space = 0);
    let body = json!({"data": {"a": "1"}});
    for _ in 0..3 {
        let refused = node.write(&bench, "secret/data/a", &body).unwrap_err();
        assert_eq!(refused.code, ErrorCode::Unavailable);
        assert!(refused.message.contains("no audit device can be written"));
    }
    assert_eq!(code(node.read(&bench, "secret/config")), ErrorCode::Unavailable);
    assert_eq!(bench.ledger.revision(), before, "nothing was committed");
    assert!(node.core.audit_blocked_for().is_some());
    sink.change(|memory| memory.space = usize::MAX);
    node.executor.sleep(Duration::from_secs(2));
    assert_eq!(node.core.audit_blocked_for(), None);
    assert_eq!(code(node.read(&bench, "secret/data/a")), ErrorCode::NotFound);
    node.write(&bench, "secret/data/a", &body).unwrap();
}

#[test]
fn a_response_that_cannot_be_logged_is_withheld() {
    let (bench, node) = node();
    node.read(&bench, "secret/config").unwrap();
    let sink = node.devices.sink("file/");
    let full = sink.clone();
    let fill = move || full.change(|memory| memory.space = 0);
    bench.before_commit(fill);
    let withheld = node.write(&bench, "secret/data/a", &json!({"data": {"a": "1"}})).unwrap_err();
    assert_eq!(withheld.code, ErrorCode::OutcomeUnknown);
    bench.clear_before_commit();
    sink.change(|memory| memory.space = usize::MAX);
    node.executor.sleep(Duration::from_secs(2));
    node.read(&bench, "secret/data/a").unwrap();
}

#[test]
fn a_request_that_is_rerun_after_a_conflict_is_logged_once() {
    let (bench, node) = node();
    node.write(&bench, "secret/data/a", &json!({"data": {"a": "1"}})).unwrap();
    let (peer, mut lost) = (bench.peer(), 0);
    let mut put = bench.request(Operation::Write, "secret/data/a", b"{\"data\":{\"b\":\"2\"}}");
    put.id = "peer".into();
    let race = move || {
        if lost < 2 {
            lost += 1;
            // The hook is not called for the peer's own commit.
            let _ = finish(peer.execute(&put));
        }
    };
    bench.before_commit(race);
    let mut seen = node.records("file/").len();
    node.write(&bench, "secret/data/a", &json!({"data": {"c": "3"}})).unwrap();
    let kinds: Vec<_> =
        node.new_records(&mut seen).into_iter().map(|mut record| record["type"].take()).collect();
    assert_eq!(kinds, ["request", "response"]);
}

/// The request is logged before the transfer starts, and the response when it completes or fails.
#[test]
fn a_streaming_route_is_logged_at_its_start_and_end() {
    let (bench, node) = node();
    // The device is opened by the first request.
    node.read(&bench, "secret/config").unwrap();
    let request = bench.request(Operation::Read, "sys/storage/raft/snapshot", b"");
    let kinds = |records: &[Value]| {
        let kinds = records.iter().map(|record| record["type"].as_str().unwrap().to_owned());
        kinds.collect::<Vec<_>>()
    };
    for (is_complete, failed) in [(true, false), (false, true)] {
        let before = node.records("file/").len();
        let admitted = node.executor.run(node.core.admit(&request));
        let admitted = admitted.unwrap_or_else(|error| panic!("{error}"));
        assert_eq!(kinds(&node.records("file/")[before..]), ["request"]);
        let response = match is_complete {
            true => Ok(Response::empty()),
            false => Err(Error::new(ErrorCode::Unavailable, "the stream was interrupted")),
        };
        let concluded = node.executor.run(admitted.conclude(&request, response));
        assert_eq!(concluded.is_err(), failed);
        let records = node.records("file/");
        assert_eq!(kinds(&records[before..]), ["request", "response"]);
        assert_eq!(!records[before + 1]["error"].is_null(), failed);
    }
    let before = node.records("file/").len();
    let anonymous = Request { token: None, ..request };
    assert!(node.executor.run(node.core.admit(&anonymous)).is_err());
    let records = node.records("file/");
    assert_eq!(kinds(&records[before..]), ["request", "response"]);
    assert!(!records[before + 1]["error"].is_null());
}

/// CVE-2025-62513 and CVE-2025-62705.
#[test]
fn input_quoted_in_warnings_and_errors_is_hashed() {
    let (bench, node) = node();
    node.write(&bench, "secret/data/a", &json!({"data": {"canary": 1}, "]canary": 1})).unwrap();
    node.write(&bench, "sys/mounts/b", &json!({"type": "\"canary"})).unwrap_err();
    node.write(&bench, "sys/policies/acl/c", &json!({"policy": "canary = 1"})).unwrap_err();
    node.write(&bench, "sys/tools/hash", &json!({"input": "", "algorithm": "canary"})).unwrap_err();
    let text = node.devices.sink("file/").text();
    assert!(!text.contains("canary"), "{text}");
    assert!(text.contains("unrecognized parameters: [hmac-sha256:"), "{text}");
}

#[test]
fn a_denied_overwrite_with_an_idempotency_key_is_logged_as_denied() {
    let (bench, node) = node();
    let token = weak_token(&bench);
    bench.write_policy("weak", r#"path "secret/data/a" { capabilities = ["create"] }"#);
    bench.write("secret/data/a", &json!({"data": {}})).unwrap();
    let mut request = with_token(&bench, &token, Operation::Write, "secret/data/a");
    request.idempotency = Some(Idempotency::Keyed(IdempotencyKey::new("k").unwrap()));
    assert_eq!(code(node.send(&request)), ErrorCode::PermissionDenied);
    let logged = node.records("file/").pop().unwrap();
    assert_eq!(logged["auth"]["policy_results"], json!({"allowed": false}));
}

/// CVE-2024-8365.
#[test]
fn tokens_and_accessors_are_never_logged_in_plaintext() {
    let (bench, node) = node();
    let created = node.write(&bench, "auth/token/create", &json!({"ttl": "1h"})).unwrap();
    let (token, accessor) =
        (created["client_token"].as_str().unwrap(), created["accessor"].as_str().unwrap());
    let bodies = [
        ("auth/token/lookup", json!({"token": token})),
        ("auth/token/lookup-accessor", json!({"accessor": accessor})),
        ("auth/token/renew", json!({"token": token})),
        ("sys/capabilities", json!({"token": token, "paths": ["a"]})),
        ("auth/token/revoke-accessor", json!({"accessor": accessor})),
    ];
    for (path, body) in &bodies {
        let result = node.write(&bench, path, body);
        assert!(result.is_ok(), "{path}");
    }
    node.send(&with_token(&bench, token, Operation::Read, "auth/token/lookup-self")).unwrap_err();
    let text = node.devices.sink("file/").text();
    assert_eq!(node.records("file/").len(), 2 * (bodies.len() + 2));
    assert!(!text.contains(token) && !text.contains(accessor) && !text.contains(&bench.root_token));
}

/// CVE-2025-4166: a parse error must not copy the value into the log.
#[test]
fn malformed_values_are_never_logged_in_plaintext() {
    let (bench, node) = node();
    for body in [
        r#"{"data":"canary-1"}"#,
        r#"{"options":{"cas":"canary-1"},"data":{}}"#,
        r#"{"data":{"a":"canary-1"}"#,
        r#"["canary-1"]"#,
        r#"canary-1"#,
        r#"{"policy":"path \"canary-1"}"#,
        r#"{"ttl":"canary-1","num_uses":"canary-1"}"#,
    ] {
        for path in ["secret/data/a", "sys/policies/acl/p", "auth/token/create", "sys/audit/p"] {
            let _ = node.send(&bench.request(Operation::Write, path, body.as_bytes()));
        }
    }
    let text = node.devices.sink("file/").text();
    assert!(node.records("file/").len() == 7 * 4 * 2 && !text.contains("canary-1"));
}

#[test]
fn a_second_use_of_a_wrapping_token_raises_an_alarm() {
    let (bench, node) = node();
    node.write(&bench, "secret/data/app", &json!({"data": {"x": "canary"}})).unwrap();
    let mut seen = 0;
    node.new_records(&mut seen);
    let mut read = bench.request(Operation::Read, "secret/data/app", b"");
    read.wrap = Some(Wrap { ttl_ms: 60_000, format: WrapFormat::Token });
    let wrapped = node.executor.run(node.core.execute(&read)).unwrap();
    let info = parsed(wrapped.wrap_info);
    let records = node.new_records(&mut seen);
    assert_eq!(records[0]["request"]["wrap_ttl"], 60);
    assert_eq!(records[1]["response"]["wrap_info"]["creation_path"], "secret/data/app");
    let hidden = &records[1]["response"]["wrap_info"]["token"];
    assert!(hidden.as_str().unwrap().starts_with("hmac-sha256:"), "{hidden}");

    let body = json!({"token": info["token"]});
    for (attempt, alarm) in [(1, Value::Null), (2, json!("wrapping_token_used_twice"))] {
        let result = node.write(&bench, "sys/wrapping/unwrap", &body);
        assert_eq!(result.is_ok(), attempt == 1);
        let records = node.new_records(&mut seen);
        assert_eq!(
            &records[0]["request"]["data"]["token"], hidden,
            "the hash identifies the token"
        );
        assert_eq!(records[1]["alarm"], alarm);
    }
    let own =
        with_token(&bench, info["token"].as_str().unwrap(), Operation::Read, "cubbyhole/response");
    assert_eq!(code(node.send(&own)), ErrorCode::PermissionDenied);
    assert_eq!(node.new_records(&mut seen)[0]["alarm"], "wrapping_token_used_twice");
    let text = node.devices.sink("file/").text();
    assert!(!text.contains("canary") && !text.contains("hvs."), "{text}");
}
