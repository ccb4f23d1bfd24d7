//! Who may hold keys, sealing without a quorum, and the choice of leader and voters.

use conclave_testkit::{Regions, wait_for, wait_until};
use serde_json::{Value, json};

use crate::regions::switchover::switch;

#[test]
fn no_configuration_turns_a_tiebreaker_into_a_key_holder() {
    let peers = json!({"peer_unseal": {"allow": true}});
    let mut cluster =
        Regions::builder().voters("east", 2).tiebreaker("third").configure("east", peers).start();
    let (east, third) = (cluster.api("east"), cluster.api("third"));
    let token = |flags: &[&str]| {
        let mut command = cluster.cli("east", &[&["operator", "join-token"], flags].concat());
        let output = wait_for("a token", || command.output().ok().filter(|it| it.status.success()));
        json!({"join_token": String::from_utf8(output.stdout).unwrap()})
    };
    let (plain, bound, consent) =
        (token(&[]), token(&["-tiebreaker"]), token(&["-tiebreaker=false"]));
    let second_consent = token(&["-tiebreaker=false"]);
    let refuses = |path, body: &Value, text: &str| {
        wait_until(text, || third.request("POST", path, body.clone()).1.to_string().contains(text));
    };
    let joins = |body: &Value| {
        wait_until("the join", || third.request("POST", JOIN, body.clone()).0 == 200)
    };
    let (seal, share) =
        (cluster.nodes[0].config().unwrap()["seal"].take(), json!({"key": cluster.shares[0]}));
    let join_secret = cluster.nodes[0].config().unwrap()["join_secret_file"].take();
    let peer = json!([{"leader_cluster_addr": cluster.nodes[0].config().unwrap()["cluster_addr"]}]);
    let mut replace = |patch: Value| {
        cluster.kill("third");
        std::fs::remove_dir_all(cluster.nodes[2].directory().join("data")).unwrap();
        cluster.nodes[2].configure(&patch).unwrap();
        cluster.restart("third");
        cluster.nodes[2].wait_until_listening();
    };
    let remove = |name| {
        east.retrying(&[400, 503]).post("sys/storage/raft/remove-peer", json!({"server_id": name}));
    };
    let raft = |keys| json!({"storage": {"raft": keys}});

    // The join secret and an ordinary token, and then a seal and shares.
    remove("third-1");
    replace(raft(json!({"tiebreaker": false})));
    refuses(JOIN, &json!({}), REFUSAL);
    refuses(JOIN, &plain, REFUSAL);
    replace(json!({"seal": seal, "join_secret_file": null}));
    refuses(JOIN, &json!({}), REFUSAL);
    refuses("sys/unseal", &share, REFUSAL);
    assert_eq!(third.get("sys/seal-status")["initialized"], false, "it has no seal record");

    // A token binds a new name, and a refusal does not consume it.
    replace(json!({"seal": null, "storage": {"raft": {"node_id": "new", "retry_join": null}}}));
    refuses(JOIN, &bound, REFUSAL);
    replace(raft(json!({"tiebreaker": true})));
    refuses(JOIN, &consent, "not for a tiebreaker");
    joins(&bound);

    // From then on, no credential brings keys to an unknown name.
    remove("new");
    let unknown = json!({"node_id": "unknown", "tiebreaker": false, "retry_join": peer});
    replace(json!({"join_secret_file": join_secret, "storage": {"raft": unknown}}));
    refuses(JOIN, &json!({}), REFUSAL);
    refuses(JOIN, &plain, REFUSAL);
    replace(json!({"seal": seal, "join_secret_file": null}));
    refuses(JOIN, &json!({}), REFUSAL);
    refuses("sys/unseal", &share, REFUSAL);
    assert_eq!(third.get("sys/seal-status")["initialized"], false, "it has no seal record");

    replace(json!({"seal": null, "peer_unseal": {"allow": true}}));
    refuses(JOIN, &plain, REFUSAL);
    joins(&consent);
    wait_until("the key", || third.get("sys/seal-status")["sealed"] == false);

    // A key holder's name returns by itself, even after its removal.
    remove("unknown");
    replace(json!({"seal": seal}));
    wait_until("the seal", || third.get("sys/seal-status")["sealed"] == false);

    remove("unknown");
    replace(raft(json!({"node_id": "new"})));
    refuses(JOIN, &plain, REFUSAL);
    joins(&second_consent);
}

