//! The hygiene report and its metrics.

use std::sync::Arc;

use conclave_core::HygieneGauges;
use conclave_core::testing::{Bench, assert_invalid};
use conclave_kernel::testing::finish;
use metrics_exporter_prometheus::PrometheusBuilder;
use serde_json::json;

use super::{bench, column, review, role, rule};

const DAY_S: u64 = 24 * 60 * 60;

fn findings(bench: &Bench, kind: &str) -> Vec<String> {
    let report = review(bench, "hygiene", &json!({"kinds": kind, "unused_for": "7d"}));
    column(&report["findings"], "name").into_iter().map(String::from).collect()
}

#[test]
fn secrets_and_roles_are_unused_until_the_history_records_a_use() {
    let bench = bench();
    let response = bench.post("sys/access/hygiene", &json!({})).unwrap();
    assert!(response.warnings[0].contains("history is off"));
    assert!(findings(&bench, "unread_secret").is_empty());

    bench.core.history().start();
    bench
        .write("sys/mounts/old", &json!({"type": "kv", "options": {"list_filter": "true"}}))
        .unwrap();
    for path in ["old/a/b", "secret/data/deleted", "auth/token/roles/ci"] {
        bench.write(path, &json!({"data": {}})).unwrap();
    }
    bench.delete("secret/data/deleted").unwrap();
    let password = json!({"password": "secret"});
    bench.write("auth/userpass/users/ada", &password).unwrap();
    let unused = || findings(&bench, "unread_secret,unused_role");
    let all = ["old/a/b", "secret/app", "auth/token/roles/ci", "auth/userpass/users/ada"];
    assert_eq!(unused(), [""; 0], "they are new");
    bench.advance_clock_s(8 * DAY_S);
    bench.write("secret/data/app", &json!({"data": {}})).unwrap();
    assert_eq!(unused(), all);

    bench.read("old/a/b").unwrap();
    bench.read("secret/data/app").unwrap();
    bench.post("auth/userpass/login/Ada", &password).unwrap();
    bench.post("auth/token/create/ci", &json!({"policies": "reader"})).unwrap();
    assert_eq!(unused(), [""; 0]);
    bench.advance_clock_s(8 * DAY_S);
    assert_eq!(unused(), all);
}

#[test]
fn a_secrets_maximum_age_overrides_that_of_its_mount() {
    let bench = bench();
    let options = |max_age| json!({"type": "kv", "options": {"max_age": max_age}});
    assert_invalid(bench.write("sys/mounts/secret/tune", &options("soon")));
    bench.write("sys/mounts/secret/tune", &options("30d")).unwrap();
    for (name, max_age) in [("exempt", "0"), ("short", "1d"), ("typo", "1 day")] {
        bench.write(&format!("secret/data/{name}"), &json!({"data": {}})).unwrap();
        bench
            .write(
                &format!("secret/metadata/{name}"),
                &json!({"custom_metadata": {"max_age": max_age}}),
            )
            .unwrap();
    }
    bench.advance_clock_s(2 * DAY_S);
    assert_eq!(findings(&bench, "old_secret"), ["secret/short", "secret/typo"]);
    bench.advance_clock_s(30 * DAY_S);
    bench.write("secret/data/short", &json!({"data": {}})).unwrap();
    bench.write("secret/metadata/app", &json!({"max_versions": 3})).unwrap();
    assert_eq!(findings(&bench, "old_secret"), ["secret/app", "secret/typo"]);
}

