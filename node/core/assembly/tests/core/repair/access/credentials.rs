//! Tokens, passwords, second factors and certificates.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use conclave_core::testing::{Bench, parsed};
use conclave_core::{PassCodes, Wrap, WrapFormat};
use conclave_kernel::Operation;
use serde_json::json;

use super::{assert_repaired, cluster, log_in, put, rule, unrepaired};
use crate::repair::finding;

#[test]
fn a_revoked_token_ends_with_its_descendants_but_an_expired_one_survives() {
    let east = cluster();
    put(&east, "sys/mounts/keys", json!({"type": "keys"}));
    let [revoked, expired, parent] = [(); 3].map(|()| east.create_token(&json!({"ttl": "1h"})));
    let orphan = east.create_child(&parent, &json!({"ttl": "9h"}));
    let west = east.fork();
    east.node.is_split.store(true, Ordering::Relaxed);
    put(&east, "auth/token/revoke", json!({"token": revoked}));
    put(&east, "auth/token/revoke-orphan", json!({"token": parent}));
    for _ in 0..4 {
        east.wait_ms(3_600_000);
        east.maintain(4);
    }
    for token in [&revoked, &expired, &parent] {
        west.post_as(token, "auth/token/renew-self", &json!({"increment": "9h"})).unwrap();
    }
    let child = west.create_child(&revoked, &json!({"ttl": "9h"}));
    let lease = west.issue_lease_as(&child, "keys/keys/30000");
    assert_repaired(&west.repair_from(&east));
    west.tend();
    let valid = [&revoked, &child, &parent, &expired, &orphan].map(|it| west.is_valid_token(it));
    assert_eq!(valid, [false, false, false, true, true]);
    assert!(!west.has_lease(&lease));
}

#[test]
fn a_promotion_counts_and_ends_credentials_with_a_use_limit() {
    let east = cluster();
    assert_eq!(east.core.ended_by_new_epoch().warning(), None);
    put(&east, "auth/approle/role/app", json!({}));
    for uses in [0, 1, 1000] {
        put(&east, "auth/approle/role/app/secret-id", json!({"num_uses": uses}));
    }
    east.create_token(&json!({"num_uses": 5}));
    let mut request = east.json_request(Operation::Write, "sys/wrapping/wrap", &json!({"a": "b"}));
    request.wrap = Some(Wrap { ttl_ms: 600_000, format: WrapFormat::Token });
    let wrapped = json!({"token": parsed(east.send(&request).unwrap().wrap_info)["token"]});
    let counts =
        json!({"limited_use_secret_ids": 2, "limited_use_tokens": 1, "wrapping_tokens": 1});
    assert_eq!(json!(east.core.ended_by_new_epoch().counts), counts);
    let west = east.fork();
    put(&east, "sys/wrapping/unwrap", wrapped.clone());
    assert_eq!(west.core.ended_by_new_epoch().warning(), None);
    assert_repaired(&west.repair_from(&east));
    assert!(west.write("sys/wrapping/unwrap", &wrapped).is_err());
}

fn sign_in(bench: &Bench, name: &str, password: &str) -> Option<String> {
    log_in(bench, &format!("auth/userpass/login/{name}"), &json!({"password": password}))
}

#[test]
fn a_replaced_credential_ends_and_its_successor_needs_an_operator() {
    let (east, role) = (cluster(), "auth/approle/role/app");
    let set = |bench: &Bench, name: &str, password: &str| {
        put(bench, &format!("auth/userpass/users/{name}"), json!({"password": password}))
    };
    _ = ["ada", "bob"].map(|name| set(&east, name, "first"));
    put(&east, role, json!({"role_id": "app"}));
    let issued = put(&east, &format!("{role}/secret-id"), json!({}));
    let west = east.fork();
    _ = ["ada", "bob"].map(|name| set(&east, name, "east"));
    set(&west, "bob", "west");
    east.delete(role).unwrap();
    put(&east, role, json!({"role_id": "app"}));
    let report = west.repair_from(&east);
    assert_eq!(unrepaired(&report), ["auth/approle/role/app/secret-id", "auth/userpass/users/ada"]);
    let login = json!({"role_id": "app", "secret_id": issued["secret_id"]});
    assert_eq!(log_in(&west, "auth/approle/login", &login), None);
    assert_eq!(["first", "east"].map(|it| sign_in(&west, "ada", it)), [None, None]);
    assert!(sign_in(&west, "bob", "west").is_some());
    put(&west, "sys/lost-writes/restore/auth/userpass/users/ada", json!({"overwrite": true}));
    assert!(sign_in(&west, "ada", "east").is_some());
    assert_eq!(unrepaired(&west.lost_writes()), ["auth/approle/role/app/secret-id"]);
}

