//! Nodes that lack a plugin's file.

use std::fs;

use conclave_testkit::plugins::test_plugin;
use conclave_testkit::{Node, wait_until};
use serde_json::json;

use crate::plugins::fixture::Fixture;

#[test]
#[ignore = "needs go"]
fn leadership_moves_to_the_node_that_has_the_file() {
    let mut fixture = Fixture::start(3);
    fixture.register("secret", "test", &["secret"]);
    fixture.api.retrying(&[503]).post("sys/mounts/test", json!({"type": "test"}));
    fixture.api.retrying(&[503]).post("test/items/a", json!({"value": "b"}));
    let (command, _) = fixture.install(&test_plugin());
    let (common, own) = (fixture.directory().join(&command), tempfile::tempdir().unwrap());

    // One follower gets an empty directory, and the others a file with another checksum.
    let (chosen, keys) = ((fixture.cluster.leader() + 1) % 3, fixture.cluster.unseal_keys());
    let node = &mut fixture.cluster.nodes[chosen];
    node.stop().unwrap();
    node.configure(&json!({"plugin_directory": own.path()})).unwrap();
    node.start().unwrap();
    node.unseal(&keys);
    fs::remove_file(&common).and_then(|()| fs::copy("/bin/true", &common)).unwrap();
    for node in &mut fixture.cluster.nodes {
        wait_for_missing(node, 1);
        node.wait_for_log("cannot run the plugin test");
        node.api
            .retrying(&[])
            .wait_for("sys/seal-status", |it| it["reason"].to_string().contains("plugins"));
    }
    fixture.api.retrying(&[503]).post("secret/data/a", json!({"data": {"a": "b"}}));
    fixture.api.retrying(&[503]).wait_for("sys/storage/raft/autopilot/state", |state| {
        let mut servers = state["data"]["servers"].as_object().into_iter().flatten();
        state["data"]["healthy"] == true && servers.all(|(_, it)| it["missing_plugins"] == 1)
    });

    let doctor = crate::doctor::Doctor::new(&fixture.api);
    doctor.wait_for("missing_plugins");
    let wait_until_listed = |is_listed: bool| {
        doctor.wait_until("the node's entry to change", |report| {
            let mut found = report.problems.iter().filter(|it| it.id == "missing_plugins");
            report.unchecked.is_empty()
                && found.any(|it| it.node == fixture.cluster.nodes[chosen].name) == is_listed
        })
    };
    wait_until_listed(true);

    fs::copy(test_plugin(), own.path().join(command)).unwrap();
    wait_for_missing(&fixture.cluster.nodes[chosen], 0);
    wait_until("the transfer", || fixture.cluster.leader() == chosen);
    assert_eq!(fixture.api.retrying(&[503]).get("test/items/a")["data"]["value"], "b");
    wait_until_listed(false);
}

pub(crate) fn wait_for_missing(node: &Node, count: usize) {
    let gauge = format!("conclave_plugins_missing {count}");
    wait_until(&gauge, || node.api.metrics().contains(&gauge));
}
