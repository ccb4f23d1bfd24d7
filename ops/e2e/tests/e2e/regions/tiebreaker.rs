//! Two sites and a tiebreaker.

use std::process::Command;
use std::time::Duration;

use conclave_testkit::{Regions, RegionsBuilder, wait_until};
use serde_json::{Value, json};

use crate::regions::writer::{CANARY, Writer};

fn two_sites(voters: usize) -> RegionsBuilder {
    Regions::builder().voters("east", voters).voters("west", voters).tiebreaker("third")
}

fn lead_from(cluster: &Regions, region: &str) {
    cluster.api(region).retrying(&[503]).post(PREFER, json!({"region": region}));
    cluster.wait_for_state(region, |state| {
        let survives = |name| state["regions"][name]["survives_loss"] == true;
        state["leader"].as_str().unwrap().starts_with(region)
            && survives("east")
            && survives("west")
    });
}

#[test]
fn either_site_can_be_lost_even_if_only_the_tiebreaker_has_the_newest_writes() {
    let mut cluster = two_sites(1).start();
    lead_from(&cluster, "east");
    cluster.isolate("west");
    cluster
        .api("east")
        .retrying(&[503])
        .post("secret/data/last", json!({"data": {"value": CANARY}}));
    cluster.kill("east");
    // The restart discards what the cut links still hold.
    cluster.restart("west");
    cluster.links.heal();
    let writer = Writer::start(cluster.api("west"), "sites");
    let secret = cluster.api("west").retrying(&[503]).get("secret/data/last");
    assert_eq!(secret["data"]["data"]["value"], CANARY);
    assert!(cluster.nodes[2].log().contains("transferring leadership"));

    cluster.restart("east");
    cluster.wait_for_state("west", |state| state["leader"] == "east-1");
    writer.verify(&cluster.api("east"));
    let mut search = Command::new("grep");
    search.args(["-rq", CANARY]).arg(cluster.nodes[2].directory());
    cluster.kill("third");
    assert_eq!(search.status().unwrap().code(), Some(1));
}

