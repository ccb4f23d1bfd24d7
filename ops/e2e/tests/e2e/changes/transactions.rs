//! `sys/txn` and `conclave txn`.

use std::fs;

use conclave_e2e::{Api, Cluster, run};
use serde_json::{Value, json};

use crate::changes::{commit, put, read, token, write};

/// Three nodes that keep their leader on a loaded machine.
fn stable_cluster() -> Cluster {
    let config = "raft { election_timeout_ms_min = 3000, election_timeout_ms_max = 4000 }";
    Cluster::start_with(3, &["--plain-http"], config)
}

/// Sends a valid write followed by `operation`, which must fail.
#[track_caller]
fn assert_fails(api: &Api, operation: Value, status: u16, cause: &str) {
    let body = json!({"operations": [write("secret/first"), operation]});
    let (actual, error) = api.request("POST", "sys/txn", body);
    let error = error.to_string();
    assert!(
        actual == status && error.contains("operations[1]") && error.contains(cause),
        "{actual} {error}"
    );
    assert_eq!(api.request("GET", "secret/metadata/first", Value::Null).0, 404);
}

#[test]
fn racing_transfers_keep_their_sum_on_every_node() {
    let cluster = stable_cluster();
    cluster.api().post("sys/mounts/other", json!({"type": "kv-v2"}));
    let set = |path, n: i64, cas: &Value| json!({"op": "write", "path": path, "data": {"n": n}, "cas": cas});
    commit(&cluster.api(), &[set("secret/a", 5000, &json!(0)), set("other/b", 0, &json!(0))]);
    let transfer = |api: &Api, amount: i64| loop {
        let found = commit(api, &[read("secret/a"), read("other/b")]);
        let [a, b] = [0, 1].map(|index| found[index]["data"]["n"].as_i64().unwrap());
        assert_eq!(a + b, 5000);
        let operations = [
            set("secret/a", a - amount, &found[0]["version"]),
            set("other/b", b + amount, &found[1]["version"]),
        ];
        match api.request("POST", "sys/txn", json!({"operations": operations})) {
            (200, _) => break,
            (_, error) => assert!(error.to_string().contains("check-and-set"), "{error}"),
        }
    };
    std::thread::scope(|scope| {
        for (amount, node) in (1..=64).zip(cluster.nodes.iter().cycle()) {
            scope.spawn(move || transfer(&node.api, amount));
        }
    });
    for node in &cluster.nodes {
        for (path, expected) in [("secret/data/a", 2920), ("other/data/b", 2080)] {
            let secret = &node.api.get(path)["data"];
            assert_eq!(secret["data"]["n"], expected);
            assert_eq!(secret["metadata"]["version"], 65);
        }
    }
}

#[test]
fn operations_see_earlier_ones_and_a_dry_run_commits_nothing() {
    let cluster = Cluster::start(1);
    let api = cluster.api();
    api.post("sys/namespaces/team", json!({}));
    api.post("team/sys/mounts/new", json!({"type": "kv-v2"}));
    api.post("team/sys/mounts/old", json!({"type": "kv"}));
    let operations = json!([
        read("new/a"),
        write("new/a"),
        {"op": "patch", "path": "new/a", "data": {"n": 1}, "cas": 1},
        read("new/a"),
        {"op": "check", "path": "new/a", "cas": 2},
        {"op": "delete", "path": "new/a", "cas": 2},
        read("new/a"),
        write("old/b"),
        read("old/b"),
    ]);
    let expected = json!([
        {"version": 0}, {"version": 1}, {"version": 2},
        {"version": 2, "data": {"key": "canary", "n": 1}},
        {"version": 2}, {"version": 2}, {"version": 2}, {}, {"data": {"key": "canary"}},
    ]);
    fs::write(cluster.directory().join("txn.json"), format!("\u{feff}{operations}\r\n")).unwrap();
    for (flags, status) in [(&["-dry-run"][..], 404), (&[], 200)] {
        let mut txn = cluster.cli(&["txn", "-namespace=team", "-format=json"]);
        let output: Value = serde_json::from_str(&run(txn.args(flags).arg("txn.json"))).unwrap();
        assert_eq!(output["data"]["results"], expected);
        assert_eq!(api.request("GET", "team/old/b", Value::Null).0, status);
    }
    assert_fails(&api, write("team/new/a"), 400, "this namespace");
}

