//! Which addresses an unauthenticated join request can make a node dial, and what the caller learns
//! about them (decision 0028).

use std::net::TcpListener;
use std::path::Path;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use conclave_testkit::Node;
use serde_json::{Value, json};

use crate::nodes;

#[test]
fn a_node_with_configured_peers_dials_nothing_that_a_request_names() {
    let base = tempfile::tempdir().unwrap();
    let secret_file = base.path().join("join.secret");
    std::fs::write(&secret_file, "5a".repeat(32)).unwrap();
    let bait = TcpListener::bind("127.0.0.1:0").unwrap();
    bait.set_nonblocking(true).unwrap();
    for (name, mut config) in
        [("by-seal", json!({})), ("by-secret", json!({"join_secret_file": secret_file}))]
    {
        config["storage"] = json!({"raft": {"retry_join": [{"leader_cluster_addr": CLOSED}]}});
        let node = start(base.path(), name, &config);
        for body in requests_naming(bait.local_addr().unwrap().port()) {
            let (status, response) = join(&node, &body);
            assert_eq!(status, 400, "{name}, {body}: {response}");
            assert!(bait.accept().is_err(), "{name} dialled for {body}");
        }
    }
}

#[test]
fn a_join_token_is_used_at_the_configured_peers() {
    let base = tempfile::tempdir().unwrap();
    let mut first = start(base.path(), "node-1", &json!({}));
    first.init(json!({"secret_shares": 1, "secret_threshold": 1}));
    first.api.retrying(&[503]).wait_for("sys/leader", |leader| leader["is_self"] == true);
    let token = first.api.post("sys/storage/raft/join-token", json!({}))["data"]["token"].take();
    assert!(token.is_string());

    let mut second = nodes::start(base.path(), "node-2", &json!({}), &[&first], "");
    second.wait_until_listening();
    let body = json!({"join_token": token, "leader_cluster_addr": CLOSED});
    let (status, response) = join(&second, &body);
    assert_eq!(status, 200, "{response}");
}

#[test]
fn a_node_without_peers_responds_alike_for_open_and_closed_ports() {
    let base = tempfile::tempdir().unwrap();
    let node = start(base.path(), "node-1", &json!({}));
    let port = node.api.address.rsplit_once(':').unwrap().1.parse().unwrap();
    for (open, closed) in requests_naming(port).into_iter().zip(requests_naming(2)) {
        let response = join(&node, &open);
        assert!(response.1.contains("no member admitted this node"), "{response:?}");
        assert_eq!(response, join(&node, &closed));
    }
}

#[test]
fn a_node_without_peers_joins_the_requested_address_with_its_own_secret() {
    let files = tempfile::tempdir().unwrap();
    let file = files.path().join("random");
    std::fs::write(&file, "5a".repeat(32)).unwrap();
    let by_seal = json!({"seal": {"static": {"key_file": file}}});
    let by_secret = json!({"seal": by_seal["seal"], "join_secret_file": file});
    for config in [by_seal, by_secret] {
        let base = tempfile::tempdir().unwrap();
        let first = start(base.path(), "node-1", &config);
        first.api.expect(200, "POST", "sys/init", json!({}));
        first.api.retrying(&[503]).wait_for("sys/leader", |leader| leader["is_self"] == true);
        let second = start(base.path(), "node-2", &config);
        let body = json!({"leader_cluster_addr": first.cluster_address});
        let (status, response) = join(&second, &body);
        assert_eq!(status, 200, "{response}");
        second.api.retrying(&[]).wait_for("sys/seal-status", |status| status["sealed"] == false);
    }
}

fn start(base: &Path, name: &str, config: &Value) -> Node {
    let mut node = nodes::prepare(base, name, config);
    node.start().unwrap();
    node.wait_until_listening();
    node
}

fn join(node: &Node, body: &Value) -> (u16, String) {
    let response = node.api.send("POST", "sys/storage/raft/join", body).unwrap();
    (response.status, response.text().into_owned())
}

/// Every form of join request that names this port as a member's peer listener.
fn requests_naming(port: u16) -> [Value; 4] {
    let address = format!("127.0.0.1:{port}");
    let forged = |address: &str| {
        let fields = json!({"v": 1, "id": "01", "secret": "ab".repeat(32), "addrs": [address]});
        URL_SAFE_NO_PAD.encode(fields.to_string())
    };
    [
        json!({"leader_cluster_addr": address}),
        json!({"leader_api_addr": format!("https://127.0.0.1:{}", port - 1)}),
        json!({"join_token": forged(&address)}),
        json!({"join_token": forged(CLOSED), "leader_cluster_addr": address}),
    ]
}

/// An address at which nothing listens.
const CLOSED: &str = "127.0.0.1:1";
