//! Replicas that serve reads from their own state.

mod bound;
mod clients;
mod outage;

use std::time::Duration;

use conclave_testkit::{Api, Regions, Response, wait_for, wait_until};
use serde_json::{Value, json};

const SECRET: &str = "secret/data/app";

/// A voter in the east and a replica in the west, which has version 1 of [`SECRET`].
fn start(max_staleness: &str, outage_allowance: &str) -> Regions {
    let limits = json!({"max_staleness": max_staleness, "outage_allowance": outage_allowance});
    start_with(json!({"local_reads": limits}))
}

/// Like [`start`], for a test without an outage. A replica measures the leader's silence and its
/// own lag in election timeouts, so long ones keep a busy machine from causing either.
fn start_connected() -> Regions {
    start_with(json!({
        "local_reads": {"max_staleness": "10m", "outage_allowance": "1h"},
        "raft": {"election_timeout_ms_min": 15_000, "election_timeout_ms_max": 20_000},
    }))
}

fn start_with(replica_config: Value) -> Regions {
    let builder = Regions::builder().voters("east", 1).replicas("west", 1);
    let cluster = builder.configure("west", replica_config).start();
    write(&cluster.api("east"));
    catch_up(&cluster);
    cluster
}

/// Waits until the replica has every write, and serves local reads.
fn catch_up(cluster: &Regions) {
    let west = cluster.api("west");
    linearizable(&west).retrying(&[503]).wait_for_status(SECRET, 200);
    wait_for("a local read", || age(&read(&west)));
}

/// Delays the log on its way to the replica.
fn delay_replication(cluster: &Regions) {
    cluster.links.delay(0, 1, Duration::from_millis(100));
}

fn cut_off(cluster: &Regions) {
    catch_up(cluster);
    cluster.isolate("west");
    wait_until("the outage", || metric(&cluster.api("west"), "conclave_local_reads_cut_off") == 1);
}

fn linearizable(api: &Api) -> Api {
    api.with_header("X-Conclave-Consistency", "linearizable")
}

/// Repeats a request while it gets a 503, because a stalled machine looks like an outage.
fn send(api: &Api, method: &str, path: &str, body: &Value) -> Response {
    wait_for(path, || api.send(method, path, body).ok().filter(|response| response.status != 503))
}

fn read(api: &Api) -> Response {
    send(api, "GET", SECRET, &Value::Null)
}

/// Writes the next version of [`SECRET`], and returns it with its revision.
fn write(api: &Api) -> (u64, String) {
    let response = send(api, "POST", SECRET, &json!({"data": {"password": "s3cr3t"}}));
    let version = response.json()["data"]["version"].as_u64().unwrap();
    (version, response.header("X-Vault-Index").unwrap().to_owned())
}

#[track_caller]
fn version(response: &Response) -> u64 {
    assert_eq!(response.status, 200, "{response}");
    response.json()["data"]["metadata"]["version"].as_u64().unwrap()
}

fn age(response: &Response) -> Option<Duration> {
    let age_ms = response.header("X-Conclave-State-Age-Ms")?;
    Some(Duration::from_millis(age_ms.parse().unwrap()))
}

/// The token in a response.
fn token(response: &Value) -> &str {
    response["auth"]["client_token"].as_str().unwrap()
}

/// The sum of the series that start with `name`.
fn metric(api: &Api, name: &str) -> u64 {
    let value = |line: &str| line.strip_prefix(name)?.rsplit(' ').next()?.parse::<u64>().ok();
    api.metrics().lines().filter_map(value).sum()
}

#[track_caller]
fn assert_refused(api: &Api, method: &str, path: &str, body: Value, reason: &str) {
    let refusal = api.expect(503, method, path, body).to_string();
    assert!(refusal.contains(reason), "{refusal}");
}
