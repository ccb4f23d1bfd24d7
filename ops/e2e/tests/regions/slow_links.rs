//! A quorum whose round trip is longer than the heartbeat interval.

use std::time::Duration;

use conclave_testkit::Regions;
use serde_json::{Value, json};

#[test]
fn the_default_timeouts_elect_write_and_read_over_a_slow_link() {
    let round_trip = std::env::var("CONCLAVE_ROUND_TRIP_MS").map_or(160, |ms| ms.parse().unwrap());
    let regions = Regions::builder().voters("east", 2).voters("west", 2);
    let mut cluster = regions.round_trip(Duration::from_millis(round_trip)).start();
    cluster.kill("east-1");
    cluster.api("west").retry("POST", "secret/data/app", json!({"data": {"key": "value"}}));
    for node in &cluster.nodes[1..] {
        let secret = node.api.retry("GET", "secret/data/app", Value::Null);
        assert_eq!(secret["data"]["data"]["key"], "value");
    }
}
