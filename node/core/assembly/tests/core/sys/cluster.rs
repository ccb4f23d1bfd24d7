//! Operations on the node and the cluster: membership, backups and metrics.

use conclave_core::testing::{Bench, assert_invalid, code};
use conclave_kernel::testing::finish;
use conclave_kernel::{ErrorCode, Operation, Token};
use serde_json::json;

#[test]
fn the_ha_status_has_vault_format() {
    let bench = Bench::new();
    let nodes = bench.read("sys/ha-status").unwrap();
    let expected = json!({
        "hostname": "node-1",
        "api_address": "https://127.0.0.1:8200",
        "cluster_address": "127.0.0.1:8201",
        "active_node": true,
        "last_echo": null,
    });
    assert_eq!(nodes["nodes"][0], expected);
}

#[test]
fn operator_actions_reach_the_node() {
    let bench = Bench::new();
    bench.write("sys/seal", &json!({})).unwrap();
    bench.write("sys/step-down", &json!({})).unwrap();
    bench.write("sys/storage/raft/remove-peer", &json!({"server_id": "node-2"})).unwrap();
    bench.write("sys/storage/raft/promote", &json!({"server_id": "3"})).unwrap();
    bench.write("sys/storage/raft/demote", &json!({"server_id": "node-3"})).unwrap();
    for route in ["remove-peer", "promote", "demote"] {
        assert_invalid(bench.write(&format!("sys/storage/raft/{route}"), &json!({})));
    }
    let expected = ["seal", "step-down", "remove node-2", "promote 3", "demote node-3"];
    assert_eq!(*bench.node.actions.lock().unwrap(), expected);
}

/// A request ID is stored in the request's log entry. These actions have none, so a retry would
/// repeat them.
#[test]
fn node_actions_refuse_request_ids() {
    let bench = Bench::new();
    let session = bench.open_session();
    let before = bench.ledger.revision();
    for path in ["sys/seal", "sys/step-down", "sys/rotate"] {
        let request = bench.session_request(Operation::Write, path, &json!({}), &session, 1);
        let data = bench.send(&request).unwrap_err().data.unwrap();
        assert_eq!(&data[..], br#"{"request_id_kept":false}"#, "{path}");
    }
    assert_eq!(bench.ledger.revision(), before);
}

#[test]
fn the_raft_configuration_has_vault_format() {
    let bench = Bench::new();
    let configuration = bench.read("sys/storage/raft/configuration").unwrap();
    assert_eq!(configuration["config"]["index"], 9);
    let expected = json!({
        "address": "127.0.0.1:8201",
        "api_addr": "https://127.0.0.1:8200",
        "health": null,
        "leader": true,
        "node_id": "node-1",
        "protocol_version": "3",
        "raft_id": 1,
        "voter": true,
    });
    assert_eq!(configuration["config"]["servers"][0], expected);
}

/// The node streams backups outside the pipeline. `handle` must refuse them, or it would report a
/// success without a transfer.
#[test]
fn a_backup_is_admitted_not_served() {
    let bench = Bench::new();
    for (operation, path) in [
        (Operation::Read, "sys/storage/raft/snapshot"),
        (Operation::Write, "sys/storage/raft/snapshot"),
        (Operation::Write, "sys/storage/raft/snapshot-force"),
    ] {
        let mut request = bench.request(operation, path, b"");
        let admitted = finish(bench.core.admit(&request)).unwrap();
        assert_eq!(admitted.revision(), bench.ledger.revision());
        assert_eq!(code(bench.send(&request)), ErrorCode::UnsupportedOperation);
        request.token = Some(Token::new("hvs.another".into()));
        assert_eq!(code(finish(bench.core.admit(&request))), ErrorCode::PermissionDenied);
        request.token = None;
        assert_eq!(code(finish(bench.core.admit(&request))), ErrorCode::PermissionDenied);
    }
    for (operation, path) in [
        (Operation::Delete, "sys/storage/raft/snapshot"),
        (Operation::Read, "sys/storage/raft/snapshot-force"),
        (Operation::Read, "sys/mounts"),
        (Operation::Write, "secret/data/a"),
    ] {
        let request = bench.request(operation, path, b"");
        assert_eq!(code(finish(bench.core.admit(&request))), ErrorCode::UnsupportedOperation);
    }
}

#[test]
fn metrics_are_returned_as_one_string() {
    assert_eq!(Bench::new().read("sys/metrics").unwrap(), "raft_term 1\n");
}
