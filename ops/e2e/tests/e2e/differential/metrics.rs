//! Compares the series that Vault and Conclave export after the same requests.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::ensure;
use conclave_e2e::repository;
use conclave_testkit::{Api, Node, built, start_raft_vault, wait_for};
use regex::Regex;
use serde_json::{Value, json};

use crate::differential::known;

/// Series whose labels and values must be equal.
const EQUAL: [&str; 17] = [
    "audit_log_request_failure",
    "autopilot_failure_tolerance",
    "autopilot_healthy",
    "autopilot_node_healthy",
    "core_active",
    "core_handle_login_request_count",
    "core_leadership_setup_failed_count",
    "expire_num_irrevocable_leases",
    "expire_num_leases",
    "expire_register_count",
    "identity_entity_alias_count",
    "identity_entity_count",
    "raft_peers",
    "route_create_two__count",
    "secret_kv_count",
    "secret_lease_creation",
    "token_creation",
];

#[test]
#[ignore = "needs vault"]
fn both_servers_export_the_same_series() -> anyhow::Result<()> {
    let directory = tempfile::tempdir()?;
    let telemetry = json!({"disable_hostname": true, "usage_gauge_period": "1s"});
    let config = json!({"cluster_name": "c", "telemetry": telemetry, "emulate_vault": true});
    let (vault, _) = start_raft_vault(&directory.path().join("vault"), &config);
    let mut conclave = Node::new(&built("conclaved"), &directory.path().join("ours"), &vault.name)?;
    conclave.configure(&config)?;
    conclave.start()?;
    let shares = conclave.init(json!({"secret_shares": 1, "secret_threshold": 1}));
    conclave.unseal(&shares);
    conclave.wait_until_active();
    let apis = [&vault.api, &conclave.api];
    apis.into_iter().for_each(send_requests);

    // Both update their gauges in the background.
    let mut shown = Vec::new();
    let texts = wait_for("equal values", || {
        let texts = apis.map(Api::metrics);
        let pairs = EQUAL.iter().map(|name| texts.each_ref().map(|text| samples(text, name)));
        let unequal =
            Vec::from_iter(pairs.filter(|[theirs, ours]| theirs != ours || ours.is_empty()));
        if unequal != shown {
            println!("not equal yet: {unequal:?}");
            shown = unequal;
        }
        shown.is_empty().then_some(texts)
    });
    let [theirs, ours] = texts.each_ref().map(|text| shapes(text));
    let mut differences = BTreeSet::new();
    for (name, shape) in &theirs {
        if let Some(own) = ours.get(name).filter(|own| *own != shape) {
            differences.insert(format!("shape {name}: Vault {shape:?}, Conclave {own:?}"));
        }
    }
    let mut faults = known::faults("metrics", &differences, true)?;
    faults.extend(check_manual(
        theirs.into_keys().filter(|name| !ours.contains_key(name)).collect(),
    )?);
    ensure!(faults.is_empty(), "{}", faults.join("\n"));
    for api in apis {
        api.retrying(&[]).wait_for("sys/metrics", |summary| {
            summary["Gauges"].to_string().contains(r#""vault.token.count.by_ttl""#)
        });
    }
    Ok(())
}

fn send_requests(api: &Api) {
    let role = json!({"key_type": "otp", "default_user": "u", "cidr_list": "127.0.0.0/8"});
    for (path, body) in [
        ("sys/audit/log", json!({"type": "file", "options": {"file_path": "stdout"}})),
        ("sys/mounts/one", json!({"type": "kv"})),
        ("sys/mounts/two", json!({"type": "kv-v2"})),
        ("sys/mounts/ssh", json!({"type": "ssh", "config": {"default_lease_ttl": "15m"}})),
        ("sys/auth/people", json!({"type": "userpass"})),
        ("auth/people/users/u", json!({"password": "p", "token_ttl": "1h", "token_policies": "a"})),
        ("auth/people/login/u", json!({"password": "p"})),
        ("auth/token/create", json!({"ttl": "90m"})),
        ("auth/token/create", json!({"ttl": "30h", "type": "batch", "policies": ["a"]})),
        ("ssh/roles/r", role),
        ("ssh/creds/r", json!({"ip": "127.0.0.1"})),
        ("one/a", json!({"a": "b"})),
        ("two/data/a", json!({"data": {}})),
        ("two/data/a/b", json!({"data": {}})),
        ("sys/quotas/rate-limit/q", json!({"path": "one/", "rate": 1, "interval": "1h"})),
    ] {
        // Vault upgrades a new KV 2 mount in the background.
        api.retrying(&[400]).post(path, body);
    }
    api.get("one/a");
    api.expect(429, "GET", "one/a", Value::Null);
}

/// The lines of one series.
fn samples(text: &str, name: &str) -> BTreeSet<String> {
    let is_named = |line: &&str| line.split(['{', ' ']).next() == Some(&format!("vault_{name}"));
    // Vault keeps the series from before it knew its cluster's name.
    text.lines()
        .filter(is_named)
        .filter(|line| !line.contains(r#"cluster="""#))
        .map(String::from)
        .collect()
}

/// The type, suffixes and label names of each series.
fn shapes(text: &str) -> BTreeMap<&str, BTreeSet<&str>> {
    let (mut shapes, mut family) = (BTreeMap::<_, BTreeSet<_>>::new(), "");
    let label = Regex::new(r"\w+=").unwrap();
    for line in text.lines() {
        if let Some((name, kind)) = line.strip_prefix("# TYPE ").and_then(|it| it.split_once(' ')) {
            assert!(shapes.insert(name, [kind].into()).is_none(), "{name} is declared twice");
            family = name;
        } else if let Some((rest, shape)) = line.strip_prefix(family).zip(shapes.get_mut(family)) {
            shape.extend(rest.split(['{', ' ']).next());
            shape.extend(label.find_iter(rest).map(|found| found.as_str()));
        }
    }
    shapes
}

/// The manual's table must cover the missing series, and have no pattern that covers none.
fn check_manual(mut missing: BTreeSet<&str>) -> anyhow::Result<Vec<String>> {
    let (manual, mut faults) =
        (std::fs::read_to_string(repository("docs/vault/metrics.md"))?, Vec::new());
    let (exported, rest) = manual.split_once("## Not exported").unwrap_or_default();
    let is_promised =
        |name: &str| exported.contains(&format!("`{}`", name.trim_start_matches("vault_")));
    // Vault counts its own scans and rollbacks as requests to mounts.
    missing.retain(|name| {
        !["vault_route_list_", "vault_route_rollback_"].iter().any(|it| name.starts_with(it))
    });
    let cells = rest.lines().filter_map(|row| row.split('|').nth(1));
    for pattern in cells.flat_map(|cell| cell.split('`').skip(1).step_by(2)) {
        let covers =
            |name: &&str| name.starts_with(pattern.trim_end_matches('*')) && !is_promised(name);
        if missing.extract_if(.., covers).count() == 0 {
            faults.push(format!("no series like {pattern} is missing"));
        }
    }
    faults.extend(
        missing.iter().map(|name| format!("{name} is missing, and the manual does not say so")),
    );
    Ok(faults)
}
