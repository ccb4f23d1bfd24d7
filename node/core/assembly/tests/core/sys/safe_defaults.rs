//! The lifetimes and the retention of versions, with and without `safeguards`.

use std::sync::Arc;

use conclave_core::testing::{Bench, client_token, parsed};
use conclave_kernel::Operation;
use serde_json::{Value, json};

use crate::cheap_hashes;

const DAY_S: u64 = 24 * 3600;

fn start(enabled: bool) -> Bench {
    let bench = Bench::new();
    let userpass = Arc::new(cheap_hashes::userpass(bench.workers.clone()));
    let bench = bench.with_engine(Arc::new(conclave_auth::AppRole::new())).with_engine(userpass);
    bench.write("sys/config/trash", &json!({"retention": "7d"})).unwrap();
    bench.write("sys/config/safeguards", &json!({"enabled": enabled})).unwrap();
    bench
}

fn findings(bench: &Bench, kind: &str) -> Vec<String> {
    let report = bench.write("sys/access/hygiene", &json!({"kinds": kind})).unwrap();
    let rows = report["findings"].as_array().unwrap().iter();
    rows.map(|row| row["name"].as_str().unwrap().to_owned()).collect()
}

/// Asks for 32 days, and returns the hours that the token gets.
fn renewed_hours(bench: &Bench, auth: &Value) -> u64 {
    let body = json!({"increment": "768h"});
    let renewed = bench.post_as(&client_token(auth), "auth/token/renew-self", &body).unwrap();
    parsed(renewed.auth)["lease_duration"].as_u64().unwrap().div_ceil(3600)
}

/// Writes `times` versions of `secret/app`, and returns the warnings.
fn put(bench: &Bench, times: usize, value: &str) -> String {
    let write = |_| bench.post("secret/data/app", &json!({"data": {"KEY": value}})).unwrap();
    Vec::from_iter((0..times).map(write).flat_map(|response| response.warnings)).join("\n")
}

fn versions(bench: &Bench) -> usize {
    bench.read("secret/metadata/app").unwrap()["versions"].as_object().unwrap().len()
}

