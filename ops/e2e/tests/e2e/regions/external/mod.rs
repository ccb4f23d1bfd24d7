//! Both halves of a split cluster use one external system, and the promoted half repairs the result.

mod postgres;
mod providers;

use conclave_testkit::{Api, Regions, wait_until};
use serde_json::{Value, json};

/// A voter in the east, and a replica in the west.
fn start(config: Value) -> (Regions, Api, Api) {
    let builder = Regions::builder().voters("east", 1).replicas("west", 1);
    let cluster = builder.configure("", config).start();
    let (east, west) = (cluster.api("east"), cluster.api("west"));
    (cluster, east, west)
}

/// Cuts the link and promotes the west, so that both halves take writes.
fn split(cluster: &Regions) {
    let (east, west) = (cluster.api("east"), cluster.api("west"));
    let applied = |api: &Api| api.get("sys/leader")["raft_applied_index"].as_u64();
    west.retrying(&[501, 503]).get("sys/mounts");
    wait_until("the replica has caught up", || applied(&west) >= applied(&east));
    cluster.isolate("west");
    west.retrying(&[503]).wait_for(PROMOTE, |plan| plan["possible"] == true);
    for share in &cluster.shares[..2] {
        west.post(PROMOTE, json!({"key": share}));
    }
    west.retrying(&[503]).post("secret/data/promoted", json!({"data": {}}));
}

/// Heals the link, and returns the report once the repair is complete.
fn repair(cluster: &Regions) -> Value {
    cluster.links.heal();
    wait_for_report(&cluster.api("west"), |report| {
        report["complete"] == true && report["reports"][0].is_object()
    })
}

#[track_caller]
fn wait_for_report(api: &Api, condition: impl Fn(&Value) -> bool) -> Value {
    api.retrying(&[503]).wait_for(LOST_WRITES, |body| condition(&body["data"]))["data"].take()
}

/// The worst finding of an object, or null.
fn finding<'a>(report: &'a Value, object: &str) -> &'a Value {
    let mut findings = report["findings"].as_array().into_iter().flatten();
    findings.find(|finding| finding["object"] == object).unwrap_or(&Value::Null)
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap()
}

fn revoke(api: &Api, secret: &Value) {
    api.post("sys/leases/revoke", json!({"lease_id": secret["lease_id"], "sync": true}));
}

fn post_all(api: &Api, paths: &[&str]) {
    for path in paths {
        api.post(path, json!({}));
    }
}

const PROMOTE: &str = "sys/storage/raft/region/promote";
const LOST_WRITES: &str = "sys/storage/raft/region/lost-writes";
