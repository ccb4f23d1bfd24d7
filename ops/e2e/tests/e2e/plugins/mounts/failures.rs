//! Crashes, leader changes, restores and seals.

use conclave_testkit::{Api, Cluster, wait_until};
use serde_json::Value::Null;
use serde_json::json;

use super::{calls, start, storage, wait_for_calls};
use crate::doctor::{Case, check, run_remedy};

/// The number of plugin processes on a node.
pub(super) fn processes(api: &Api) -> usize {
    let metrics = api.metrics();
    let line =
        metrics.lines().find(|line| line.starts_with(r#"conclave_child_processes{kind="plugin"}"#));
    line.unwrap().rsplit(' ').next().unwrap().parse().unwrap()
}

fn change_leader(cluster: &Cluster) {
    let old = cluster.leader();
    wait_until("another node leads", || {
        cluster.nodes[old].api.request("POST", "sys/step-down", Null);
        cluster.leader() != old
    });
}

#[test]
#[ignore = "needs go"]
fn a_crash_fails_one_request_and_a_reload_fails_none() {
    let fixture = start(1);
    let api = &fixture.api;
    api.expect(500, "POST", "p/exit", Null);
    assert_eq!(calls(api, "p", "exit"), 1);
    assert!(api.get("sys/leases/unknown").to_string().contains(r#""path":"exit""#));
    api.post("p/items/a", json!({"value": "cached"}));
    storage(api, "p", "put", "items/a");
    assert_eq!(api.get("p/items/a")["data"]["value"], "cached");
    api.post("sys/plugins/reload/backend", json!({"plugin": "test"}));
    assert_eq!(api.get("p/items/a")["data"]["value"], "");
}

#[test]
#[ignore = "needs go"]
fn doctor_lists_a_call_that_crashed_until_it_is_dismissed() {
    let cause = |it: &mut Cluster| drop(it.api().expect(500, "POST", "p/exit", Null));
    let case = Case { id: "call_outcome_unknown", cause, repair: run_remedy };
    check(&mut start(1).cluster, &[case]);
}

#[test]
#[ignore = "needs go"]
fn a_deposed_leaders_plugin_cannot_write_and_is_not_repeated() {
    let fixture = start(3);
    let (cluster, api) = (&fixture.cluster, &fixture.cluster.follower());
    std::thread::scope(|scope| {
        let write = scope.spawn(|| api.request("POST", "p/items/a", json!({"gate": "deposed"})));
        let issue = scope.spawn(|| api.request("GET", "p/creds?gate=deposed", Null));
        wait_for_calls(api, "deposed", 2);
        change_leader(cluster);
        storage(api, "p", "put", "deposed");
        for (status, body) in [write, issue].map(|request| request.join().unwrap()) {
            // The plugin fails on its next write, unless the node has ended the call first.
            let was_refused = status == 500 && body.to_string().contains("readonly storage");
            assert!(was_refused || status == 503, "{status} {body}");
        }
    });
    assert_eq!(calls(api, "p", "deposed"), 2);
    let unknown = api.retrying(&[503]).get("sys/leases/unknown").to_string();
    assert!(unknown.contains("items/a") && unknown.contains("creds"), "{unknown}");
    assert_eq!(storage(api, "p", "list", "items/"), json!([]));

    // Among four leaders of three nodes, one has led before.
    for value in ["1", "2", "3"] {
        api.retrying(&[503]).post("p/items/a", json!({"value": value}));
        change_leader(cluster);
        assert_eq!(api.retrying(&[503]).get("p/items/a")["data"]["value"], value);
    }
}

#[test]
#[ignore = "needs go"]
fn a_new_leader_takes_over_leases_and_periodic_work_unless_paused() {
    let mut fixture = start(3);
    let lease = json!({"lease_id": fixture.api.retrying(&[503]).get("p/creds")["lease_id"]});
    fixture.api.retrying(&[503]).post("sys/pause", Null);
    storage(&fixture.api, "p", "wal", "unfinished");
    fixture.cluster.kill_leader();
    let api = &fixture.cluster.api();
    let periods = calls(api, "p", "periodic");
    api.retrying(&[503]).post("sys/leases/revoke", lease);
    wait_for_calls(api, "revoke", 1);
    assert_eq!(calls(api, "p", "periodic"), periods);
    api.retrying(&[503]).post("sys/resume", Null);
    wait_for_calls(api, "periodic", periods + 1);
    wait_for_calls(api, "rollback", 1);
}

#[test]
#[ignore = "needs go"]
fn a_restore_or_a_seal_replaces_the_backend() {
    let fixture = start(1);
    let api = &fixture.api;
    api.post("p/items/a", json!({"value": "saved"}));
    let backup = api.send_raw("GET", "sys/storage/raft/snapshot", &[], b"").unwrap().body;
    api.post("p/items/a", json!({"value": "later"}));
    let restored = api.send_raw("POST", "sys/storage/raft/snapshot", &[], &backup).unwrap();
    assert!(restored.is_success(), "{}", restored.text());
    assert_eq!(api.retrying(&[503]).get("p/items/a")["data"]["value"], "saved");

    storage(api, "p", "put", "items/a");
    api.post("sys/seal", Null);
    api.retrying(&[]).wait_for("sys/seal-status", |status| status["sealed"] == true);
    fixture.cluster.nodes[0].unseal(&fixture.cluster.unseal_keys());
    assert_eq!(api.retrying(&[503]).get("p/items/a")["data"]["value"], "");

    let create = ["namespace", "create", "-key-shares=1", "-key-threshold=1", "team"];
    conclave_testkit::run(&mut fixture.cluster.cli(&create));
    api.post("team/sys/mounts/p", json!({"type": "test"}));
    api.get("team/p/echo");
    wait_until("each namespace has a process", || processes(api) == 2);
    api.post("sys/namespaces/team/seal", Null);
    wait_until("the sealed namespace has no process", || processes(api) == 1);
}

#[test]
#[ignore = "needs go"]
fn a_restored_copy_starts_only_the_plugins_that_opt_in() {
    let (original, copy) = (start(1), start(1));
    original.api.post("p/items/a", json!({"value": "saved"}));
    let lease = json!({"lease_id": original.api.get("p/creds")["lease_id"]});
    let backup = original.api.send_raw("GET", "sys/storage/raft/snapshot", &[], b"").unwrap().body;
    let api = &copy.api;
    let restored = api.send_raw("POST", "sys/storage/raft/snapshot-force", &[], &backup).unwrap();
    assert!(restored.is_success(), "{}", restored.text());
    api.retrying(&[]).wait_for("sys/seal-status", |status| status["sealed"] == true);
    copy.cluster.nodes[0].unseal(&original.cluster.unseal_keys());
    let refusal = api
        .retrying(&[400, 503])
        .wait_for("p/items/a", |error| error.to_string().contains("paused copy"));
    for client in [api, &api.with_token("")] {
        assert!(
            client
                .expect(503, "GET", "p/public/a/echo", Null)
                .to_string()
                .contains("operator resume")
        );
    }
    let value = refusal["errors"][0].as_str().unwrap().rsplit('=').next().unwrap();
    api.post("sys/mounts/p/tune", json!({"options": {"run_on_copy": value}}));
    assert_eq!(api.get("p/items/a")["data"]["value"], "saved");
    api.expect(503, "POST", "sys/leases/renew", lease.clone());
    api.post("sys/leases/renew", json!({"lease_id": api.get("p/creds")["lease_id"]}));
    api.post("sys/resume", Null);
    api.post("sys/leases/renew", lease);
}

#[test]
#[ignore = "needs go"]
fn a_backend_that_hangs_while_it_initializes_can_be_repaired() {
    let fixture = start(1);
    let api = &fixture.api;
    api.post("sys/mounts/slow", json!({"type": "test", "options": {"gate": "repaired"}}));
    assert_eq!(calls(api, "slow", "initialize"), 0);
    storage(api, "slow", "put", "repaired");
    wait_until("the same call finishes", || calls(api, "slow", "initialize") == 1);
    assert_eq!(calls(api, "slow", "repaired"), 1);
}
