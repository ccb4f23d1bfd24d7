//! Links that are broken while other members still reach both of their ends.

use conclave_testkit::{Regions, run, wait_for, wait_until};
use serde_json::{Value, json};

#[test]
fn a_replica_works_through_a_relay_and_explains_when_it_has_none() {
    let local = json!({"local_reads": {"max_staleness": "1s", "outage_allowance": "1h"}});
    let builder = Regions::builder().voters("east", 1).tiebreaker("third");
    let cluster = builder.replicas("north", 1).replicas("west", 1).configure("west", local).start();
    let [leader, tiebreaker, north, replica] =
        ["east", "third", "north", "west"].map(|region| cluster.indexes(region)[0]);
    let (east, west) = (cluster.api("east"), cluster.api("west"));
    let token = east.retrying(&[503]).post("auth/token/create", json!({"policies": ["default"]}));
    let token = token["auth"]["client_token"].as_str().unwrap();
    let lookup = || west.with_token(token).request("GET", "auth/token/lookup-self", Value::Null).0;
    wait_until("the token", || lookup() == 200);

    // Only the tiebreaker still reaches the leader.
    cluster.links.cut(replica, leader);
    cluster.links.cut(leader, north);
    east.retrying(&[503]).post("auth/token/revoke", json!({"token": token}));
    wait_until("the revocation", || lookup() == 403);
    west.retrying(&[503]).post(SECRET, json!({"data": {"key": "x".repeat(500_000)}}));
    west.with_header("X-Conclave-Consistency", "linearizable").retrying(&[503]).get(SECRET);
    west.retrying(&[474, 503]).wait_for(HEALTH, |health| health["causes"] == json!(["relayed"]));
    assert!(run(&mut cluster.cli("west", &["status"])).contains("east-1 through third-1"));
    assert!(run(&mut cluster.cli("east", &["operator", "members"])).contains("relayed"));
    assert!(run(&mut cluster.cli("east", &["operator", "region", "status"])).contains("a Relay"));
    wait_until("the gauge", || west.metrics().contains("\nconclave_peer_relayed_links 1"));
    let doctor = crate::doctor::Doctor::new(&east);
    doctor.wait_for("link_broken");

    // The leader is now two relays away.
    cluster.links.cut(replica, tiebreaker);
    let health = wait_for("the outage", || {
        Some(west.request("GET", HEALTH, Value::Null)).filter(|(status, _)| *status == 503)
    });
    for command in ["status", "operator region status", "operator region promote -dry-run"] {
        wait_until(command, || {
            let output = cluster.cli("west", &Vec::from_iter(command.split(' '))).output().unwrap();
            let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
            println!("{text}");
            text.contains("The cluster works; east-1 leads, and west-1 cannot reach it")
                && !text.contains("No quorum")
        });
    }
    let (age, state) =
        (health.1["state_age_ms"].as_u64(), cluster.wait_for_state("west", |_| true));
    assert!(age > Some(1000) && state["regions"]["west"]["lag_ms"].as_u64() >= age, "{state}");

    cluster.links.heal();
    for node in [east, west] {
        node.retrying(&[474, 503]).wait_for(HEALTH, |health| health["causes"] == json!([]));
    }
    doctor.wait_until_clear("link_broken");
}

#[test]
fn a_voter_that_loses_its_relay_is_unready_long_before_an_election_would_end() {
    let slow = json!({"storage": {"raft": {"performance_multiplier": 3}}});
    let builder = Regions::builder().voters("east", 1).voters("west", 1).tiebreaker("third");
    let cluster = builder.configure("west", slow).start();
    let west = cluster.api("west");
    let west = west.retrying(&[474, 503]);
    cluster.links.cut(0, 1);
    west.wait_for(HEALTH, |health| health["causes"] == json!(["relayed"]));
    cluster.links.cut(1, 2);
    let health = west.wait_for_status(HEALTH, 474);
    // Five election timeouts are 12 s.
    assert!(health["state_age_ms"].as_u64().unwrap() < 10_000, "{health}");
    assert_eq!(health["writes_refused"], true);
}

const HEALTH: &str = "sys/health?standbyok=true&cutoffcode=503";
const SECRET: &str = "secret/data/app";
