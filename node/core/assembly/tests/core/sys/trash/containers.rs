//! Mounts and namespaces in the trash.

use conclave_core::testing::{LoginBench, assert_invalid, client_token, code, entity_id, parsed};
use conclave_kernel::{ErrorCode, Operation};
use serde_json::json;

use super::{bench, paths, post, restore, token_with};

#[test]
fn a_mount_returns_with_its_settings_and_quotas_but_without_its_leases() {
    let bench = bench();
    let config = json!({"max_lease_ttl": "2h", "allowed_managed_keys": ["k"]});
    post(&bench, "sys/mounts/db", json!({"type": "leasing", "config": config}));
    post(&bench, "sys/quotas/rate-limit/r", json!({"path": "db/", "rate": 5}));
    post(&bench, "sys/quotas/lease-count/l", json!({"path": "db/", "max_leases": 5}));
    let settings = || {
        ["sys/mounts/db", "sys/quotas/rate-limit/r", "sys/quotas/lease-count/l"]
            .map(|path| bench.read(path).unwrap())
    };
    let (before, lease) = (settings(), bench.issue_lease("db/keys/600"));
    bench.delete("sys/mounts/db").unwrap();
    post(&bench, "sys/mounts/db", json!({"type": "kv"}));
    assert_invalid(restore(&bench, "db"));
    post(&bench, "sys/remount", json!({"from": "db", "to": "new"}));
    restore(&bench, "db").unwrap();
    assert!(!bench.has_lease(&lease));
    assert_eq!(settings(), before);
    let lease = bench.issue_lease("db/keys/600");
    bench.tend();
    assert!(bench.has_lease(&lease));
}

#[test]
fn contents_return_together_even_if_the_first_request_is_interrupted() {
    let mut bench = bench();
    let delete = |token: &str, name: &str, bytes| {
        let path = format!("old/{name}");
        post(&bench, &path, json!({"v": "x".repeat(bytes)}));
        bench.send(&bench.request_as(Some(token), Operation::Delete, &path, &json!({}))).unwrap();
    };
    delete(&bench.root_token, "earlier", 1);
    bench.advance_clock_s(3601);
    delete(&token_with(&bench, &[("old/*", "delete")]), "foreign", 1);
    delete(&bench.root_token, "200", 0);
    for number in 0..300 {
        delete(&bench.root_token, &number.to_string(), if number < 3 { 700_000 } else { 1 });
    }
    bench.delete("sys/mounts/old").unwrap();
    bench.lose_next_reply();
    assert_eq!(code(restore(&bench, "old")), ErrorCode::OutcomeUnknown);
    assert_eq!(code(bench.read("old/299")), ErrorCode::NotFound);
    bench.fail_over();
    let restored = restore(&bench, "old").unwrap();
    assert_eq!([&restored["contents_restored"], &restored["contents_skipped"]], [300, 1]);
    assert_eq!(bench.keys("old").len(), 300);
    assert_eq!(bench.read("old/200").unwrap()["v"], "x");
    assert_eq!(paths(&bench.read("sys/trash").unwrap()), ["old/200", "old/foreign", "old/earlier"]);

    bench.delete("old/0").unwrap();
    bench.delete("sys/mounts/old").unwrap();
    post(&bench, "sys/trash/restore/old", json!({"contents": false}));
    assert_eq!(bench.keys("old").len(), 299);
}

#[test]
fn a_concurrent_purge_wins_over_a_restore() {
    let bench = bench();
    bench.delete("sys/mounts/old").unwrap();
    bench.race(vec![bench.request(Operation::Write, "sys/trash/purge/old", b"{}")]);
    assert_eq!(code(restore(&bench, "old")), ErrorCode::NotFound);
    assert_invalid(bench.read("sys/mounts/old"));
}

