//! A shorter retention: its count, its warning and its delay.

use super::*;

const CONFIG: &str = "sys/config/trash";
const DAY_S: u64 = 24 * 3600;

/// Has three entries of two days in two namespaces, and a new one.
fn with_entries() -> Bench {
    let bench = bench();
    post(&bench, "sys/namespaces/team", json!({}));
    post(&bench, "sys/namespaces/empty", json!({}));
    post(&bench, "team/sys/mounts/kv", json!({"type": "kv"}));
    post(&bench, "secret/data/a", json!({"data": {"a": 1}}));
    for path in ["team/sys/mounts/kv", "sys/mounts/secret", "sys/mounts/transit"] {
        bench.delete(path).unwrap();
    }
    bench.advance_clock_s(2 * DAY_S);
    bench.delete("sys/mounts/old").unwrap();
    bench
}

/// Changes the settings, and returns the warnings.
#[expect(clippy::needless_pass_by_value, reason = "bodies are literals")]
fn set(bench: &Bench, body: Value) -> String {
    bench.post(CONFIG, &body).unwrap().warnings.join("; ")
}

fn listed(bench: &Bench) -> usize {
    bench.maintain(4);
    paths(&bench.read("sys/trash").unwrap()).len()
}

#[test]
fn a_dry_run_and_the_warning_count_the_entries_of_all_namespaces() {
    let bench = with_entries();
    for (retention, entries, namespaces) in [("30d", 0, 0), ("3d", 0, 0), ("1d", 3, 2), ("0", 4, 2)]
    {
        let shown = post(&bench, CONFIG, json!({"retention": retention, "dry_run": true}));
        let expected = json!({
            "delayed_until": null, "entries": entries, "more": false, "namespaces": namespaces,
            "sealed_namespaces": 0,
        });
        assert_eq!(shown, json!({"retention": WEEK_S, "erasure": expected}));
    }
    assert_eq!((listed(&bench), set(&bench, json!({"retention": "3d"}))), (3, String::new()));
    let warning = set(&bench, json!({"retention": "1d"}));
    assert_eq!(warning, "this retention erases 3 entries in 2 namespaces at once");
    set(&bench, json!({"retention": "7d"}));
    assert_eq!(listed(&bench), 1);
}

#[test]
fn during_a_delay_a_longer_retention_brings_the_entries_back() {
    for (retention, left) in [("1h", 1), ("0", 0)] {
        let bench = with_entries();
        assert!(set(&bench, json!({"retention": retention, "delay": true})).contains("unless you"));
        assert_eq!(listed(&bench), left);
        bench.advance_clock_s(DAY_S - 1);
        // Raising it only part of the way keeps the delay.
        set(&bench, json!({"retention": "2h"}));
        assert_eq!(listed(&bench), 0);
        assert_eq!(bench.read(CONFIG).unwrap()["delay"]["previous_retention"], WEEK_S);
        set(&bench, json!({"retention": "7d"}));
        assert_eq!(bench.read(CONFIG).unwrap(), json!({"retention": WEEK_S}));
        bench.advance_clock_s(2);
        assert_eq!(listed(&bench), 3);
        restore(&bench, "secret").unwrap();
        assert_eq!(bench.read("secret/data/a").unwrap()["data"]["a"], 1);
    }
}

#[test]
fn a_delay_ends_after_a_day_even_if_the_request_is_repeated() {
    let bench = with_entries();
    for _ in 0..2 {
        set(&bench, json!({"retention": "36h", "delay": true}));
        bench.advance_clock_s(DAY_S / 2);
    }
    set(&bench, json!({"retention": "7d"}));
    assert_eq!(listed(&bench), 1);
    assert_eq!(bench.read("sys/trash/usage").unwrap()["namespaces"][0]["entries"], 1);
}

#[test]
fn safeguards_make_the_delay_the_default() {
    let bench = with_entries();
    post(&bench, "sys/config/safeguards", json!({"enabled": true}));
    for (delay, left) in [(Value::Null, 3), (json!(false), 1)] {
        set(&bench, json!({"retention": "1d"}));
        set(&bench, json!({"retention": "1d", "delay": delay}));
        set(&bench, json!({"retention": "7d"}));
        assert_eq!(listed(&bench), left);
    }
}

#[test]
fn a_delay_needs_members_that_honor_it() {
    let bench = with_entries();
    bench.set_feature_level(6);
    assert_invalid(bench.write(CONFIG, &json!({"retention": 0, "delay": true})));
    assert_eq!(listed(&bench), 3);
}

#[test]
fn an_entry_that_returns_still_misses_the_restrictions_that_were_deleted() {
    let bench = bench();
    post(&bench, "old/a", json!({"a": 1}));
    bench.write_policy("deny", r#"path "old/a" { capabilities = ["deny"] }"#);
    bench.delete("old/a").unwrap();
    bench.delete("sys/policies/acl/deny").unwrap();
    set(&bench, json!({"retention": 0, "delay": true}));
    bench.advance_clock_s(DAY_S / 2);
    assert_eq!(listed(&bench), 0);
    set(&bench, json!({"retention": "7d"}));
    assert!(restore(&bench, "old/a").unwrap_err().message.contains("acl/deny"));
}
