//! Redundancy zones.

use conclave_testkit::Regions;
use serde_json::{Value, json};

use crate::regions::writer::Writer;

#[test]
fn a_standby_replaces_a_failed_voter_until_its_zone_returns() {
    let vault_zone = json!({"storage": {"raft": {"autopilot_redundancy_zone": "c"}}});
    let builder = Regions::builder().voters("east", 4).zone("east-1", "a").zone("east-2", "a");
    let mut cluster = builder.zone("east-3", "b").configure("east-4", vault_zone).start();
    let is_spread = |state: &Value| {
        state["optimistic_failure_tolerance"] == 2
            && ["east/a", "east/b", "east/c"].iter().all(|name| {
                let zone = &state["redundancy_zones"][name];
                zone["survives_loss"] == true && zone["voters"].as_array().unwrap().len() == 1
            })
    };
    cluster.wait_for_state("", is_spread);
    let (api, writer) = (cluster.api("east-3"), Writer::start(cluster.api("east-3"), "zones"));
    api.retrying(&[503])
        .post("sys/storage/raft/autopilot/configuration", json!({"last_contact_threshold": "1s"}));

    cluster.kill("east-4");
    cluster.wait_for_state("", |state| {
        state["non_voters"] == json!(["east-4"]) && state["failure_tolerance"] == 1
    });
    // Two of the three original voters are gone now.
    cluster.kill("east-1");
    writer.verify(&api);
    cluster.restart("east-1");
    cluster.restart("east-4");
    let state = cluster.wait_for_state("east-3", is_spread);

    let standby = state["non_voters"][0].as_str().unwrap();
    assert_eq!(state["servers"][standby]["node_type"], "zone-standby");
    api.retrying(&[503]).post("sys/storage/raft/demote", json!({"server_id": standby}));
    cluster.wait_for_state("", |state| state["servers"][standby]["role"] == "replica");
}

#[test]
fn a_restore_keeps_the_topology() {
    let cluster = Regions::builder().voters("east", 1).start();
    let cli =
        |arguments: &[&str]| conclave_testkit::run(cluster.cli("", &["operator"]).args(arguments));
    let backup = cluster.directory().join("backup").display().to_string();
    cli(&["snapshot", "save", &backup]);
    cli(&["region", "prefer", "east"]);
    let body = std::fs::read(backup).unwrap();
    let restored = cluster.api("").send_raw("POST", "sys/storage/raft/snapshot", &[], &body);
    assert!(restored.unwrap().is_success());
    assert_eq!(cluster.wait_for_state("", |_| true)["preferred_region"], "east");
    cli(&["region", "prefer", "-none"]);
    assert_eq!(cluster.wait_for_state("", |_| true)["preferred_region"], "");
}
