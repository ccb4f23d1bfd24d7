//! What a node does between `SIGTERM` and its exit.

use std::fs;
use std::io::{Read as _, Write as _};
use std::path::Path;

use conclave_server::tls::make_dev_ca;
use conclave_testkit::{Node, Signal, exchange, free_ports, wait_until};
use serde_json::{Value, json};

use crate::nodes::{self, static_seal};

#[test]
fn a_stopping_leader_keeps_serving_writes_through_its_successor() -> anyhow::Result<()> {
    let base = tempfile::tempdir()?;
    // The node listens for two heartbeats after the transfer, which is time for the late write.
    let mut cluster = start_cluster(base.path(), 1000);
    let leader = Node::leader(&cluster);
    let node = &mut cluster[leader];
    let body = WRITE_BODY.as_bytes();
    let request = node.api.encode("PUT", WRITE_PATH, &[("expect", "100-continue")], body);
    let mut stream = node.api.connect()?;
    stream.write_all(&request[..request.len() - body.len()])?;
    stream.read_exact(&mut [0; b"HTTP/1.1 100 Continue\r\n\r\n".len()])?;

    node.signal(Signal::TERM)?;
    node.api.retrying(&[503]).wait_for("sys/leader", names_another_leader);
    // Clients and followers that have not noticed the transfer still connect to this node.
    let late = node.api.send_raw("PUT", WRITE_PATH, &[], body)?;
    assert!(late.is_success(), "the late write: {late}");
    wait_until("the listener to close", || node.api.connect().is_err());
    let pending = exchange(stream, body)?;
    assert!(pending.is_success(), "the write in progress: {pending}");
    assert!(node.wait_for_exit()?.is_some_and(|status| status.success()));
    assert!(!node.log().contains("raft stopped"), "a clean stop logged errors");
    Ok(())
}

fn names_another_leader(status: &Value) -> bool {
    status["is_self"] == false && status["leader_address"].as_str().is_some_and(|a| !a.is_empty())
}

#[test]
fn a_pod_delays_its_stop_until_the_others_have_a_quorum() -> anyhow::Result<()> {
    let base = tempfile::tempdir()?;
    let mut cluster = start_cluster(base.path(), 100);
    fs::write(base.path().join("namespace"), "conclave")?;
    fs::write(base.path().join("token"), "token")?;
    fs::write(base.path().join("ca.crt"), make_dev_ca()?.certificate_pem)?;
    // The delay must not depend on the API server, so none listens on this port.
    let mut pod = cluster[1].command();
    pod.env("CONCLAVE_STATEFUL_SETS", "conclave")
        .env("CONCLAVE_KUBERNETES_SERVICE_ACCOUNT_DIR", base.path())
        .env("KUBERNETES_SERVICE_HOST", "127.0.0.1")
        .env("KUBERNETES_SERVICE_PORT_HTTPS", free_ports(1)?.to_string());
    cluster[1].spawn(&mut pod)?;
    wait_until_ready(&cluster);

    cluster[2].kill()?;
    let write =
        |node: &Node| node.api.retrying(&[503]).ok("PUT", WRITE_PATH, json!({"policy": "# empty"}));
    write(&cluster[1]);
    cluster[1].signal(Signal::TERM)?;
    cluster[1].wait_for_log("not stopping yet: the other voters would have no quorum");
    write(&cluster[0]);

    cluster[2].start()?;
    assert!(cluster[1].wait_for_exit()?.is_some_and(|status| status.success()));
    assert!(!cluster[1].log().contains("still needs this node"), "the delay timed out");
    write(&cluster[0]);
    Ok(())
}

/// Three voters that are ready.
fn start_cluster(base: &Path, heartbeat_ms: u64) -> Vec<Node> {
    let mut config = static_seal("07");
    // A loaded test machine must not cause elections.
    config["raft"] = json!({
        "heartbeat_ms": heartbeat_ms,
        "election_timeout_ms_min": 2000 + heartbeat_ms,
        "election_timeout_ms_max": 3000 + heartbeat_ms,
    });
    let mut first = nodes::start(base, "conclave-0", &config, &[], "");
    let (token, _) = nodes::init(&mut first);
    let [second, third] = ["conclave-1", "conclave-2"]
        .map(|name| nodes::start(base, name, &config, &[&first], &token));
    let cluster = vec![first, second, third];
    wait_until_ready(&cluster);
    cluster
}

fn wait_until_ready(cluster: &[Node]) {
    for node in cluster {
        node.api.retrying(&[474, 501, 503]).get("sys/health?standbyok=true");
    }
}

const WRITE_PATH: &str = "sys/policies/acl/written";
const WRITE_BODY: &str = r##"{"policy": "# empty"}"##;
