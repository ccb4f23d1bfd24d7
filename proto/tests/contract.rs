//! Rejects breaking schema changes. Two versions communicate during an upgrade, and every version
//! reads older data, so a field must keep its tag and type, and a method its name.

use std::path::Path;

/// The current schema.
const CURRENT: &str = include_str!(concat!(env!("OUT_DIR"), "/contract.txt"));

/// `UPDATE=1` records additions. It never removes a line.
#[test]
fn the_schema_has_no_breaking_changes() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/golden/contract.txt");
    let golden = std::fs::read_to_string(&path).expect("the golden file is there");
    let removed = golden.lines().filter(|line| !CURRENT.lines().any(|current| current == *line));
    let removed: Vec<&str> = removed.collect();
    assert!(removed.is_empty(), "breaking changes; use a new tag or name instead: {removed:#?}");
    if std::env::var_os("UPDATE").is_some_and(|value| value == "1") {
        std::fs::write(&path, CURRENT).expect("the file can be written");
    } else {
        assert!(golden == CURRENT, "the schema has additions; run with UPDATE=1 to record them");
    }
}
