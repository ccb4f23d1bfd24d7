//! Tests of the upgrade from version 1 to version 2.

use conclave_mount::{Engine, Operation};
use serde_json::json;

use super::{Mount, Requests};
use crate::Kv;

/// Runs one step. The leader may crash or change after each.
fn step(mount: &mut Mount, names: usize) -> bool {
    mount.now_ms += 1000;
    let mut unique = [7; 16];
    unique[..8].copy_from_slice(&mount.now_ms.to_be_bytes());
    mount.engine.upgrade(&unique, mount.now_ms, names, &mut mount.rows).unwrap()
}

#[test]
fn secrets_become_first_versions_a_few_at_a_time() {
    let mut mount = Mount::new(Kv::new(), &[]);
    assert!(step(&mut mount, 0), "nothing is there");
    let names = ["a", "a/b", "a/b/c", "b/a", "z"];
    for (value, name) in names.iter().enumerate() {
        mount.write(name, &json!({ "value": value })).unwrap();
    }
    mount.view.options.insert("version".into(), "2".into());
    assert!(!step(&mut mount, 0) && !step(&mut mount, 2) && !step(&mut mount, 2));
    assert!(step(&mut mount, 2) && step(&mut mount, 2));
    assert_eq!(mount.names(Operation::Scan, "metadata/", &[]).unwrap().0, names);
    for (value, name) in (0..).zip(names) {
        assert_eq!(mount.value(name, "1"), Ok(value));
        mount.put(name, 9).unwrap();
        assert_eq!((mount.value(name, "1"), mount.value(name, "2")), (Ok(value), Ok(9)));
    }
    assert!(!mount.rows.rows.keys().any(|row| row.starts_with("secrets/")));
}

#[test]
fn a_step_is_bounded_by_bytes() {
    let mut mount = Mount::new(Kv::new(), &[]);
    for (name, bytes) in [("a", 300 << 10), ("b", 200 << 10), ("c", 1000 << 10), ("d", 1)] {
        mount.write(name, &json!({"value": "x".repeat(bytes)})).unwrap();
    }
    let mut left = Vec::new();
    while !step(&mut mount, 9) {
        left.push(mount.rows.rows.keys().filter(|row| row.starts_with("secrets/")).count());
    }
    assert_eq!(left, [2, 1]);
}
