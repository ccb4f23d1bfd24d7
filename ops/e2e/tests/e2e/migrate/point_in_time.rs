//! `kv get -at`, `kv diff` and `kv restore`.

use conclave_e2e::{Api, Cluster, run};
use conclave_testkit::wait_for;
use serde_json::{Value, json};

use crate::migrate::{get, output, put, report, text};

#[test]
fn a_prefix_is_restored_and_losses_are_named() {
    let cluster = Cluster::start(1);
    let (api, old, new) = (cluster.api(), json!({"k": "canary-old"}), json!({"k": "canary-new"}));
    let changed = ["app", "app/a/buried", "app/destroyed", "app/pruned", "apple"];
    api.post("secret/metadata/app/pruned", json!({"max_versions": 1}));
    for name in changed.into_iter().chain(["app/deleted", "app/same", "app/gone"]) {
        put(&api, name, old.clone());
    }
    api.post("secret/delete/app/gone", json!({"versions": [1]}));
    let at = format!("-at={}", mark_time(&api));
    for name in changed.into_iter().chain(["app/new"]) {
        put(&api, name, new.clone());
    }
    for path in ["delete/app/deleted", "delete/app/a/buried", "destroy/app/destroyed"] {
        api.post(&format!("secret/{path}"), json!({"versions": [1]}));
    }

    assert_eq!(run(&mut cluster.cli(&["kv", "get", &at, "-field=k", "secret/app"])), "canary-old");
    for (name, cause) in
        [("new", "did not exist"), ("pruned", "no longer retained"), ("destroyed", "was destroyed")]
    {
        let [_, error] = output(cluster.cli(&["kv", "get", &at, &format!("secret/app/{name}")]), 2);
        assert!(error.contains(cause), "{error}");
    }

    let future = cluster.cli(&["kv", "restore", "-at=2999-01-01T00:00:00Z", "secret/app"]);
    assert!(output(future, 1)[1].contains("in the future"));

    let restore = |flags: &[&str]| {
        let report =
            report(cluster.cli(&[&["kv", "restore", &at, "secret/app"][..], flags].concat()), 2);
        let secrets = report["secrets"].as_array().unwrap().iter();
        secrets.map(|it| (text(&it["path"]), text(&it["action"]))).collect::<Value>()
    };
    let expected = json!({
        "secret/app": "restore", "secret/app/a/buried": "restore", "secret/app/deleted": "restore",
        "secret/app/destroyed": "lost", "secret/app/pruned": "lost", "secret/app/new": "keep",
    });
    assert_eq!(restore(&[]), expected);
    assert_eq!(restore(&["-apply"]), expected, "the preview changed nothing");
    for name in ["app", "app/a/buried", "app/deleted"] {
        assert_eq!(get(&api, name), old, "{name}");
    }
    for name in ["app?version=2", "app/new", "apple"] {
        assert_eq!(get(&api, name), new, "{name}");
    }
    assert_eq!(restore(&["-apply", "-prune"])["secret/app/new"], "delete");
    assert_eq!(restore(&[]), json!({"secret/app/destroyed": "lost", "secret/app/pruned": "lost"}));
    assert!(output(cluster.cli(&["kv", "restore", &at, "secret/"]), 2)[0].contains("secret/apple"));
}

#[test]
fn a_diff_shows_values_only_on_request() {
    let cluster = Cluster::shared();
    put(&cluster.api(), "app", json!({"a": "canary-1", "b": 1, "same": 1}));
    let from = format!("-from={}", mark_time(&cluster.api()));
    put(&cluster.api(), "app", json!({"a": "canary-2", "c": 1, "same": 1}));
    let diff = |flag: &str| cluster.cli(&["kv", "diff", flag, "secret/app"]);
    let changes = [("a", "changed"), ("b", "removed"), ("c", "added")]
        .map(|(field, change)| json!({"field": field, "change": change}));
    for flag in [from.as_str(), "-from=1", "-to=2"] {
        assert_eq!(report(diff(flag), 0), json!({"from": 1, "to": 2, "changes": changes}));
    }
    assert!(output(diff("-from=24h"), 0)[0].starts_with("Changes from no secret to version 2"));
    assert!(run(&mut diff("-show-values")).contains(r#""canary-1"    "canary-2""#));
    assert!(output(diff("-from=9"), 2)[1].contains("version 9"));
    for time in ["-at=yesterday", "-at=1700000000", "-at=2026-03-01T14:30:00"] {
        assert!(output(cluster.cli(&["kv", "get", time, "secret/app"]), 1)[1].contains("offset"));
    }
}

/// Returns a time of the cluster's clock that separates earlier writes from later ones.
fn mark_time(api: &Api) -> String {
    let now = || text(&put(api, "clock", json!({"k": 1}))["created_time"]).to_owned();
    let time = now();
    wait_for("the clock to advance", || (now() != time).then_some(()));
    time
}