#[test]
fn a_removed_person_stays_removed() {
    let east = cluster();
    east.write_policy("wide", &rule("secret/*", "read"));
    east.write_policy("dev", &rule("secret/data/prod", "deny"));
    put(&east, "identity/group", json!({"name": "dev", "policies": "dev,wide"}));
    let invitation = put(&east, "sys/people/ada/invite", json!({"roles": "group:dev"}));
    let password = "correct horse battery";
    put(
        &east,
        "sys/invitation/accept",
        json!({"token": invitation["token"], "password": password}),
    );
    let west = east.fork();
    put(&east, "sys/people/ada/remove", json!({}));
    let token = sign_in(&west, "ada", password).unwrap();
    let report = west.repair_from(&east);
    assert_eq!(report["open"], 0, "{report:#}");
    assert!(!west.is_valid_token(&token) && sign_in(&west, "ada", password).is_none());
    assert_eq!(west.keys("identity/entity/name"), east.keys("identity/entity/name"));
}

#[test]
fn a_new_mfa_enforcement_applies_with_its_keys() {
    let east = cluster();
    put(&east, "auth/userpass/users/ada", json!({"password": "p"}));
    let entity =
        east.lookup_self(&sign_in(&east, "ada", "p").unwrap()).unwrap()["entity_id"].take();
    let west = east.fork();
    let method = json!({"issuer": "x", "method_name": "phone"});
    let method = put(&east, "identity/mfa/method/totp", method)["method_id"].take();
    let key = put(
        &east,
        "identity/mfa/method/totp/admin-generate",
        json!({"method_id": method, "entity_id": entity}),
    );
    put(
        &east,
        "identity/mfa/login-enforcement/all",
        json!({"mfa_method_ids": [method], "auth_method_types": "userpass"}),
    );
    assert_repaired(&west.repair_from(&east));
    assert_eq!(sign_in(&west, "ada", "p"), None);
    let code = crate::mfa::code_at(key["url"].as_str().unwrap(), west.now_ms());
    let mut login = west.request_as(
        None,
        Operation::Write,
        "auth/userpass/login/ada",
        &json!({"password": "p"}),
    );
    login.codes = PassCodes::new([format!("phone:{code}").as_str()]).unwrap();
    assert_ne!(parsed(west.send(&login).unwrap().auth)["client_token"], "");
}

#[test]
fn certificates_are_revoked_and_become_revocable() {
    let east = cluster()
        .with_engine(Arc::new(conclave_pki::engine()))
        .with_engine(Arc::new(conclave_cert::auth()));
    put(&east, "sys/mounts/pki", json!({"type": "pki"}));
    put(&east, "sys/auth/cert", json!({"type": "cert"}));
    put(&east, "pki/root/generate/internal", json!({"common_name": "ca", "key_type": "ec"}));
    put(&east, "pki/roles/any", json!({"allow_any_name": true, "key_type": "ec", "ttl": "1h"}));
    let issue = || put(&east, "pki/issue/any", json!({"common_name": "a"}))["serial_number"].take();
    let publish = |bench: &Bench, name: &str| {
        let crl = bench.read("pki/cert/crl").unwrap()["certificate"].take();
        put(bench, &format!("auth/cert/crls/{name}"), json!({"crl": crl}));
    };
    let (first, second) = (issue(), issue());
    publish(&east, "both");
    let west = east.fork();
    let (third, fourth) = (issue(), issue());
    for (bench, serial) in [(&east, &first), (&west, &second), (&east, &third)] {
        put(bench, "pki/revoke", json!({"serial_number": serial}));
        publish(bench, "both");
    }
    let report = west.repair_from(&east);
    assert_eq!(report["open"], 0, "{report:#}");
    assert_eq!(
        finding(&report, &format!("pki/cert/{}", first.as_str().unwrap()))["status"],
        "repaired"
    );
    put(&west, "pki/revoke", json!({"serial_number": fourth}));
    publish(&west, "new");
    let count = |name| {
        west.read(&format!("auth/cert/crls/{name}")).unwrap()["serials"].as_object().unwrap().len()
    };
    assert_eq!(["both", "new"].map(count), [3, 4]);
}

#[test]
fn the_loss_of_the_last_administrator_is_announced() {
    let east = cluster();
    east.write_policy("report", r#"path "sys/storage/*" { capabilities = ["read", "sudo"] }"#);
    let reader = east.create_token(&json!({"policies": ["report"], "no_parent": true}));
    let mut west = east.fork();
    west.root_token = reader;
    put(&east, "auth/token/revoke-self", json!({}));
    assert_eq!(unrepaired(&west.repair_from(&east)), ["sys/generate-root"]);
}

#[test]
fn a_namespace_that_was_deleted_and_restored_loses_only_its_shared_tokens() {
    let east = cluster();
    put(&east, "sys/namespaces/team", json!({}));
    let create = |bench: &Bench| {
        let created = bench.post("team/auth/token/create", &json!({"policies": ["default"]}));
        super::client_token(&super::parsed(created.unwrap().auth))
    };
    let shared = create(&east);
    let west = east.fork();
    east.wait_ms(1000);
    west.wait_ms(1000);
    let own = create(&west);
    east.delete("sys/namespaces/team").unwrap();
    put(&east, "sys/trash/restore/team", json!({}));
    let works = |token: &String| west.get_as(token, "team/auth/token/lookup-self").is_ok();
    assert!(works(&shared));
    assert_repaired(&west.repair_from(&east));
    assert_eq!([&shared, &own].map(works), [false, true]);
}
