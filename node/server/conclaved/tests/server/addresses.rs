//! Members that restart at other addresses. Every call of `nodes::start` takes new ports.

use conclave_testkit::Node;
use serde_json::{Value, json};

use crate::nodes::{self, static_seal};

#[test]
fn members_change_their_addresses_one_by_one_and_all_at_once() {
    let (directory, seal) = (tempfile::tempdir().unwrap(), static_seal("01"));
    let put = |node: &Node, path: &str, body: Value| {
        node.api.with_token("").send("PUT", path, &body).unwrap()
    };
    let mut a = nodes::start(directory.path(), "a", &seal, &[], "");
    let mut early = nodes::start(directory.path(), "early", &seal, &[&a], "");
    early.wait_until_listening();
    let refusal = put(&early, "sys/unseal", json!({"key": "0102"}));
    assert!(refusal.text().contains("has not joined its `retry_join` peers"), "{refusal}");
    drop(early);

    let (token, _) = nodes::init(&mut a);
    let start = |name, peers: &[&Node]| nodes::start(directory.path(), name, &seal, peers, &token);
    a.api.retrying(&[503]).ok("PUT", "sys/step-down", Value::Null);
    let refusal = put(&a, "sys/storage/raft/join", json!({}));
    assert!(refusal.status == 400 && refusal.text().contains("a cluster of its own"), "{refusal}");
    let (b, c) = (start("b", &[&a]), start("c", &[&a]));
    Node::wait_for_voters(&[&a, &b, &c]);

    let again = put(&b, "sys/storage/raft/join", json!({"leader_cluster_addr": a.cluster_address}));
    assert!(again.status == 200 && again.text().contains(r#""joined":true"#), "{again}");

    let mut members = vec![a, b, c];
    for name in ["a", "b", "c"] {
        drop(members.remove(0));
        members[0].api.retrying(&[503]).ok("PUT", "cubbyhole/moving", json!({"name": name}));
        members.push(start(name, &[]));
        Node::wait_for_voters(&Vec::from_iter(&members));
    }
    let urls = Vec::from_iter(members.iter().map(|node| json!(node.api.address)));
    members[0]
        .api
        .retrying(&[503])
        .wait_for("sys/leader", |leader| urls.contains(&leader["leader_address"]));

    drop(members);
    let a = start("a", &[]);
    let b = start("b", &[&a]);
    let c = start("c", &[&a, &b]);
    Node::wait_for_voters(&[&a, &b, &c]);
    c.api.retrying(&[503]).wait_for("cubbyhole/moving", |secret| secret["data"]["name"] == "c");
}
