//! Logins through a plugin, and what plugins learn about their callers.

use conclave_testkit::Api;
use serde_json::Value::Null;
use serde_json::{Value, json};

use super::{calls, concurrently, logged_in, start, storage};
use crate::plugins::fixture::Fixture;

/// Enables `auth/a`, with a user `app` in the external group `ops`. Returns the mount's accessor.
fn enable(fixture: &Fixture) -> Value {
    let api = &fixture.api;
    fixture.register("auth", "test", &["auth"]);
    api.post("sys/auth/a", json!({"type": "test"}));
    let accessor = api.get("sys/auth")["data"]["a/"]["accessor"].take();
    api.post("sys/policy/ops", json!({"policy": r#"path "p/*" { capabilities = ["read"] }"#}));
    let group =
        api.post("identity/group", json!({"name": "ops", "type": "external", "policies": ["ops"]}));
    let alias =
        json!({"name": "ops", "mount_accessor": accessor, "canonical_id": group["data"]["id"]});
    api.post("identity/group-alias", alias);
    storage(api, "auth/a", "put", "users/app/ops");
    accessor
}

fn log_in(api: &Api) -> Value {
    api.with_token("").post("auth/a/login", json!({"user": "app", "policies": "own"}))
}

#[test]
#[ignore = "needs go"]
fn a_login_has_an_entity_and_groups_that_renewal_refreshes() {
    let fixture = start(1);
    let api = &fixture.api;
    enable(&fixture);
    // Each of these tries to create the entity.
    let [login, others @ ..] = concurrently(|| log_in(api));
    assert!(others.iter().all(|other| other["auth"]["entity_id"] == login["auth"]["entity_id"]));
    assert_eq!(calls(api, "auth/a", "login"), 8);
    assert_eq!(login["auth"]["policies"], json!(["default", "ops", "own"]));
    assert_eq!(login["auth"]["metadata"], json!({"of": "token"}));
    for refused in [json!({"user": "other"}), json!({"user": "app", "policies": "root"})] {
        api.expect(400, "POST", "auth/a/login", refused);
    }
    let fixed = api.post("auth/a/login", json!({"user": "app", "renewable": false}));
    logged_in(api, &fixed).expect(400, "POST", "auth/token/renew-self", Null);

    let user = logged_in(api, &login);
    user.get("p/echo");
    storage(api, "auth/a", "delete", "users/app/ops");
    user.expect(400, "POST", "auth/token/renew-self", Null);
    storage(api, "auth/a", "put", "users/app/guests");
    let renewed = api.post("auth/token/renew", json!({"token": user.token()}));
    assert_eq!(renewed["auth"]["lease_duration"], 7200);
    user.expect(403, "GET", "p/echo", Null);
    api.ok("DELETE", "sys/auth/a", Null);
    user.expect(403, "GET", "auth/token/lookup-self", Null);
}

#[test]
#[ignore = "needs go"]
fn a_login_waits_for_its_second_factor() {
    let fixture = start(1);
    let (api, accessor) = (&fixture.api, enable(&fixture));
    let method =
        api.post("identity/mfa/method/totp", json!({"issuer": "test"}))["data"]["method_id"].take();
    let owner = json!({"method_id": method, "entity_id": log_in(api)["auth"]["entity_id"]});
    let key = api.post("identity/mfa/method/totp/admin-generate", owner);
    api.post("sys/mounts/totp", json!({"type": "totp"}));
    api.post("totp/keys/app", json!({"url": key["data"]["url"]}));
    let rule = json!({"mfa_method_ids": [method], "auth_method_accessors": [accessor]});
    api.post("identity/mfa/login-enforcement/all", rule);

    let challenge = log_in(api)["auth"].take();
    assert_eq!(challenge["client_token"], "");
    let codes = json!({method.as_str().unwrap(): [api.get("totp/code/app")["data"]["code"]]});
    let proof = json!({"mfa_request_id": challenge["mfa_requirement"]["mfa_request_id"], "mfa_payload": codes});
    logged_in(api, &api.post("sys/mfa/validate", proof)).post("auth/token/renew-self", Null);
}

#[test]
#[ignore = "needs go"]
fn the_system_view_describes_the_mount_and_the_caller() {
    let fixture = start(1);
    let api = &fixture.api;
    enable(&fixture);
    let user = logged_in(api, &log_in(api));
    assert!(user.expect(400, "GET", "p/system", Null).to_string().contains("password policy"));
    api.post("sys/mounts/p/tune", json!({"default_lease_ttl": "1m", "max_lease_ttl": "1h"}));
    let policy = "length = 8\nrule \"charset\" { charset = \"x\" }";
    api.post("sys/policies/password/test", json!({"policy": policy}));
    let seen = user.get("p/system")["data"].take();
    for (pointer, expected) in [
        ("/ttl", json!(60)),
        ("/max_ttl", json!(3600)),
        ("/replication", json!(["perf-disabled", "dr-disabled"])),
        ("/entity/aliases/0/name", json!("app")),
        ("/entity/aliases/0/mount_type", json!("test")),
        ("/entity/aliases/0/metadata/of", json!("alias")),
        ("/groups/0/name", json!("ops")),
        ("/password", json!("xxxxxxxx")),
        ("/cluster", api.get("sys/health")["cluster_id"].take()),
        ("/identity/TTL", json!(3_600_000_000_000_u64)),
    ] {
        assert_eq!(seen.pointer(pointer), Some(&expected), "{pointer} of {seen}");
    }
    let unwrapped = api.post("sys/wrapping/unwrap", json!({"token": seen["wrapped"]["token"]}));
    assert_eq!(unwrapped["data"], json!({"a": "b"}));
}

#[test]
#[ignore = "needs go"]
fn a_quota_counts_the_logins_of_the_role_that_the_plugin_resolves() {
    let fixture = Fixture::start(1);
    let api = &fixture.api;
    enable(&fixture);
    let quota = json!({"path": "auth/a/", "role": "of-app", "rate": 2, "interval": "1h"});
    api.post("sys/quotas/rate-limit/q", quota);
    let status = |user| api.send("POST", "auth/a/login", &json!({"user": user})).unwrap().status;
    assert_eq!(["app", "app", "app", "unknown"].map(status), [200, 200, 429, 400]);
    assert_eq!(calls(api, "auth/a", "login"), 3);

    api.ok("DELETE", "sys/quotas/rate-limit/q", Null);
    api.post(
        "sys/quotas/lease-count/q",
        json!({"path": "auth/a/", "role": "of-app", "max_leases": 1}),
    );
    assert_eq!(["app", "app"].map(status), [200, 429]);
}

#[test]
#[ignore = "needs go"]
fn wrong_credentials_lock_a_user_out_but_other_failures_do_not() {
    let fixture = Fixture::start(1);
    let (api, accessor) = (&fixture.api, enable(&fixture));
    let refusal = |user: &str, password: &str| {
        api.expect(400, "POST", "auth/a/login", json!({"user": user, "password": password}))
    };
    refusal("app", "wrong");
    log_in(api);
    concurrently(|| refusal("unknown", "right"));
    let guesses = concurrently(|| refusal("app", "wrong"));
    assert_eq!(guesses.iter().filter(|it| it["errors"][0] == "wrong password").count(), 5);
    assert_eq!(refusal("app", "right"), refusal("app", "wrong"));
    assert_eq!(api.get("sys/locked-users")["data"]["total"], 1);
    api.post(&format!("sys/locked-users/{}/unlock/app", accessor.as_str().unwrap()), Null);
    log_in(api);
}
