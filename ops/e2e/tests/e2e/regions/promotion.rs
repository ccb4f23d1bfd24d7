//! Forced promotion after the loss of the voters' region, and the return of that region.

use std::collections::BTreeSet;
use std::time::Duration;
use std::{fs, thread};

use conclave_testkit::{Api, Node, Regions, built, run, wait_until};
use serde_json::{Value, json};

#[test]
fn a_cut_off_quorum_is_fenced_rejoins_and_reports_its_writes() {
    let compaction = json!({"storage": {"raft": {"snapshot_threshold": 20, "trailing_logs": 5}}});
    let builder = Regions::builder().voters("east", 3).replicas("west", 2);
    let mut cluster = builder.configure("", compaction).start();
    let (east, west) = (cluster.api("east"), cluster.api("west-1"));
    let refusal = west.expect(400, "PUT", PROMOTE, json!({"key": cluster.shares[0]}));
    assert!(refusal.to_string().contains("still re"), "{refusal}");
    assert_eq!(west.get(PROMOTE)["survivors"], json!([]));
    let token = east.retrying(&[503]).post("auth/token/create", json!({}))["auth"].take();
    put(&east, "deleted");

    // The node that the operator contacts is not the most advanced.
    cluster.isolate("west-1");
    put(&east, "newest");
    cluster.api("west-2").retrying(&[503]).get("secret/data/newest");
    wait_until_applied(&cluster.api("west-2"), &east);
    cluster.kill("west-1");
    cluster.links.heal();
    cluster.isolate("west");
    cluster.restart("west-1");
    let mut expected = diverge(&east);
    east.retrying(&[503]).post("auth/token/revoke", json!({"token": token["client_token"]}));
    expected.insert(format!("delete auth/token/accessors/{}", token["accessor"].as_str().unwrap()));

    let plan = wait_for_plan(&west, 2);
    assert_eq!(plan["chosen"], "west-2");
    assert!(plan["state_age_ms"].as_u64().unwrap() > 0);
    let (one, two) = (&cluster.shares[0], &cluster.shares[2]);
    let output = run(&mut cluster.cli("west-1", &["operator", "region", "promote", one, two]));
    assert!(output.contains("State Age") && output.contains("in epoch 2"), "{output}");
    put(&west, "after");

    cluster.links.heal();
    let writes = wait_for_reports(&west, 3);
    assert!(writes.is_superset(&expected), "{writes:#?}");
    let mut others = writes.difference(&expected);
    assert!(others.all(|write| write.contains("sys/")), "{writes:#?}");
    west.retrying(&[503]).wait_for(LOST_WRITES, |report| report["data"]["complete"] == true);
    let table = run(&mut cluster.cli("west", &["operator", "region", "lost-writes"]));
    assert!(table.contains("restore team") && table.contains("secret/lost/29 "), "{table}");
    for node in &cluster.nodes {
        for name in ["newest", "deleted", "after"] {
            node.api.retrying(&[501, 503]).get(&format!("secret/data/{name}"));
        }
        node.api.retrying(&[501, 503]).wait_for_status("secret/data/lost/0", 404);
        assert_eq!(has_old_data(node), node.name.starts_with("east"), "{}", node.name);
        assert!(!node.log().contains("lost/0"));
    }
    cluster.wait_for_state("west", |state| names(&state["voters"]) == ["west-1", "west-2"]);
    west.with_token("").expect(403, "GET", LOST_WRITES, Value::Null);
    run(&mut cluster.cli("west", &["operator", "region", "lost-writes", "-clear"]));
    assert!(wait_for_reports(&west, 0).is_empty());
}

/// Gives the old cluster a higher term, a longer and compacted log, and keys that the survivors lack.
/// Returns the changes as the report lists them.
fn diverge(old: &Api) -> BTreeSet<String> {
    // A step-down returns 400 until another voter is fit to lead.
    for path in ["sys/step-down", "sys/rotate", "sys/namespaces/team"] {
        old.retrying(&[400, 503]).post(path, json!({}));
    }
    old.retrying(&[503]).post("team/sys/mounts/kv", json!({"type": "kv"}));
    old.retrying(&[503]).post("team/kv/inner", json!({"a": "b"}));
    old.retrying(&[503]).ok(
        "PUT",
        "sys/policies/acl/new",
        json!({"policy": "path \"a\" { policy = \"read\" }"}),
    );
    old.retrying(&[503]).ok("DELETE", "secret/metadata/deleted", Value::Null);
    let lost = (0..30).map(|number| format!("lost/{number}")).inspect(|name| put(old, name));
    let others = ["write team/kv/inner", "write sys/policies/new", "delete secret/deleted"];
    lost.map(|name| format!("write secret/{name}")).chain(others.map(String::from)).collect()
}