#[test]
fn every_caller_learns_the_setting() {
    for enabled in [false, true] {
        let bench = start(enabled);
        bench.write("sys/namespaces/team", &json!({})).unwrap();
        bench.write_policy("nothing", r#"path "*" { capabilities = ["deny"] }"#);
        let denied = bench.create_token(&json!({"policies": "nothing", "num_uses": 1}));
        for token in [None, Some(denied.as_str()), Some(denied.as_str())] {
            for path in ["sys/internal/ui/safeguards", "team/sys/internal/ui/safeguards"] {
                let request = bench.request_as(token, Operation::Read, path, &Value::Null);
                assert_eq!(parsed(bench.send(&request).unwrap().data), json!({"enabled": enabled}));
            }
        }
    }
}

#[test]
fn new_people_and_applications_get_a_maximum_lifetime_or_a_warning_and_a_finding() {
    for (enabled, hours) in [(true, 24), (false, 768)] {
        let bench = start(enabled);
        bench.write("sys/projects/shop", &json!({})).unwrap();
        let invited = bench.post("sys/people/ben/invite", &json!({})).unwrap();
        let grant = json!({"application": "ci", "role": "shop:read"});
        let granted = bench.post("sys/projects/shop/grant", &grant).unwrap();
        for response in [&invited, &granted] {
            assert_eq!(response.warnings.concat().contains("token_max_ttl=24h"), !enabled);
        }
        let password = "correct horse battery";
        let accept = json!({"token": parsed(invited.data)["token"], "password": password});
        bench.write("sys/invitation/accept", &accept).unwrap();
        let granted = parsed(granted.data);
        let credentials = json!({"role_id": granted["role_id"], "secret_id": granted["secret_id"]});
        for (path, body) in [
            ("auth/userpass/login/ben", json!({"password": password})),
            ("auth/approle/login", credentials),
        ] {
            let auth = parsed(bench.post(path, &body).unwrap().auth);
            assert_eq!(renewed_hours(&bench, &auth), hours, "{path}");
        }
        let unlimited = findings(&bench, "no_max_ttl");
        assert_eq!(unlimited.len(), if enabled { 0 } else { 2 }, "{unlimited:?}");
        for path in unlimited {
            bench.write(&path, &json!({"token_max_ttl": "24h"})).unwrap();
        }
        assert_eq!(findings(&bench, "no_max_ttl"), [""; 0]);
    }
}

#[test]
fn an_orphan_lasts_a_day_unless_someone_chooses_its_lifetime() {
    for (enabled, hours) in [(true, 24), (false, 768)] {
        let bench = start(enabled);
        let create = |route: &str, mut body: Value| {
            body["policies"] = json!("default");
            let response = bench.post(&format!("auth/token/{route}"), &body).unwrap();
            (parsed(response.auth), response.warnings.concat().contains("set a 'ttl'"))
        };
        for (route, body) in [("create-orphan", json!({})), ("create", json!({"no_parent": true}))]
        {
            let (auth, warns) = create(route, body);
            assert_eq!((renewed_hours(&bench, &auth), warns), (hours, !enabled));
        }
        let (batch, _) = create("create-orphan", json!({"type": "batch"}));
        assert_eq!(batch["lease_duration"], hours * 3600);
        let is_unchanged =
            |(auth, warns): (Value, bool)| renewed_hours(&bench, &auth) == 768 && !warns;
        assert!(is_unchanged(create("create", json!({}))));
        assert!(is_unchanged(create("create-orphan", json!({"ttl": "1h"}))));
        assert!(is_unchanged(create("create-orphan", json!({"period": "768h"}))));
        bench.write("sys/auth/token/tune", &json!({"default_lease_ttl": "768h"})).unwrap();
        assert!(is_unchanged(create("create-orphan", json!({}))));
    }
}

#[test]
fn an_old_secret_id_is_a_finding_if_it_never_expires() {
    let bench = start(false);
    bench
        .write("sys/auth/approle", &json!({"type": "approle", "config": {"max_lease_ttl": "400d"}}))
        .unwrap();
    bench.write("auth/approle/role/web", &json!({})).unwrap();
    let create = |body| bench.write("auth/approle/role/web/secret-id", &body).unwrap();
    let old = create(json!({}));
    create(json!({"ttl": "365d"}));
    bench.advance_clock_s(89 * DAY_S);
    create(json!({}));
    assert_eq!(findings(&bench, "old_secret_id"), [""; 0]);
    bench.advance_clock_s(2 * DAY_S);
    let accessor = old["secret_id_accessor"].as_str().unwrap();
    let name = format!("auth/approle/role/web/secret-id/{accessor}");
    assert_eq!(findings(&bench, "old_secret_id"), [name]);
}

#[test]
fn a_replaced_version_stays_as_long_as_the_trash_would_keep_it() {
    let bench = start(true);
    put(&bench, 1, "only-copy");
    bench.advance_clock_s(30 * DAY_S);
    assert_eq!(put(&bench, 12, "mistake"), "");
    bench.advance_clock_s(7 * DAY_S - 60);
    assert_eq!(put(&bench, 1, "later"), "");
    let first = bench.query_request(Operation::Read, "secret/data/app", &[("version", "1")]);
    assert_eq!(parsed(bench.send(&first).unwrap().data)["data"]["KEY"], "only-copy");
    assert_eq!(findings(&bench, "short_history"), [""; 0]);

    bench.advance_clock_s(120);
    assert_eq!((put(&bench, 1, "later").as_str(), versions(&bench)), ("", 10));
    assert_eq!(bench.read("secret/metadata/app").unwrap()["oldest_version"], 6);
    assert_eq!(findings(&bench, "short_history"), [""; 0]);
}

#[test]
fn the_kept_versions_follow_a_clock_hold_a_delay_and_the_setting() {
    let bench = start(true);
    let after_a_write = || (put(&bench, 1, "x"), versions(&bench)).1;
    put(&bench, 12, "x");
    bench.step_wall_clock_ms(365 * 86_400_000);
    assert_eq!([after_a_write(), after_a_write()], [13, 14]);
    bench.write("sys/clock/confirm", &json!({})).unwrap();
    assert_eq!(after_a_write(), 10);

    put(&bench, 12, "x");
    let kept = versions(&bench);
    bench.write("sys/config/trash", &json!({"retention": "1h"})).unwrap();
    bench.advance_clock_s(DAY_S / 2);
    assert_eq!([after_a_write(), after_a_write()], [kept + 1, kept + 2]);
    bench.advance_clock_s(DAY_S);
    assert_eq!(after_a_write(), 10);

    put(&bench, 12, "x");
    assert!(versions(&bench) > 10);
    bench.write("sys/config/safeguards", &json!({"enabled": false})).unwrap();
    assert_eq!(after_a_write(), 10);
}

#[test]
fn a_busy_secret_keeps_a_limited_number_and_size_of_versions() {
    for (value, kept) in [("x".to_owned(), 100), ("x".repeat(100 << 10), 15)] {
        let bench = start(true);
        assert_eq!(put(&bench, kept, &value), "");
        assert!(put(&bench, 3, &value).contains("erased version 3, which the trash would"));
        assert_eq!(versions(&bench), kept);
        assert_eq!(findings(&bench, "short_history"), ["secret/app"]);
    }
    // One large write does not displace the small versions.
    let bench = start(true);
    put(&bench, 30, "x");
    assert_eq!((put(&bench, 1, &"x".repeat(900 << 10)).as_str(), versions(&bench)), ("", 31));
}

#[test]
fn without_safeguards_the_eleventh_version_warns_and_is_a_finding() {
    let bench = start(false);
    assert_eq!(put(&bench, 10, "x"), "");
    assert!(put(&bench, 1, "x").contains("erased version 1, which the trash would"));
    assert_eq!(versions(&bench), 10);
    assert_eq!(findings(&bench, "short_history"), ["secret/app"]);
    bench.advance_clock_s(8 * DAY_S);
    assert_eq!((put(&bench, 1, "x").as_str(), findings(&bench, "short_history").len()), ("", 0));
}

#[test]
fn a_chosen_limit_applies_as_does_the_default_without_a_trash() {
    for (path, body, kept) in [
        ("secret/config", json!({"max_versions": 3}), 3),
        ("secret/metadata/app", json!({"max_versions": 10}), 10),
        ("sys/config/trash", json!({"retention": 0, "delay": false}), 10),
    ] {
        let bench = start(true);
        bench.write(path, &body).unwrap();
        assert_eq!((put(&bench, 12, "x").as_str(), versions(&bench)), ("", kept), "{path}");
        assert_eq!(findings(&bench, "short_history"), [""; 0], "{path}");
    }
}
