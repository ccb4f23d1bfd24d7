//! Verification of an audit log across a restore.

use std::time::Duration;

use conclave_audit::internal::{RestoreReport, RestoreVerifier};
use conclave_audit::{Expectation, FaultKind, Head};
use conclave_core::testing::Bench;
use serde_json::{Value, json};

use super::anchors::{anchor, anchors};
use super::{Node, node};

#[test]
fn a_restore_in_place_is_recorded_once_and_relaxes_no_anchor() {
    let (bench, node) = node();
    serve(&node, &bench, 1);
    let (stale, before) = (node.core.audit_heads(), log(&node));
    let backup = bench.back_up();
    serve(&node, &bench, 1);
    let newest = node.core.audit_heads()[0].head;
    bench.restore(backup);
    assert!(node.executor.run(node.core.anchor_audit("node-1", &stale)).is_err());
    serve(&node, &bench, 2);
    let known = anchors(&node, &bench).remove(0);
    let verified = verify(&[&log(&node)], &known);
    assert_eq!((verified.report.fault, verified.absent_log), (None, None));
    let [line] = verified.restores[..] else { panic!("{:?}", verified.restores) };
    assert_eq!((line.seq, line.restore.anchor), (newest.seq + 1, Some(newest)));
    assert!(matches!(fault(&[&before], &known), Some(FaultKind::Missing { .. })));

    let again = Node::with(&bench, &[("file/", None)]);
    serve(&again, &bench, 1);
    bench.ledger.promote();
    serve(&again, &bench, 1);
    assert!(!log(&again).contains("restore"), "neither a restart nor a promotion is a restore");
}

#[test]
fn a_replacement_with_the_same_name_has_its_own_chain() {
    // The old log is shorter or longer than the new one.
    for requests in [2, 9] {
        let (bench, old) = node();
        serve(&old, &bench, requests - 1);
        let cut = log(&old);
        serve(&old, &bench, 1);
        let (old_log, old_head) = (log(&old), old.core.audit_heads()[0].head);
        let new = Node::with(&bench, &[("file/", None)]);
        restore_into_another_cluster(&new, &bench);
        let at_once = anchors(&new, &bench).remove(0);
        assert_eq!(fault(&[&log(&new)], &at_once), None, "before its first anchor");
        let new_cut = log(&new);
        serve(&new, &bench, 3);
        let (known, new_log) = (anchors(&new, &bench).remove(0), log(&new));

        let alone = verify(&[&new_log], &known);
        assert_eq!((alone.report.fault, alone.absent_log), (None, Some(old_head)));
        assert_eq!(alone.restores[0].restore.anchor, Some(old_head));
        for known in [&known, &Value::Null] {
            let both = verify(&[&old_log, &new_log], known);
            assert_eq!((both.report.fault, both.absent_log), (None, None));
            assert!(matches!(fault(&[&cut, &new_log], known), Some(FaultKind::Missing { .. })));
            assert!(fault(&[&new_log, &old_log], known).is_some(), "no restore explains it");
        }
        let forged = forged_log(requests + 1);
        assert!(matches!(fault(&[&forged, &new_log], &known), Some(FaultKind::Rewritten { .. })));
        assert!(fault(&[&forged, &new_log], &json!({"anchors": known["anchors"]})).is_some());
        for files in [&[&*new_cut][..], &[&*old_log, &*new_cut], &[&*old_log], &[&*forged]] {
            assert!(fault(files, &known).is_some());
        }
    }
}

#[test]
fn a_log_that_survives_its_cluster_must_match_the_inherited_anchors() {
    let (bench, node) = node();
    serve(&node, &bench, 2);
    let cut = log(&node);
    serve(&node, &bench, 1);
    restore_into_another_cluster(&node, &bench);
    let at_once = anchors(&node, &bench).remove(0);
    assert!(matches!(fault(&[&cut], &at_once), Some(FaultKind::Missing { .. })));
    serve(&node, &bench, 1);
    let known = anchors(&node, &bench).remove(0);
    let verified = verify(&[&log(&node)], &known);
    assert_eq!((verified.report.fault, verified.absent_log), (None, None));
    assert!(verified.restores[0].restore.is_inherited);
}

#[test]
fn the_anchors_of_a_node_that_was_not_replaced_stay_binding() {
    let (bench, node) = node();
    serve(&node, &bench, 1);
    node.executor.run(node.core.anchor_audit("other", &node.core.audit_heads())).unwrap();
    restore_into_another_cluster(&node, &bench);
    let other = anchors(&node, &bench).remove(1);
    assert!(other["node"] == "other" && fault(&[&forged_log(3)], &other).is_some());
}

fn restore_into_another_cluster(node: &Node, bench: &Bench) {
    *node.devices.cluster_id.lock().unwrap() = Some([7; 16]);
    bench.ledger.restore();
}

/// Sends requests, and commits an anchor after each.
fn serve(node: &Node, bench: &Bench, requests: usize) {
    for _ in 0..requests {
        node.read(bench, "secret/config").unwrap();
        anchor(node);
    }
}

/// A valid chain with other records.
fn forged_log(requests: usize) -> String {
    let (bench, node) = node();
    for _ in 0..requests {
        node.read(&bench, "sys/mounts").unwrap();
    }
    log(&node)
}

fn log(node: &Node) -> String {
    node.executor.sleep(Duration::from_secs(1));
    node.devices.sink("file/").text()
}

/// Verifies files against an entry of `sys/audit-anchors`.
fn verify(files: &[&str], known: &Value) -> RestoreReport {
    let heads = |name: &str| -> Vec<Head> {
        let heads = known[name].as_array().into_iter().flatten();
        heads.map(|head| head.as_str().unwrap().parse().unwrap()).collect()
    };
    let expectation = Expectation { anchors: heads("anchors"), ..Expectation::default() };
    let mut verifier = RestoreVerifier::new(expectation, heads("inherited"));
    for file in files {
        verifier.read("log", &mut file.as_bytes()).unwrap();
    }
    verifier.finish()
}

fn fault(files: &[&str], known: &Value) -> Option<FaultKind> {
    verify(files, known).report.fault.map(|fault| fault.kind)
}
