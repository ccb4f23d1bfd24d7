//! `sys/version-history`.

use conclave_core::testing::Bench;
use conclave_kernel::rows;
use conclave_kernel::testing::finish;
use conclave_sys_api::VERSION;
use serde_json::json;

#[test]
fn a_new_cluster_records_its_version() {
    let bench = Bench::new();
    let settled = bench.ledger.revision();
    bench.maintain(1);
    assert_eq!(bench.ledger.revision(), settled, "the version is already recorded");
    let history = bench.list("sys/version-history").unwrap();
    assert_eq!(history["keys"], json!([VERSION]));
    let info = &history["key_info"][VERSION];
    assert_eq!(info["previous_version"], json!(null));
    assert!(info["timestamp_installed"].as_str().unwrap().starts_with("2018-03-22T"));
}

#[test]
fn the_leader_records_a_new_version_once() {
    let bench = Bench::new();
    let mut tx = bench.transaction();
    // Version 1.0.0, installed at 5 ms.
    tx.put(&rows::versions(), b"\x0a\x09\x0a\x051.0.0\x10\x05"[..].into()).unwrap();
    finish(tx.commit(None)).unwrap();
    bench.maintain(1);
    let settled = bench.ledger.revision();
    finish(bench.peer().maintain()).unwrap();
    assert_eq!(bench.ledger.revision(), settled, "once");
    let history = bench.list("sys/version-history").unwrap();
    assert_eq!(history["keys"], json!(["1.0.0", VERSION]));
    assert_eq!(history["key_info"][VERSION]["previous_version"], "1.0.0");
}
