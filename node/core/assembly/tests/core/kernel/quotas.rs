//! Enforcement of rate limit quotas.

use conclave_core::testing::{Bench, client_token, code, parsed};
use conclave_kernel::testing::finish;
use conclave_kernel::{ErrorCode, Operation, Token};
use serde_json::json;

#[test]
fn changes_to_quotas_and_mounts_take_effect_immediately() {
    let bench = Bench::new();
    let client = Some("10.0.0.1".parse().unwrap());
    let charge = |path: &str| bench.core.within_quota(path, client, &|| None, &|| true);
    assert_eq!(charge("secret/data/a"), None);
    let body = json!({"path": "secret/", "rate": 1, "interval": "1m"});
    bench.write("sys/quotas/rate-limit/q", &body).unwrap();
    assert!(charge("secret/data/a").unwrap().allowed);
    let refused = charge("secret/data/b").unwrap();
    assert!(!refused.allowed && !refused.shown);
    assert_eq!(refused.retry_after_s, 60);
    assert_eq!(charge("sys/mounts"), None);
    // An unrelated write does not reset the counter.
    bench.write("secret/data/x", &json!({"data": {}})).unwrap();
    assert!(!charge("secret/data/a").unwrap().allowed);
    bench.write("sys/quotas/config", &json!({"enable_rate_limit_response_headers": true})).unwrap();
    assert!(charge("secret/data/a").unwrap().shown);
    // The quota moves with its mount.
    bench.write("sys/remount", &json!({"from": "secret", "to": "moved"})).unwrap();
    assert_eq!(bench.read("sys/quotas/rate-limit/q").unwrap()["path"], "moved/");
    assert!(charge("moved/data/a").is_some() && charge("secret/data/a").is_none());
    bench.delete("sys/mounts/moved").unwrap();
    assert_eq!(charge("moved/data/a"), None);
}

