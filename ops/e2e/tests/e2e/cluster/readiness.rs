//! What `sys/health` promises to a rolling restart.

use serde_json::{Value, json};

use crate::cluster::deployment::Deployment;

const HEALTH: &str = "sys/health?standbyok=true";

#[test]
fn a_follower_is_ready_only_once_it_votes_and_the_leader_can_reach_it() {
    let mut nodes = Deployment::new(&[1], "");
    nodes.start(1);
    nodes.wait_for_metric(1, "conclave_seal_key_shares", |shares| shares == 0.0);
    let configuration = "sys/storage/raft/autopilot/configuration";
    nodes.write(1, configuration, &json!({"server_stabilization_time": "1h"}));
    (2..=3).for_each(|node| nodes.start(node));
    wait_until_unready(&nodes, 3, "not been promoted");
    nodes.write(1, configuration, &json!({"server_stabilization_time": "0s"}));
    for node in 1..=3 {
        nodes.api(node).retrying(&[474, 501, 503]).wait_for_status(HEALTH, 200);
    }

    // Nothing listens at the address that the node announces, as with an outdated DNS record. It
    // knows the leader, has the whole log and can reach the others.
    let address = format!("127.0.8.9:{}", nodes.api(3).authority().rsplit(':').next().unwrap());
    nodes.kill(3);
    nodes.start_with(3, &[("VAULT_CLUSTER_ADDR", &format!("https://{address}"))]);
    nodes.wait_for_log(1, &address);
    wait_until_unready(&nodes, 3, "no leader replicates");
    nodes.wait_for_log(1, "cannot connect to a peer");
    nodes.api(2).retrying(&[474, 501, 503]).wait_for_status(HEALTH, 200);

    // After a full restart, a quorum becomes ready without the third voter, which then follows.
    (1..=3).for_each(|node| nodes.kill(node));
    for started in [&[1, 2][..], &[3]] {
        started.iter().for_each(|node| nodes.start(*node));
        for node in started {
            nodes.api(*node).retrying(&[474, 501, 503]).wait_for_status(HEALTH, 200);
        }
    }
}

fn wait_until_unready(nodes: &Deployment, node: u8, reason: &str) {
    nodes.api(node).retrying(&[474, 501, 503]).until("GET", HEALTH, Value::Null, |response| {
        response.status == 474 && response.text().contains(reason)
    });
}
