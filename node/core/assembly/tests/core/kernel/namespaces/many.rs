//! The cost of many namespaces, and the table's two stored forms.

use conclave_core::Core;
use conclave_core::testing::{Bench, code, parsed};
use conclave_kernel::testing::finish;
use conclave_kernel::{ErrorCode, Operation};
use serde_json::{Value, json};

use super::Tenant;

fn create(bench: &Bench, numbers: std::ops::Range<usize>) {
    for number in numbers {
        bench.write(&format!("sys/namespaces/team-{number}"), &json!({})).unwrap();
    }
}

fn scan(bench: &Bench, node: &Core) -> Value {
    let response = finish(node.execute(&bench.request(Operation::Scan, "sys/namespaces", b"")));
    parsed(response.unwrap().data)
}

#[test]
fn creation_and_idle_work_stay_flat() {
    let bench = Bench::new();
    let idle_reads = || {
        bench.ledger.take_reads();
        bench.core.forget_sealed_namespaces().unwrap();
        bench.maintain(1);
        bench.ledger.take_reads()
    };
    create(&bench, 0..50);
    let few = (0..5).map(|_| idle_reads()).max().unwrap();
    // More namespaces than the node's key cache holds.
    create(&bench, 50..600);
    for round in 0..45 {
        let many = idle_reads();
        assert!(many <= few + 20, "{many} rows in round {round}, against {few}");
    }
    bench.ledger.take_entry_bytes();
    create(&bench, 600..610);
    assert!(bench.ledger.take_reads() < 10 * 20);
    let entries = bench.ledger.take_entry_bytes();
    assert!(entries.iter().all(|bytes| *bytes < 4096), "{entries:?}");
}

#[test]
fn the_table_is_split_once_every_member_is_upgraded() {
    let bench = Bench::new();
    bench.set_feature_level(2);
    create(&bench, 0..1);
    let rows = bench.ledger.row_count();
    create(&bench, 1..20);
    assert_eq!(bench.ledger.row_count() - rows, 19 * 2, "a secret and a mount table each");
    Tenant::root(&bench, "team-3").write("sys/mounts/kv", &json!({"type": "kv"})).unwrap();
    let (other_node, rows) = (bench.peer(), bench.ledger.row_count());
    let before = scan(&bench, &other_node);

    bench.set_feature_level(3);
    create(&bench, 20..21);
    assert!(bench.ledger.row_count() > rows + 10);
    for node in [&bench.core, &other_node, &bench.peer()] {
        let mut after = scan(&bench, node);
        assert!(after["key_info"].as_object_mut().unwrap().remove("team-20/").is_some());
        assert_eq!(after["key_info"], before["key_info"]);
    }
    Tenant::root(&bench, "team-3").write("kv/x", &json!({"a": 1})).unwrap();
}

#[test]
fn a_node_that_missed_changes_has_the_same_table_as_a_new_one() {
    let bench = Bench::new();
    create(&bench, 0..30);
    let other_node = bench.peer();
    scan(&bench, &other_node);
    for number in 0..10 {
        let path = format!("sys/namespaces/team-{number}");
        bench.delete(&path).unwrap();
        if number % 3 == 0 {
            bench.maintain(1);
        }
    }
    create(&bench, 5..10);
    bench.write("sys/namespaces/team-20", &json!({"custom_metadata": {"a": "b"}})).unwrap();
    bench.write("sys/namespaces/api-lock/lock/team-21", &json!({})).unwrap();
    let expected = scan(&bench, &bench.peer());
    assert_eq!(expected["keys"].as_array().unwrap().len(), 25);
    assert_eq!(scan(&bench, &other_node), expected);
    assert_eq!(scan(&bench, &bench.core), expected);
}

#[test]
fn another_node_drops_the_names_of_a_namespace_below_a_sealed_one() {
    let bench = Bench::new();
    let seal = r#"seal "shamir" { shares = 1 threshold = 1 }"#;
    let created = bench.write("sys/namespaces/a", &json!({ "seal": seal })).unwrap();
    bench.write("sys/namespaces/a/b", &json!({})).unwrap();
    let (tenant, other_node) = (Tenant::root(&bench, "a/b"), bench.peer());
    tenant.write("sys/mounts/kv", &json!({"type": "kv"})).unwrap();
    for number in 0..50 {
        tenant.write(&format!("kv/{number}"), &json!({"a": 1})).unwrap();
    }
    let list = tenant.request(Operation::List, "kv/", &Value::Null);
    let decrypts_names = || {
        bench.ledger.take_reads();
        finish(other_node.execute(&list)).unwrap();
        bench.ledger.take_reads() >= 50
    };
    assert!(decrypts_names());
    other_node.forget_sealed_namespaces().unwrap();
    assert!(!decrypts_names());
    bench.write("sys/namespaces/a/seal", &json!({})).unwrap();
    other_node.forget_sealed_namespaces().unwrap();
    assert_eq!(code(finish(other_node.execute(&list))), ErrorCode::Sealed);
    bench.write("sys/namespaces/a/unseal", &json!({"key": created["key_shares"][0]})).unwrap();
    assert!(decrypts_names());
}
