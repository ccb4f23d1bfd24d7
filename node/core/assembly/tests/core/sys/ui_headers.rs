//! The web console's response headers.

use conclave_core::testing::{Bench, assert_invalid};
use serde_json::json;

#[test]
fn every_node_has_the_valid_headers() {
    let bench = Bench::new();
    let write = |name: &str, values| {
        bench.write(&format!("sys/config/ui/headers/{name}"), &json!({"values": values}))
    };
    write("X-Team", json!("a, b")).unwrap();
    for name in ["X-Vault-Token", "Content-Length", "a b"] {
        assert_invalid(write(name, json!("1")));
    }
    for values in [json!([]), json!([1]), json!("a\r\nb: c"), json!("a".repeat(16 << 10))] {
        assert_invalid(write("X-Team", values));
    }
    assert_eq!(bench.peer().ui_headers(), [("x-team".into(), "a, b".into())]);
    bench.set_feature_level(5);
    assert_invalid(write("X-Other", json!("a")));
}
