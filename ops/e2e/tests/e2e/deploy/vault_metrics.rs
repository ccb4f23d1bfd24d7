//! Scrape jobs, alert rules and `telemetry` blocks that were written for Vault.

use std::collections::BTreeSet;
use std::net::TcpStream;
use std::path::Path;
use std::process::Command;

use conclave_e2e::Cluster;
use conclave_testkit::{Node, Service, built, exchange, free_port, program, wait_until};
use serde_json::{Value, json};

use crate::deploy::{items, text};

const RULES: [(&str, &str); 7] = [
    ("AuditFails", "rate(vault_audit_log_request_failure[1m]) > 0"),
    ("Down", "up == 0"),
    ("Evaluated", "count(vault_core_unsealed == 1) == 2 and count(vault_expire_num_leases) == 2"),
    ("LostLeader", "increase(vault_core_leadership_lost_count[1m]) > 2"),
    ("NoActiveNode", "sum by (job, cluster) (vault_core_active) < 1"),
    ("NoReads", "up == 1 unless vault_barrier_get_count > 0"),
    ("Sealed", "vault_core_unsealed == 0"),
];

#[test]
#[ignore = "needs prometheus"]
fn prometheus_alerts_while_a_node_is_sealed() -> anyhow::Result<()> {
    let (directory, open) = (tempfile::tempdir()?, format!("127.0.0.1:{}", free_port()));
    let mut node = Node::new(&built("conclaved"), directory.path(), "one")?;
    let telemetry = json!({"unauthenticated_metrics_access": true});
    let listener = json!({"tcp": {"address": open, "tls_disable": true, "telemetry": telemetry}});
    node.configure(&json!({
        "listener": [node.config()?["listener"], listener],
        "telemetry": {"prometheus_retention_time": "30s", "disable_hostname": true},
    }))?;
    node.start()?;
    let shares = node.init(json!({"secret_shares": 1, "secret_threshold": 1}));
    node.wait_until_active();
    let policy = json!({"policy": r#"path "sys/metrics" { capabilities = ["read"] }"#});
    node.api.post("sys/policies/acl/scrape", policy);
    let token = node.api.post("auth/token/create", json!({"policies": ["scrape"]}));
    let job = |name: &str, target: &str| {
        json!({"job_name": name, "metrics_path": "/v1/sys/metrics",
               "params": {"format": ["prometheus"]}, "static_configs": [{"targets": [target]}]})
    };
    let mut jobs = [job("open", &open), job("token", node.api.authority())];
    jobs[1]["bearer_token"] = token["auth"]["client_token"].clone();
    let (_prometheus, port) = start_prometheus(directory.path(), &jobs)?;
    let wait_for_alerts = |expected: &[&str]| {
        wait_until(&format!("the alerts {expected:?}"), || {
            alerts(port, "ALERTS").iter().eq(expected)
        });
    };

    wait_for_alerts(&["Evaluated"]);
    assert!(!alerts(port, "ALERTS%5B1h%5D").iter().any(|alert| alert.starts_with("Sealed")));
    node.api.post("sys/seal", json!({}));
    wait_for_alerts(&["Down token", "NoActiveNode open", "NoReads open", "Sealed open"]);
    node.unseal(&shares);
    wait_for_alerts(&["Evaluated"]);
    Ok(())
}

/// Its files are JSON, which is also YAML.
fn start_prometheus(directory: &Path, jobs: &[Value]) -> anyhow::Result<(Service, u16)> {
    let rules = RULES.map(|(alert, expr)| json!({"alert": alert, "expr": expr}));
    let rules = json!({"groups": [{"name": "vault", "rules": rules}]});
    let global = json!({"scrape_interval": "1s", "evaluation_interval": "500ms"});
    let config = json!({"global": global, "rule_files": ["rules.yaml"], "scrape_configs": jobs});
    std::fs::write(directory.join("rules.yaml"), rules.to_string())?;
    std::fs::write(directory.join("prometheus.yaml"), config.to_string())?;
    let (mut command, port) = (Command::new(program("prometheus")), free_port());
    command.env_clear().current_dir(directory);
    command.args(["--config.file=prometheus.yaml", "--storage.tsdb.path=tsdb"]);
    command.arg(format!("--web.listen-address=127.0.0.1:{port}"));
    Ok((Service::start(&mut command, port, &directory.join("prometheus.log")), port))
}

/// The name and job of each alert that the query returns.
fn alerts(port: u16, query: &str) -> BTreeSet<String> {
    let request = format!("GET /api/v1/query?query={query} HTTP/1.1\r\nHost: localhost\r\n\r\n");
    let response =
        exchange(TcpStream::connect(("127.0.0.1", port)).unwrap(), request.as_bytes()).unwrap();
    if !response.is_success() {
        return BTreeSet::new();
    }
    let describe = |series: &Value| {
        let (name, job) = (text(&series["metric"]["alertname"]), series["metric"]["job"].as_str());
        job.map_or_else(|| name.to_owned(), |job| format!("{name} {job}"))
    };
    items(&response.json()["data"]["result"]).iter().map(describe).collect()
}

#[test]
fn the_telemetry_block_names_and_filters_the_series() {
    let config = r#"telemetry {
        metrics_prefix = "my-app"  enable_hostname_label = true  filter_default = false
        prefix_filter = ["+my-app.core", "-my-app.core.active"]  usage_gauge_period = "100ms"
    }"#;
    let cluster = Cluster::start_with(1, &["--plain-http"], config);
    let api = cluster.api();
    api.post("sys/mounts/canary", json!({"type": "kv"}));
    api.post("auth/token/create", json!({"policies": ["canary"]}));
    api.post("canary/canary", json!({"a": "b"}));
    wait_until("the usage scan", || api.metrics().contains("\nconclave_kv_secrets 1\n"));
    let metrics = api.metrics();
    for present in ["\nmy_app_core_unsealed{", ",host=", "\nprocess_open_fds "] {
        assert!(metrics.contains(present), "{present} is not in {metrics}");
    }
    for absent in ["\nvault_", "my_app_core_active", "my_app_raft", "canary"] {
        assert!(!metrics.contains(absent), "{absent} is in {metrics}");
    }
}

#[test]
fn invalid_telemetry_values_only_cause_warnings() -> anyhow::Result<()> {
    let keys = [
        "enable_hostname_label",
        "filter_default",
        "maximum_gauge_cardinality",
        "metrics_prefix",
        "prefix_filter",
        "usage_gauge_period",
    ];
    for value in [json!("?"), json!(["vault.core"]), json!({"a": 1}), json!([[true]])] {
        let directory = tempfile::tempdir()?;
        let mut node = Node::new(&built("conclaved"), directory.path(), "one")?;
        node.configure(
            &json!({"telemetry": Value::from_iter(keys.map(|key| (key, value.clone())))}),
        )?;
        node.start()?;
        node.wait_until_listening();
        for key in keys {
            node.wait_for_log(&format!("`telemetry.{key}`"));
        }
    }
    Ok(())
}

#[test]
fn a_leader_without_a_quorum_is_not_active() -> anyhow::Result<()> {
    let directory = tempfile::tempdir()?;
    let new = |name| Node::new(&built("conclaved"), &directory.path().join(name), name);
    let mut nodes = [new("one")?, new("two")?];
    nodes[1].join(&[&nodes[0]])?;
    for node in &mut nodes {
        let telemetry = json!({"unauthenticated_metrics_access": true});
        node.configure(&json!({"listener": {"tcp": {"telemetry": telemetry}}}))?;
        node.start()?;
    }
    let shares = nodes[0].init(json!({"secret_shares": 1, "secret_threshold": 1}));
    nodes[1].api.retrying(&[]).wait_for("sys/seal-status", |status| status["initialized"] == true);
    nodes[1].unseal(&shares);
    wait_until("two voters", || {
        let (_, raft) = nodes[0].api.request("GET", "sys/storage/raft/configuration", Value::Null);
        raft["data"]["config"]["servers"][1]["voter"] == true
    });
    wait_until("a check of the follower", || {
        nodes.iter().any(|node| value(node, "vault_raft_leader_lastContact_count") > 0.0)
    });
    for node in &nodes {
        let reads = value(node, "vault_barrier_get_count");
        wait_until("a read while idle", || value(node, "vault_barrier_get_count") > reads);
    }

    let leader = Node::leader(&nodes);
    nodes[1 - leader].kill()?;
    let node = &nodes[leader];
    wait_until("the loss of the quorum", || value(node, "vault_core_active") < 1.0);
    assert!(value(node, "vault_core_leadership_lost_count") > 0.0);
    assert!(value(node, "vault_autopilot_healthy").is_finite());
    assert_eq!(node.api.get("sys/leader")["leader_address"], "");
    let mut status = Command::new(built("conclave"));
    status.env_clear().env("CONCLAVE_ADDR", &node.api.address).args(["status", "-field=is_self"]);
    assert_eq!(status.output()?.stdout.trim_ascii(), b"false");
    Ok(())
}

/// The first sample of a series; NaN if there is none.
fn value(node: &Node, name: &str) -> f64 {
    let metrics = node.api.metrics();
    let line = metrics.lines().find(|line| line.split(['{', ' ']).next() == Some(name));
    line.and_then(|line| line.rsplit(' ').next()?.parse().ok()).unwrap_or(f64::NAN)
}
