//! A node with a static seal and no recovery shares.

use serde_json::{Value, json};

use crate::nodes;

#[test]
fn after_a_manual_seal_only_the_static_key_unseals() {
    let (directory, key) = (tempfile::tempdir().unwrap(), "c4a7".repeat(16));
    let config = json!({"seal": {"static": {"key_env": "SEAL_KEY"}}});
    let mut node = nodes::prepare(directory.path(), "one", &config);
    node.spawn(node.command().env("SEAL_KEY", &key)).unwrap();
    node.wait_until_listening();
    let anonymous = node.api.clone();
    let (status, _) = anonymous.request("PUT", "sys/init", json!({"recovery_threshold": 3}));
    assert_eq!(status, 400, "a threshold needs shares");
    node.init(json!({}));
    node.wait_until_active();
    assert_eq!(node.api.request("PUT", "sys/seal", Value::Null).0, 204);
    anonymous.retrying(&[]).wait_for("sys/seal-status", |status| status["sealed"] == true);
    let unseal = |key: &str| anonymous.request("PUT", "sys/unseal", json!({"key": key}));
    for wrong in ["c4a8".repeat(16), format!("{key}01"), "c4".into()] {
        let (status, error) = unseal(&wrong);
        assert!(status == 400 && error.to_string().contains("provide its static key"), "{error}");
    }
    let (status, response) = unseal(&key);
    assert!(status == 200 && response["sealed"] == false, "{status} {response}");
}