#[test]
fn a_replica_with_local_reads_is_promoted() {
    let local = json!({"local_reads": {"max_staleness": "2s", "outage_allowance": "1h"}});
    let mut cluster =
        Regions::builder().voters("east", 1).replicas("west", 1).configure("west", local).start();
    let west = cluster.api("west");
    put(&west, "before");
    wait_until_applied(&west, &cluster.api("east"));
    cluster.kill("east");
    wait_for_plan(&west, 1);
    for command in [&["status"][..], &["operator", "members"], &["operator", "region", "status"]] {
        wait_until("the command reports the lost quorum", || {
            let output = cluster.cli("west", command).output().unwrap();
            String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).contains("No quorum")
        });
    }
    let (one, two) = (&cluster.shares[0], &cluster.shares[1]);
    run(&mut cluster.cli("west", &["operator", "region", "promote", one, two]));
    put(&west, "after");
    west.retrying(&[503]).get("secret/data/before");
}

#[test]
fn local_reads_continue_after_an_aborted_promotion() {
    let local = json!({"local_reads": {"max_staleness": "2s", "outage_allowance": "1h"}});
    let mut cluster =
        Regions::builder().voters("east", 1).replicas("west", 2).configure("west", local).start();
    let west = cluster.api("west-1");
    cluster.isolate("west-2");
    put(&west, "before");
    west.retrying(&[503]).get("secret/data/before");
    wait_until_applied(&west, &cluster.api("east"));
    cluster.kill("east");
    cluster.links.reconnect(1, 2);
    wait_for_plan(&west, 2);
    cluster.links.delay(2, 1, Duration::from_millis(700));
    west.post(PROMOTE, json!({"key": cluster.shares[0]}));
    let last = json!({"key": cluster.shares[1]});
    thread::scope(|scope| {
        scope.spawn(|| west.request("PUT", PROMOTE, last));
        cluster.nodes[1].wait_for_log("Raft stops for a forced promotion");
        cluster.isolate("west-2");
        wait_until("a client is told why", || {
            let (_, error) = west.request("GET", "secret/data/before", Value::Null);
            error.to_string().contains("waits for the outcome of a forced promotion")
        });
    });
    cluster.nodes[1].wait_for_log("the forced promotion was aborted");
    west.retrying(&[503]).get("secret/data/before");
    west.expect(503, "POST", "secret/data/after", json!({"data": {}}));

    cluster.links.delay(2, 1, Duration::ZERO);
    cluster.links.heal();
    cluster.restart("east");
    put(&west, "after");
    cluster.api("west-2").retrying(&[404, 503]).get("secret/data/after");
}

#[test]
fn two_operators_at_once_cause_one_promotion() {
    let mut cluster =
        Regions::builder().voters("east", 2).tiebreaker("east").replicas("west", 2).start();
    put(&cluster.api("east"), "before");
    let survivors = ["west-1", "west-2"].map(|name| cluster.api(name));
    wait_until_applied(&survivors[0], &cluster.api("east"));
    cluster.kill("east");
    for api in &survivors {
        wait_for_plan(api, 2);
        assert_eq!(api.post(PROMOTE, json!({"key": cluster.shares[0]}))["progress"], 1);
    }
    let last = &json!({"key": cluster.shares[1]});
    let outcomes = thread::scope(|scope| {
        let submit = |api: Api| scope.spawn(move || api.request("PUT", PROMOTE, last.clone()).1);
        survivors.clone().map(submit).map(|thread| thread.join().unwrap())
    });
    assert!(outcomes.iter().any(|outcome| outcome["epoch"] == 2), "{outcomes:?}");
    assert!(outcomes.iter().all(|it| it["epoch"] == 2 || it["errors"].is_array()), "{outcomes:?}");
    put(&survivors[1], "after");

    cluster.restart("east");
    assert!(!wait_for_reports(&survivors[0], 2).contains("write secret/before"));
    cluster.api("east").retrying(&[501, 503]).get("secret/data/after");
    cluster.wait_for_state("west", |state| state["servers"]["east-3"]["role"] == "tiebreaker");
    cluster.restart("east-3");
    cluster.nodes[2].wait_until_listening();
    cluster.wait_for_state("west", |state| state["healthy"] == true);
    // The switchover is refused while a member is unhealthy.
    survivors[0]
        .retrying(&[400, 503])
        .post("sys/storage/raft/region/switch", json!({"region": "east"}));
    cluster.wait_for_state("east", |state| state["voter_region"] == "east");
    cluster.kill("west");
    put(&cluster.api("east"), "home");
}

