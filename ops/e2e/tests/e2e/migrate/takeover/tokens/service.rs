//! Service tokens, token roles, cubbyholes and wrapping tokens.

use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD as BASE64;
use conclave_e2e::Api;
use serde_json::{Value, json};

use super::{Scenario, assert_invalid, child, look_up, renew, text, token_from};

pub(super) fn fill(scenario: &mut Scenario) {
    both_forms_work_and_no_other(scenario);
    limits_hold(scenario);
    trees_are_revoked_together(scenario);
    roles_govern_their_tokens(scenario);
    wrapping_tokens_open_once(scenario);
}

/// Checks that a lookup returns what Vault's did, except for precision and the time that has passed.
pub(super) fn same_lookup(scenario: &mut Scenario, client: &Api) {
    let body = json!({"token": client.token()});
    let before = scenario.vault.post("auth/token/lookup", body.clone())["data"].take();
    scenario.check(move |conclave| {
        let after = conclave.post("auth/token/lookup", body)["data"].take();
        for (name, value) in before.as_object().expect("an object") {
            match name.as_str() {
                "ttl" | "issue_time" | "external_namespace_policies" => {}
                // Vault applies a role's limit, but does not show it.
                "explicit_max_ttl" if before["role"].is_string() => {}
                "expire_time" | "last_renewal" if !value.is_null() => {
                    assert_eq!(text(&after[name])[..19], text(value)[..19], "{name}");
                }
                _ => assert_eq!(&after[name], value, "{name} of {before}"),
            }
        }
    });
}

fn both_forms_work_and_no_other(scenario: &mut Scenario) {
    let vault = scenario.vault.clone();
    let long = child(&vault, json!({"ttl": "1h", "display_name": "web", "meta": {"zone": "a"}}));
    let custom = child(&vault, json!({"id": "tokens-chosen-canary", "ttl": "1h"}));
    renew(&long, "2h");
    for client in [&long, &custom] {
        client.post("cubbyhole/a/b", json!({"value": "canary"}));
        same_lookup(scenario, client);
    }
    same_lookup(scenario, &vault);
    scenario.check(move |conclave| {
        let mut envelope = BASE64.decode(&long.token()["hvs.".len()..]).expect("base64");
        let at = envelope.windows(4).rposition(|bytes| bytes == b"hvs.").expect("a token");
        let short = long.with_token(str::from_utf8(&envelope[at..at + 28]).expect("ASCII"));
        for client in [&long, &short, &custom] {
            assert_eq!(client.get("cubbyhole/a/b")["data"]["value"], "canary");
            assert_eq!(renew(client, "3h"), 3 * 3600);
        }
        envelope[10] ^= 1;
        assert_invalid(&long.with_token(&format!("hvs.{}", BASE64.encode(envelope))));

        conclave.post("auth/token/revoke", json!({"token": long.token()}));
        conclave
            .post("auth/token/revoke-accessor", json!({"accessor": look_up(&custom)["accessor"]}));
        for client in [&long, &short, &custom] {
            assert_invalid(client);
        }
    });
}

fn limits_hold(scenario: &mut Scenario) {
    let vault = scenario.vault.clone();
    let periodic = child(&vault, json!({"period": "30m", "no_parent": true}));
    let capped = child(&vault, json!({"ttl": "1h", "explicit_max_ttl": "2h"}));
    let fixed = child(&vault, json!({"ttl": "1h", "renewable": false}));
    let counted = child(&vault, json!({"num_uses": 3}));
    let (used_up, revoked) = (child(&vault, json!({"num_uses": 1})), child(&vault, json!({})));
    let batch = child(&vault, json!({"type": "batch"}));
    look_up(&counted);
    look_up(&used_up);
    revoked.post("auth/token/revoke-self", json!({}));
    for client in [&periodic, &capped, &fixed, &counted] {
        same_lookup(scenario, client);
    }
    scenario.check(move |_| {
        assert_eq!(renew(&periodic, "5h"), 30 * 60);
        assert!((3600..=7200).contains(&renew(&capped, "5h")));
        fixed.expect(400, "POST", "auth/token/renew-self", json!({}));
        assert_eq!([0; 2].map(|_| look_up(&counted)["num_uses"].take()), [json!(1), json!(-1)]);
        for client in [&counted, &used_up, &revoked, &batch] {
            assert_invalid(client);
        }
    });
}

