//! Floods of the audit log, and a disk that fills.

use std::collections::BTreeSet;
use std::fs;
use std::path::PathBuf;

use conclave_testkit::{Node, Signal, built, run, wait_until};
use serde_json::{Value, json};
use tempfile::TempDir;

use super::{Case, Fixture as _, check, run_remedy};

#[test]
fn an_unauthenticated_flood_is_summarized_and_deletes_nothing() {
    let (_directory, mut node) = start(&audit(&json!({"rotate_min_age": "1d"})));
    let (root, stranger) = (node.api.clone(), node.api.with_token(""));
    let role_id = prepare_public_routes(&node);
    let requests = [
        (stranger.with_token("wrong"), "GET", "secret/data/a", Value::Null, 403),
        (stranger.clone(), "POST", "auth/approle/login", json!({"role_id": "wrong"}), 400),
        (stranger.clone(), "GET", "pki/cert/ca", Value::Null, 200),
        (stranger.clone(), "POST", "pki/acme/new-account", json!({}), 400),
        (stranger.clone(), "POST", "sys/unseal", json!({"reset": true}), 200),
    ];
    for round in 0..ROUNDS {
        for (api, method, path, body, status) in &requests {
            assert_eq!(api.send(method, path, body).unwrap().status, *status, "{path}");
        }
        if round % 50 == 0 {
            let login = stranger.post("auth/approle/login", json!({"role_id": role_id}));
            let user = stranger.with_token(login["auth"]["client_token"].as_str().unwrap());
            user.expect(403, "GET", "secret/data/denied", Value::Null);
            stranger.get("sys/health");
        }
    }
    wait_until("a summary", || {
        records(&node).iter().any(|it| it["device"]["event"] == "summarized")
    });
    assert!(node.doctor().wait_for("audit_log_filling").detail.contains("summarized"));
    assert!(node.doctor().report().find("audit_records_deleted").is_none());
    assert!(root.metrics().contains("\nconclave_audit_young_files_deleted_total 0"));

    node.stop().unwrap();
    let records = records(&node);
    let count = |kind: &str, path: &str, is_wanted: fn(&Value) -> bool| {
        let of_path =
            records.iter().filter(|it| it["type"] == kind && it["request"]["path"] == path);
        of_path.filter(|it| is_wanted(it)).count() as u64
    };
    let has_token = |record: &Value| record["response"]["auth"].is_object();
    assert_eq!(count("response", "auth/approle/login", has_token), ROUNDS / 50);
    assert_eq!(count("request", "secret/data/denied", |_| true), ROUNDS / 50);
    let summarized: u64 =
        records.iter().filter_map(|it| it["device"]["summary"]["requests"].as_u64()).sum();
    for kind in ["request", "response"] {
        let written: u64 = requests.iter().map(|it| count(kind, it.2, |_| true)).sum();
        assert_eq!(written + summarized, 5 * ROUNDS + ROUNDS / 50, "each is written or counted");
    }
    assert!(summarized > 3 * ROUNDS, "{summarized}");
    verify(&node, "-from-start");
}

#[test]
fn young_records_are_reported_before_and_after_their_deletion() {
    let (_directory, mut node) = start(&audit(&json!({"rotate_min_age": "1d"})));
    let cases: [Case<Node>; 2] = [
        Case {
            id: "audit_log_filling",
            cause: |node| fill_log(node, 6),
            repair: |node, _| restart(node, &audit(&json!({"rotate_max_files": 12}))),
        },
        Case {
            id: "audit_records_deleted",
            cause: |node| {
                fill_log(node, 14);
                assert!(!node.api.metrics().contains("young_files_deleted_total 0"));
                restart(node, &audit(&json!({"rotate_max_files": 13})));
            },
            repair: |node, problem| {
                restart(node, &audit(&json!({"rotate_max_files": 100})));
                run_remedy(node, problem);
            },
        },
    ];
    check(&mut node, &cases);
    node.stop().unwrap();
    verify(&node, "");
}

#[test]
fn a_log_without_a_minimum_age_summarizes_nothing_and_is_reported_when_it_is_short() {
    let (_directory, mut node) = start(&audit(&json!({})));
    let case = Case {
        id: "audit_log_short",
        cause: |node: &mut Node| {
            let stranger = node.api.with_token("wrong");
            let is_rotated = |_| {
                stranger.expect(403, "GET", "secret/data/a", Value::Null);
                node.directory().join("audit.log.r00000010").exists()
            };
            assert!((0..5000).any(is_rotated));
            assert!(node.doctor().report().find("audit_records_deleted").is_none());
        },
        repair: |node, _| restart(node, &audit(&json!({"rotate_max_files": 100}))),
    };
    check(&mut node, &[case]);
}