#[test]
fn a_promotion_survives_a_crash_before_and_after_its_decision() {
    let mut cluster = Regions::builder().voters("east", 1).replicas("west", 2).start();
    let west = cluster.api("west");
    put(&west, "before");
    wait_until_applied(&west, &cluster.api("east"));
    cluster.kill("east");
    let shares = cluster.shares.clone();
    // Finds nothing to do if an earlier attempt got further than intended.
    let promote = || {
        let plan = west.retrying(&[503]).wait_for(PROMOTE, |plan| {
            plan["survivors"][1].is_object() || plan["reason"].to_string().contains("a quorum")
        });
        for share in shares[..2].iter().filter(|_| plan["possible"] == true) {
            west.request("PUT", PROMOTE, json!({"key": share}));
        }
    };
    cluster.links.delay(1, 2, Duration::from_millis(100));
    for step in ["Raft stops for a forced promotion", "the surviving members are now the cluster"] {
        thread::scope(|scope| {
            let operator = scope.spawn(promote);
            while !operator.is_finished() && !cluster.nodes.iter().any(|it| it.log().contains(step))
            {
                thread::yield_now();
            }
            cluster.kill("west");
        });
        cluster.restart("west");
    }
    promote();
    put(&west, "after");
    cluster.api("west-2").retrying(&[503]).get("secret/data/before");
    assert!(!cluster.nodes.iter().any(has_old_data));
}

#[test]
fn a_survivor_that_is_removed_before_it_has_the_new_entries_is_fenced() {
    for restarts in [false, true] {
        let mut cluster = Regions::builder().voters("east", 1).replicas("west", 3).start();
        let west = cluster.api("west-1");
        cluster.isolate("west-3");
        put(&west, "before");
        wait_until_applied(&west, &cluster.api("east"));
        cluster.kill("east");
        for peer in [1, 2] {
            cluster.links.reconnect(peer, 3);
            cluster.links.delay(peer, 3, Duration::from_millis(150));
        }
        assert_ne!(wait_for_plan(&west, 3)["chosen"], "west-3");
        west.post(PROMOTE, json!({"key": cluster.shares[0]}));
        let last = json!({"key": cluster.shares[1]});
        thread::scope(|scope| {
            scope.spawn(|| west.post(PROMOTE, last));
            cluster.nodes[3].wait_for_log("the surviving members are now the cluster");
            cluster.isolate("west-3");
        });
        // The removal is refused until the remaining voters respond.
        west.retrying(&[400, 503])
            .post("sys/storage/raft/remove-peer", json!({"server_id": "west-3"}));
        if restarts {
            cluster.kill("west-3");
            cluster.links.heal();
            cluster.restart("west-3");
        } else {
            // Its start-up check has timed out, so only the periodic one can fence it.
            cluster
                .api("west-3")
                .retrying(&[])
                .wait_for("sys/seal-status", |status| status["sealed"] == false);
            cluster.links.heal();
        }
        cluster.nodes[3].wait_for_log("no longer a member");
        cluster
            .api("west-3")
            .retrying(&[])
            .wait_for("sys/seal-status", |status| status["sealed"] == true);
        put(&west, "after");
        assert!(!has_old_data(&cluster.nodes[3]), "a removed node does not rejoin by itself");
    }
}