#[test]
fn a_node_without_a_quorum_is_sealed_and_a_restarted_replica_serves_with_shares() {
    let replica = json!({
        "local_reads": {"max_staleness": "2s", "outage_allowance": "1h"},
        "audit": {"file": {"local": {"options": {"file_path": "stdout"}}}},
    });
    let mut cluster =
        Regions::builder().voters("east", 2).replicas("west", 1).configure("west", replica).start();
    let (east, west) = (cluster.api("east"), cluster.api("west"));
    let created = east.retrying(&[503]).post("auth/token/create", json!({"policies": ["default"]}));
    let reader = west.with_token(created["auth"]["client_token"].as_str().unwrap());
    east.retrying(&[503]).post(SECRET, json!({"data": {}}));
    west.retrying(&[503]).get(SECRET);

    cluster.isolate("west");
    cluster.isolate("east-1");
    std::thread::scope(|scope| {
        for voter in [cluster.api("east-1"), cluster.api("east-2")] {
            scope.spawn(move || voter.ok("PUT", "sys/seal", Value::Null));
        }
        reader.expect(403, "PUT", "sys/seal", Value::Null);
        assert!(cluster.cli("west", &["operator", "seal"]).output().unwrap().status.success());
    });
    assert!(cluster.nodes.iter().all(|node| node.api.get("sys/seal-status")["sealed"] == true));
    let is_record =
        |line: &str| ["sys/seal", "state_age_ms", r#"["root"]"#].iter().all(|it| line.contains(it));
    wait_until("the audit record", || cluster.nodes[2].log().lines().any(is_record));

    cluster.nodes[2].stop().unwrap();
    cluster.restart("west");
    cluster.nodes[2].wait_until_listening();
    let status = west.get("sys/seal-status");
    assert!(status["sealed"] == true && status["n"] == 3 && status["t"] == 2, "{status}");
    std::thread::scope(|scope| {
        for api in cluster.nodes.iter().map(|node| &node.api) {
            for key in &cluster.shares[..2] {
                scope.spawn(move || api.post("sys/unseal", json!({"key": key})));
            }
        }
    });
    let response = west.send("GET", SECRET, &Value::Null).unwrap();
    assert_eq!(response.status, 200, "{response}");
    let age_ms: u64 = response.header("X-Conclave-State-Age-Ms").unwrap().parse().unwrap();
    assert!(age_ms > 2000, "the age includes the time before the restart");
    west.get("sys/health?standbyok=true&perfstandbyok=true");

    cluster.links.heal();
    east.retrying(&[503]).post(SECRET, json!({"data": {"new": true}}));
    west.retrying(&[503]).wait_for(SECRET, |secret| secret["data"]["data"]["new"] == true);
    cluster.wait_for_state("east", |state| state["healthy"] == true);
}

#[test]
fn a_switchover_names_what_the_new_voters_lack() {
    let directory = tempfile::tempdir().unwrap();
    let backup = json!({"backup": {"daily": {"interval": "24h", "storage_type": "local", "path_prefix": directory.path()}}});
    let cluster =
        Regions::builder().voters("east", 1).replicas("west", 1).configure("east", backup).start();
    let arguments = ["operator", "region", "switch", "-detach", "west"];
    let output = switch(&mut cluster.cli("east", &arguments));
    let warning = String::from_utf8(output.stderr).unwrap();
    assert!(warning.trim().ends_with(r#"west-1 lacks `backup "daily"`"#), "{warning}");
}

#[test]
#[ignore = "faults: waits for two elections and a hand-back"]
fn a_region_that_loses_its_leader_again_waits_longer() {
    let cluster =
        Regions::builder().voters("east", 1).voters("west", 1).tiebreaker("third").start();
    cluster
        .api("east")
        .retrying(&[503])
        .post("sys/storage/raft/region/prefer", json!({"region": "east"}));
    for wait_ms in [5000, 30_000] {
        cluster.wait_for_state("west", |state| state["leader"] == "east-1");
        cluster.isolate("east");
        let state = cluster.wait_for_state("west", |state| state["leader"] == "west-1");
        assert_eq!(state["hand_back_wait_ms"], wait_ms);
        cluster.links.heal();
    }
}

const JOIN: &str = "sys/storage/raft/join";
const REFUSAL: &str = "is a tiebreaker's";
const SECRET: &str = "secret/data/app";
