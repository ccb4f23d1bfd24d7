//! Nodes with one file that cannot grow: the audit log or the state machine.

use std::fs::{self, File};
use std::path::Path;
use std::time::Duration;

use conclave_testkit::{Node, Response, poll};
use rustix::process::{Pid, Resource, Rlimit, prlimit};
use serde_json::{Value, json};

use crate::nodes;

/// The leader's file size limit is the current size of its audit log. That log is by far its
/// largest file, so nothing else is affected.
#[test]
fn a_leader_whose_audit_log_is_full_hands_over_until_it_has_space() {
    let directory = tempfile::tempdir().unwrap();
    let members = cluster(directory.path());
    // After a write, the first node knows the leader.
    assert_eq!(write(&members[0], "first", "c"), 204);
    let address = leader_address(&members[0]);
    let leader = members.iter().position(|node| node.api.address == address).unwrap();
    let full = &members[leader];
    assert_eq!(write(full, "before", "a"), 204);

    let log = full.directory().join("audit.log");
    limit_file_size(full, Some(fs::metadata(&log).unwrap().len()));
    let refused = read(full, "secret/before");
    assert_eq!(refused.status, 503, "served without an audit record: {refused}");
    let successor = poll("another leader", HAND_OVER_MAX, || {
        let seen = leader_address(&members[(leader + 1) % 3]);
        (!seen.is_empty() && seen != full.api.address).then_some(seen)
    });
    let successor = successor.unwrap();
    assert!(members.iter().any(|node| node.api.address == successor), "{successor}");
    // The full node forwards these requests, and the new leader audits them.
    for node in &members {
        assert_eq!(write(node, "during", "b"), 204);
        let response = read(node, "secret/before");
        assert!(response.status == 200 && response.text().contains("\"a\""), "{response}");
    }
    let refused = read(full, "sys/audit");
    assert_eq!(refused.status, 503, "a node-local request was served without a record: {refused}");

    limit_file_size(full, None);
    let served = poll("the audit log to recover", HAND_OVER_MAX, || {
        Some(read(full, "sys/audit")).filter(|response| response.status == 200)
    });
    assert!(served.unwrap().text().contains("audit.log"));
    let log = fs::read(&log).unwrap();
    let records = String::from_utf8_lossy(&log[LOG_BYTES..]);
    assert!(records.contains(r#""event":"recovered""#), "the log does not report the gap");
}

/// A storage engine keeps failing after one failed write, so the node closes and reopens all its
/// files. It loses nothing, and stays unsealed although no share is submitted.
#[test]
fn a_node_whose_state_could_not_grow_reopens_its_files() {
    let directory = tempfile::tempdir().unwrap();
    let mut node = nodes::prepare(directory.path(), "node-1", &json!({}));
    start(&mut node);
    node.wait_until_listening();
    // A value file that is already large reaches the limit before the Raft log does.
    let state = node.directory().join("data/state");
    fs::create_dir_all(&state).unwrap();
    File::create(state.join("0000000000.values")).unwrap().set_len(FILE_BYTES_MAX / 2).unwrap();
    init(&mut node, json!({"secret_shares": 1, "secret_threshold": 1}));
    let has_logged = |text: &str| node.log().contains(text);
    let mut written = Vec::new();
    for number in 0..VALUES_MAX {
        if number == VALUES_BEFORE_LIMIT {
            limit_file_size(&node, Some(FILE_BYTES_MAX));
        }
        // A write that arrives while the files are closed is refused.
        if write(&node, &number.to_string(), &long_value(number)) == 204 {
            written.push(number);
        }
        if has_logged(FLUSH_FAILED) {
            break;
        }
    }
    // The last values reach the engine a moment later.
    node.api.retrying(&[429, 474, 503]).wait_for("sys/health", |_| has_logged(FLUSH_FAILED));
    assert!(written.len() > VALUES_BEFORE_LIMIT, "{} writes", written.len());
    limit_file_size(&node, None);
    node.api.retrying(&[429, 474, 503]).wait_for("sys/health", |health| {
        has_logged("available again; resuming") && health["sealed"] == false
    });
    for number in written {
        let response = read(&node, &format!("secret/{number}"));
        assert_eq!(response.status, 200, "{number}");
        assert!(response.text().contains(&long_value(number)), "{number}");
    }
}

/// Three unsealed voters with root clients. Each has an audit log of [`LOG_BYTES`].
fn cluster(base: &Path) -> Vec<Node> {
    let config = json!({
        "seal": {"static": {"key_file": "seal.key"}},
        "join_secret_file": "join.secret",
        "raft": {"election_timeout_ms_min": 1500, "election_timeout_ms_max": 2200},
        "audit": {"file": {"options": {"file_path": "audit.log"}}},
    });
    let mut members = Vec::<Node>::new();
    for number in 1..=3 {
        let mut node = nodes::prepare(base, &format!("node-{number}"), &config);
        fs::write(node.directory().join("seal.key"), "07".repeat(32)).unwrap();
        fs::write(node.directory().join("join.secret"), "5a".repeat(32)).unwrap();
        let log = File::create(node.directory().join("audit.log")).unwrap();
        log.set_len(LOG_BYTES as u64).unwrap();
        node.join(members.first().as_slice()).unwrap();
        start(&mut node);
        match members.first() {
            Some(first) => node.api = node.api.with_token(first.api.token()),
            None => init(&mut node, json!({})),
        }
        node.api
            .retrying(&[474, 501, 503])
            .wait_for("sys/health?standbyok=true", |health| health["sealed"] == false);
        members.push(node);
    }
    Node::wait_for_voters(&Vec::from_iter(&members));
    members
}

/// Ignores `SIGXFSZ`, so that exceeding the limit fails a write instead of killing the node.
fn start(node: &mut Node) {
    node.spawn(&mut node.command_under(&["sh", "-c", "trap '' XFSZ; exec \"$@\"", "sh"])).unwrap();
}

/// Initializes the node, and mounts KV version 1 at `secret/`.
fn init(node: &mut Node, request: Value) {
    node.init(request);
    node.api.expect(204, "POST", "sys/mounts/secret", json!({"type": "kv"}));
}

/// Empty if the node knows no leader.
fn leader_address(node: &Node) -> String {
    read(node, "sys/leader").json()["leader_address"].as_str().unwrap_or_default().to_owned()
}

fn read(node: &Node, path: &str) -> Response {
    node.api.send("GET", path, &Value::Null).unwrap()
}

/// Returns the status.
fn write(node: &Node, name: &str, value: &str) -> u16 {
    node.api.request("PUT", &format!("secret/{name}"), json!({"value": value})).0
}

fn long_value(number: usize) -> String {
    format!("{number}-{}", "x".repeat(VALUE_BYTES))
}

/// `None` removes the limit.
fn limit_file_size(node: &Node, bytes: Option<u64>) {
    let pid = Pid::from_raw(node.pid.try_into().unwrap()).unwrap();
    prlimit(Some(pid), Resource::Fsize, Rlimit { current: bytes, maximum: None }).unwrap();
}

/// The initial size of an audit log. No other file of these nodes gets as large.
const LOG_BYTES: usize = 128 << 20;
const HAND_OVER_MAX: Duration = Duration::from_secs(30);
const FLUSH_FAILED: &str = "cannot flush the state machine";
const VALUES_BEFORE_LIMIT: usize = 40;
/// This many values fit below [`FILE_BYTES_MAX`] in the Raft log, but not in the half-full value file.
const VALUES_MAX: usize = 160;
const FILE_BYTES_MAX: u64 = 3 << 20;
const VALUE_BYTES: usize = 16 << 10;
