//! Requests with an `Idempotency-Key` on three nodes: repeated at several nodes, in sequence,
//! concurrently, and after the leader is killed.

use conclave_testkit::{Node, Response, Signal, wait_for};
use serde_json::{Value, json};

use crate::nodes::dev;

#[test]
fn a_request_with_a_key_runs_once_in_the_whole_cluster() {
    let directory = tempfile::tempdir().unwrap();
    let cluster = dev(directory.path());
    let index = cluster.leader();
    let leader = &cluster.nodes[index];
    let followers = [1, 2].map(|offset| &cluster.nodes[(index + offset) % 3]);

    for node in [followers[0], leader, followers[1], followers[0]] {
        assert_eq!(version(put(node, "first", 1)), 1, "at {}", node.name);
    }
    std::thread::scope(|scope| {
        for node in cluster.nodes.iter().cycle().take(9) {
            scope.spawn(move || assert_eq!(version(put(node, "second", 2)), 2));
        }
    });
    assert_eq!(current_version(followers[0]), 2);

    let conflict = put(followers[1], "first", 7);
    assert!(conflict.status == 409 && conflict.text().contains("use a new key"), "{conflict}");

    // These requests are in flight when the leader dies, and are then repeated at the other node.
    let during = |number: usize, node: usize| {
        version(put(followers[node % 2], &format!("during-{number}"), 3))
    };
    let mut versions = std::thread::scope(|scope| {
        let writers = [0, 1, 2, 3].map(|number| scope.spawn(move || during(number, number)));
        leader.signal(Signal::KILL).unwrap();
        writers.map(|writer| writer.join().unwrap())
    });
    for (number, first) in versions.into_iter().enumerate() {
        assert_eq!(during(number, number + 1), first, "request {number}");
    }
    versions.sort_unstable();
    assert_eq!(versions, [3, 4, 5, 6]);

    // The new leader knows the keys that the old one served.
    for (key, expected) in [("first", 1), ("second", 2)] {
        for node in followers {
            assert_eq!(version(put(node, key, expected)), expected);
        }
    }
    assert_eq!(put(followers[0], "second", 7).status, 409);
    assert_eq!(current_version(followers[1]), 6);
}

/// Writes the secret with an idempotency key, and retries after a 503 as a client would. Every
/// attempt must get a response.
fn put(node: &Node, key: &str, value: u64) -> Response {
    let (api, body) =
        (node.api.with_header("idempotency-key", key), json!({"data": {"value": value}}));
    let send = || api.send("POST", "secret/data/app", &body).unwrap();
    wait_for("a leader", || Some(send()).filter(|response| response.status != 503))
}

/// The version that a write returned.
fn version(response: Response) -> u64 {
    assert_eq!(response.status, 200, "{response}");
    let body = response.json();
    assert_eq!(body["mount_type"], "kv", "a forwarded or replayed response names its mount");
    body["data"]["version"].as_u64().unwrap()
}

fn current_version(node: &Node) -> Value {
    node.api.retrying(&[503]).wait_for_status("secret/metadata/app", 200)["data"]["current_version"]
        .take()
}
