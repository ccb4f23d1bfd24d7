//! What collectors, probes and log parsers for Vault rely on, and get with `emulate_vault`.

use std::collections::BTreeMap;
use std::path::Path;

use conclave_testkit::{Api, Node, built, start_raft_vault, wait_for, wait_until};
use regex::Regex;
use serde_json::{Value, json};

#[test]
#[ignore = "needs vault"]
fn vault_meets_the_expectations_of_monitoring() -> anyhow::Result<()> {
    let directory = tempfile::tempdir()?;
    check_expectations(&start_raft_vault(&directory.path().join("vault"), &config(true)).0)
}

#[test]
fn a_node_that_emulates_vault_meets_the_expectations_of_monitoring() -> anyhow::Result<()> {
    let directory = tempfile::tempdir()?;
    let mut config = config(true);
    config["audit_api_directory"] = json!(directory.path().join("audit"));
    check_expectations(&start(directory.path(), &config)?.0)
}

fn check_expectations(node: &Node) -> anyhow::Result<()> {
    let (api, audit) = (&node.api, node.directory().join("audit"));
    std::fs::create_dir_all(&audit)?;
    api.post("sys/audit/a", json!({"type": "file", "options": {"file_path": audit.join("log")}}));
    check_requests_by_mount(api);
    check_operations(api);
    check_json(api);
    check_mount_tables(api);
    let policies = api.get("sys/policies/acl?list=true")["data"]["keys"].as_array().map(Vec::len);
    // `root` is listed, but not counted.
    let policies = policies.map(|count| count as f64 - 1.0);
    wait_until("the number of policies", || value(api, "policy_configured_count") == policies);

    for path in ["nomount/x", "auth/nomount/x", "sys/nothing"] {
        api.expect(404, "GET", path, Value::Null);
        let log = std::fs::read_to_string(audit.join("log"))?;
        let record: Value = log.lines().rfind(|line| line.contains(path)).unwrap_or("").parse()?;
        assert_eq!(record["error"], "1 error occurred:\n\t* unsupported path\n\n");
    }

    for name in ["core_leadership_setup_failed", "core_leadership_lost", "core_step_down"] {
        assert_eq!(value(api, &format!("{name}_count")), Some(0.0), "{name}");
        assert!(value(api, name).is_some_and(f64::is_nan), "{name} has no quantiles");
    }
    api.post("sys/seal", json!({}));
    let refusal = api.retrying(&[200]).wait_for_status("sys/leader", 503);
    assert_eq!(refusal, json!({"errors": ["Vault is sealed"]}));

    let layout = r"^[-0-9]{10}T[:0-9]{8}\.[0-9]{3}Z (\[(INFO|WARN)\]  |\[ERROR\] )\S";
    let (layout, log) = (Regex::new(layout)?, node.log());
    // The lines without a time are from standard output.
    for line in log.lines().filter(|line| line.starts_with(|it: char| it.is_ascii_digit())) {
        assert!(layout.is_match(line), "{line}");
    }
    assert!(log.contains("Z [INFO]  core: vault is unsealed\n"), "{log}");
    Ok(())
}

fn check_requests_by_mount(api: &Api) {
    api.post("sys/mounts/a-b/c.d", json!({"type": "kv"}));
    for (status, method, operation) in [
        (404, "GET", "read"),
        (204, "POST", "create"),
        (204, "POST", "update"),
        (200, "GET", "read"),
        (204, "DELETE", "delete"),
    ] {
        let name = format!("route_{operation}_a_b_c_d_");
        let body = if method == "POST" { json!({"a": "b"}) } else { Value::Null };
        assert_counted(api, &[&name], || api.expect(status, method, "a-b/c.d/key", body));
        assert!(value(api, &format!("{name}_sum")).is_some_and(|sum| sum > 0.0), "{name}");
    }
    api.with_token("invalid").expect(403, "GET", "a-b/c.d/key", Value::Null);
    assert_eq!(value(api, "route_read_a_b_c_d__count"), Some(2.0));
    assert_eq!(value(api, "route_patch_a_b_c_d__count"), None);
}

