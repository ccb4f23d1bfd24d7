//! Identity tokens and their signing keys.

use std::sync::atomic::Ordering;

use conclave_core::testing::{Bench, assert_invalid, code as code_of};
use conclave_kernel::testing::finish;
use conclave_kernel::transaction::update;
use conclave_kernel::{ErrorCode, Operation, errors, rows};
use serde_json::{Value, json};

use super::{
    Caller, ISSUER, claims, data, key_ids, maintain_on_new_node, new_caller, read_public,
    send_fields,
};

fn introspection_error(bench: &Bench, token: &str) -> Value {
    let response = bench.write("identity/oidc/introspect", &json!({"token": token})).unwrap();
    if response["active"] == true { Value::Null } else { response["error"].clone() }
}

fn identity_token(bench: &Bench, caller: &Caller) -> String {
    let path = "identity/oidc/token/r";
    let created =
        send_fields(bench, Some(&caller.token), Operation::Read, path, &json!({})).unwrap();
    data(created)["token"].as_str().unwrap().to_owned()
}

/// A bench with a role `r` on a key `k` that rotates each hour.
fn with_role(algorithm: &str) -> Bench {
    let bench = Bench::new();
    let key = json!({
        "algorithm": algorithm, "rotation_period": "1h", "verification_ttl": "2h",
        "allowed_client_ids": "*",
    });
    bench.write("identity/oidc/key/k", &key).unwrap();
    let template = r#"{"team": {{identity.entity.metadata.team}}}"#;
    let role = json!({"key": "k", "ttl": "2h", "client_id": "app", "template": template});
    bench.write("identity/oidc/role/r", &role).unwrap();
    bench
}

#[test]
fn an_identity_token_has_the_claims_of_its_entity() {
    for algorithm in ["RS256", "ES512", "EdDSA"] {
        let bench = with_role(algorithm);
        let caller = new_caller(&bench, "anna");
        let token = identity_token(&bench, &caller);
        let issued = claims(&bench, "k", &token);
        let now_s = issued["iat"].as_u64().unwrap();
        let expected = json!({
            "iss": ISSUER, "namespace": "root", "sub": caller.entity_id, "aud": "app",
            "iat": now_s, "exp": now_s + 7200, "team": "blue",
        });
        assert_eq!(issued, expected);
        assert_eq!(introspection_error(&bench, &token), Value::Null);
        let for_other = json!({"token": token, "client_id": "other"});
        assert_eq!(bench.write("identity/oidc/introspect", &for_other).unwrap()["active"], false);
        let (rest, _) = token.rsplit_once('.').unwrap();
        assert_eq!(
            introspection_error(&bench, &format!("{rest}.AAAA")),
            "unable to validate the token signature"
        );
        bench.advance_clock_s(7200 + 61);
        assert_eq!(
            introspection_error(&bench, &token),
            "error validating claims: token is expired"
        );
    }
}

#[test]
fn identity_tokens_require_an_enabled_entity() {
    let bench = with_role("ES256");
    assert_invalid(bench.read("identity/oidc/token/r"));
    let caller = new_caller(&bench, "anna");
    let token = identity_token(&bench, &caller);
    let entity = format!("identity/entity/id/{}", caller.entity_id);
    bench.write(&entity, &json!({"disabled": true})).unwrap();
    assert_eq!(introspection_error(&bench, &token), "entity is disabled");
    bench.delete(&entity).unwrap();
    assert_eq!(introspection_error(&bench, &token), "entity was not found");
}

#[test]
fn a_key_signs_only_for_its_allowed_clients() {
    let bench = with_role("ES256");
    let caller = new_caller(&bench, "anna");
    bench.write("identity/oidc/key/k", &json!({"allowed_client_ids": ["other"]})).unwrap();
    let path = "identity/oidc/token/r";
    assert_invalid(send_fields(&bench, Some(&caller.token), Operation::Read, path, &json!({})));
}

