//! The problems of nodes, and how the members share the list.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use conclave_testkit::{Api, Node, built, program, run, wait_until};
use serde_json::{Value, json};
use tempfile::TempDir;

use super::{Case, Doctor, Fixture, check, run_remedy};
use crate::regions::health::{receive_audit, set_full};
use crate::tls::files::install;

/// Three voters, each with its own seal key file and two audit devices.
struct Voters {
    nodes: Vec<Node>,
    recovery_share: String,
    _directory: TempDir,
}

impl Voters {
    fn start() -> Self {
        let (directory, mut nodes) = (tempfile::tempdir().unwrap(), Vec::<Node>::new());
        let mut recovery_share = String::new();
        for name in ["a", "b", "c"] {
            let home = directory.path().join(name);
            let mut node = Node::new(&built("conclaved"), &home, name).unwrap();
            write_key(&node, KEY);
            receive_audit(&socket(&node));
            let patch = json!({
                "seal": {"static": {"key_file": "seal.key"}},
                "listener": {"tcp": {"telemetry": {"unauthenticated_metrics_access": true}}},
                "raft": {
                    "heartbeat_ms": 250,
                    "election_timeout_ms_min": 1500, "election_timeout_ms_max": 2200,
                },
                "audit": {
                    "file": {"options": {"file_path": "discard"}},
                    "socket": {"options": {"address": socket(&node), "socket_type": "unix"}},
                },
            });
            node.configure(&patch).unwrap();
            if let Some(first) = nodes.first() {
                node.api = node.api.with_token(first.api.token());
                node.join(&[first]).and_then(|()| node.start()).unwrap();
            } else {
                node.start().unwrap();
                let request = json!({"recovery_shares": 1, "recovery_threshold": 1});
                recovery_share = node.init(request).remove(0);
                let autopilot = json!({"server_stabilization_time": "0s"});
                let api = node.api.retrying(&[503]);
                api.post("sys/storage/raft/autopilot/configuration", autopilot);
            }
            nodes.push(node);
        }
        let voters = Self { nodes, recovery_share, _directory: directory };
        Node::wait_for_voters(&Vec::from_iter(&voters.nodes));
        voters.wait_until_healthy();
        voters
    }

    fn wait_until_healthy(&self) {
        for node in &self.nodes {
            let api = node.api.retrying(&[501, 503]);
            api.wait_for("sys/storage/raft/autopilot/state", |it| it["data"]["healthy"] == true);
        }
    }

    fn shell(&self, line: &str) {
        run(&mut self.doctor().shell(line));
    }
}

impl Fixture for Voters {
    fn doctor(&self) -> Doctor {
        Doctor::new(&self.nodes[0].api)
    }
}

#[test]
fn what_a_node_depends_on_is_listed_until_it_is_repaired() {
    let cases: [Case<Voters>; 5] = [
        Case {
            id: "seal_failing",
            cause: |it| fs::remove_file(it.nodes[2].directory().join("seal.key")).unwrap(),
            repair: |it, problem| {
                assert!(problem.node == "c" && problem.detail.contains("seal.key"), "{problem:?}");
                write_key(&it.nodes[2], KEY);
            },
        },
        Case {
            id: "seal_failing",
            cause: |it| write_key(&it.nodes[1], "08"),
            repair: |it, _| write_key(&it.nodes[1], KEY),
        },
        Case {
            id: "audit_device_failing",
            cause: |it| it.nodes.iter().for_each(|node| fs::remove_file(socket(node)).unwrap()),
            repair: |it, problem| {
                assert_eq!(problem.subject, "socket/");
                it.nodes.iter().for_each(|node| receive_audit(&socket(node)));
            },
        },
        Case {
            id: "node_sealed",
            cause: |it| drop(it.nodes[2].api.post("sys/seal", Value::Null)),
            repair: |it, problem| drop(it.doctor().run_remedy(problem, &it.recovery_share)),
        },
        Case {
            id: "disk_full",
            cause: |it| set_full(&it.nodes[2], true),
            repair: |it, _| set_full(&it.nodes[2], false),
        },
    ];
    check(&mut Voters::start(), &cases);
}

#[test]
fn the_states_of_the_cluster_are_listed_until_they_end() {
    let cases: [Case<Voters>; 4] = [
        Case {
            id: "cluster_paused",
            cause: |it| it.shell("conclave operator pause"),
            repair: run_remedy,
        },
        Case {
            id: "lost_writes",
            cause: |it| {
                it.shell(
                    "conclave secrets enable -path=app kv; conclave operator snapshot save backup
                     conclave kv put app/lost a=b; conclave operator snapshot restore backup",
                );
            },
            repair: run_remedy,
        },
        Case {
            id: "member_unreachable",
            cause: |it| it.nodes[2].kill().unwrap(),
            repair: |it, problem| {
                assert_eq!(problem.subject, "c");
                it.doctor().wait_for("no_failure_tolerance");
                it.nodes[2].start().unwrap();
                it.doctor().wait_until_clear("no_failure_tolerance");
            },
        },
        Case {
            id: "writes_refused",
            cause: |it| it.nodes.iter().for_each(|node| set_full(node, true)),
            repair: |it, _| it.nodes.iter().for_each(|node| set_full(node, false)),
        },
    ];
    check(&mut Voters::start(), &cases);
}

