//! Configured response headers and `X-Forwarded-For`, on a real node.

use serde_json::json;

use crate::nodes;

#[test]
fn responses_carry_the_custom_headers_of_their_status() {
    let directory = tempfile::tempdir().unwrap();
    let config = json!({
        "enable_response_header_hostname": true,
        "enable_response_header_raft_node_id": true,
        "listener": {"tcp": {"custom_response_headers": {
            "default": {"X-A": ["any", "other"]},
            "4xx": {"X-A": ["class"]},
            "405": {"X-A": ["code"]},
        }}},
    });
    let mut node = nodes::start(directory.path(), "one", &config, &[], "");
    node.wait_until_listening();
    let system = rustix::system::uname();
    let host = format!("x-vault-hostname: {}", system.nodename().to_str().unwrap());
    for (method, path, custom) in [
        ("GET", "sys/leader", "x-a: any; other"),
        ("GET", "sys/health?uninitcode=x", "x-a: class"),
        ("PUT", "sys/leader", "x-a: code"),
    ] {
        let headers = node.api.send_raw(method, path, &[], b"").unwrap().headers;
        for expected in [custom, &host, "x-vault-raft-node-id: one"] {
            assert!(headers.iter().any(|line| line == expected), "no {expected} in {headers:?}");
        }
        assert_eq!(headers.concat().matches("x-a:").count(), 1, "{headers:?}");
    }
}

#[test]
fn a_cidr_bound_token_is_checked_against_the_forwarded_address() {
    let directory = tempfile::tempdir().unwrap();
    let config = json!({
        "seal": {"static": {"key_env": "SEAL_KEY"}},
        "listener": {"tcp": {
            "x_forwarded_for_authorized_addrs": "127.0.0.1",
            "x_forwarded_for_reject_not_present": false,
        }},
    });
    let mut node = nodes::prepare(directory.path(), "one", &config);
    node.spawn(node.command().env("SEAL_KEY", "c4a7".repeat(16))).unwrap();
    node.init(json!({"recovery_shares": 3, "recovery_threshold": 2}));
    node.wait_until_active();
    node.api.post("auth/token/roles/far", json!({"token_bound_cidrs": ["10.0.0.0/8"]}));
    let created = node.api.post("auth/token/create/far", json!({"policies": ["default"]}));
    assert_eq!(created["mount_type"], "token");
    let bound = node.api.with_token(created["auth"]["client_token"].as_str().unwrap());
    for (hops, expected) in [("10.0.0.1", 200), ("10.0.0.1, 192.0.2.1", 403)] {
        let headers = [("x-forwarded-for", hops)];
        let response = bound.send_raw("GET", "auth/token/lookup-self", &headers, b"").unwrap();
        assert_eq!(response.status, expected, "{hops}: {response}");
    }
}