/// The next key pair is published in advance. The previous one stays until its tokens expire.
#[test]
fn the_leader_rotates_keys_and_their_tokens_stay_valid() {
    let bench = with_role("ES256");
    let caller = new_caller(&bench, "anna");
    let set = "identity/oidc/.well-known/keys";
    let first = identity_token(&bench, &caller);
    let before = key_ids(&bench, set);
    assert_eq!(before.len(), 2);
    bench.advance_clock_s(3599);
    maintain_on_new_node(&bench);
    assert_eq!(key_ids(&bench, set), before);
    bench.advance_clock_s(1);
    maintain_on_new_node(&bench);
    let after = key_ids(&bench, set);
    assert_eq!((after.len(), &after[0], &after[2]), (3, &before[1], &before[0]));
    let second = identity_token(&bench, &caller);
    for token in [&first, &second] {
        assert_eq!(introspection_error(&bench, token), Value::Null);
    }
    // The last token of the first pair expires two hours after the rotation.
    bench.advance_clock_s(7199);
    assert_eq!(key_ids(&bench, set).len(), 3);
    bench.advance_clock_s(1);
    assert_eq!(key_ids(&bench, set).len(), 2);
}

#[test]
fn a_rotation_with_a_zero_verification_ttl_invalidates_tokens() {
    let bench = with_role("ES256");
    let caller = new_caller(&bench, "anna");
    let token = identity_token(&bench, &caller);
    bench.write("identity/oidc/key/k/rotate", &json!({"verification_ttl": 0})).unwrap();
    assert_eq!(introspection_error(&bench, &token), "unable to validate the token signature");
    assert_eq!(introspection_error(&bench, &identity_token(&bench, &caller)), Value::Null);
}

#[test]
fn a_shorter_verification_ttl_applies_only_to_later_tokens() {
    let bench = with_role("ES256");
    let caller = new_caller(&bench, "anna");
    let token = identity_token(&bench, &caller);
    bench.write("identity/oidc/role/r", &json!({"ttl": 60})).unwrap();
    bench.write("identity/oidc/key/k", &json!({"verification_ttl": 60})).unwrap();
    bench.write("identity/oidc/key/k/rotate", &json!({})).unwrap();
    bench.advance_clock_s(7199);
    assert_eq!(introspection_error(&bench, &token), Value::Null);
}

#[test]
fn private_keys_are_deleted_on_rotation_and_with_their_key() {
    let bench = with_role("ES256");
    let count = || {
        let mut tx = bench.transaction();
        tx.list(&rows::oidc(&["private-keys"]), None, 99).unwrap().names.len()
    };
    assert_eq!(count(), 2);
    for _ in 0..3 {
        bench.write("identity/oidc/key/k/rotate", &json!({})).unwrap();
    }
    bench.write("identity/oidc/key/k", &json!({"algorithm": "EdDSA"})).unwrap();
    assert_eq!(count(), 2);
    let refused = bench.delete("identity/oidc/key/k").unwrap_err();
    assert!(refused.message.ends_with("referenced by these roles: r"), "{refused}");
    bench.delete("identity/oidc/role/r").unwrap();
    bench.delete("identity/oidc/key/k").unwrap();
    assert_eq!(count(), 0);
}

/// Generating a key pair takes up to a second.
#[test]
fn generated_key_pairs_are_reused_after_a_conflict() {
    let (bench, path) = (Bench::new(), "identity/oidc/key/k");
    bench.race(vec![bench.json_request(Operation::Write, path, &json!({"algorithm": "EdDSA"}))]);
    bench.write(path, &json!({"algorithm": "ES256"})).unwrap();
    assert_eq!(bench.read(path).unwrap()["algorithm"], "ES256");
    assert_eq!(bench.workers.0.load(Ordering::Relaxed), 4, "two pairs for each request");
}

