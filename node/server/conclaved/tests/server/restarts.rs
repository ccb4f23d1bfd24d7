//! `conclaved dev` on the directory of an earlier start.

use serde_json::{Value, json};

use crate::nodes::dev;

#[test]
fn a_cluster_whose_states_were_deleted_comes_up_with_its_secrets() {
    let directory = tempfile::tempdir().unwrap();
    let cluster = dev(directory.path());
    cluster.api().expect(200, "PUT", "secret/data/app", json!({"data": {"kept": "in the log"}}));
    let states = cluster.nodes.iter().map(|node| node.directory().join("data/state"));
    let states = Vec::from_iter(states);
    drop(cluster);
    states.iter().try_for_each(std::fs::remove_dir_all).unwrap();

    let cluster = dev(directory.path());
    assert_eq!(cluster.api().get("secret/data/app")["data"]["data"]["kept"], "in the log");
}

#[test]
fn a_node_that_was_sealed_on_purpose_comes_up_unsealed() {
    let directory = tempfile::tempdir().unwrap();
    let cluster = dev(directory.path());
    cluster.nodes[1].api.expect(204, "PUT", "sys/seal", Value::Null);
    drop(cluster);

    let cluster = dev(directory.path());
    cluster.nodes[1].api.expect(200, "GET", "sys/mounts", Value::Null);
}