#[test]
fn a_disk_is_reported_before_it_is_full() {
    let (_directory, mut node) = start(&json!({"storage": {"raft": {"data_bytes_max": 96 << 20}}}));
    let case = Case {
        id: "disk_nearly_full",
        cause: |node: &mut Node| {
            node.api.post("sys/mounts/bulk", json!({"type": "kv"}));
            let is_listed =
                || node.api.get("sys/problems").to_string().contains("disk_nearly_full");
            assert!(!is_listed());
            // A write that is refused fails the test.
            assert!((0..400).any(|n| {
                node.api.post(&format!("bulk/{n}"), json!({"a": "x".repeat(256 << 10)}));
                is_listed()
            }));
        },
        repair: |node, _| {
            node.configure(&json!({"storage": {"raft": {"data_bytes_max": 512 << 20}}})).unwrap();
            node.signal(Signal::HUP).unwrap();
        },
    };
    check(&mut node, &[case]);
}

fn start(patch: &Value) -> (TempDir, Node) {
    let directory = tempfile::tempdir().unwrap();
    let mut node = Node::new(&built("conclaved"), directory.path(), "one").unwrap();
    let seal = json!({"seal": {"static": {"current_key_id": "a", "current_key": "01".repeat(32)}}});
    let log = json!({"file_path": "audit.log", "rotate_bytes": 100_000, "rotate_max_files": 8});
    for patch in [&seal, &audit(&log), patch] {
        node.configure(patch).unwrap();
    }
    node.start().unwrap();
    node.init(json!({"recovery_shares": 1, "recovery_threshold": 1}));
    (directory, node)
}

fn audit(options: &Value) -> Value {
    json!({"audit": {"file": {"options": options}}})
}

fn restart(node: &mut Node, patch: &Value) {
    node.stop().unwrap();
    node.configure(patch).and_then(|()| node.start()).unwrap();
    node.wait_until_active();
}

/// Mounts AppRole, and PKI with ACME. Returns a role ID that logs in.
fn prepare_public_routes(node: &Node) -> Value {
    let root = &node.api;
    root.post("sys/auth/approle", json!({"type": "approle"}));
    let role = json!({"bind_secret_id": false, "secret_id_bound_cidrs": "127.0.0.1/32"});
    root.post("auth/approle/role/app", role);
    root.post("sys/mounts/pki", json!({"type": "pki"}));
    root.post("pki/root/generate/internal", json!({"common_name": "ca", "key_type": "ec"}));
    root.post("pki/config/cluster", json!({"path": format!("{}/v1/pki", root.address)}));
    root.post("pki/config/acme", json!({"enabled": true}));
    root.get("auth/approle/role/app/role-id")["data"]["role_id"].clone()
}

/// Sends authenticated requests until the log has rotated this many times.
fn fill_log(node: &Node, rotations: u32) {
    let file = node.directory().join(format!("audit.log.r{rotations:08}"));
    assert!((0..5000).any(|_| {
        node.api.get("auth/token/lookup-self");
        file.exists()
    }));
}

/// The log's files, oldest first.
fn files(node: &Node) -> Vec<PathBuf> {
    let all = fs::read_dir(node.directory()).unwrap().map(|entry| entry.unwrap().path());
    let full =
        BTreeSet::from_iter(all.filter(|path| path.to_string_lossy().contains("audit.log.r")));
    full.into_iter().chain([node.directory().join("audit.log")]).collect()
}

/// The complete lines of the log.
fn records(node: &Node) -> Vec<Value> {
    let text = String::from_iter(files(node).iter().flat_map(fs::read_to_string));
    text.lines().flat_map(serde_json::from_str).collect()
}

fn verify(node: &Node, flags: &str) {
    let log = node.directory().join("audit.log");
    let line = format!("conclave audit verify {flags} {0}.r* {0}", log.display());
    assert!(run(&mut node.doctor().shell(&line)).contains("intact"));
}

/// Written in full, these rounds would take about four times the log's 900 KB.
const ROUNDS: u64 = 400;
