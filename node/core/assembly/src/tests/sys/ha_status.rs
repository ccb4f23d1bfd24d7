//! `sys/ha-status`.

use serde_json::json;

use crate::testing::Bench;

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
