//! User lockout and rate limit quotas on three nodes.

use conclave_testkit::{Cluster, Node, Response, wait_for};
use serde_json::{Value, json};

use crate::nodes::dev;

/// Covers CVE-2025-6004 (lockout evaded by changing a name's case or spacing), CVE-2025-6010 and
/// CVE-2020-35177 (responses reveal which users exist), and CVE-2025-12044 (rate limit bypass).
#[test]
fn limits_hold_on_every_node_and_after_a_failover() {
    let directory = tempfile::tempdir().unwrap();
    let mut cluster = dev(directory.path());
    cluster.api().expect(204, "POST", "sys/auth/userpass", json!({"type": "userpass"}));
    for name in ["anna", "bob", "carl"] {
        let path = format!("auth/userpass/users/{name}");
        cluster.nodes[1].api.expect(204, "POST", &path, json!({"password": "right"}));
    }
    quotas_count_per_node(&cluster);
    existing_and_missing_users_get_the_same_responses(&cluster.nodes);
    the_failure_count_survives_the_leader(&mut cluster);
}

fn quotas_count_per_node(cluster: &Cluster) {
    let quota = json!({"rate": 1, "interval": "1h", "path": "secret/"});
    cluster.api().expect(204, "POST", "sys/quotas/rate-limit/q", quota);
    // The leader comes last: the writes that followers forward must not use up its own quota.
    for node in cluster.nodes.iter().cycle().skip(cluster.leader() + 1).take(3) {
        // A read returns only when the node has applied the quota.
        node.api.request("GET", "sys/quotas/rate-limit/q", Value::Null);
        let path = format!("secret/data/{}", node.name);
        let write = || node.api.send("POST", &path, &json!({"data": {}})).unwrap();
        let (first, second) = (write(), write());
        assert_eq!([first.status, second.status], [200, 429], "{}: {first} {second}", node.name);
        let retry_after = second.header("retry-after");
        assert!(retry_after.is_some_and(|seconds| seconds.starts_with('3')), "{second:?}");
    }
}

fn existing_and_missing_users_get_the_same_responses(nodes: &[Node]) {
    let [existing, missing] = ["anna", "nobody"].map(|name| {
        let attempts = nodes.iter().cycle().take(8);
        let mut responses = Vec::from_iter(attempts.map(|node| log_in(node, name, "wrong")));
        // The user is locked out, so the right password reveals nothing either.
        responses.push(log_in(&nodes[0], name, "right"));
        responses
    });
    assert_eq!(existing, missing);
    assert!(existing.iter().all(|response| *response == existing[0]), "{existing:?}");
    assert_eq!(existing[0].status, 400);
}

fn the_failure_count_survives_the_leader(cluster: &mut Cluster) {
    for (node, name) in cluster.nodes.iter().zip(["bob", "BOB", "%20bob"]) {
        assert_eq!(log_in(node, name, "wrong").status, 400);
    }
    cluster.kill_leader();
    for (node, name) in cluster.nodes.iter().zip(["bob%20", "Bob"]) {
        assert_eq!(log_in(node, name, "wrong").status, 400);
    }
    for node in &cluster.nodes {
        assert_eq!(log_in(node, "bob", "right").status, 400);
        assert_eq!(log_in(node, "carl", "right").status, 200);
    }
}

/// Retries after a 503. The response has no `date` header, so that responses can be compared.
fn log_in(node: &Node, name: &str, password: &str) -> Response {
    let (path, body) = (format!("auth/userpass/login/{name}"), json!({"password": password}));
    let send = || node.api.with_token("").send("POST", &path, &body).unwrap();
    let mut response = wait_for("a leader", || Some(send()).filter(|one| one.status != 503));
    response.headers.retain(|line| !line.starts_with("date:"));
    response
}
