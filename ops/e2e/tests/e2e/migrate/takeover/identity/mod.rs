//! KV secrets, entities, groups, login MFA and OIDC.

mod kv;
mod mfa;
mod oidc;

use conclave_e2e::Api;
use serde_json::{Value, json};

use super::Scenario;
use crate::migrate::text;

pub(super) fn fill(scenario: &mut Scenario) {
    let vault = scenario.vault.clone();
    let policy = r#"
        path "identity-kv/*" { capabilities = ["create", "read", "update"] }
        path "identity/oidc/token/*" { capabilities = ["read"] }"#;
    vault.post("sys/policies/acl/identity-user", json!({"policy": policy}));
    let accessor = enable_userpass(&vault, "identity-users", false);
    let ada = log_in(&vault, "identity-users", "ada");
    let ada_id = text(&ada["entity_id"]).to_owned();
    let settings = json!({"name": "identity-Ada", "metadata": {"tier": "1", "empty": ""}});
    vault.post(&format!("identity/entity/id/{ada_id}"), settings);

    let local = enable_userpass(&vault, "identity-local", true);
    scenario.expect_finding("auth/identity-local/", "no effect");
    let merged = log_in(&vault, "identity-local", "ada-local");
    let alias = json!({"name": "second", "mount_accessor": local, "custom_metadata": {"a": "b"}});
    let second = vault.post("identity/entity-alias", alias)["data"].take();
    scenario.same(&format!("identity/entity-alias/id/{}", text(&second["id"])), TIMES);
    let merge = json!({"from_entity_ids": [merged["entity_id"]], "to_entity_id": ada_id});
    vault.post("identity/entity/merge", merge);

    let eve = log_in(&vault, "identity-users", "eve");
    vault.post(
        &format!("identity/entity/id/{}", text(&eve["entity_id"])),
        json!({"disabled": true}),
    );

    let team =
        create(&vault, "group", json!({"name": "identity-team", "member_entity_ids": [ada_id]}));
    let all =
        json!({"name": "identity-all", "member_group_ids": [team], "policies": ["identity-user"]});
    create(&vault, "group", all);
    let external = create(&vault, "group", json!({"name": "/identity/org", "type": "external"}));
    let alias = json!({"name": "org", "mount_accessor": accessor, "canonical_id": external});
    let alias = create(&vault, "group-alias", alias);
    scenario.same(&format!("identity/group-alias/id/{alias}"), TIMES);
    for name in ["identity-team", "identity-all"] {
        scenario.same(&format!("identity/group/name/{name}"), TIMES);
    }
    scenario.same("identity/entity/name/identity-Ada", ENTITY);

    let client = |auth: &Value| vault.with_token(text(&auth["client_token"]));
    let (user, merged, disabled) = (client(&ada), client(&merged), client(&eve));
    kv::fill(scenario, &user);
    oidc::fill(scenario, &user, &ada_id);
    mfa::fill(scenario);
    scenario.check(move |_| {
        merged.get("identity-kv/data/app");
        disabled.expect(403, "GET", "auth/token/lookup-self", Value::Null);
        let anonymous = user.with_token("");
        anonymous.expect(403, "POST", "auth/identity-users/login/eve", password());
        for path in ["identity-users/login/ada", "identity-local/login/ada-local"] {
            let auth = anonymous.post(&format!("auth/{path}"), password())["auth"].take();
            assert_eq!(auth["entity_id"], ada_id);
            assert_eq!(auth["identity_policies"], json!(["identity-user"]));
        }
    });
}

/// Returns the accessor.
fn enable_userpass(vault: &Api, path: &str, is_local: bool) -> String {
    vault.post(&format!("sys/auth/{path}"), json!({"type": "userpass", "local": is_local}));
    text(&vault.get(&format!("sys/auth/{path}"))["data"]["accessor"]).to_owned()
}

/// Creates a user, and returns the `auth` of its first login.
fn log_in(vault: &Api, mount: &str, name: &str) -> Value {
    vault.post(&format!("auth/{mount}/users/{name}"), password());
    vault.with_token("").post(&format!("auth/{mount}/login/{name}"), password())["auth"].take()
}

fn password() -> Value {
    json!({"password": "canary-password"})
}

/// Returns the ID.
fn create(vault: &Api, kind: &str, body: Value) -> String {
    text(&vault.post(&format!("identity/{kind}"), body)["data"]["id"]).to_owned()
}

/// Conclave stores times in milliseconds.
const TIMES: &[&str] = &["creation_time", "last_update_time"];
const ENTITY: &[&str] = &["creation_time", "last_update_time", "aliases"];
