//! The repair of lost writes, from the old nodes' return to the operator's acknowledgement.

use conclave_testkit::{Api, Regions, run, wait_until};
use serde_json::{Value, json};

#[test]
fn returned_nodes_repair_the_cluster_which_alerts_until_acknowledged() {
    let mut cluster = Regions::builder().voters("east", 2).replicas("west", 1).start();
    let (east, west) = (cluster.api("east"), cluster.api("west"));
    let post = |api: &Api, path: &str, body| api.retrying(&[503]).post(path, body);
    let auth = post(&east, "auth/token/create", json!({"ttl": "1h"}))["auth"].take();
    let token = json!({"token": auth["client_token"]});
    post(&east, "auth/token/lookup", token.clone());
    let applied = |api: &Api| api.get("sys/leader")["raft_applied_index"].as_u64();
    wait_until("the replica has the token", || applied(&west) >= applied(&east));

    cluster.isolate("west");
    post(&east, "auth/token/revoke", token.clone());
    for name in ["a", "b", "c"] {
        post(&east, &format!("secret/data/{name}"), json!({"data": {"v": name.repeat(1_000_000)}}));
    }
    west.retrying(&[503]).wait_for(PROMOTE, |plan| plan["possible"] == true);
    for share in &cluster.shares[..2] {
        west.post(PROMOTE, json!({"key": share}));
    }
    post(&west, "auth/token/renew", token);
    post(&west, "sys/audit/file", json!({"type": "file", "options": {"file_path": "stdout"}}));

    cluster.links.heal();
    let is_done = |body: &Value| body["data"]["reports"][1]["may_delete_set_aside"] == true;
    let report = west.retrying(&[503]).wait_for(REPORT, is_done)["data"].take();
    let findings = report["findings"].as_array().unwrap();
    let statuses = Vec::from_iter(findings.iter().map(|finding| &finding["status"]));
    assert_eq!(statuses, ["restorable", "restorable", "restorable", "repaired"], "{report:#}");
    let holder = west.with_token(auth["client_token"].as_str().unwrap());
    holder.expect(403, "GET", "auth/token/lookup-self", Value::Null);
    let records = cluster.nodes[2].log();
    assert_eq!(records.matches(r#""operation":"repair""#).count(), 2, "a request and a response");
    cluster.nodes[..2].iter_mut().for_each(|node| node.wait_for_log("this node has rejoined"));

    for is_alerting in [true, false] {
        let line = format!("conclave_lost_writes_unacknowledged {}", u8::from(is_alerting));
        wait_until("the metric follows", || west.metrics().contains(&line));
        assert_eq!(run(&mut cluster.cli("west", &["status"])).contains("lost-writes"), is_alerting);
        post(&west, &format!("{REPORT}/acknowledge"), json!({}));
    }
}

const PROMOTE: &str = "sys/storage/raft/region/promote";
const REPORT: &str = "sys/storage/raft/region/lost-writes";
