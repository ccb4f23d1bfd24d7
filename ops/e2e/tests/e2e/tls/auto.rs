//! `tls_auto` through the life of a cluster.

use std::fs;

use conclave_e2e::Node;
use conclave_testkit::wait_until;
use serde_json::{Value, json};

use super::{assert_reports, auto_node, cli, initialize, start, status};

fn wait_for_ca(node: &Node, expected: &Value) {
    wait_until("the cluster's CA", || status(node)["ca_fingerprint"] == expected["ca_fingerprint"]);
    let status = status(node);
    assert_eq!((&status["source"], &status["warnings"]), (&json!("auto"), &json!([])));
}

#[test]
fn nodes_share_one_ca_through_a_join_a_rotation_and_a_lost_quorum() {
    let directory = tempfile::tempdir().unwrap();
    let [mut first, mut second] = ["a", "b"].map(|name| auto_node(directory.path(), name));
    start(&mut first);
    let original = status(&first);
    assert_eq!(original["source"], "temporary");
    let shares = initialize(&mut first);
    wait_for_ca(&first, &original);

    second.join(&[&first]).unwrap();
    start(&mut second);
    wait_until("the join", || second.api.get("sys/seal-status")["initialized"] == true);
    second.unseal(&shares);
    let unsealed = "unseal: this node is unsealed";
    second.wait_for_log(unsealed);
    let log = second.log();
    let (before, _) = log.split_once(unsealed).unwrap();
    assert!(before.contains("issued a TLS certificate"), "{log}");
    wait_for_ca(&second, &original);
    second.api = second.api.with_token(first.api.token());
    Node::wait_for_voters(&[&first, &second]);

    second.api.expect(400, "POST", "sys/rotate/tls-ca", json!({"domains": "https://example.org"}));
    second.api.with_token("").expect(403, "POST", "sys/rotate/tls-ca", json!({}));
    let rotated = &second.api.post("sys/rotate/tls-ca", json!({"domains": "example.org"}))["data"];
    assert_ne!(rotated["ca_fingerprint"], original["ca_fingerprint"]);
    for node in [&mut first, &mut second] {
        wait_for_ca(node, rotated);
    }

    first.kill().unwrap();
    start(&mut second);
    assert_eq!(second.api.get("sys/seal-status")["sealed"], true);
    wait_for_ca(&second, rotated);
}

#[test]
fn a_restored_backup_brings_back_the_ca_that_clients_trust() {
    let directory = tempfile::tempdir().unwrap();
    fs::write(directory.path().join("seal.key"), "5a".repeat(32)).unwrap();
    let [old, new] = ["old", "new"].map(|name| {
        let mut node = auto_node(directory.path(), name);
        node.configure(&json!({"seal": {"static": {"key_file": "../seal.key"}}})).unwrap();
        start(&mut node);
        node.init(json!({"recovery_shares": 1, "recovery_threshold": 1}));
        node.wait_until_active();
        node
    });
    let backup = old.api.send("GET", "sys/storage/raft/snapshot", &Value::Null).unwrap().body;
    let restored =
        new.api.send_raw("POST", "sys/storage/raft/snapshot-force", &[], &backup).unwrap();
    assert!(restored.is_success(), "{}", restored.text());
    wait_for_ca(&new, &status(&old));
}

#[test]
fn an_existing_cluster_gets_a_ca_that_clients_fetch_by_fingerprint() {
    let directory = tempfile::tempdir().unwrap();
    let mut node = auto_node(directory.path(), "a");
    let https = node.api.clone();
    let switch = |on: bool| json!({"listener": {"tcp": {"tls_auto": on, "tls_disable": !on}}});
    let fetch = |node: &Node, hex: &str| cli(node, &["operator", "ca", "-fingerprint", hex]);
    node.configure(&switch(false)).unwrap();
    node.api.address = https.address.replace("https", "http");
    start(&mut node);
    let shares = initialize(&mut node);
    node.api.expect(404, "GET", "sys/tls/ca", Value::Null);
    assert_reports(&fetch(&node, &"0".repeat(64)), 1, "https://");

    node.configure(&switch(true)).unwrap();
    node.api = https;
    start(&mut node);
    node.unseal(&shares);
    wait_until("a CA", || status(&node)["source"] == "auto");
    let hex = status(&node)["ca_fingerprint"].as_str().unwrap().to_owned();
    let fetched = fetch(&node, &format!("{}:{}", &hex[..2], hex[2..].to_uppercase()));
    assert_reports(&fetched, 0, &hex);
    assert_eq!(fetched.stdout, node.api.send("GET", "sys/tls/ca", &Value::Null).unwrap().body);
    assert_reports(&fetch(&node, &"0".repeat(64)), 1, "does not match the fingerprint");
    assert_reports(&fetch(&node, &hex[2..]), 1, "64 hex digits");

    let config = conclave_sdk::Config::new([&node.api.address]);
    let over_grpc =
        tokio::runtime::Runtime::new().unwrap().block_on(conclave_sdk::fetch_ca(&config, &hex));
    assert_eq!(over_grpc.unwrap().as_bytes(), fetched.stdout);
}

#[test]
fn contradictory_and_invalid_settings_are_refused() {
    let directory = tempfile::tempdir().unwrap();
    for (keys, message) in [
        (json!({"tls_disable": true}), "does not use TLS"),
        (json!({"tls_cert_file": "a", "tls_key_file": "b"}), "keep one"),
        (json!({"tls_auto_names": ["a.example.com:8200"]}), "tls_auto_names"),
        (json!({"tls_auto_domains": ["10.0.0.1"]}), "tls_auto_domains"),
        (json!({"tls_auto_ttl": "900d"}), "tls_auto_ttl"),
    ] {
        let node = auto_node(directory.path(), "a");
        node.configure(&json!({"listener": {"tcp": keys}})).unwrap();
        assert_reports(&node.command().arg("--verify-only").output().unwrap(), 1, message);
    }
}
