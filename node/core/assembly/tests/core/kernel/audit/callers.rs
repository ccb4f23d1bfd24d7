//! How audit records identify the caller, and which node writes them.

use std::sync::atomic::Ordering;

use conclave_core::testing::code;
use conclave_kernel::{ErrorCode, Operation};
use serde_json::json;

use super::{node, weak_token, with_token};

#[test]
fn a_public_route_that_uses_the_token_logs_its_caller() {
    let (bench, node) = node();
    let (token, mut seen) = (weak_token(&bench), 0);
    for path in ["sys/internal/ui/mounts", "sys/internal/ui/mounts/secret/a"] {
        node.send(&with_token(&bench, &token, Operation::Read, path)).unwrap();
        let records = node.new_records(&mut seen);
        assert_eq!(records.len(), 2);
        for record in records {
            assert_eq!(record["auth"]["display_name"], "token-anna", "{path}");
            assert_eq!(record["auth"]["policy_results"], json!({"allowed": true}));
        }
    }
}

#[test]
fn a_denied_write_is_logged_as_a_create_or_an_update() {
    let (bench, node) = node();
    let (token, mut seen) = (weak_token(&bench), 0);
    bench.write("secret/data/old", &json!({"data": {}})).unwrap();
    for (path, operation) in [("secret/data/new", "create"), ("secret/data/old", "update")] {
        let write = with_token(&bench, &token, Operation::Write, path);
        assert_eq!(code(node.send(&write)), ErrorCode::PermissionDenied);
        let records = node.new_records(&mut seen);
        assert_eq!(records.len(), 2);
        for record in records {
            assert_eq!(record["request"]["operation"], operation);
        }
    }
}

#[test]
fn a_read_that_consumes_a_token_use_is_logged_only_by_the_leader() {
    let (bench, node) = node();
    let created = node.write(&bench, "auth/token/create", &json!({"num_uses": 1})).unwrap();
    let token = created["client_token"].as_str().unwrap();
    let read = with_token(&bench, token, Operation::Read, "secret/config");
    let mut seen = node.records("file/").len();
    bench.ledger.follows.store(true, Ordering::Relaxed);
    assert_eq!(code(node.send(&read)), ErrorCode::NoLeader);
    assert!(node.new_records(&mut seen).is_empty());
    node.read(&bench, "secret/config").unwrap();
    assert_eq!(node.new_records(&mut seen).len(), 2, "the follower logs other reads");
    bench.ledger.follows.store(false, Ordering::Relaxed);
    node.send(&read).unwrap();
    assert_eq!(node.new_records(&mut seen).len(), 2);
}

#[test]
fn logged_policies_include_those_of_the_entity() {
    let (bench, node) = node();
    bench.write("auth/token/roles/r", &json!({"allowed_entity_aliases": ["anna"]})).unwrap();
    let body = json!({"entity_alias": "anna", "policies": ["own"]});
    let created = node.write(&bench, "auth/token/create/r", &body).unwrap();
    let entity = format!("identity/entity/id/{}", created["entity_id"].as_str().unwrap());
    bench.write(&entity, &json!({"policies": ["admin"]})).unwrap();
    let (token, mut seen) =
        (created["client_token"].as_str().unwrap(), node.records("file/").len());
    node.send(&with_token(&bench, token, Operation::Read, "auth/token/lookup-self")).unwrap();
    let records = node.new_records(&mut seen);
    assert_eq!(records.len(), 2);
    for record in records {
        assert_eq!(record["auth"]["policies"], json!(["admin", "default", "own"]));
        assert_eq!(record["auth"]["token_policies"], json!(["default", "own"]));
    }
}

#[test]
fn rate_limit_rejections_are_logged_if_enabled_and_up_to_a_bound() {
    let (bench, node) = node();
    let quota = json!({"rate": 1, "interval": "1h", "path": "secret/"});
    bench.write("sys/quotas/rate-limit/slow", &quota).unwrap();
    let flood = || {
        for _ in 0..100 {
            node.core.within_quota("secret/data/x", "192.0.2.1".parse().ok(), &|| None, &|| true);
        }
        bench.world.run_tasks();
        node.read(&bench, "sys/mounts").unwrap();
        let mut records = node.records("file/");
        records.retain(|record| record["request"]["operation"] == "rate-limited");
        records
    };
    assert_eq!(flood().len(), 0);
    bench.write("sys/quotas/config", &json!({"enable_rate_limit_audit_logging": true})).unwrap();
    let records = flood();
    assert_eq!(records.len(), 10);
    let request = &records[0]["request"];
    assert_eq!([&request["path"], &request["remote_address"]], ["secret/data/x", "192.0.2.1"]);
    assert!(records[0]["error"].as_str().unwrap().contains("rate limit quota exceeded"));
}