#[test]
fn a_version_1_secret_has_an_age_beyond_the_historys_retention() {
    let bench = bench();
    let mount = json!({"type": "kv", "options": {"max_age": "200d"}});
    // Below this level, only the history has the times.
    bench.set_feature_level(5);
    let mounted = bench.post("sys/mounts/old", &mount).unwrap();
    let write = |path| bench.write(path, &json!({"a": bench.commits()})).unwrap();
    let warnings = || {
        bench.post("sys/access/hygiene", &json!({"kinds": "old_secret"})).unwrap().warnings.concat()
    };
    let old_after = |days: u64| {
        for wait_s in [0, days * DAY_S] {
            findings(&bench, "old_secret");
            bench.wait_ms(wait_s * 1000);
            finish(bench.core.history().maintain(&["local".to_owned()])).unwrap();
        }
        findings(&bench, "old_secret")
    };
    write("old/before");
    assert!(warnings().contains("needs the access history"));
    bench.core.history().start();
    assert!(warnings().contains("unknown age"));
    write("old/rotated");
    assert_eq!(old_after(100), [""; 0]);
    write("old/rotated");
    assert_eq!(old_after(150), ["old/before"]);
    bench.write("sys/mounts/old/tune", &json!({"options": {"version": "2"}})).unwrap();
    bench.maintain(3);
    bench.write("old/metadata/rotated", &json!({"max_versions": 3})).unwrap();
    bench.write("old/data/new", &json!({"data": {}})).unwrap();
    assert_eq!(old_after(40), ["old/before"]);
    assert_eq!(old_after(20), ["old/before", "old/rotated"]);
    assert_eq!(warnings() + mounted.warnings.concat().as_str(), "");
}

#[test]
fn a_value_keeps_its_age_when_it_is_written_again() {
    for (version, path) in [("1", "kv/db"), ("2", "kv/data/db")] {
        let bench = bench();
        let options = json!({"version": version, "max_age": "30d", "max_age_ignore": "Team"});
        let mounted = bench.post("sys/mounts/kv", &json!({"type": "kv", "options": options}));
        assert_eq!(mounted.unwrap().warnings, [""; 0]);
        let is_old = |mut data: serde_json::Value| {
            (data["username"], data["team"]) = (json!("app"), json!("shop"));
            bench.write(path, &json!({"data": data})).unwrap();
            findings(&bench, "old_secret") == ["kv/db"]
        };
        assert!(!is_old(json!({"password": 1234})));
        bench.advance_clock_s(31 * DAY_S);
        // More writes than a secret has versions.
        for extra in 0..12 {
            assert!(is_old(json!({"password": 1234, "extra": extra})));
        }
        assert!(is_old(json!({"db": {"pin": "1234\n"}})));
        assert!(!is_old(json!({"password": "new"})));
    }
}

#[test]
fn a_value_from_before_the_maximum_age_was_set_is_not_renewed_by_a_write() {
    let bench = bench();
    bench.write("sys/mounts/old", &json!({"type": "kv"})).unwrap();
    for (mount, path) in [("old", "old/app"), ("secret", "secret/data/app")] {
        let write = || bench.write(path, &json!({"data": {"password": "same"}})).unwrap();
        write();
        bench.advance_clock_s(2 * DAY_S);
        let options = json!({"options": {"max_age": "1d"}});
        bench.write(&format!("sys/mounts/{mount}/tune"), &options).unwrap();
        write();
        assert!(findings(&bench, "old_secret").contains(&format!("{mount}/app")));
    }
}

#[test]
fn an_expired_issuer_is_a_finding() {
    let bench = Bench::new().with_engine(Arc::new(conclave_pki::engine()));
    bench.write("sys/mounts/pki", &json!({"type": "pki"})).unwrap();
    let root = json!({"common_name": "Root", "key_type": "ec", "ttl": "1h"});
    bench.write("pki/root/generate/internal", &root).unwrap();
    bench.wait_ms(DAY_S * 1000);
    let report = review(&bench, "hygiene", &json!({"kinds": "expiring_certificate"}));
    assert_eq!(column(&report["findings"], "detail"), ["CA Root has expired"]);
    assert_eq!(bench.read("pki/certs/expiring").unwrap()["certificates"], json!([]));
}

