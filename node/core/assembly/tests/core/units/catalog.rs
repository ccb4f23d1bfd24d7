//! Versions of plugins.

use conclave_catalog::internal::{normalize, precedence};

#[test]
fn versions_are_normalized() {
    for (text, stored) in [("1", "v1.0.0"), ("v01.2", "v1.2.0"), ("1.2.3.4-x+y", "v1.2.3.4-x+y")] {
        assert_eq!(normalize("version", text).unwrap(), stored);
    }
    for text in ["v", "one", "1..2", "1.0-", "1+a+b", "+1", "1-é", "1/2", "1-a..b"] {
        assert!(normalize("version", text).is_err(), "{text}");
    }
}

#[test]
fn versions_sort_by_precedence() {
    let sorted = ["", "v1.2.0-2", "v1.2.0-10", "v1.2.0-rc", "v1.2.0-rc.1", "v1.2.0", "v1.10.0"];
    assert!(sorted.is_sorted_by(|a, b| precedence(a) < precedence(b)));
}
