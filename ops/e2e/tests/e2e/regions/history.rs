//! The access history of nodes that are cut off and killed.

use conclave_testkit::{Api, Regions, wait_until};
use serde_json::{Value, json};

const HISTORY: &str = "sys/access/history?path=secret/app";

/// Waits until the history has this many reads, and gaps with these reasons.
fn wait_for(api: &Api, reads: u64, reasons: &[&str]) {
    api.retrying(&[503]).wait_for(HISTORY, |response| {
        let list = |value: &Value| value.as_array().cloned().unwrap_or_default();
        let (entries, gaps) =
            (list(&response["data"]["entries"]), list(&response["data"]["window"]["gaps"]));
        let counts =
            entries.iter().filter(|it| it["action"] == "read").map(|it| it["count"].as_u64());
        counts.sum::<Option<u64>>() == Some(reads)
            && Vec::from_iter(gaps.iter().map(|gap| gap["reason"].as_str().unwrap())) == reasons
    });
}

fn batches(api: &Api) -> Option<String> {
    let metrics = api.metrics();
    metrics
        .lines()
        .find(|line| line.starts_with("conclave_access_history_batches_total"))
        .map(str::to_owned)
}

#[test]
fn a_replicas_reads_survive_a_partition_and_its_crash_leaves_a_gap() {
    let local = json!({"local_reads": {"max_staleness": "2s", "outage_allowance": "1h"}});
    let builder = Regions::builder().voters("east", 1).replicas("west", 1);
    let mut regions = builder.configure("west", local).start();
    let (east, west) = (regions.api("east"), regions.api("west"));
    east.post("secret/data/app", json!({"data": {"password": "p"}}));
    west.retrying(&[404, 503]).wait_for_status("secret/data/app", 200);
    wait_for(&east, 1, &[]);

    regions.isolate("west");
    for _ in 0..20 {
        west.retrying(&[503]).wait_for_status("secret/data/app", 200);
    }
    wait_for(&east, 1, &["unreachable"]);
    regions.links.heal();
    wait_for(&east, 21, &[]);

    // No query collects this read: the replica sends it by itself.
    east.post("secret/data/app", json!({"data": {"password": "new"}}));
    west.retrying(&[503]).wait_for_status(HISTORY, 200);
    let before = batches(&west);
    west.retrying(&[503]).wait_for_status("secret/data/app", 200);
    wait_until("the replica's batch", || batches(&west) != before);
    regions.kill("west");
    wait_for(&east, 22, &["unreachable"]);
    regions.restart("west");
    wait_for(&east, 22, &["crash"]);
}