#[test]
fn a_policy_is_unused_when_nothing_has_it() {
    let bench = bench();
    for name in ["entity", "group", "role", "token"] {
        bench.write_policy(name, &rule("a", "read"));
    }
    bench.create("identity/entity", &json!({"policies": "Entity"}));
    bench.create("identity/group", &json!({"policies": "group"}));
    role(&bench, "web", "role");
    bench.create_token(&json!({"policies": "token", "ttl": "1h"}));
    assert_eq!(findings(&bench, "unused_policy"), ["reader"]);
    bench.advance_clock_s(DAY_S);
    assert_eq!(findings(&bench, "unused_policy"), ["reader", "token"]);
}

#[test]
fn a_report_covers_its_namespace_and_the_metrics_cover_all() {
    let bench = bench();
    bench.write("sys/namespaces/team", &json!({})).unwrap();
    bench.write("team/sys/policies/acl/reader", &json!({"policy": rule("a", "read")})).unwrap();
    bench.post("team/auth/token/create", &json!({"policies": "default", "period": "1h"})).unwrap();
    bench.create_token(&json!({"policies": "reader", "period": "1h", "explicit_max_ttl": "2h"}));
    assert_eq!(
        column(&review(&bench, "hygiene", &json!({}))["findings"], "kind"),
        ["no_backup", "root_token"]
    );
    let team = bench.write("team/sys/access/hygiene", &json!({})).unwrap();
    assert_eq!(column(&team["findings"], "kind"), ["non_expiring_token", "unused_policy"]);

    let (recorder, mut gauges) =
        (PrometheusBuilder::new().build_recorder(), HygieneGauges::default());
    metrics::with_local_recorder(&recorder, || finish(bench.core.refresh_hygiene(&mut gauges)))
        .unwrap();
    let has = |kind: &str, count: u32| {
        recorder
            .handle()
            .render()
            .contains(&format!("conclave_hygiene_findings{{kind=\"{kind}\"}} {count}\n"))
    };
    assert!(has("root_token", 1) && has("non_expiring_token", 1) && has("unused_policy", 1));
    drop(gauges);
    assert!(has("root_token", 0));
}

#[test]
fn the_metrics_need_no_round_trip_per_namespace() {
    let bench = bench();
    bench.core.history().start();
    for number in 0..20 {
        bench.write(&format!("sys/namespaces/team-{number}"), &json!({})).unwrap();
    }
    let (barriers, commits) = (bench.read_barriers(), bench.commits());
    finish(bench.core.refresh_hygiene(&mut HygieneGauges::default())).unwrap();
    assert!(bench.read_barriers() <= barriers + 1);
    assert_eq!(bench.commits(), commits);
}

#[test]
fn usage_gauges_keep_their_totals_beyond_the_cardinality_limit() {
    let bench = conclave_core::testing::Bench::new();
    bench.node.emulate_vault.store(true, std::sync::atomic::Ordering::Relaxed);
    for number in 0..10 {
        bench.write(&format!("sys/namespaces/n{number}"), &json!({})).unwrap();
        for (path, body) in [
            ("sys/mounts/kv", json!({"type": "kv"})),
            ("kv/a/b", json!({"a": "b"})),
            ("identity/entity", json!({})),
            ("auth/token/create", json!({"policies": "a", "ttl": "1h"})),
            ("auth/token/create", json!({"policies": "a", "ttl": "1s"})),
        ] {
            bench.post(&format!("n{number}/{path}"), &body).unwrap();
        }
    }
    bench.wait_ms(2000);
    let series = Vec::from_iter(finish(bench.core.count_usage(3)).unwrap().into_series());
    for (name, total) in
        [("conclave_tokens", 11), ("conclave_entities", 10), ("conclave_kv_secrets", 10)]
    {
        let values = Vec::from_iter(series.iter().filter(|it| it.0 == name).map(|it| it.2));
        assert_eq!((values.len(), values.iter().sum::<u64>()), (4, total), "{name}");
    }
}