#[test]
fn an_auth_mount_keeps_its_aliases_but_no_tokens_or_group_members() {
    let bench = LoginBench::on(bench());
    let group = json!({"type": "external", "policies": [bench.reader_policy("ops", "ops")]});
    let group = bench.create("identity/group", &group);
    let alias = |name: &str, id: &str, mount| json!({"name": name, "canonical_id": id, "mount_accessor": bench.auth_accessor(mount)});
    post(&bench, "identity/group-alias", alias("ops", &group, "gate"));
    let before = bench.log_in("ada", &json!({"groups": "ops"}));
    post(&bench, "identity/entity-alias", alias("ada", &entity_id(&before), "side"));
    let elsewhere = bench.log_in_at("side", "ada", &json!({})).unwrap();
    assert!(bench.can_read(&elsewhere, "ops"));

    bench.delete("sys/auth/gate").unwrap();
    bench.maintain(6);
    assert!(!bench.can_read(&elsewhere, "ops"));
    let without_sudo = token_with(&bench, &[("sys/*", "update")]);
    let refused = bench.post_as(&without_sudo, "sys/trash/restore/auth/gate", &json!({}));
    assert_eq!(code(refused), ErrorCode::PermissionDenied);
    restore(&bench, "auth/gate").unwrap();
    let after = bench.log_in("ada", &json!({"groups": "ops"}));
    assert_eq!(entity_id(&after), entity_id(&before));
    assert!(bench.can_read(&after, "ops") && !bench.is_valid_token(&client_token(&before)));

    bench.delete("sys/auth/gate").unwrap();
    post(&bench, "sys/trash/purge/auth/gate", json!({}));
    bench.maintain(10);
    assert_eq!(bench.keys("identity/entity-alias/id").len(), 1);
}

#[test]
fn a_namespace_returns_without_its_tokens_and_leases() {
    for is_swept in [false, true] {
        let bench = LoginBench::on(bench());
        post(&bench, "sys/namespaces/team", json!({}));
        for (path, kind) in [("mounts/kv", "kv"), ("mounts/db", "leasing"), ("auth/gate", "gate")] {
            post(&bench, &format!("team/sys/{path}"), json!({"type": kind}));
        }
        post(&bench, "team/kv/a", json!({"a": 1}));
        post(
            &bench,
            "team/sys/policies/acl/p",
            json!({"policy": r#"path "kv/*" { capabilities = ["read"] }"#}),
        );
        let tokens = || {
            [("token/create", "service"), ("token/create-orphan", "batch"), ("gate/login/a", "")]
                .map(|(path, kind)| {
                    let body = json!({"policies": ["p"], "type": kind});
                    client_token(&parsed(
                        bench.post(&format!("team/auth/{path}"), &body).unwrap().auth,
                    ))
                })
        };
        let can_read = |token: &String| bench.get_as(token, "team/kv/a").is_ok();
        let (old, lease) =
            (tokens(), json!({"lease_id": bench.get("team/db/keys/600").unwrap().lease_id}));
        assert!(old.iter().all(can_read));
        bench.write("team/sys/leases/lookup", &lease).unwrap();

        for path in ["team/kv/a", "team/sys/mounts/kv", "team/sys/policy/p", "sys/namespaces/team"]
        {
            bench.delete(path).unwrap();
        }
        if is_swept {
            post(&bench, "auth/token/tidy", json!({}));
            bench.tend();
            bench.maintain(6);
        }
        assert_eq!(restore(&bench, "team").unwrap()["contents_restored"], 3);
        bench.advance_clock_ms(1);
        assert!(!old.iter().any(can_read));
        assert!(bench.write("team/sys/leases/lookup", &lease).is_err());
        let new = tokens();
        post(&bench, "auth/token/tidy", json!({}));
        bench.maintain(6);
        assert!(new.iter().all(can_read));
    }
}

#[test]
fn a_sealed_namespace_returns_sealed() {
    let bench = bench();
    let seal = "seal \"shamir\" {\nshares = 1\nthreshold = 1\n}";
    let shares = post(&bench, "sys/namespaces/team", json!({"seal": seal}))["key_shares"].clone();
    post(&bench, "sys/namespaces/team/seal", json!({}));
    bench.delete("sys/namespaces/team/delete-sealed").unwrap();
    bench.maintain(3);
    restore(&bench, "team").unwrap();
    assert_eq!(code(bench.read("team/sys/mounts")), ErrorCode::Sealed);
    post(&bench, "sys/namespaces/team/unseal", json!({"key": shares[0]}));
    bench.read("team/sys/mounts").unwrap();
}

#[test]
fn jobs_wait_in_the_trash_and_resume() {
    for (deleted, restored) in [
        ("team/sys/mounts/t", "team/sys/trash/restore/t"),
        ("sys/namespaces/team", "sys/trash/restore/team"),
    ] {
        let bench = bench();
        post(&bench, "sys/namespaces/team", json!({}));
        post(&bench, "team/sys/mounts/t", json!({"type": "transit"}));
        post(&bench, "team/t/keys/k", json!({"auto_rotate_period": "1h"}));
        bench.delete(deleted).unwrap();
        bench.tend_after(7200);
        post(&bench, restored, json!({}));
        assert_eq!(bench.read("team/t/keys/k").unwrap()["latest_version"], 1);
        bench.tend_after(62);
        assert_eq!(bench.read("team/t/keys/k").unwrap()["latest_version"], 2);
    }
}