#[test]
fn a_node_that_cannot_audit_or_was_removed_is_reported_until_it_is_repaired() {
    let mut voters = Voters::start();
    let (doctor, api) = (voters.doctor(), voters.nodes[0].api.clone());
    let node = &mut voters.nodes[2];
    node.configure(&json!({"audit": {"file": null}})).unwrap();
    node.kill().and_then(|()| node.start()).unwrap();
    node.api.retrying(&[501, 503]).get("sys/audit");
    fs::remove_file(socket(node)).unwrap();
    wait_until("a refusal", || node.api.request("GET", "sys/audit", Value::Null).0 != 200);
    assert_eq!(doctor.wait_for("audit_blocked").node, "c");
    receive_audit(&socket(node));
    doctor.wait_until_clear("audit_blocked");

    // It is no longer a member, so only its own metric has the problem.
    node.kill().unwrap();
    api.retrying(&[400, 503]).post("sys/storage/raft/remove-peer", json!({"server_id": "c"}));
    node.start().unwrap();
    node.wait_until_listening();
    wait_until("the gauge", || gauge(node, "node_quarantined", "critical") == Some(1));
    node.stop().unwrap();
    run(Command::new(&node.program).args(["rejoin", "--yes", "--config"]).arg(&node.config_file));
    node.start().unwrap();
    Node::wait_for_voters(&Vec::from_iter(&voters.nodes));
    let node = &voters.nodes[2];
    wait_until("the gauge", || gauge(node, "node_quarantined", "critical") == Some(0));
}

#[test]
fn a_node_that_stays_a_learner_is_listed_until_it_votes() {
    let (voters, directory) = (Voters::start(), tempfile::tempdir().unwrap());
    let stabilize = |time: &str| {
        let (api, body) = (&voters.nodes[0].api, json!({"server_stabilization_time": time}));
        api.retrying(&[503]).post("sys/storage/raft/autopilot/configuration", body);
    };
    stabilize("1h");
    let mut node = Node::new(&built("conclaved"), directory.path(), "d").unwrap();
    write_key(&node, KEY);
    node.configure(&json!({"seal": {"static": {"key_file": "seal.key"}}})).unwrap();
    node.join(&[&voters.nodes[0]]).and_then(|()| node.start()).unwrap();
    assert_eq!(voters.doctor().wait_for("node_not_ready").node, "d");
    stabilize("0s");
    voters.doctor().wait_until_clear("node_not_ready");
}

#[test]
#[ignore = "needs strace"]
fn a_slow_disk_is_listed_until_it_is_replaced() {
    let mut voters = Voters::start();
    let (doctor, api) = (voters.doctor(), voters.nodes[0].api.clone());
    let (node, strace) = (&mut voters.nodes[2], program("strace").display().to_string());
    let delay = ["--trace=fdatasync", "--inject=fdatasync:delay_exit=600ms", "--output=/dev/null"];
    let wrapper = [&[&*strace, "-D", "-f", "--seccomp-bpf"][..], &delay].concat();
    node.kill().and_then(|()| node.spawn(&mut node.command_under(&wrapper))).unwrap();
    node.wait_until_listening();
    wait_until("the slow syncs", || {
        api.retrying(&[503]).post("cubbyhole/a", json!({"a": "b"}));
        node.log().contains("the disk is too slow")
    });
    assert_eq!(doctor.wait_for("disk_slow").node, "c");
    node.kill().and_then(|()| node.start()).unwrap();
    doctor.wait_until_clear("disk_slow");
}

#[test]
fn a_certificate_is_listed_until_it_is_replaced() {
    let directory = tempfile::tempdir().unwrap();
    let mut node = Node::new(&built("conclaved"), directory.path(), "a").unwrap();
    let address = format!("127.0.0.1:{}", conclave_testkit::free_port());
    let tls = json!({"address": address, "tls_cert_file": "live/crt", "tls_key_file": "live/key"});
    let listeners = json!([node.config().unwrap()["listener"], {"tcp": tls}]);
    let (api_addr, seal) = (&node.api.address, json!({"static": {"key_file": "seal.key"}}));
    node.configure(&json!({"listener": listeners, "api_addr": api_addr, "seal": seal})).unwrap();
    write_key(&node, KEY);
    install(node.directory(), "127.0.0.1", -1);
    node.start().unwrap();
    node.init(json!({}));
    node.wait_until_active();
    assert_eq!(node.doctor().wait_for("tls_certificate_invalid").subject, address);
    install(node.directory(), "127.0.0.1", 20);
    assert!(node.doctor().wait_for("tls_certificate_warning").detail.contains("within a day"));
    node.doctor().wait_until_clear("tls_certificate_invalid");
    install(node.directory(), "127.0.0.1", 2000);
    node.doctor().wait_until_clear("tls_certificate_warning");
}

