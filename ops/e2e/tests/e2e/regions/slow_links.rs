//! Links with long round trips, little bandwidth and outages.

use std::thread::sleep;
use std::time::{Duration, Instant};

use conclave_testkit::{Api, Regions, wait_until};
use serde_json::{Value, json};

#[test]
fn the_default_timeouts_elect_write_and_read_over_a_slow_link() {
    let round_trip = std::env::var("CONCLAVE_ROUND_TRIP_MS").map_or(160, |ms| ms.parse().unwrap());
    let regions = Regions::builder().voters("east", 2).voters("west", 2);
    let mut cluster = regions.round_trip(Duration::from_millis(round_trip)).start();
    cluster.kill("east-1");
    cluster.api("west").retrying(&[503]).post("secret/data/app", json!({"data": {"key": "value"}}));
    for node in &cluster.nodes[1..] {
        let secret = node.api.retrying(&[503]).get("secret/data/app");
        assert_eq!(secret["data"]["data"]["key"], "value");
    }
}

#[test]
#[ignore = "faults: takes three minutes"]
#[expect(clippy::disallowed_methods, reason = "tests with real processes run in real time")]
fn a_replica_joins_at_2_mbit_per_second_over_a_link_that_drops() {
    let regions = Regions::builder().voters("east", 1).replicas("west", 1);
    let regions = regions.configure("", json!({"storage": {"raft": {"trailing_logs": 10}}}));
    let mut cluster = regions.round_trip(Duration::from_millis(60)).start();
    let (leader, replica) = (cluster.api("east"), cluster.api("west"));
    cluster.kill("west");
    leader.post("sys/storage/raft/remove-peer", json!({"server_id": "west-1"}));
    std::fs::remove_dir_all(cluster.nodes[1].directory().join("data")).unwrap();
    build_snapshot_of_20_mb(&cluster);
    cluster.links.throttle(0, 1, 2_000_000);
    cluster.links.throttle(1, 0, 2_000_000);

    let (started, mut shown, mut drops) = (Instant::now(), String::new(), 0);
    cluster.restart("west");
    let mut written = applied(&leader);
    while applied(&replica) < written {
        assert!(drops < 20, "the replica does not join:\n{shown}");
        if started.elapsed().as_secs() >= 15 + drops * 19 {
            let members = cluster.cli("east", &["operator", "members"]).output().unwrap();
            shown += &String::from_utf8_lossy(&members.stderr);
            cluster.isolate("west");
            sleep(Duration::from_secs(4));
            cluster.links.heal();
            drops += 1;
        }
        leader.post("bulk/drops", json!({"count": drops}));
        written = applied(&leader);
        sleep(Duration::from_millis(250));
    }
    assert_eq!(replica.retrying(&[503]).get("bulk/drops")["data"]["count"], drops);
    let log = cluster.nodes[0].log();
    log.lines().filter(|line| line.contains("snapshot")).for_each(|line| println!("{line}"));
    println!("{shown}The replica served after {:.0?} and {drops} drops.", started.elapsed());
    assert!(shown.contains("receiving a snapshot, ") && log.contains("sending a snapshot failed"));

    let started = Instant::now();
    leader.post("bulk/large", json!({"value": "x".repeat(930_000)}));
    let written = applied(&leader);
    wait_until("the large entry", || applied(&replica) >= written);
    println!("An entry of 930 kB arrived after {:.1?}.", started.elapsed());
}

/// Rewrites 100 secrets of 200 kB until a snapshot has replaced the start of the log.
fn build_snapshot_of_20_mb(cluster: &Regions) {
    let leader = cluster.api("east");
    leader.post("sys/mounts/bulk", json!({"type": "kv"}));
    let snapshots = cluster.nodes[0].directory().join("data/snapshots");
    let has_begun = || std::fs::read_dir(&snapshots).unwrap().next().is_some();
    for number in (0..2_000).take_while(|_| !has_begun()) {
        leader.post(&format!("bulk/{}", number % 100), json!({"value": "x".repeat(200_000)}));
        // Faster writes would add megabytes of log after the snapshot.
        sleep(Duration::from_millis(50));
    }
    wait_until("a purge", || !leader.metrics().contains("conclave_raft_purged_index 0\n"));
}

fn applied(node: &Api) -> Option<u64> {
    node.send("GET", "sys/leader", &Value::Null).ok()?.json()["raft_applied_index"].as_u64()
}