#[test]
fn an_entity_is_counted_across_addresses_and_tokens() {
    let bench = Bench::new();
    bench.write("secret/data/a", &json!({"data": {}})).unwrap();
    bench.write_policy("reader", r#"path "secret/*" { capabilities = ["read"] }"#);
    bench.write("auth/token/roles/r", &json!({"allowed_entity_aliases": "*"})).unwrap();
    let quota = json!({
        "path": "secret/", "rate": 1, "interval": "1m", "group_by": "entity_then_ip",
    });
    bench.write("sys/quotas/rate-limit/q", &quota).unwrap();
    let token_of = |name: &str| {
        let body = json!({"entity_alias": name, "policies": ["reader"]});
        client_token(&parsed(bench.post("auth/token/create/r", &body).unwrap().auth))
    };
    let charge = |token: &str, address: &str| {
        let token = || Some(Token::new(token.to_owned()));
        bench
            .core
            .within_quota("secret/data/a", address.parse().ok(), &token, &|| true)
            .unwrap()
            .allowed
    };
    let anna = token_of("anna");
    assert!(charge(&anna, "10.0.0.1"));
    assert!(!charge(&anna, "10.0.0.2"));
    assert!(!charge(&token_of("anna"), "10.0.0.3"), "with another token");
    assert!(charge(&token_of("bob"), "10.0.0.1"));
    // The root token and invalid tokens have no entity, so their address is counted.
    assert!(charge(&bench.root_token, "10.0.0.1"));
    assert!(!charge(&bench.root_token, "10.0.0.1") && !charge("hvs.guess", "10.0.0.1"));
    assert!(charge("hvs.guess", "10.0.0.2") && !charge("hvs.other", "10.0.0.2"));
}

#[test]
fn a_block_survives_changes_to_other_quotas() {
    let bench = Bench::new();
    let charge = || bench.core.within_quota("secret/a", None, &|| None, &|| true).unwrap().allowed;
    let own = |rate: u64| json!({"path": "secret/", "rate": rate, "block_interval": "1h"});
    bench.write("sys/quotas/rate-limit/q", &own(1)).unwrap();
    assert!(charge() && !charge());
    bench.write("sys/quotas/rate-limit/a", &json!({"path": "sys/", "rate": 9})).unwrap();
    assert!(!charge());
    bench.write("sys/quotas/rate-limit/q", &own(2)).unwrap();
    assert!(charge(), "changing the quota itself resets it");
}

#[test]
fn an_exempt_path_is_counted_unless_the_gateway_agrees() {
    let bench = Bench::new();
    bench.write("sys/quotas/rate-limit/q", &json!({"rate": 1})).unwrap();
    let path = "sys/generate-root/update";
    let charge = |exempt: bool| bench.core.within_quota(path, None, &|| None, &|| exempt);
    assert!(charge(true).is_none() && charge(false).is_some());
}

#[test]
fn quotas_are_deleted_with_their_namespace() {
    for sealed in [false, true] {
        let bench = Bench::new();
        let seal = r#"seal "shamir" { shares = 3 threshold = 2 }"#;
        bench.write("sys/namespaces/t", &json!({"seal": seal})).unwrap();
        bench.write("sys/namespaces/t2", &json!({})).unwrap();
        let kinds = ["sys/quotas/rate-limit", "sys/quotas/lease-count"];
        for (kind, name) in kinds.into_iter().flat_map(|kind| [(kind, "t"), (kind, "t2")]) {
            let body = json!({"rate": 1, "max_leases": 1, "path": name});
            bench.write(&format!("{kind}/{name}"), &body).unwrap();
        }
        if sealed {
            bench.write("sys/namespaces/t/seal", &json!({})).unwrap();
        }
        let path = if sealed { "sys/namespaces/t/delete-sealed" } else { "sys/namespaces/t" };
        bench.delete(path).unwrap();
        for kind in kinds {
            let left = bench.list(kind).unwrap();
            assert_eq!(left, json!({"keys": ["t2"]}), "{kind}");
        }
    }
}

#[test]
fn a_watch_is_charged_to_the_quota_of_the_namespace_in_its_prefix() {
    let bench = Bench::new();
    for path in ["sys/namespaces/team", "team/sys/namespaces/app", "sys/namespaces/other"] {
        bench.write(path, &json!({})).unwrap();
    }
    let quota = json!({"path": "team/", "rate": 1, "interval": "1h"});
    bench.write("sys/quotas/rate-limit/team", &quota).unwrap();
    // Without a token, a request that passes its quota is denied, and starts no stream.
    let watch = |namespace: &str, prefix: &str| {
        let mut request = bench.request(Operation::Read, "sys/events/subscribe/*", b"");
        (request.namespace, request.token) = (namespace.into(), None);
        request.query.insert("prefix".into(), prefix.into());
        code(finish(bench.core.watch(request)))
    };
    assert_eq!(watch("", "team/secret/"), ErrorCode::PermissionDenied);
    for prefix in ["team/secret/", "/team/", "team/app/secret/"] {
        assert_eq!(watch("", prefix), ErrorCode::Busy, "{prefix}");
    }
    assert!(!bench.core.within_quota("team/x", None, &|| None, &|| true).unwrap().allowed);
    assert_eq!(watch("", "other/secret/"), ErrorCode::PermissionDenied);
    assert_eq!(watch("team", "app/secret/"), ErrorCode::PermissionDenied, "the gateway counted it");
}

#[test]
fn requests_without_an_entity_can_share_a_secondary_rate() {
    let bench = Bench::new();
    let is_allowed = |address: &str| {
        let client = Some(address.parse().unwrap());
        bench.core.within_quota("secret/data/a", client, &|| None, &|| true).unwrap().allowed
    };
    let quota =
        json!({"rate": 9, "interval": "1h", "group_by": "entity_then_none", "secondary_rate": 2});
    bench.write("sys/quotas/rate-limit/q", &quota).unwrap();
    assert_eq!(["10.0.0.1", "10.0.0.2", "10.0.0.3"].map(is_allowed), [true, true, false]);
    let shown = bench.read("sys/quotas/rate-limit/q").unwrap();
    assert_eq!((&shown["group_by"], &shown["secondary_rate"]), (&quota["group_by"], &json!(2.0)));
    bench.write("sys/quotas/rate-limit/q", &json!({"rate": 1, "interval": "1h"})).unwrap();
    assert_eq!(["10.0.0.1", "10.0.0.2", "10.0.0.2"].map(is_allowed), [true, true, false]);
}

#[test]
fn absolute_exempt_paths_are_read_back_and_not_counted() {
    let bench = Bench::new();
    let is_counted = |path| bench.core.within_quota(path, None, &|| None, &|| true).is_some();
    bench.write("sys/quotas/rate-limit/q", &json!({"rate": 1})).unwrap();
    let field = "absolute_rate_limit_exempt_paths";
    bench.write("sys/quotas/config", &json!({field: ["secret/data/free"]})).unwrap();
    assert_eq!(bench.read("sys/quotas/config").unwrap()[field], json!(["secret/data/free"]));
    assert_eq!(["secret/data/free", "secret/data/a"].map(is_counted), [false, true]);
}

#[test]
fn children_of_a_namespace_get_the_nearest_inheritable_quota() {
    let bench = Bench::new();
    for path in ["sys/namespaces/team", "team/sys/namespaces/kid"] {
        bench.write(path, &json!({})).unwrap();
    }
    bench.write("sys/quotas/rate-limit/all", &json!({"rate": 9})).unwrap();
    let limit = |path| bench.core.within_quota(path, None, &|| None, &|| true).unwrap().limit;
    for (emulates, inheritable, of_child) in
        [(false, None, 2), (false, Some(false), 9), (true, None, 9), (true, Some(true), 2)]
    {
        bench.node.emulate_vault.store(emulates, std::sync::atomic::Ordering::Relaxed);
        let quota = json!({"path": "team/", "rate": 2, "inheritable": inheritable});
        bench.write("sys/quotas/rate-limit/team", &quota).unwrap();
        assert_eq!(["team/sys/mounts", "team/kid/sys/mounts"].map(limit), [2, of_child]);
    }
}