fn check_operations(api: &Api) {
    let post =
        |names: &[&str], path: &str, body| assert_counted(api, names, || api.post(path, body));
    let policy = json!({"policy": r#"path "a" { capabilities = ["read"] }"#});
    post(&["policy_set_policy", "route_update_sys_"], "sys/policies/acl/p", policy);
    assert_counted(api, &["policy_list_policies"], || api.get("sys/policies/acl?list=true"));
    let checks =
        ["token_lookup", "core_check_token", "core_fetch_acl_and_token", "policy_get_policy"];
    assert_counted(api, &checks, || api.get("sys/mounts"));
    let delete = || api.ok("DELETE", "sys/policies/acl/p", Value::Null);
    assert_counted(api, &["policy_delete_policy"], delete);

    let create = |ttl: &str| {
        let names = ["token_create", "token_createAccessor", "expire_register_auth"];
        let created = post(&names, "auth/token/create", json!({"policies": ["a"], "ttl": ttl}));
        json!({"token": created["auth"]["client_token"]})
    };
    let token = create("1h");
    post(&["expire_renew_token", "route_update_auth_token_"], "auth/token/renew", token.clone());
    let names = ["token_revoke_tree", "token_store", "expire_revoke", "expire_revoke_by_token"];
    post(&names, "auth/token/revoke", token);
    post(&["token_revoke", "token_store"], "auth/token/revoke-orphan", create("1h"));

    let limited = api.post("auth/token/create", json!({"policies": ["a"], "num_uses": 5}));
    let limited = api.with_token(limited["auth"]["client_token"].as_str().expect("a token"));
    assert_counted(api, &["token_store"], || limited.get("auth/token/lookup-self"));

    api.post("sys/mounts/ssh", json!({"type": "ssh"}));
    api.post("ssh/roles/r", json!({"key_type": "otp", "default_user": "u", "cidr_list": "::/0"}));
    let lease = post(&["expire_register"], "ssh/creds/r", json!({"ip": "::1"}));
    let id = json!({"lease_id": lease["lease_id"]});
    assert_counted(api, &["expire_renew"], || api.expect(400, "POST", "sys/leases/renew", id));
    post(
        &["expire_revoke"],
        "sys/leases/revoke",
        json!({"lease_id": lease["lease_id"], "sync": true}),
    );
    post(&["expire_revoke_prefix"], "sys/leases/revoke-prefix/ssh", json!({"sync": true}));
    post(&["expire_revoke_force"], "sys/leases/revoke-force/ssh", json!({}));

    let before = value(api, "expire_revoke_count");
    api.post("sys/mounts/ssh/tune", json!({"default_lease_ttl": "1s"}));
    api.post("ssh/creds/r", json!({"ip": "::1"}));
    wait_until("the lease's expiry", || value(api, "expire_revoke_count") > before);
}

/// The mount tables have as many entries as the API lists.
fn check_mount_tables(api: &Api) {
    for (kind, path) in [("auth", "sys/auth"), ("logical", "sys/mounts")] {
        let listed = api.get(path)["data"].as_object().map(serde_json::Map::len);
        let series = format!(r#"(?m)^vault_core_mount_table_num_entries.*"{kind}".* ([0-9]+)$"#);
        let series = Regex::new(&series).unwrap();
        wait_until("the size of a mount table", || {
            let metrics = api.metrics();
            let sizes =
                series.captures_iter(&metrics).filter(|it| !it[0].contains(r#"cluster="""#));
            sizes.map(|found| found[1].parse::<usize>().ok()).sum::<Option<usize>>() == listed
        });
    }
}

/// The JSON format has the types that Telegraf decodes it into, and forgets a finished interval.
fn check_json(api: &Api) {
    let fields = [
        ("Gauges", "Value", ""),
        ("Counters", "Count Sum Min Max", "Rate Mean Stddev"),
        ("Samples", "Count", "Rate Sum Min Max Mean Stddev"),
    ];
    let mut counts = BTreeMap::new();
    api.post("sys/mounts/once", json!({"type": "kv"}));
    api.post("once/key", json!({"a": "b"}));
    let time = Regex::new(r"^[-0-9]{10} [:0-9]{7}0 \+0000 UTC$").unwrap();
    api.retrying(&[]).wait_for("sys/metrics", |summary| {
        summary["Samples"].to_string().contains(r#""vault.route.create.once-""#)
    });
    wait_until("an interval without the request", || {
        let summary = api.get("sys/metrics");
        assert!(summary["Timestamp"].as_str().is_some_and(|it| time.is_match(it)), "{summary}");
        counts.clear();
        for (kind, integers, numbers) in fields {
            for series in summary[kind].as_array().expect(kind) {
                assert!(series["Labels"].is_object(), "{series}");
                assert!(integers.split_whitespace().all(|it| series[it].is_i64()), "{series}");
                assert!(numbers.split_whitespace().all(|it| series[it].is_number()), "{series}");
                counts.insert(series["Name"].as_str().expect("a name").to_owned(), series.clone());
            }
        }
        let request = counts.get("vault.route.create.once-");
        assert!(request.is_none_or(|series| series["Count"] == 1), "{request:?}");
        request.is_none() && counts.contains_key("vault.core.unsealed")
    });
    assert_eq!(counts["vault.core.unsealed"]["Value"], 1);
}

#[test]
fn a_node_that_does_not_emulate_vault_keeps_its_own_formats() -> anyhow::Result<()> {
    let directory = tempfile::tempdir()?;
    let mut config = config(false);
    config["audit"] = json!({"file": {"options": {"file_path": "audit.log"}}});
    let (node, _) = start(directory.path(), &config)?;
    let api = &node.api;
    api.expect(404, "GET", "nomount/x", Value::Null);
    let audit = std::fs::read_to_string(directory.path().join("audit.log"))?;
    assert!(audit.contains("no handler for route") && !audit.contains("unsupported path"));
    api.get("sys/mounts");
    assert!(!api.metrics().contains("vault_route_"));
    assert_eq!(value(api, "token_create_count"), Some(0.0));
    assert!(api.get("sys/metrics")["Counters"].to_string().contains("process_cpu_seconds_total"));
    api.post("sys/seal", json!({}));
    api.get("sys/leader");
    assert!(!node.log().contains("[INFO]"));
    Ok(())
}

#[test]
fn failing_audit_devices_do_not_fail_the_health_check_of_a_node_that_emulates_vault()
-> anyhow::Result<()> {
    for (emulates_vault, expected) in [(false, 474), (true, 200)] {
        let directory = tempfile::tempdir()?;
        let (mut node, shares) = start(directory.path(), &config(emulates_vault))?;
        node.kill()?;
        let options = json!({"socket_type": "unix", "address": directory.path().join("absent")});
        node.configure(&json!({"audit": {"socket": {"options": options}}}))?;
        node.start()?;
        node.wait_until_listening();
        node.unseal(&shares);
        let (status, health) = wait_for("a node whose only fault is its audit device", || {
            node.api.request("GET", "sys/mounts", Value::Null);
            let (status, health) =
                node.api.request("GET", "sys/health?standbyok=true", Value::Null);
            let causes = json!(["reads_refused", "writes_refused", "audit_failing"]);
            (health["causes"] == causes).then_some((status, health))
        });
        assert_eq!((status, &health["ready"]), (expected, &json!(false)));
        node.api.get("sys/health?haunhealthycode=200");
    }
    Ok(())
}

#[test]
fn the_series_of_a_mount_end_with_it() -> anyhow::Result<()> {
    let directory = tempfile::tempdir()?;
    let (node, _) = start(directory.path(), &config(true))?;
    let api = &node.api;
    api.post("sys/namespaces/team", json!({}));
    for (namespace, mount) in [("", "deleted"), ("", "moved"), ("", "kept"), ("team", "inner")] {
        let api = api.with_namespace(namespace);
        api.post(&format!("sys/mounts/{mount}"), json!({"type": "kv"}));
        api.post(&format!("{mount}/key"), json!({"a": "b"}));
    }
    let counts = || {
        ["deleted", "moved", "team_inner", "kept"]
            .map(|mount| value(api, &format!("route_create_{mount}__count")))
    };
    assert_eq!(counts(), [Some(1.0); 4]);
    api.ok("DELETE", "sys/mounts/deleted", Value::Null);
    api.post("sys/remount", json!({"from": "moved", "to": "elsewhere"}));
    api.ok("DELETE", "sys/namespaces/team", Value::Null);
    wait_until("the end of three series", || counts() == [None, None, None, Some(1.0)]);

    api.post("sys/seal", json!({}));
    assert!(!api.metrics().contains("vault_route_"));
    // Conclave's clients read the last known members from a sealed node.
    api.with_header("x-conclave-client", "test").get("sys/leader");
    Ok(())
}

#[test]
fn a_follower_exports_only_what_it_has_observed() -> anyhow::Result<()> {
    let directory = tempfile::tempdir()?;
    let (leader, shares) = start(&directory.path().join("one"), &config(true))?;
    let mut follower = Node::new(&built("conclaved"), &directory.path().join("two"), "two")?;
    follower.join(&[&leader])?;
    follower.configure(&config(true))?;
    follower.start()?;
    follower.api = follower.api.with_token(leader.api.token());
    follower.api.retrying(&[]).wait_for("sys/seal-status", |status| status["initialized"] == true);
    follower.unseal(&shares);
    Node::wait_for_voters(&[&leader, &follower]);

    follower.api.retrying(&[503]).post("auth/token/create", json!({}));
    let has_led = value(&follower.api, "raft_state_leader") != Some(0.0);
    for name in ["token_create", "route_update_auth_token_", "raft_commitTime"] {
        let counts = [&leader, &follower].map(|node| value(&node.api, &format!("{name}_count")));
        assert!(has_led || matches!(counts, [Some(1.0..), None]), "{name}: {counts:?}");
    }
    assert_eq!(value(&follower.api, "core_handle_login_request"), None);
    assert_eq!(value(&follower.api, "audit_log_request_failure"), Some(0.0));

    for _ in 0..3 {
        leader.api.retrying(&[503]).post("sys/step-down", json!({}));
    }
    let counts = [&leader, &follower].map(|node| value(&node.api, "core_step_down_count"));
    assert_eq!(counts.into_iter().sum::<Option<f64>>(), Some(3.0));
    Ok(())
}

/// Vault ignores `emulate_vault`.
fn config(emulates_vault: bool) -> Value {
    json!({
        "emulate_vault": emulates_vault,
        "telemetry": {"disable_hostname": true, "usage_gauge_period": "1s"},
        "listener": {"tcp": {"telemetry": {"unauthenticated_metrics_access": true}}},
    })
}

/// Starts the first node of a cluster. Returns it and its unseal shares.
fn start(directory: &Path, config: &Value) -> anyhow::Result<(Node, Vec<String>)> {
    let mut node = Node::new(&built("conclaved"), directory, "one")?;
    std::fs::create_dir_all(directory.join("audit"))?;
    node.configure(config)?;
    node.start()?;
    let shares = node.init(json!({"secret_shares": 1, "secret_threshold": 1}));
    node.unseal(&shares);
    node.wait_until_active();
    Ok((node, shares))
}

/// Checks that `request` adds 1 to the count of each of these summaries, and returns its response.
#[track_caller]
fn assert_counted(api: &Api, names: &[&str], request: impl FnOnce() -> Value) -> Value {
    let count = |name: &&str| value(api, &format!("{name}_count")).unwrap_or(0.0);
    let expected = Vec::from_iter(names.iter().map(|name| count(name) + 1.0));
    let response = request();
    assert_eq!(Vec::from_iter(names.iter().map(count)), expected, "{names:?}");
    response
}

/// The first sample of one of Vault's series.
fn value(api: &Api, name: &str) -> Option<f64> {
    let (metrics, name) = (api.metrics(), format!("vault_{name}"));
    let line = metrics.lines().find(|line| line.split(['{', ' ']).next() == Some(name.as_str()))?;
    line.rsplit(' ').next()?.parse().ok()
}
