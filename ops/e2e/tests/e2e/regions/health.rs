//! What members report about themselves, compared with the requests that they serve.

use std::io::Read as _;
use std::os::unix::net::UnixListener;
use std::path::{Path, PathBuf};
use std::{env, fs, thread};

use conclave_testkit::{Node, Regions, Signal, run, wait_until};
use serde_json::{Value, json};

/// Each round combines a fault of the network with one of the disks or audit devices. For a longer
/// run, set `CONCLAVE_HEALTH_ROUNDS` and `CONCLAVE_HEALTH_SEED`.
#[test]
fn once_settled_a_member_is_ready_exactly_if_it_serves() {
    let setting = |name, default| env::var(name).map_or(default, |it| it.parse::<u64>().unwrap());
    let mut state = setting("CONCLAVE_HEALTH_SEED", 1);
    let mut choose = |count: u64| {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        ((state >> 33) % count) as usize
    };
    let directory = tempfile::tempdir().unwrap();
    let sockets = [0, 1, 2].map(|index| directory.path().join(index.to_string()));
    let cluster = start(&sockets);
    for round in 0..setting("CONCLAVE_HEALTH_ROUNDS", 2) {
        let victims = if round % 4 < 2 { vec![0, 1, 2] } else { vec![choose(3)] };
        let (fills, network, target) = (round % 2 == 0, choose(3), choose(3));
        println!("round {round}: disk {fills} on {victims:?}, network {network} on {target}");
        let set_faults = |fails| {
            for &index in &victims {
                match (fills, fails) {
                    (true, _) => set_full(&cluster.nodes[index], fails),
                    (false, true) => fs::remove_file(&sockets[index]).unwrap(),
                    (false, false) => receive_audit(&sockets[index]),
                }
            }
        };
        set_faults(true);
        match network {
            0 => {}
            1 => cluster.links.isolate(&[target]),
            _ => cluster.links.block(target),
        }
        if network != 0 {
            cluster.nodes[target].api.retrying(&[474, 501, 503]).wait_for_status(HEALTH, 474);
        }
        wait_until("the reports to match the requests", || {
            thread::scope(|scope| {
                let checks = cluster.nodes.iter().map(|node| scope.spawn(|| is_truthful(node)));
                Vec::from_iter(checks).into_iter().all(|check| check.join().unwrap())
            })
        });
        cluster.links.heal();
        set_faults(false);
        // Without a request, because a load balancer sends none to a node that is not ready.
        for node in &cluster.nodes {
            node.api
                .retrying(&[474, 501, 503])
                .wait_for(HEALTH, |health| health["causes"] == json!([]));
        }
    }
}

#[test]
fn a_leader_that_no_follower_can_call_hands_over_once() {
    let cluster = start(&[]);
    let old = Node::leader(&cluster.nodes);
    let follower = &cluster.nodes[(old + 1) % 3];
    cluster.links.block(old);
    follower.api.retrying(&[503]).post(SECRET, json!({"data": {"key": "new"}}));
    cluster.nodes[old].api.retrying(&[474, 501, 503]).wait_for_status(HEALTH, 474);
    let state = cluster.wait_for_state(&follower.name, |state| state["failure_tolerance"] == 0);
    assert_ne!(state["leader"], cluster.nodes[old].name);
    cluster.links.heal();
    cluster.wait_for_state(&follower.name, |state| state["failure_tolerance"] == 1);
    let logs = cluster.nodes.iter().map(|node| node.log().matches("it hands over").count());
    assert_eq!(logs.sum::<usize>(), 1);
}

