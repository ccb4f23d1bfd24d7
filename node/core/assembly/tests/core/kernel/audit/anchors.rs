//! Anchors: the heads of audit hash chains, committed to the cluster.

use std::time::Duration;

use conclave_audit::{Expectation, FaultKind, verify};
use conclave_core::testing::Bench;
use conclave_kernel::ErrorCode;
use serde_json::{Value, json};

use super::{Node, node};

/// The committed anchors of each log.
pub(super) fn anchors(node: &Node, bench: &Bench) -> Vec<Value> {
    let read = node.read(bench, "sys/audit-anchors").unwrap();
    read["anchors"].as_array().unwrap().clone()
}

/// Waits for the node's devices to sync, then commits their heads.
pub(super) fn anchor(node: &Node) {
    node.executor.sleep(Duration::from_secs(1));
    let heads = node.core.audit_heads();
    node.executor.run(node.core.anchor_audit("node-1", &heads)).unwrap();
}

fn verified(text: &str, anchors: &[Value]) -> Option<FaultKind> {
    let heads = anchors.iter().map(|head| head.as_str().unwrap().parse().unwrap());
    let expectation = Expectation { anchors: heads.collect(), ..Expectation::default() };
    verify(&mut text.as_bytes(), expectation).unwrap().fault.map(|fault| fault.kind)
}

#[test]
fn anchors_detect_a_truncated_replaced_or_rolled_back_log() {
    let (bench, node) = node();
    for _ in 0..3 {
        node.read(&bench, "secret/config").unwrap();
    }
    let before = node.devices.sink("file/").text();
    anchor(&node);
    let revision = bench.ledger.revision();
    anchor(&node);
    assert_eq!(bench.ledger.revision(), revision, "an unchanged head is not committed again");
    node.read(&bench, "secret/config").unwrap();
    anchor(&node);

    let [log] = &anchors(&node, &bench)[..] else { panic!("one log has anchors") };
    assert_eq!((&log["node"], &log["device"]), (&json!("node-1"), &json!("file/")));
    assert!(log["time"].as_str().unwrap().starts_with("2018-03-22T"));
    let heads = log["anchors"].as_array().unwrap();
    assert_eq!(heads.len(), 2);
    let text = node.devices.sink("file/").text();
    assert_eq!(verified(&text, heads), None);
    // A truncated log, or an older copy.
    assert_eq!(verified(&before, heads), Some(FaultKind::Missing { from: 8, to: 9 }));
    assert_eq!(verified("", heads), Some(FaultKind::Missing { from: 1, to: 9 }));
    // A rewritten log whose own chain is valid.
    let (other_bench, other) = super::node();
    for _ in 0..6 {
        other.read(&other_bench, "sys/mounts").unwrap();
    }
    let forged = other.devices.sink("file/").text();
    assert_eq!(verified(&forged, &[]), None);
    assert_eq!(verified(&forged, heads), Some(FaultKind::Rewritten { seq: 7 }));
}

/// A node that restarts with an older copy of its log continues after the anchor, so that the gap
/// is visible. The leader refuses a head that is behind the anchor.
#[test]
fn a_rolled_back_log_continues_after_its_anchor() {
    let (bench, node) = node();
    node.read(&bench, "secret/config").unwrap();
    let old = node.core.audit_heads();
    node.read(&bench, "secret/config").unwrap();
    anchor(&node);
    if !old.is_empty() {
        let refused = node.executor.run(node.core.anchor_audit("node-1", &old)).unwrap_err();
        assert_eq!(refused.code, ErrorCode::InvalidRequest);
    }
    let again = Node::with(&bench, &[("file/", None)]);
    again.read(&bench, "secret/config").unwrap();
    let records = again.devices.sink("file/").text();
    let first: Value = serde_json::from_str(records.lines().next().unwrap()).unwrap();
    assert_eq!(first["seq"], 6, "a marker, two requests with two records each, then this one");
    let [log] = &anchors(&again, &bench)[..] else { panic!("one log has anchors") };
    let heads = log["anchors"].as_array().unwrap();
    assert_eq!(verified(&records, heads), None, "the new records follow the anchor");
    let other = Node::with(&bench, &[("other/", None)]);
    other.read(&bench, "secret/config").unwrap();
    let records = other.devices.sink("other/").text();
    let first: Value = serde_json::from_str(records.lines().next().unwrap()).unwrap();
    assert_eq!(first["seq"], 1, "another device has another chain");
}
