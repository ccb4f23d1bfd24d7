//! Nodes that start on the directory of an earlier start.

use serde_json::{Value, json};

use crate::nodes::{self, dev};

#[test]
fn a_cluster_whose_states_were_deleted_comes_up_with_its_secrets() {
    let directory = tempfile::tempdir().unwrap();
    let mut cluster = dev(directory.path());
    cluster.api().expect(200, "PUT", "secret/data/app", json!({"data": {"kept": "in the log"}}));
    let states = cluster.nodes.iter().map(|node| node.directory().join("data/state"));
    let states = Vec::from_iter(states);
    cluster.stop().unwrap();
    drop(cluster);
    states.iter().try_for_each(std::fs::remove_dir_all).unwrap();

    let cluster = dev(directory.path());
    assert_eq!(cluster.api().get("secret/data/app")["data"]["data"]["kept"], "in the log");
}

/// A start-up script that saw `"initialized": false` would try to create another cluster.
#[test]
fn a_single_node_is_initialized_before_it_has_replayed_its_log() {
    let directory = tempfile::tempdir().unwrap();
    let mut node = nodes::start(directory.path(), "node-1", &json!({}), &[], "");
    let request = json!({"secret_shares": 1, "secret_threshold": 1});
    let shares = node.init(request.clone());
    node.stop().unwrap();
    std::fs::remove_dir_all(node.directory().join("data/state")).unwrap();

    // The node replays its log once it has elected itself.
    node.start().unwrap();
    let api = &node.api;
    api.retrying(&[]).wait_for("sys/seal-status", Value::is_object);
    std::thread::scope(|scope| {
        let unseal = scope.spawn(|| api.post("sys/unseal", json!({"key": shares[0]})));
        while !unseal.is_finished() {
            assert_eq!(api.get("sys/seal-status")["initialized"], true);
            api.expect(400, "PUT", "sys/init", request.clone());
        }
        assert_eq!(unseal.join().unwrap()["sealed"], false);
    });
    node.api.retrying(&[503]).wait_for("sys/mounts", Value::is_object);
}

#[test]
fn a_node_that_was_sealed_on_purpose_comes_up_unsealed() {
    let directory = tempfile::tempdir().unwrap();
    let mut cluster = dev(directory.path());
    cluster.nodes[1].api.expect(204, "PUT", "sys/seal", Value::Null);
    cluster.stop().unwrap();
    drop(cluster);

    let cluster = dev(directory.path());
    cluster.nodes[1].api.expect(200, "GET", "sys/mounts", Value::Null);
}
