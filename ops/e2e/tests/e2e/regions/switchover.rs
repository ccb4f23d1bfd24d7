//! Planned switchover, and the lag of a region.

use std::process::{Command, Output};
use std::time::Duration;

use conclave_testkit::{Regions, run, wait_until};
use serde_json::{Value, json};

use crate::regions::writer::Writer;

/// Runs `operator region switch`, which must succeed.
#[track_caller]
pub(super) fn switch(command: &mut Command) -> Output {
    let output = command.output().unwrap();
    assert!(output.status.success(), "{output:?}");
    output
}

/// Election timeouts that a busy machine does not reach.
fn stable_leader() -> Value {
    json!({"raft": {
        "heartbeat_ms": 250, "election_timeout_ms_min": 1500, "election_timeout_ms_max": 2200,
    }})
}

fn wait_for_voters_in(cluster: &Regions, region: &str) {
    let state = cluster.wait_for_state(region, |state| {
        state["switchover"].is_null() && state["voter_region"] == region
    });
    assert_eq!(state["voters"], state["regions"][region]["servers"]);
    assert_eq!(state["non_voters"].as_array().unwrap().len(), 3);
}

#[test]
fn a_switchover_loses_no_write_and_outlives_a_crash_of_every_node() {
    let mut cluster = Regions::builder()
        .voters("east", 3)
        .replicas("west", 3)
        .round_trip(Duration::from_millis(20))
        .configure("", stable_leader())
        .start();
    let writer = Writer::start(cluster.api("west-2"), "crash");
    for (body, cause) in [(json!({}), "is required"), (json!({"region": "north"}), "east, west")] {
        cluster
            .api("")
            .retrying(&[503])
            .until("POST", SWITCH, body, |it| it.status == 400 && it.text().contains(cause));
    }
    switch(&mut cluster.cli("east", &["operator", "region", "switch", "west"]));
    wait_for_voters_in(&cluster, "west");

    // Nodes that lose their disks keep their new roles, whatever their configuration specifies.
    let old = cluster.api("west").retrying(&[503]).get(MEMBERS)["data"]["config"]["index"].as_u64();
    for name in ["east-3", "west-3"] {
        cluster.kill(name);
        let data = cluster.nodes[cluster.indexes(name)[0]].directory().join("data");
        std::fs::remove_dir_all(data).unwrap();
        cluster.restart(name);
    }
    for (name, voter) in [("east-3", false), ("west-3", true)] {
        cluster.api("west").retrying(&[503]).wait_for(MEMBERS, |response| {
            let mut all = response["data"]["config"]["servers"].as_array().into_iter().flatten();
            all.any(|it| {
                it["node_id"] == name && it["raft_id"].as_u64() > old && it["voter"] == voter
            })
        });
    }
    cluster.wait_for_state("west", |state| {
        state["servers"]["east-3"]["role"] == "replica" && state["healthy"] == true
    });

    cluster.api("west").post(SWITCH, json!({"region": "east"}));
    cluster.wait_for_state("west", |state| state["regions"]["east"]["voters"] != json!([]));
    cluster.kill("");
    cluster.restart("");
    wait_for_voters_in(&cluster, "east");
    writer.verify(&cluster.api("east"));
}

#[test]
fn a_forced_switchover_names_the_members_that_it_leaves_out() {
    let builder = Regions::builder().voters("east", 2).replicas("west", 2);
    let mut cluster = builder.configure("", stable_leader()).start();
    cluster.kill("west-2");
    let arguments = ["operator", "region", "switch", "-force", "-detach", "west"];
    let output = switch(&mut cluster.cli("east", &arguments));
    let text = String::from_utf8_lossy(&output.stderr);
    assert!(text.contains("tolerance 0") && text.contains("stable: west-2;"), "{text}");
}

#[test]
fn a_region_that_is_cut_off_shows_its_lag_and_its_last_view() {
    let mut cluster = Regions::builder().voters("east", 1).replicas("west", 1).start();
    let (east, members) = (cluster.api("east"), ["operator", "members"]);
    cluster
        .api("west")
        .retrying(&[503])
        .wait_for("sys/leader", |leader| leader["last_view"].is_null());
    cluster.isolate("west");
    east.retrying(&[503]).post("secret/data/app", json!({"data": {"a": "b"}}));
    let state = cluster
        .wait_for_state("east", |state| state["regions"]["west"]["lag_ms"].as_u64() > Some(1000));
    assert_eq!(state["regions"]["east"]["survives_loss"], false);
    assert_eq!(state["regions"]["west"]["survives_loss"], true);
    let gauge = r#"conclave_region_lag_seconds{member_region="west"} "#;
    wait_until("the gauge", || {
        east.metrics().lines().find_map(|line| line.strip_prefix(gauge)?.parse().ok())
            > Some(1.0_f64)
    });
    east.expect(400, "POST", SWITCH, json!({"region": "west", "force": true}));

    // A node that restarts without a quorum is still sealed.
    for command in [&members[..], &members, &["operator", "region", "status"]] {
        wait_until("the last view", || {
            let output =
                cluster.cli("west", command).env("VAULT_MAX_RETRIES", "0").output().unwrap();
            let text = String::from_utf8(output.stdout).unwrap();
            assert_eq!(output.status.code(), Some(2), "{text}");
            text.contains("last view of west-1") && text.contains("reaches 0 of 1 voters")
        });
        cluster.restart("west");
    }
    cluster.links.heal();
    cluster.wait_for_state("east", |state| state["regions"]["west"]["lag_ms"] == 0);
    let table = run(&mut cluster.cli("east", &members));
    assert!(table.contains("Lag") && table.contains(" west "), "{table}");
    let table = run(&mut cluster.cli("east", &["operator", "region", "status"]));
    assert!(table.lines().any(|line| line.starts_with("east") && line.ends_with("loses quorum")));
}

const SWITCH: &str = "sys/storage/raft/region/switch";
const MEMBERS: &str = "sys/storage/raft/configuration";