#[test]
fn a_tiebreaker_gets_no_key_and_blocks_no_ceremony() {
    let mut cluster = two_sites(1).start();
    let (east, third) = (cluster.api("east"), cluster.api("third"));
    let health = third.retrying(&[474, 501, 503]).wait_for_status("sys/health?standbyok=true", 472);
    assert!(health["sealed"] == true && health["tiebreaker"] == true);
    third.retrying(&[474, 501, 503]).wait_for_status("sys/health?tiebreakercode=200", 200);
    assert!(
        third
            .retrying(&[503])
            .wait_for_status("secret/data/app", 503)
            .to_string()
            .contains("tiebreaker")
    );
    let key = cluster.shares[0].clone();
    for (path, body) in [
        ("sys/unseal", json!({"key": key})),
        ("sys/unseal", json!({"key": key, "migrate": true})),
        ("sys/init", json!({"secret_shares": 1, "secret_threshold": 1})),
    ] {
        assert!(third.expect(400, "PUT", path, body).to_string().contains("tiebreaker"));
    }
    third.expect(503, "PUT", "sys/rekey-recovery-key/update", json!({"key": key, "nonce": "n"}));
    east.retrying(&[503])
        .until("POST", PREFER, json!({"region": "third"}), |response| response.status == 400);

    let seal = json!({"static": {"current_key": "6b".repeat(32), "previous_key": "5a".repeat(32)}});
    let peers = json!({"allow": true, "allow_join_secret_members": true});
    for (index, name) in ["east", "west"].into_iter().enumerate() {
        cluster.nodes[index].configure(&json!({"seal": seal, "peer_unseal": peers})).unwrap();
        cluster.restart(name);
    }
    wait_until("the new seal", || cluster.nodes.iter().any(|node| node.log().contains(MIGRATED)));
    wait_until("the rekey", || rekey(&cluster));
    cluster.wait_for_state("east", |state| state["healthy"] == true);

    let is_exposed = |health: &Value| health["causes"].to_string().contains("tiebreaker_exposed");
    east.retrying(&[474, 503]).wait_for("sys/health?standbyok=true", is_exposed);
    crate::doctor::Doctor::new(&east).wait_for("tiebreaker_exposed");

    let demoted = json!({"seal": null, "storage": {"raft": {"tiebreaker": false}}});
    for (patch, refusal) in [
        (json!({"seal": seal, "peer_unseal": peers}), "a tiebreaker never has a key"),
        (demoted, "`tiebreaker` cannot change"),
    ] {
        cluster.nodes[2].configure(&patch).unwrap();
        cluster.restart("third");
        cluster.nodes[2].wait_for_log(refusal);
        assert!(!cluster.nodes[2].wait_for_exit().unwrap().unwrap().success());
    }

    cluster.kill("third");
    let mut recover = Command::new(&cluster.nodes[2].program);
    recover.args(["recover", "--confirm", "--config"]).arg(&cluster.nodes[2].config_file);
    let refusal = String::from_utf8(recover.output().unwrap().stderr).unwrap();
    assert!(refusal.contains("a tiebreaker cannot be unsealed"), "{refusal}");

    // The leader refuses too, if the node no longer knows its role.
    let data = cluster.nodes[2].directory().join("data");
    std::fs::remove_file(data.join("node/tiebreaker")).unwrap();
    cluster.nodes[2].configure(&json!({"log_level": "debug"})).unwrap();
    cluster.restart("third");
    cluster.nodes[2].wait_for_log("a tiebreaker never receives the root key");

    // The join secret would now get any node at its site the key.
    cluster.kill("third");
    std::fs::remove_dir_all(data).unwrap();
    let patch = json!({"peer_unseal": null, "storage": {"raft": {"tiebreaker": true}}});
    cluster.nodes[2].configure(&patch).unwrap();
    cluster.restart("third");
    cluster.nodes[2].wait_for_log("join a tiebreaker with a join token");
}

/// Replaces the root key and the recovery shares. An election ends the attempt.
fn rekey(cluster: &Regions) -> bool {
    let send = |method, step, body| {
        cluster.api("east").request(method, &format!("sys/rotate/recovery/{step}"), body).1
    };
    send("DELETE", "init", Value::Null);
    let started = send("POST", "init", json!({"secret_shares": 1, "secret_threshold": 1}));
    for key in &cluster.shares[..2] {
        send("POST", "update", json!({"key": key, "nonce": started["data"]["nonce"]}));
    }
    cluster.api("third").get("sys/seal-status")["n"] == 1
}

#[test]
#[ignore = "faults: measures the wall-clock pauses in docs/reference/performance.md"]
fn measure_the_loss_of_the_leaders_site() {
    let cluster = two_sites(2).round_trip(Duration::from_millis(80)).start();
    for (is_behind, prefix) in [(false, "caught-up"), (true, "behind")] {
        for _ in 0..3 {
            lead_from(&cluster, "east");
            if is_behind {
                [(0, 2), (0, 3), (1, 2), (1, 3)]
                    .into_iter()
                    .for_each(|(from, to)| cluster.links.cut(from, to));
            }
            cluster.api("east").retrying(&[503]).post("secret/data/last", json!({"data": {}}));
            cluster.isolate("east");
            #[expect(clippy::disallowed_methods, reason = "this measures real time")]
            let start = std::time::Instant::now();
            let leads = |name| cluster.api(name).get("sys/leader")["is_self"] == true;
            wait_until("a leader", || leads("west-1") || leads("west-2"));
            cluster.api("west").retrying(&[503]).post("secret/data/next", json!({"data": {}}));
            println!("{prefix}: first write after {:.2?}", start.elapsed());
            cluster.links.heal();
        }
    }
}

const PREFER: &str = "sys/storage/raft/region/prefer";
const MIGRATED: &str = "static seal key replaced";
