//! `initialize` blocks.

use std::fs;
use std::process::Command;

use conclave_e2e::run;
use serde_json::{Value, json};

use crate::cluster::deployment::Deployment;

const REQUESTS: &str = r#"
audit "file" { options { file_path = "audit.log" } }
initialize "users" {
  request "enable" { operation = "update" path = "sys/auth/userpass" data = { type = "userpass" } }
  request "missing" { operation = "read" path = "kv/missing" allow_failure = true }
  request "root" { operation = "read" path = "auth/token/lookup-self" }
  request "add" {
    operation = "update"
    path      = "auth/userpass/users/app"
    data      = { password = { eval_source = "file", path = "password" } }
  }
  request "values" {
    operation = "update"
    path      = "kv/values"
    data = {
      count = { eval_source = "env", eval_type = "int", env_var = "COUNT" }
      root = {
        eval_source = "response", initialize_name = "users", response_name = "root"
        field_selector = ["data", "id"]
      }
    }
  }
}"#;

#[test]
fn a_first_start_survives_a_crash_and_a_failed_request_and_leaves_no_root_token() {
    let mut nodes = Deployment::new(&[], REQUESTS);
    let (api, password) = (nodes.api(1), nodes.path("password"));

    // Reading from a pipe holds the node halfway through its requests.
    run(Command::new("mkfifo").arg(&password));
    nodes.start(1);
    nodes.wait_for_log(1, "users.root");
    assert_eq!(api.request("GET", "sys/health", Value::Null).0, 501);
    assert_eq!(api.request("POST", "kv/early", json!({"a": 1})).0, 503);
    nodes.kill(1);

    fs::remove_file(&password).unwrap();
    fs::write(&password, "\u{feff}correct horse\r\n").unwrap();
    nodes.start(1);
    let log = nodes.failure(1);
    assert!(log.contains("`users.values`: `data`: `count`: the environment variable COUNT"));

    nodes.start_with(1, &[("COUNT", "3")]);
    let values = nodes.wait(1, "kv/values", |values| values["count"] == 3);
    let root = values["root"].as_str().unwrap();
    assert_eq!(api.with_token(root).request("GET", "sys/mounts", Value::Null).0, 403);
    api.post("auth/userpass/login/app", json!({"password": "correct horse"}));
    let logs = fs::read_to_string(nodes.path("audit.log")).unwrap() + &nodes.log(1);
    assert!(logs.contains("auth/userpass/users/app"));
    assert!(!logs.contains("correct horse") && !logs.contains(root));

    nodes.kill(1);
    nodes.start_with(1, &[("COUNT", "4")]);
    assert_eq!(nodes.wait(1, "kv/values", |_| true), values, "the requests run only once");
}

#[test]
fn a_first_node_that_lost_its_disk_never_creates_a_second_cluster() {
    let mut nodes = Deployment::new(&[3, 1, 2], "");
    (1..=3).for_each(|node| nodes.start(node));
    nodes.wait_for_voters(&[1, 2, 3]);
    nodes.write(1, "kv/kept", &json!({"a": 1}));
    for node in [2, 3] {
        nodes.wait(node, "kv/kept", |_| true);
    }
    (1..=3).for_each(|node| nodes.kill(node));
    fs::remove_dir_all(nodes.path("n1")).unwrap();

    nodes.start(1);
    nodes.wait_for_log(1, "does not respond, and may belong to one");
    let shares = json!({"recovery_shares": 1, "recovery_threshold": 1});
    let (status, refusal) = nodes.api(1).request("POST", "sys/init", shares);
    assert!(status == 400 && refusal.to_string().contains("initializes itself"), "{refusal}");
    nodes.start(2);
    nodes.wait_for_log(1, "already belongs to one");
    nodes.start(3);
    nodes.wait_for_voters(&[1, 2, 3]);
    nodes.wait(1, "kv/kept", |kept| kept["a"] == 1);
}

#[test]
fn configuration_errors_name_the_key() {
    for (config, key) in [
        (r#"initialize "a" { request "b" { operation = "get" path = "c" } }"#, "b.operation"),
        (r#"initialize "a" { request "b" { operation = "read" } }"#, "b.path"),
        (r#"backup "a" { storage_type = "local" path_prefix = "b" }"#, "backup.a.interval"),
        (r#"backup "a" { storage_type = "local" interval = "1h" retain = 0 }"#, "backup.a.retain"),
        (r#"backup "../a" { interval = "1h" }"#, "the label"),
    ] {
        let mut nodes = Deployment::new(&[], config);
        nodes.start(1);
        assert!(nodes.failure(1).contains(key), "{config}");
    }
}

#[test]
fn a_shamir_cluster_ignores_the_blocks() {
    let config = r#"initialize "a" { request "b" { operation = "read" path = "sys/mounts" } }"#;
    let cluster = conclave_e2e::Cluster::start_with(1, &["--plain-http"], config);
    assert!(cluster.log().contains("`initialize` has no effect"));
}