#[test]
fn unseal_shares_promote_a_node_that_lost_power_and_readmit_the_old_voter() {
    let directory = tempfile::tempdir().unwrap();
    let new = |name| Node::new(&built("conclaved"), &directory.path().join(name), name).unwrap();
    let (mut old, mut survivor) = (new("old"), new("survivor"));
    survivor.join(&[&old]).unwrap();
    survivor.configure(&json!({"storage": {"raft": {"retry_join_as_non_voter": true}}})).unwrap();
    old.start().unwrap();
    let shares = old.init(json!({"secret_shares": 2, "secret_threshold": 2}));
    old.unseal(&shares);
    old.api.retrying(&[503]).post("sys/mounts/secret", json!({"type": "kv-v2"}));
    survivor.start().unwrap();
    survivor.unseal(&shares);
    let api = survivor.api.with_token(old.api.token());
    put(&api, "before");
    wait_until_applied(&api, &old.api);
    survivor.stop().unwrap();
    put(&old.api, "lost");
    old.kill().unwrap();
    fs::remove_dir_all(survivor.directory().join("data/state")).unwrap();
    survivor.start().unwrap();

    wait_for_plan(&api, 1);
    let submit = |body: Value| survivor.api.request("PUT", PROMOTE, body);
    for body in [json!({}), json!({"key": "?"}), json!({"key": 7}), json!({"key": "00"})] {
        assert_eq!(submit(body).0, 400);
    }
    for _ in 0..2 {
        assert_eq!(submit(json!({"key": shares[0]})).1["progress"], 1, "a share counts once");
    }
    assert_eq!(submit(json!({"key": format!("{:016}{}", 0, &shares[1][16..])})).0, 400);
    assert_eq!(submit(json!({"key": shares[1]})).1["progress"], 1, "wrong shares are discarded");
    assert_eq!(submit(json!({"reset": true})).1["progress"], 0);
    submit(json!({"key": shares[1]}));
    assert_eq!(submit(json!({"key": shares[0]})).1["complete"], true);
    api.retrying(&[503]).get("secret/data/before");

    // The old root key may have been lost with the site.
    let rekey = api.post("sys/rekey/init", json!({"secret_shares": 1, "secret_threshold": 1}));
    let update = |key| api.post("sys/rekey/update", json!({"key": key, "nonce": rekey["nonce"]}));
    let [_, rekeyed] = [&shares[0], &shares[1]].map(update);
    old.start().unwrap();
    old.wait_for_log("joins the promoted cluster");
    old.start().unwrap();
    old.wait_until_listening();
    old.api.retrying(&[]).wait_for("sys/seal-status", |status| status["t"] == 1);
    old.api.retrying(&[501]).wait_for_status("secret/data/before", 503);
    old.api.expect(400, "PUT", "sys/init", json!({"secret_shares": 1, "secret_threshold": 1}));
    old.unseal(&[rekeyed["keys"][0].as_str().unwrap().to_owned()]);
    assert_eq!(Vec::from_iter(wait_for_reports(&api, 1)), ["write secret/lost"]);
}

fn put(api: &Api, name: &str) {
    api.retrying(&[503]).post(&format!("secret/data/{name}"), json!({"data": {"value": 1}}));
}

/// A read is not enough, because a lagging node forwards it.
fn wait_until_applied(replica: &Api, voter: &Api) {
    voter.retrying(&[503]).get("sys/mounts");
    let applied = |api: &Api| api.get("sys/leader")["raft_applied_index"].as_u64().unwrap();
    let index = applied(voter);
    wait_until("the replica has caught up", || applied(replica) >= index);
}

fn wait_for_plan(api: &Api, survivors: usize) -> Value {
    api.with_token("")
        .retrying(&[503])
        .wait_for(PROMOTE, |plan| plan["survivors"][survivors - 1].is_object())
}

/// Waits for this many complete reports, and returns their changes.
fn wait_for_reports(api: &Api, count: usize) -> BTreeSet<String> {
    let has_all = |body: &Value| body["data"]["reports"].as_array().map(Vec::len) == Some(count);
    let data = api.retrying(&[503]).wait_for(LOST_WRITES, has_all)["data"].take();
    for report in data["reports"].as_array().unwrap() {
        assert_eq!((&report["warnings"], &report["omitted"]), (&json!([]), &json!(0)));
    }
    let line = |write: &Value| {
        let text = |field: &str| write[field].as_str().unwrap();
        [text("operation"), " ", text("namespace"), text("mount"), text("key")].concat()
    };
    data["writes"].as_array().unwrap().iter().map(line).collect()
}

fn names(list: &Value) -> Vec<&str> {
    Vec::from_iter(BTreeSet::from_iter(list.as_array().unwrap().iter().filter_map(Value::as_str)))
}

fn has_old_data(node: &Node) -> bool {
    node.directory().join("data/set-aside-1/log").exists()
}

const PROMOTE: &str = "sys/storage/raft/region/promote";
const LOST_WRITES: &str = "sys/storage/raft/region/lost-writes";