#[test]
fn a_failover_adds_no_problem_and_keeps_the_times_and_moves_the_metric() {
    let mut voters = Voters::start();
    let old = Node::leader(&voters.nodes);
    let setup = |node: &Node| gauge(node, "safeguards_off", "setup");
    wait_until("the leader's gauge", || setup(&voters.nodes[old]) == Some(1));
    let before = list(&voters.nodes[old].api);
    let problems = before["problems"].as_array().unwrap();
    assert!(problems.iter().all(|problem| problem["severity"] == "setup"), "{before}");
    dismiss_a_sealed_member(&voters);

    voters.nodes[old].api.post("sys/step-down", Value::Null);
    wait_until("the gauge to move", || {
        let gauges = Vec::from_iter(voters.nodes.iter().map(setup));
        gauges[old] == Some(0) && gauges.contains(&Some(1))
    });
    let follower = (0..3).find(|it| ![old, Node::leader(&voters.nodes)].contains(it)).unwrap();
    voters.nodes[follower].kill().and_then(|()| voters.nodes[follower].start()).unwrap();
    voters.wait_until_healthy();
    for node in &voters.nodes {
        let stored = |list: &Value| {
            let problems = list["problems"].as_array().unwrap().iter();
            let kept = |it: &&Value| it["id"] == "safeguards_off" || it["severity"] != "setup";
            Vec::from_iter(problems.filter(kept).cloned())
        };
        let after = list(&node.api);
        assert_eq!((stored(&after), &after["unchecked"]), (stored(&before), &json!([])));
    }
}

/// Seals a follower, and dismisses that. Its own gauge shows that the members have the leader's
/// notes, and with them the times at which the problems were first seen.
fn dismiss_a_sealed_member(voters: &Voters) {
    let leader = Node::leader(&voters.nodes);
    let (api, node) = (&voters.nodes[leader].api, &voters.nodes[(leader + 1) % 3]);
    let sealed = |node| gauge(node, "node_sealed", "critical");
    node.api.post("sys/seal", Value::Null);
    wait_until("both gauges", || [node, &voters.nodes[leader]].map(sealed) == [Some(1); 2]);
    let body = json!({"id": "node_sealed", "node": node.name, "ttl": "1h", "reason": "a new disk"});
    assert_eq!(api.post("sys/problems/dismiss", body)["data"]["problems"][0]["node"], *node.name);
    wait_until("the dismissal", || [node, &voters.nodes[leader]].map(sealed) == [Some(0); 2]);
    node.unseal(std::slice::from_ref(&voters.recovery_share));
    voters.wait_until_healthy();
}

#[test]
fn without_a_quorum_no_token_gets_the_list_but_the_metric_and_doctor_name_the_cause() {
    let mut voters = Voters::start();
    let (leader, survivor) = (Node::leader(&voters.nodes), (Node::leader(&voters.nodes) + 1) % 3);
    let api = voters.nodes[survivor].api.clone();
    for index in [leader, 3 - leader - survivor] {
        voters.nodes[index].kill().unwrap();
    }
    wait_until("the gauge", || gauge(&voters.nodes[survivor], "no_leader", "critical") == Some(1));
    // The node cannot know whether the majority has revoked the token.
    assert_eq!(api.request("GET", "sys/problems", Value::Null).0, 503);
    assert_eq!(Doctor::new(&api).wait_for("no_leader").node, voters.nodes[survivor].name);
    voters.nodes[leader].start().unwrap();
    Doctor::new(&api).wait_for("safeguards_off");
}

fn list(api: &Api) -> Value {
    api.retrying(&[503]).get("sys/problems")["data"].take()
}

fn gauge(node: &Node, id: &str, severity: &str) -> Option<u32> {
    let series = format!("conclave_problems{{id=\"{id}\",severity=\"{severity}\"}} ");
    let metrics = node.api.with_token("").metrics();
    metrics.lines().find_map(|line| line.strip_prefix(&series)?.parse().ok())
}

fn write_key(node: &Node, byte: &str) {
    fs::write(node.directory().join("seal.key"), byte.repeat(32)).unwrap();
}

fn socket(node: &Node) -> PathBuf {
    node.directory().join("audit.sock")
}

const KEY: &str = "07";
