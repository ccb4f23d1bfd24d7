//! The search for leaked values in secrets that the leak never read.

use super::leaks::report;
use super::*;

/// A token that has read `secret/db`.
fn leak(bench: &Bench) -> String {
    put(bench, "db", json!({"port": "5432", "password": "hunter2"}));
    let leaked = token(bench);
    bench.get_as(&leaked, "secret/data/db").unwrap();
    leaked
}

#[test]
fn a_value_is_found_wherever_it_can_be_read_or_restored() {
    let bench = bench();
    bench.write("sys/config/trash", &json!({"retention": "24h"})).unwrap();
    let (leaked, copy) = (leak(&bench), json!({"pw": "hunter2"}));
    bench.write("sys/namespaces/team", &json!({})).unwrap();
    for mount in ["sys/mounts/gone", "team/sys/mounts/kv"] {
        bench.write(mount, &json!({"type": "kv"})).unwrap();
    }
    for path in ["kv/plain", "kv/trashed", "gone/x", "team/kv/x"] {
        bench.write(path, &copy).unwrap();
    }
    for name in ["deleted", "dir/trashed", "replaced", "destroyed"] {
        put(&bench, name, copy.clone());
    }
    put(&bench, "replaced", json!({"pw": "another"}));
    put(&bench, "url", json!({"url": "postgres://app:hunter2@db/shop"}));
    put(&bench, "unrelated", json!({"port": "5432"}));
    bench.write("secret/destroy/destroyed", &json!({"versions": [1]})).unwrap();
    for path in
        ["kv/trashed", "sys/mounts/gone", "secret/data/deleted", "secret/metadata/dir/trashed"]
    {
        bench.delete(path).unwrap();
    }
    let report = report(&bench, json!({"token": leaked}));
    assert_eq!(
        rows(&report["secrets"], "path status read_as"),
        [
            "gone/x deleted secret/db",
            "kv/plain unchanged secret/db",
            "kv/trashed deleted secret/db",
            "secret/db unchanged ",
            "secret/deleted deleted secret/db",
            "secret/dir/trashed deleted secret/db",
            "secret/replaced changed secret/db",
            "secret/url partly_changed secret/db",
            "team/kv/x unchanged secret/db",
        ]
    );
    assert_eq!(report["complete"], true);
}

#[test]
fn the_search_continues_after_a_page_of_names() {
    let bench = bench();
    let leaked = leak(&bench);
    for index in 0..1002 {
        bench.write(&format!("kv/{}/{index}", index % 3), &json!({"pw": "hunter2"})).unwrap();
    }
    let report = report(&bench, json!({"token": leaked, "limit": 2000}));
    assert_eq!(rows(&report["secrets"], "path").len(), 1003);
}

#[test]
fn a_report_does_not_confirm_a_guess_about_a_secret_that_its_caller_cannot_read() {
    let bench = bench();
    let leaked = leak(&bench);
    bench.write_policy("hide", r#"path "secret/data/hidden" { capabilities = ["deny"] }"#);
    let caller = bench.create_token(&json!({"policies": ["all", "hide"]}));
    for password in ["a wrong guess", "hunter2"] {
        put(&bench, "hidden", json!({"password": password}));
        let response = bench.post_as(&caller, REPORT, &json!({"token": leaked})).unwrap();
        let report: Value = serde_json::from_slice(&response.data.unwrap()).unwrap();
        assert_eq!(rows(&report["secrets"], "path"), ["secret/db"]);
        assert_eq!(rows(&report["unknown"], "reason"), ["secrets_skipped"]);
    }
}