#[test]
fn a_member_that_cannot_call_the_leader_says_so_everywhere() {
    let cluster = Regions::builder().voters("east", 1).replicas("west", 1).start();
    cluster.links.block(0);
    let state = cluster.wait_for_state("east", |state| {
        state["servers"]["west-1"]["causes"] == json!(["leader_unreachable"])
    });
    assert_eq!(state["healthy"], false);
    assert_eq!(state["servers"]["west-1"]["node_status"], "alive");
    let reason = state["servers"]["west-1"]["reason"].as_str().unwrap();
    for method in ["GET", "DELETE"] {
        cluster
            .api("west")
            .retrying(&[503])
            .until(method, SECRET, Value::Null, |it| it.text().contains(reason));
    }
    assert!(run(&mut cluster.cli("west", &["status"])).contains(reason));
    assert_eq!(run(&mut cluster.cli("west", &["status", "-field=ready"])).trim(), "false");
    assert!(run(&mut cluster.cli("east", &["operator", "members"])).contains("leader unreachable"));
}

#[test]
fn a_member_without_raft_reports_its_reason() {
    let mut cluster = Regions::builder().voters("east", 1).replicas("west", 1).start();
    cluster.links.block(0);
    cluster.restart("west");
    let state = cluster
        .wait_for_state("east", |it| it["servers"]["west-1"]["causes"] == json!(["starting"]));
    assert_eq!(state["healthy"], false);
    assert_eq!(state["servers"]["west-1"]["node_status"], "alive");
}

/// Three voters with one secret, which audit to `sockets`.
fn start(sockets: &[PathBuf]) -> Regions {
    let telemetry = json!({"unauthenticated_metrics_access": true});
    let patch = json!({"listener": {"tcp": {"telemetry": telemetry}}});
    let mut builder = Regions::builder().voters("east", 3).configure("", patch);
    for (number, socket) in (1..).zip(sockets) {
        receive_audit(socket);
        let options = json!({"address": socket, "socket_type": "unix"});
        let patch = json!({"audit": {"socket": {"options": options}}});
        builder = builder.configure(&format!("east-{number}"), patch);
    }
    let cluster = builder.start();
    cluster.api("").retrying(&[503]).post(SECRET, json!({"data": {"key": "value"}}));
    cluster
}

/// Whether the status code, the body and the metrics all match a read and a write.
fn is_truthful(node: &Node) -> bool {
    let reads = node.api.request("GET", SECRET, Value::Null).0 == 200;
    let writes = node.api.request("POST", SECRET, json!({"data": {"key": "value"}})).0 == 200;
    let ((code, health), metrics) =
        (node.api.request("GET", HEALTH, Value::Null), node.api.metrics());
    println!("{}: reads {reads}, writes {writes}, {code} {}", node.name, health["causes"]);
    let reports = |name: &str, value: bool| {
        health[name] == value
            && metrics.contains(&format!("\nconclave_node_{name} {}", u8::from(value)))
    };
    // A follower that gets no entries may still forward requests, but the quorum cannot rely on it.
    let ready = reads && health["causes"][0] != "no_leader";
    (code == 200) == ready
        && reports("ready", ready)
        && reports("writes_refused", !writes)
        && (reads && writes || health["reason"].is_string())
}

/// Limits the data directory so that only most of the reserve, a tenth of the limit, is free.
pub(crate) fn set_full(node: &Node, full: bool) {
    let data = node.directory().join("data");
    fs::write(data.join("ballast"), vec![1; 64 << 20]).unwrap();
    let usage = run(std::process::Command::new("du").args(["-s", "-B1"]).arg(data));
    let used: u64 = usage.split_whitespace().next().unwrap().parse().unwrap();
    let limit = full.then_some(used + used / 12);
    node.configure(&json!({"storage": {"raft": {"data_bytes_max": limit}}})).unwrap();
    node.signal(Signal::HUP).unwrap();
    node.api
        .retrying(&[474, 501, 503])
        .wait_for(HEALTH, |health| health["causes"].to_string().contains("disk_full") == full);
}

/// Discards audit records, until the socket's file is removed.
#[expect(clippy::disallowed_methods, reason = "a test server, outside any simulation")]
pub(crate) fn receive_audit(socket: &Path) {
    let (listener, socket) = (UnixListener::bind(socket).unwrap(), socket.to_owned());
    thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            while stream.read(&mut [0; 4096]).is_ok_and(|count| count > 0) && socket.exists() {}
        }
    });
}

const HEALTH: &str = "sys/health?standbyok=true";
const SECRET: &str = "secret/data/app";