#[test]
fn invalid_key_role_and_issuer_settings_are_refused() {
    let bench = with_role("ES256");
    for (path, body) in [
        ("key/k", json!({"verification_ttl": "1h"})),
        ("key/k", json!({"verification_ttl": "11h"})),
        ("key/k", json!({"rotation_period": 59})),
        ("key/k", json!({"algorithm": "none"})),
        ("key/k", json!({"algorithm": "PS256"})),
        ("role/r", json!({"ttl": "3h"})),
        ("role/r", json!({"key": "none"})),
        ("role/new", json!({})),
        ("role/r", json!({"template": "{"})),
        ("config", json!({"issuer": "https://a/b"})),
    ] {
        let refused = bench.write(&format!("identity/oidc/{path}"), &body);
        assert_eq!(code_of(refused), ErrorCode::InvalidRequest, "{path} {body}");
    }
    assert_eq!(code_of(bench.write("identity/oidc/key/-", &json!({}))), ErrorCode::NotFound);
    let delete = bench.delete("identity/oidc/key/default");
    assert_invalid(delete);
}

#[test]
fn settings_are_read_as_they_were_written() {
    let bench = with_role("ES384");
    let key = json!({
        "algorithm": "ES384", "allowed_client_ids": ["*"], "rotation_period": 3600,
        "verification_ttl": 7200,
    });
    assert_eq!(bench.read("identity/oidc/key/k").unwrap(), key);
    let listed = bench.list("identity/oidc/key").unwrap();
    assert_eq!(listed, json!({"keys": ["default", "k"]}));
    let role = bench.read("identity/oidc/role/r").unwrap();
    assert_eq!((&role["client_id"], &role["ttl"]), (&json!("app"), &json!(7200)));
    bench.write("identity/oidc/config", &json!({"issuer": "https://id.example"})).unwrap();
    assert_eq!(
        bench.read("identity/oidc/config").unwrap(),
        json!({"issuer": "https://id.example"})
    );
    let discovery = read_public(&bench, "identity/oidc/.well-known/openid-configuration");
    assert_eq!(discovery["jwks_uri"], "https://id.example/v1/identity/oidc/.well-known/keys");
}

#[test]
fn tokens_carry_wall_time_when_the_cluster_time_is_ahead() {
    let bench = with_role("ES256");
    let caller = new_caller(&bench, "anna");
    let lookup = || {
        let path = "auth/token/lookup-self";
        data(send_fields(&bench, Some(&caller.token), Operation::Read, path, &json!({})).unwrap())
    };
    let before = lookup();
    bench.world.wall_behind_ms.store(3 * 3_600_000, Ordering::Relaxed);
    let wall_s = bench.kernel().wall_ms() / 1000;
    let token = identity_token(&bench, &caller);
    let issued = claims(&bench, "k", &token);
    assert_eq!([&issued["iat"], &issued["exp"]], [wall_s, wall_s + 7200]);
    assert_eq!(introspection_error(&bench, &token), Value::Null);
    let after = lookup();
    assert_eq!((&after["creation_time"], &after["ttl"]), (&json!(wall_s), &before["ttl"]));
}

#[test]
fn the_default_issuer_is_stored_once() {
    let bench = with_role("ES256");
    let move_to = |address: &str| *bench.node.api_addr.lock().unwrap() = Some(address.to_owned());
    let issuers = || {
        ["", "/provider/default"].map(|below| {
            let path = format!("identity/oidc{below}/.well-known/openid-configuration");
            read_public(&bench, &path)["issuer"]
                .as_str()
                .unwrap()
                .trim_end_matches(below)
                .to_owned()
        })
    };
    move_to("https://second");
    assert_eq!(issuers(), [ISSUER; 2]);

    // The first release stored no issuer.
    let row = rows::oidc(&["config"]);
    let forget = update(&bench.barrier, |tx, _| tx.delete(&row).map_err(errors::from_barrier));
    finish(forget).unwrap();
    maintain_on_new_node(&bench);
    move_to("https://third");
    assert_eq!(issuers(), ["https://second/v1/identity/oidc"; 2]);

    for issuer in ["https://explicit", ""] {
        bench.write("identity/oidc/config", &json!({"issuer": issuer})).unwrap();
    }
    assert_eq!(issuers(), ["https://third/v1/identity/oidc"; 2]);
}
