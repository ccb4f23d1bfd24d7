//! Passwords, lockouts and AppRole credentials.

use conclave_e2e::Api;
use serde_json::{Value, json};

use super::service::same_lookup;
use super::{Scenario, assert_invalid, child, enable, log_in, look_up, renew, text};

pub(super) fn fill(scenario: &mut Scenario) {
    userpass(scenario);
    approle(scenario);
}

fn userpass(scenario: &mut Scenario) {
    let vault = scenario.vault.clone();
    enable(&vault, "userpass");
    let lockout =
        json!({"user_lockout_config": {"lockout_threshold": "2", "lockout_duration": "1h"}});
    vault.post("sys/auth/tokens-userpass/tune", lockout);
    let password = || json!({"password": "canary password"});
    for name in ["Ada.King", "locked"] {
        let mut user = password();
        user["token_policies"] = json!(["tokens-app"]);
        user["token_max_ttl"] = json!("3h");
        vault.post(&format!("auth/tokens-userpass/users/{name}"), user);
    }
    scenario.same("auth/tokens-userpass/users/ada.king", &[]);
    let (ada, locked) =
        ("auth/tokens-userpass/login/ada.king", "auth/tokens-userpass/login/locked");
    let session = log_in(&vault, ada, password());
    let of_session = child(&session, json!({}));
    same_lookup(scenario, &session);
    for status in [400, 400, 403] {
        vault.with_token("").expect(status, "POST", locked, json!({"password": "x"}));
    }
    scenario.check_resumed(move |conclave| {
        let fresh = log_in(conclave, ada, password());
        assert_eq!(look_up(&fresh)["entity_id"], look_up(&session)["entity_id"]);
        assert!((7200..=10_800).contains(&renew(&session, "9h")));

        conclave.with_token("").expect(400, "POST", locked, password());
        let accessor = text(&conclave.get("sys/auth")["data"]["tokens-userpass/"]["accessor"]);
        conclave.post(&format!("sys/locked-users/{accessor}/unlock/locked"), json!({}));
        log_in(conclave, locked, password());

        conclave.ok("DELETE", "sys/auth/tokens-userpass", Value::Null);
        assert_invalid(&session);
        assert_invalid(&of_session);
    });
}

const ROLE: &str = "auth/tokens-approle/role/web";
const LOGIN: &str = "auth/tokens-approle/login";

fn approle(scenario: &mut Scenario) {
    let vault = scenario.vault.clone();
    enable(&vault, "approle");
    let role = json!({
        "token_policies": "tokens-app", "token_period": "10m", "secret_id_ttl": "2h",
        "secret_id_bound_cidrs": "127.0.0.0/8,192.0.2.0/24", "alias_metadata": {"team": "web"},
    });
    vault.post("auth/tokens-approle/role/Web", role);
    vault.post("auth/tokens-approle/role/near", json!({"local_secret_ids": true}));
    for path in [ROLE, "auth/tokens-approle/role/near"] {
        scenario.same(path, &[]);
        scenario.same(&format!("{path}/role-id"), &[]);
    }
    let custom = json!({"secret_id": "a chosen canary", "metadata": r#"{"host": "a"}"#});
    let lasting = credentials(&vault, ROLE, "custom-secret-id", custom);
    let twice = credentials(&vault, ROLE, "secret-id", json!({"num_uses": 2}));
    let once = credentials(&vault, ROLE, "secret-id", json!({"num_uses": 1}));
    let far = credentials(&vault, ROLE, "secret-id", json!({"cidr_list": "192.0.2.1/32"}));
    let local = credentials(&vault, "auth/tokens-approle/role/near", "secret-id", json!({}));
    let session = log_in(&vault, LOGIN, twice.clone());
    log_in(&vault, LOGIN, once.clone());
    same_lookup(scenario, &session);
    let properties = [&lasting, &twice, &far].map(|it| properties(&vault, "secret-id", it));
    let mut accessors = properties.each_ref().map(|it| text(&it["secret_id_accessor"]));
    accessors.sort();
    scenario.check(move |conclave| {
        assert_eq!(renew(&session, "5h"), 600);
        let listed = conclave.get(&format!("{ROLE}/secret-id?list=true"));
        assert_eq!(listed["data"]["keys"], json!(accessors));
        for (it, before) in [&lasting, &twice, &far].into_iter().zip(&properties) {
            assert_eq!(&self::properties(conclave, "secret-id", it), before);
            assert_eq!(&self::properties(conclave, "secret-id-accessor", it), before);
        }
        assert_eq!(look_up(&log_in(conclave, LOGIN, lasting.clone()))["meta"]["host"], "a");
        log_in(conclave, LOGIN, twice.clone());
        log_in(conclave, LOGIN, local);
        let accessor = json!({"secret_id_accessor": lasting["secret_id_accessor"]});
        conclave.post(&format!("{ROLE}/secret-id-accessor/destroy"), accessor);
        for refused in [lasting, twice, once, far] {
            conclave.with_token("").expect(400, "POST", LOGIN, refused);
        }
    });
}

/// The body of a login, with the accessor of its new secret ID.
fn credentials(vault: &Api, role: &str, route: &str, options: Value) -> Value {
    let made = vault.post(&format!("{role}/{route}"), options)["data"].take();
    json!({
        "role_id": vault.get(&format!("{role}/role-id"))["data"]["role_id"],
        "secret_id": made["secret_id"],
        "secret_id_accessor": made["secret_id_accessor"],
    })
}

/// A secret ID's lookup, with its times cut to seconds.
fn properties(api: &Api, route: &str, credentials: &Value) -> Value {
    let field = route.replace('-', "_");
    let body = json!({ &field: credentials[&field] });
    let mut found = api.post(&format!("{ROLE}/{route}/lookup"), body)["data"].take();
    for name in ["creation_time", "expiration_time", "last_updated_time"] {
        found[name] = json!(text(&found[name])[..19]);
    }
    found
}
