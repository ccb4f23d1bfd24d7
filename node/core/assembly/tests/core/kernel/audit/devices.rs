//! Configuration of audit devices and audited headers through the API.

use conclave_core::testing::{Bench, assert_invalid, code};
use conclave_kernel::{ErrorCode, Operation};
use serde_json::{Value, json};

use super::{Node, node};

#[test]
fn a_device_enabled_by_api_logs_the_next_request_on_every_node() {
    let bench = Bench::new();
    let (leader, follower) = (Node::with(&bench, &[]), Node::with(&bench, &[]));
    follower.read(&bench, "secret/config").unwrap();
    let device = json!({"type": "file", "description": "d", "options": {"file_path": "/x"}});
    leader.write(&bench, "sys/audit/file", &device).unwrap();
    follower.read(&bench, "secret/config").unwrap();
    assert_eq!(follower.records("file/").len(), 2);
    leader.read(&bench, "secret/config").unwrap();
    let listed = leader.read(&bench, "sys/audit").unwrap();
    let shown = json!({"type": "file", "description": "d", "options": {"file_path": "/x"}, "path": "file/", "local": false});
    assert_eq!(listed, json!({"file/": shown}));
    let again = leader.write(&bench, "sys/audit/file", &device).unwrap_err();
    assert!(again.message.contains("path already in use"));
    let pipe = leader.write(&bench, "sys/audit/pipe", &json!({"type": "pipe"}));
    assert_invalid(pipe);

    leader.call(&bench, Operation::Delete, "sys/audit/file", &Value::Null).unwrap();
    follower.read(&bench, "secret/config").unwrap();
    assert!(follower.devices.opened.lock().unwrap().is_empty(), "the device is closed");
    assert_eq!(leader.read(&bench, "sys/audit").unwrap(), json!({}));
    let none = leader.call(&bench, Operation::Delete, "sys/audit/none", &Value::Null);
    assert_eq!(none.unwrap(), Value::Null, "disabling an unknown device succeeds");
}

/// All devices are stored in one row, which every node reads.
#[test]
fn the_description_and_options_of_a_device_are_bounded() {
    let bench = Bench::new();
    let node = Node::with(&bench, &[]);
    let settings = |bytes: usize| {
        let text = "x".repeat(bytes);
        [("description", json!(text)), ("options", json!({ "x": text }))]
    };
    for (field, value) in settings(8193) {
        let device = json!({"type": "file", field: value});
        let refused = node.write(&bench, "sys/audit/file", &device).unwrap_err();
        assert_eq!(refused.code, ErrorCode::InvalidRequest);
        let message = refused.message;
        assert!(message.contains(&format!("'{field}'")) && message.contains("8192"), "{message}");
    }
    for (field, value) in settings(8191) {
        let device = json!({"type": "file", field: value});
        node.write(&bench, &format!("sys/audit/{field}"), &device).unwrap();
    }
}

#[test]
fn audit_hash_matches_the_logged_hash_on_every_node() {
    let bench = Bench::new();
    let (leader, follower) = (Node::with(&bench, &[]), Node::with(&bench, &[]));
    let device = json!({"type": "file"});
    leader.write(&bench, "sys/audit/file", &device).unwrap();
    let created = leader.write(&bench, "auth/token/create", &json!({})).unwrap();
    let hash_of = |node: &Node, input: &Value| {
        let hash = node.write(&bench, "sys/audit-hash/file", &json!({"input": input})).unwrap();
        hash["hash"].clone()
    };
    let response = &leader.records("file/")[1];
    for field in ["client_token", "accessor"] {
        let hash = hash_of(&follower, &created[field]);
        assert_eq!(response["response"]["auth"][field], hash);
        assert_eq!(hash_of(&leader, &created[field]), hash);
    }
    let root = hash_of(&leader, &json!(bench.root_token));
    assert_eq!(response["auth"]["client_token"], root);
    let unknown = leader.write(&bench, "sys/audit-hash/none", &json!({"input": "a"}));
    assert_invalid(unknown);
    assert_invalid(leader.write(&bench, "sys/audit-hash/file", &json!({})));

    leader.call(&bench, Operation::Delete, "sys/audit/file", &Value::Null).unwrap();
    leader.write(&bench, "sys/audit/file", &device).unwrap();
    assert_ne!(hash_of(&leader, &json!(bench.root_token)), root, "the salt is new");
}