fn trees_are_revoked_together(scenario: &mut Scenario) {
    let mut chain = vec![child(&scenario.vault, json!({"no_parent": true}))];
    while chain.len() <= 32 {
        chain.push(child(&chain[chain.len() - 1], json!({})));
    }
    let deepest = text(&look_up(&chain[32])["accessor"]);
    scenario.expect_finding(&format!("auth/token/accessors/{deepest}"), "only orphan tokens");
    scenario.check(move |conclave| {
        assert_eq!(look_up(&chain[32])["orphan"], false);
        let newer = child(&chain[20], json!({}));
        conclave.post("auth/token/revoke-orphan", json!({"token": chain[0].token()}));
        chain[10].post("auth/token/revoke-self", json!({}));
        assert_eq!(look_up(&chain[1])["orphan"], true);
        look_up(&chain[9]);
        for client in [&chain[0], &chain[11], &chain[32], &newer] {
            assert_invalid(client);
        }
    });
}

fn roles_govern_their_tokens(scenario: &mut Scenario) {
    let vault = scenario.vault.clone();
    let role = json!({
        "allowed_policies": "tokens-app", "disallowed_policies_glob": "admin*", "orphan": true,
        "token_period": "20m", "token_explicit_max_ttl": "9h", "path_suffix": "first",
        "allowed_entity_aliases": "tokens-*", "token_bound_cidrs": "127.0.0.0/8,::1",
    });
    vault.post("auth/token/roles/tokens-ci", role);
    vault.post("auth/token/roles/tokens-far", json!({"token_bound_cidrs": "192.0.2.0/24"}));
    let batch = json!({"token_type": "batch", "orphan": true, "renewable": false});
    vault.post("auth/token/roles/tokens-batch", batch);
    scenario.expect_finding("auth/token/roles/tokens-batch", "batch tokens");
    // Conclave repeats these settings under their deprecated names.
    for role in ["ci", "far", "batch"] {
        scenario.same(&format!("auth/token/roles/tokens-{role}"), &["period", "explicit_max_ttl"]);
    }
    let ci =
        token_from(&vault, "auth/token/create/tokens-ci", json!({"entity_alias": "tokens-ci"}));
    let far = token_from(&vault, "auth/token/create/tokens-far", json!({"policies": ["default"]}));
    let entity_id = text(&look_up(&ci)["entity_id"]);
    vault.post("sys/policies/acl/tokens-entity", json!({"policy": MOUNTS}));
    vault.post(&format!("identity/entity/id/{entity_id}"), json!({"policies": ["tokens-entity"]}));
    same_lookup(scenario, &ci);
    scenario.check(move |conclave| {
        ci.get("sys/mounts");
        assert_eq!(renew(&ci, "5h"), 20 * 60);
        conclave.ok("DELETE", "auth/token/roles/tokens-far", Value::Null);
        conclave.post("auth/token/lookup", json!({"token": far.token()}));
        assert_invalid(&far);
        conclave.post("sys/leases/revoke-prefix/auth/token/create/tokens-ci/first", json!({}));
        ci.retrying(&[503]).wait_for_status("auth/token/lookup-self", 403);
    });
}

fn wrapping_tokens_open_once(scenario: &mut Scenario) {
    let vault = scenario.vault.clone();
    let wrapping = vault.with_header("X-Vault-Wrap-TTL", "1h");
    let wrap = |api: &Api, path, body| text(&api.post(path, body)["wrap_info"]["token"]);
    let of_token = json!({"policies": ["tokens-app"]});
    let first = wrap(&wrapping, "auth/token/create", of_token.clone());
    let rewrapped = wrap(&vault, "sys/wrapping/rewrap", json!({"token": first}));
    let jwt = wrapping.with_header("X-Vault-Wrap-Format", "jwt");
    let jwt = wrap(&jwt, "auth/token/create", of_token);
    let data = wrap(&wrapping, "sys/wrapping/wrap", json!({"value": "<canary>"}));
    scenario.check(move |conclave| {
        let lookup = conclave.post("sys/wrapping/lookup", json!({"token": rewrapped}));
        assert_eq!(lookup["data"]["creation_path"], "auth/token/create");
        assert_eq!(lookup["data"]["creation_ttl"], 3600);
        for token in [&rewrapped, &jwt] {
            let inner = token_from(&conclave.with_token(token), "sys/wrapping/unwrap", json!({}));
            assert_eq!(look_up(&inner)["policies"], json!(["default", "tokens-app"]));
        }
        let unwrapped = conclave.post("sys/wrapping/unwrap", json!({"token": data}));
        assert_eq!(unwrapped["data"]["value"], "<canary>");
        for token in [first, rewrapped, jwt, data] {
            conclave.expect(400, "POST", "sys/wrapping/unwrap", json!({"token": token}));
        }
    });
}

const MOUNTS: &str = r#"path "sys/mounts" { capabilities = ["read"] }"#;
