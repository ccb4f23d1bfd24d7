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

#[test]
fn a_value_that_the_caller_cannot_read_is_not_compared_with_guesses() {
    let bench = bench();
    let leaked = leak(&bench);
    bench.get_as(&leaked, "secret/data/a").unwrap();
    links::share(&bench, &leaked, &json!({"password": "hunter2"}));
    bench.write_policy("hide", r#"path "secret/data/db" { capabilities = ["deny"] }"#);
    let caller = bench.create_token(&json!({"policies": ["all", "hide"]}));
    let [wrong, right] = ["a wrong guess", "hunter2"].map(|guess| {
        put(&bench, "a", json!({"guess": guess}));
        put(&bench, "mine", json!({"guess": guess}));
        let report =
            parsed(bench.post_as(&caller, REPORT, &json!({"token": leaked})).unwrap().data);
        assert_eq!(rows(&report["unknown"], "reason"), ["secrets_skipped"]);
        rows(&report["secrets"], "path status keys")
    });
    assert_eq!(wrong, right);
}

const VALUE: &str = "Sup3rSecretValue9";

#[test]
fn a_value_is_found_within_other_text() {
    let forms =
        ["V", "Bearer V", "A=1 X=V", "https://h/?k=V&a", "a,V", "it is V.", "mysql -pV", "aVb"];
    for pair in forms.windows(2) {
        let (bench, [read, pasted]) = (bench(), [0, 1].map(|at| pair[at].replace('V', VALUE)));
        put(&bench, "db", json!({"x": read, "user": "postgres"}));
        let leaked = token(&bench);
        bench.get_as(&leaked, "secret/data/db").unwrap();
        put(&bench, "old", json!({"x": "first"}));
        for name in ["db", "copy", "old"] {
            put(&bench, name, json!({"x": pasted}));
        }
        put(&bench, "old", json!({"x": "postgres://host"}));
        bench.write("secret/metadata/a", &json!({"custom_metadata": {"x": pasted}})).unwrap();
        let report = report(&bench, json!({"token": leaked}));
        let expected = [
            "secret/a 0 partly_changed [custom_metadata.x]",
            "secret/copy 0 partly_changed [x]",
            "secret/db 1 partly_changed [x]",
            "secret/old 2 changed []",
        ];
        assert_eq!(rows(&report["secrets"], "path version status keys"), expected, "{pair:?}");
        assert_eq!(rows(&report["manual"], "path").len(), 4);
        assert_eq!(report["secrets_changed"], 0);
    }
}

#[test]
fn a_value_is_found_as_a_word_after_its_source_is_gone() {
    let bench = bench();
    let leaked = token(&bench);
    bench.write("kv/db", &json!({"x": VALUE})).unwrap();
    bench.get_as(&leaked, "kv/db").unwrap();
    bench.write("kv/db", &json!({"x": format!("Bearer {VALUE}")})).unwrap();
    let secrets = || rows(&report(&bench, json!({"token": leaked}))["secrets"], "path status");
    assert_eq!(secrets(), ["kv/db partly_changed"]);
    bench.write("kv/db", &json!({"x": "rotated"})).unwrap();
    bench.write("kv/job", &json!({"x": format!("mysql -p{VALUE} shop")})).unwrap();
    assert_eq!(secrets(), ["kv/db changed", "kv/job partly_changed"]);
}
