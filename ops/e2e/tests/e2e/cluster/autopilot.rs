//! Promotion, dead server removal and read replicas.

use std::sync::mpsc::{Receiver, RecvTimeoutError, channel};
use std::time::Duration;

use conclave_e2e::{Api, built, run};
use conclave_testkit::program;
use serde_json::{Value, json};

use crate::cluster::deployment::{Deployment, STATE};

const CONFIGURATION: &str = "sys/storage/raft/autopilot/configuration";
const REPLICA: &[(&str, &str)] = &[("VAULT_RAFT_RETRY_JOIN_AS_NON_VOTER", "true")];

/// Every node gets a new name and address, and the test only starts and kills processes.
#[test]
fn under_writes_every_node_is_replaced_and_two_replicas_are_added() {
    let config = r#"initialize "autopilot" { request "configure" {
        operation = "update"
        path      = "sys/storage/raft/autopilot/configuration"
        data = {
          cleanup_dead_servers = true, min_quorum = 3, server_stabilization_time = "1s"
          last_contact_threshold = "2s", dead_server_last_contact_threshold = "10s"
        }
    } }"#;
    let mut nodes = Deployment::new(&[1, 2, 3], config);
    (1..=3).for_each(|node| nodes.start(node));
    nodes.wait_for_voters(&[1, 2, 3]);
    let apis: Vec<_> = (1..=8).map(|node| nodes.api(node)).collect();
    let acknowledged = std::thread::scope(|scope| {
        let (running, stopped) = channel();
        let writer = scope.spawn(move || write_until(&apis, &stopped));
        nodes.peers = (1..=6).collect();

        // One node dies before its replacement starts, and two die afterwards.
        nodes.kill(1);
        nodes.wait(2, STATE, |state| state["healthy"] == false && state["failure_tolerance"] == 0);
        nodes.start(4);
        nodes.wait_for_voters(&[2, 3, 4]);

        (5..=6).for_each(|node| nodes.start(node));
        nodes.wait_for_voters(&[2, 3, 4, 5, 6]);
        (2..=3).for_each(|node| nodes.kill(node));
        nodes.wait_for_voters(&[4, 5, 6]);

        for node in [7, 8] {
            nodes.start_with(node, REPLICA);
            nodes.write(node, "kv/forwarded", &json!({"by": node}));
        }
        drop(running);
        writer.join().unwrap()
    });

    assert!(!acknowledged.is_empty());
    for node in 4..=8 {
        let listed = nodes.wait(node, "kv/writes?list=true", |_| true);
        let keys = listed["keys"].as_array().unwrap();
        let lost = acknowledged.iter().find(|number| !keys.contains(&number.to_string().into()));
        assert_eq!(lost, None, "on n{node}");
        assert_eq!(nodes.wait(node, "kv/forwarded", |_| true)["by"], 8);
    }
    let state = nodes.wait_for_voters(&[4, 5, 6]);
    assert_eq!(state["non_voters"], json!(["n7", "n8"]));
    assert_eq!(state["servers"]["n8"]["role"], "replica");
    nodes.wait_for_metric(7, "conclave_autopilot_failure_tolerance", |voters| voters == 1.0);
}

/// Writes through each node in turn, and returns the numbers of the acknowledged writes.
fn write_until(apis: &[Api], stopped: &Receiver<()>) -> Vec<usize> {
    let pause = || stopped.recv_timeout(Duration::from_millis(20));
    let write = |number: &usize| {
        let path = format!("kv/writes/{number}");
        apis[number % apis.len()].request("POST", &path, json!({"n": number})).0 == 204
    };
    (0..10_000).take_while(|_| pause() == Err(RecvTimeoutError::Timeout)).filter(write).collect()
}

#[test]
fn a_new_member_votes_only_after_the_stabilization_time() {
    let mut nodes = Deployment::new(&[1], "");
    nodes.start(1);
    nodes.write(1, CONFIGURATION, &json!({"server_stabilization_time": "1h"}));
    nodes.start(2);
    nodes.wait_for_metric(2, "conclave_autopilot_healthy", |healthy| healthy == 1.0);
    let state = nodes.wait(1, STATE, |state| state["servers"]["n2"]["healthy"] == true);
    let server = &state["servers"]["n2"];
    assert_eq!((&server["role"], &server["sealed"]), (&json!("learner"), &json!(false)));
    assert_eq!(server["version"], env!("CARGO_PKG_VERSION"));
    assert!(server["disk_free_bytes"].as_u64() > Some(0));
    assert_eq!(state["feature_level"], server["feature_level"]);

    nodes.write(2, CONFIGURATION, &json!({"server_stabilization_time": "1s"}));
    nodes.wait_for_voters(&[1, 2]);
}

#[test]
#[ignore = "needs vault"]
fn our_cli_and_vaults_configure_autopilot_and_show_its_state() {
    let mut nodes = Deployment::new(&[], "");
    nodes.start(1);
    nodes.wait_for_voters(&[1]);
    for (field, value) in [
        ("cleanup_dead_servers", "true"),
        ("dead_server_last_contact_threshold", "1s"),
        ("min_quorum", "-1"),
    ] {
        let (status, error) = nodes.api(1).request("POST", CONFIGURATION, json!({field: value}));
        assert!(status == 400 && error.to_string().contains(field), "{field}: {error}");
    }

    let clis = [program("vault"), nodes.path("vault"), built("conclave")];
    std::os::unix::fs::symlink(&clis[2], &clis[1]).unwrap();
    let autopilot = |cli: usize, words: &str| {
        let mut command = nodes.command(&clis[cli], 1);
        run(command.args(["operator", "raft", "autopilot"]).args(words.split(' ')))
    };
    autopilot(0, "set-config -min-quorum=5 -server-stabilization-time=30s");
    autopilot(2, "set-config -cleanup-dead-servers=true -max-trailing-logs=50");
    let config = nodes.api(1).get(CONFIGURATION)["data"].take();
    assert_eq!((&config["min_quorum"], &config["max_trailing_logs"]), (&json!(5), &json!(50)));
    assert_eq!(autopilot(1, "get-config"), autopilot(0, "get-config"));
    assert!(autopilot(2, "state").contains("leader"));
    for cli in [0, 1] {
        assert!(autopilot(cli, "state").contains("Voters:\n   n1\n"));
        let state: Value = serde_json::from_str(&autopilot(cli, "state -format=json")).unwrap();
        assert_eq!(state["Servers"]["n1"]["NodeStatus"], "alive", "{state}");
    }
}