#[test]
fn a_failure_names_its_operation_and_changes_nothing() {
    let cluster = Cluster::shared();
    let api = cluster.api();
    api.post("sys/mounts/old", json!({"type": "kv"}));
    api.post("secret/metadata/strict", json!({"cas_required": true}));
    for (operation, status, cause) in [
        (json!({"op": "check", "path": "secret/a", "cas": 1}), 400, "did not match"),
        (json!({"op": "delete", "path": "secret/a", "cas": null}), 400, "'cas'"),
        (json!({"op": "delete", "path": "secret/a", "version": 1}), 400, "no other fields"),
        (json!({"op": "delete", "path": "old/a", "cas": 1}), 400, "with versions"),
        (json!({"op": "patch", "path": "secret/a", "data": {}}), 404, "not found"),
        (json!({"op": "write", "path": "secret/a"}), 400, "'data'"),
        (json!({"op": "list", "path": "secret/a"}), 400, "'op'"),
        (write("secret/strict"), 400, "parameter required"),
        (write("secret/../a"), 400, "canonical"),
        (write("sys/policy/a"), 400, "supports transactions"),
    ] {
        assert_fails(&api, operation, status, cause);
    }
    let body = json!({"operations": [write("secret/a")]});
    assert_eq!(api.request("POST", "sys/txn?dry_run=true", body).0, 400);
    api.post("secret/data/large", json!({"data": {"key": "x".repeat(700_000)}}));
    let patch = json!({"op": "patch", "path": "secret/large", "data": {}});
    for (body, status) in [
        (json!({"operations": [write("secret/a")], "dryrun": true}), 400),
        (json!({"operations": vec![write("secret/a"); 128]}), 200),
        (json!({"operations": vec![write("secret/a"); 129]}), 400),
        (json!({"operations": vec![read("secret/large"); 2]}), 413),
        (json!({"operations": [patch, patch], "dry_run": true}), 413),
    ] {
        assert_eq!(api.request("POST", "sys/txn", body).0, status);
    }
}

#[test]
fn policies_quotas_and_token_uses_apply() {
    let cluster = stable_cluster();
    let root = cluster.follower();
    let rules = r#"
        path "secret/+/first" { capabilities = ["create", "read"] }
        path "secret/data/open" { capabilities = ["create", "update"] }
        path "secret/data/cas" { capabilities = ["create"], required_parameters = ["options"] }
        path "secret/data/wrapped" { capabilities = ["create"], min_wrapping_ttl = "1m" }
        path "secret/data/office" {
          capabilities = ["create"]
          conditions { source_cidrs = ["192.0.2.0/24"] }
        }
        path "secret/data/guarded" {
          capabilities = ["create"]
          control_group { factor "f" { identity { group_names = ["leads"], approvals = 1 } } }
        }"#;
    let api = root.with_token(&token(&root, rules, json!({})));
    for name in ["other", "first", "cas", "wrapped", "office", "guarded"] {
        assert_fails(&api, write(&format!("secret/{name}")), 403, "permission denied");
    }
    assert_fails(&api, write("unmounted/a"), 403, "permission denied");
    assert_fails(&api, json!({"op": "check", "path": "secret/open", "cas": 7}), 403, "denied");
    commit(&api, &[json!({"op": "write", "path": "secret/cas", "data": {}, "cas": 0})]);

    let twice = root.with_token(&token(&root, rules, json!({"num_uses": 2})));
    let body = |dry_run| json!({"operations": vec![write("secret/open"); 3], "dry_run": dry_run});
    let statuses = [true, false, false].map(|it| twice.request("POST", "sys/txn", body(it)).0);
    assert_eq!(statuses, [200, 200, 403]);

    let quota = json!({"path": "secret/data/open", "rate": 1, "interval": "1h"});
    root.post("sys/quotas/rate-limit/open", quota);
    commit(&api, &[write("secret/open")]);
    assert_fails(&api, write("secret/open"), 429, "quota");
}

#[test]
fn a_retry_returns_the_first_result() {
    let cluster = Cluster::shared();
    let body = r#"{"operations": [{"op": "write", "path": "secret/a", "data": {}, "cas": 0}]}"#;
    for _ in 0..2 {
        let response =
            cluster.api().send_raw("POST", "sys/txn", &[("idempotency-key", "k")], body.as_bytes());
        assert_eq!(response.unwrap().json()["data"]["results"], json!([{"version": 1}]));
    }
}

#[test]
fn each_operation_is_audited_with_the_outcome_of_the_whole() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("audit.log");
    let config = format!(r#"audit "file" {{ options {{ file_path = {file:?} }} }}"#);
    let cluster = Cluster::start_with(1, &["--plain-http"], &config);
    put(&cluster.api(), "secret/data/a");
    let rules = r#"path "secret/*" { capabilities = ["create", "read"] }"#;
    let api = cluster.api().with_token(&token(&cluster.api(), rules, json!({})));
    commit(&api, &[write("secret/b"), read("secret/a")]);
    assert_fails(&api, write("secret/a"), 403, "denied");
    let log = fs::read_to_string(file).unwrap();
    assert!(!log.contains("canary"));
    let summary = |line: &str| {
        let record: Value = serde_json::from_str(line).unwrap();
        let request = &record["request"];
        let (_, index) = request["id"].as_str()?.split_once('/')?;
        let failed = record["error"].as_str().is_some_and(|error| !error.is_empty());
        let (kind, operation, path) = (&record["type"], &request["operation"], &request["path"]);
        Some(format!("{kind} {index} {operation} {path} {failed}").replace('"', ""))
    };
    let expected = [
        "request 0 create secret/data/b false",
        "response 0 create secret/data/b false",
        "request 1 read secret/data/a false",
        "response 1 read secret/data/a false",
        "request 0 create secret/data/first false",
        "request 1 update secret/data/a true",
        "response 1 update secret/data/a true",
        "response 0 create secret/data/first true",
    ];
    assert_eq!(log.lines().filter_map(summary).collect::<Vec<_>>(), expected);
}
