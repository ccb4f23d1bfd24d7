//! The alert rules, the dashboard and the manual's list of metrics.

use std::collections::BTreeSet;
use std::process::Command;

use conclave_e2e::{Cluster, repository, run};
use conclave_testkit::{program, wait_for};
use serde_json::{Value, json};

use crate::deploy::{items, source, text};

#[test]
#[ignore = "needs promtool"]
fn promtool_accepts_the_alerts_and_the_dashboard_queries() {
    let promtool =
        |verb, file| run(Command::new(program("promtool")).args([verb, "rules"]).arg(file));
    promtool("test", repository("ops/monitoring/alerts.test.yaml"));

    let dashboard = source("ops/monitoring/dashboard.json").replace("$__rate_interval", "1m");
    let dashboard: Value = dashboard.parse().unwrap();
    let rules = Vec::from_iter(items(&dashboard["panels"]).iter().map(|panel| {
        json!({"record": format!("panel{}", panel["id"]), "expr": text(&panel["targets"][0]["expr"])})
    }));
    let file = tempfile::NamedTempFile::new().unwrap();
    serde_json::to_writer(&file, &json!({"groups": [{"name": "panels", "rules": rules}]})).unwrap();
    assert!(promtool("check", file.path().into()).contains(&format!("{} rules", rules.len())));
}

#[test]
fn a_node_exports_every_metric_that_they_use() {
    let files = source("ops/monitoring/alerts.yaml") + &source("ops/monitoring/dashboard.json");
    let mut expected = metric_names(&files);
    // A healthy node has not counted these events, so the source must name them instead.
    for event in [
        "alarms",
        "audit_missed_records",
        "audit_refusals",
        "child_process_failures",
        "engine_job_failures",
    ] {
        let name = expected.take(&*format!("conclave_{event}_total")).unwrap();
        run(Command::new("grep").args(["-rqF", &format!("!(\"{name}\"")]).arg(repository("node")));
    }
    // These need an automatic seal, TLS, a PKI mount and a region.
    for name in [
        "conclave_seal_healthy",
        "conclave_tls_certificate_warning",
        "conclave_tls_certificate_remaining_seconds",
        "conclave_pki_issuers_expiring",
        "conclave_region_lag_seconds",
        "conclave_region_healthy_members",
        "conclave_region_survives_loss",
    ] {
        assert!(expected.remove(name));
        run(Command::new("grep").args(["-rqF", &format!("\"{name}\"")]).arg(repository("node")));
    }
    let config = r#"
        audit "file" "log" { options { file_path = "discard" } }
        backup "local" { interval = "1h"  storage_type = "local"  path_prefix = "backups" }"#;
    let cluster = Cluster::start_with(1, &["--plain-http"], config);
    wait_for("every metric", || {
        let metrics = cluster.api().metrics();
        let exported = metric_names(&metrics);
        if expected.extract_if(.., |name| exported.contains(name)).count() > 0 {
            println!("not exported yet: {expected:?}");
        }
        expected.is_empty().then_some(())
    });
    assert_manual_lists_every_metric(&cluster.api().metrics());
}

/// A node exports many metrics only after an event, so the manual is also compared with the source.
fn assert_manual_lists_every_metric(exposition: &str) {
    let manual = source("docs/operate/monitoring.md");
    let listed = metric_names(&manual);

    let types = String::from_iter(
        exposition.split_inclusive('\n').filter(|line| line.starts_with("# TYPE")),
    );
    let exported = metric_names(&types);
    assert!(exported.contains("conclave_raft_term"), "no type lines in {exposition}");

    let mut grep = Command::new("grep");
    grep.args(["-rhoE", r#""(conclave|process)_[a-z0-9_]+""#, "--include=*.rs"]);
    // These name metrics, but record none.
    grep.args(["--exclude=descriptions.rs", "--exclude=tests.rs"]);
    grep.args(["--exclude-dir=vault", "--exclude-dir=tests"]);
    let literals = run(grep.arg(repository("node")));
    let recorded = &metric_names(&literals) - &BTreeSet::from(NOT_METRICS);

    assert_eq!(&(&exported | &recorded) - &listed, BTreeSet::new(), "missing from the manual");
    assert_eq!(&listed - &recorded, BTreeSet::new(), "in the manual, but never recorded");
}

fn metric_names(text: &str) -> BTreeSet<&str> {
    let words = text.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
    words.filter(|word| word.starts_with("conclave_") || word.starts_with("process_")).collect()
}

/// Log targets and JSON keys whose names look like those of metrics.
const NOT_METRICS: [&str; 6] = [
    "conclave_core",
    "conclave_raft",
    "conclave_invitation",
    "conclave_invited_by",
    "conclave_removed",
    "conclave_version",
];