#[test]
fn filters_select_devices_and_an_unmatched_request_is_served() {
    let bench = Bench::new();
    let devices = [("kv/", Some("mount_type == kv")), ("sys/", Some("mount_type == system"))];
    let node = Node::with(&bench, &devices);
    node.read(&bench, "secret/config").unwrap();
    node.read(&bench, "sys/mounts").unwrap();
    node.write(&bench, "auth/token/lookup-self", &json!({})).unwrap();
    assert_eq!(node.records("kv/").len(), 2);
    assert_eq!(node.records("sys/").len(), 2);
    node.devices.sink("kv/").change(|memory| memory.space = 0);
    assert_eq!(code(node.read(&bench, "secret/config")), ErrorCode::Unavailable);
    node.read(&bench, "sys/mounts").unwrap();
}

#[test]
fn the_api_cannot_change_a_device_from_the_configuration_file() {
    let (bench, node) = node();
    let enable = node.write(&bench, "sys/audit/file", &json!({"type": "file"}));
    assert_invalid(enable);
    let disable = node.call(&bench, Operation::Delete, "sys/audit/file", &Value::Null);
    assert_invalid(disable);
    let listed = node.read(&bench, "sys/audit").unwrap();
    assert_eq!(listed["file/"]["local"], true);
    node.write(&bench, "sys/audit-hash/file", &json!({"input": "a"})).unwrap();
}

#[test]
fn audited_headers_are_added_and_removed_individually() {
    let (bench, node) = node();
    let path_of = |name: &str| ["sys/config/auditing/request-headers", name].concat();
    assert_eq!(node.read(&bench, &path_of("")).unwrap(), json!({"headers": {}}));
    node.write(&bench, &path_of("/X-Team"), &json!({"hmac": "true"})).unwrap();
    node.write(&bench, &path_of("/x-build"), &json!({})).unwrap();
    assert_eq!(node.read(&bench, &path_of("/x-TEAM")).unwrap(), json!({"x-TEAM": {"hmac": true}}));
    let all = json!({"headers": {"x-team": {"hmac": true}, "x-build": {"hmac": false}}});
    assert_eq!(node.read(&bench, &path_of("")).unwrap(), all);
    node.call(&bench, Operation::Delete, &path_of("/x-team"), &Value::Null).unwrap();
    assert_invalid(node.read(&bench, &path_of("/x-team")));
    for name in ["/X-Vault-Token", "/authorization", "/a b"] {
        assert_eq!(
            code(node.write(&bench, &path_of(name), &json!({}))),
            ErrorCode::InvalidRequest,
            "{name}"
        );
    }
}

#[test]
fn configured_headers_and_the_forwarding_node_are_logged() {
    let (bench, node) = node();
    let path_of = |name: &str| ["sys/config/auditing/request-headers/", name].concat();
    node.write(&bench, &path_of("x-team"), &json!({})).unwrap();
    node.write(&bench, &path_of("x-secret"), &json!({"hmac": true})).unwrap();
    node.read(&bench, "secret/config").unwrap();
    assert_eq!(node.core.header_selection().names, ["user-agent", "x-secret", "x-team"]);
    let mut request = bench.request(Operation::Read, "secret/config", b"");
    request.forwarded_from = "node-2".into();
    for (name, value) in [("x-team", "blue"), ("x-secret", "canary-1"), ("x-other", "canary-1")] {
        request.headers.insert(name.into(), vec![value.into()]);
    }
    node.send(&request).unwrap();
    for record in node.records("file/").iter().rev().take(2) {
        let headers = &record["request"]["headers"];
        assert_eq!(headers["x-team"], json!(["blue"]));
        assert!(headers["x-secret"][0].as_str().unwrap().starts_with("hmac-sha256:"));
        assert_eq!(headers["x-other"], Value::Null);
        assert_eq!(record["forwarded_from"], "node-2");
    }
    assert!(!node.devices.sink("file/").text().contains("canary-1"));
}

#[test]
fn an_unknown_audited_header_gets_the_message_that_terraform_compares() {
    let error = Bench::new().read("sys/config/auditing/request-headers/unknown").unwrap_err();
    assert_eq!(error.message, "Could not find header in config");
}
