use aws_lc_rs::digest::{SHA1_FOR_LEGACY_USE_ONLY, SHA256, digest};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use conclave_kernel::tokens::import::ANCESTORS_MAX;
use conclave_mount::{Operation, format_time};
use serde_json::{Value, json};

use crate::snapshot::testing::{DATA_KEY, value};
use crate::testing::{CUBBYHOLE, Imported, Vault};

const HOUR_NS: u64 = 3_600_000_000_000;
const UUID: &str = "5f0b6c1e-3a52-49c8-9c0d-0d6f8f6f1a11";

/// A time relative to that of the import.
fn in_hours(hours: i64) -> String {
    format_time(NOW_MS.saturating_add_signed(hours * 3_600_000))
}

/// The time of the test ledger, give or take a second.
const NOW_MS: u64 = 1_521_685_466_945;

fn merged(mut record: Value, more: Value) -> Value {
    record.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
    record
}

fn salted(id: &str) -> String {
    hex::encode(digest(&SHA256, id.as_bytes()))
}

/// Stores a token whose accessor is `of-ID`, and its lease unless that is null.
fn put_token(vault: &mut Vault, prefix: &str, id: &str, token: Value, lease: Value) {
    let defaults = json!({
        "id": id, "accessor": format!("of-{id}"), "policies": ["default"], "ttl": HOUR_NS,
        "path": "auth/token/create", "creation_time": NOW_MS / 1000 - 60,
    });
    let token = merged(defaults, token);
    if !lease.is_null() {
        let key =
            format!("{prefix}sys/expire/id/{}/{}", token["path"].as_str().unwrap(), salted(id));
        let defaults = json!({"expire_time": in_hours(1), "auth": {"renewable": true}});
        vault.put(&key, merged(defaults, lease));
    }
    vault.put(&format!("{prefix}sys/token/id/{}", salted(id)), token);
}

fn put_child(vault: &mut Vault, id: &str, parent: &str) {
    put_token(vault, "", id, json!({"parent": parent}), json!({}));
}

/// Stores the lease of a one-time SSH password.
fn put_lease(vault: &mut Vault, prefix: &str, id: &str, token: &str, more: Value) {
    let internal = json!({"secret_type": "secret_otp_type", "otp": UUID});
    let lease = json!({
        "lease_id": id, "client_token": token, "issue_time": in_hours(-1), "expire_time": in_hours(2),
        "secret": {"lease": HOUR_NS, "internal_data": internal},
    });
    vault.put(&format!("{prefix}sys/expire/id/{id}"), merged(lease, more));
}

fn with_ssh() -> Vault {
    let mut vault = Vault::default();
    let prefix = vault.mount("ssh/", "ssh");
    vault.put_raw(&format!("{prefix}salt"), UUID);
    vault
}

fn lease_id(letter: char) -> String {
    format!("ssh/creds/web/{}", letter.to_string().repeat(24))
}

fn valid<'a>(imported: &Imported, ids: &[&'a str]) -> Vec<&'a str> {
    ids.iter().copied().filter(|id| imported.bench.is_valid_token(id)).collect()
}

#[track_caller]
fn assert_findings(imported: &Imported, expected: &[(&str, &str)]) {
    let findings = imported.findings();
    for (path, text) in expected {
        let is_it = |it: &String| it.starts_with(path) && it.contains(text);
        assert!(findings.iter().any(is_it), "no {path}: {text} in {findings:#?}");
    }
    assert_eq!(findings.len(), expected.len(), "{findings:#?}");
}

#[test]
fn a_uuid_token_with_old_field_names_keeps_its_uses_and_its_cubbyhole() {
    let mut vault = Vault::default();
    let old = json!({
        "ID": UUID, "Accessor": "a", "Policies": ["default"], "Path": "auth/token/create",
        "DisplayName": "old", "NumUses": 2, "num_uses": 9, "CreationTime": 1_400_000_000, "TTL": 1,
    });
    vault.put("sys/token/id/salted", old);
    vault.put("sys/expire/id/auth/token/create/salted", json!({"expire_time": in_hours(1)}));
    let directory = hex::encode(digest(&SHA1_FOR_LEGACY_USE_ONLY, b"cubbyhole-uuidsalted"));
    vault.put(&format!("{CUBBYHOLE}{directory}/a/b"), json!({"n": 1}));
    let imported = vault.import();
    assert_findings(&imported, &[]);
    let found = &imported.write("auth/token/lookup-accessor", json!({"accessor": "a"})).unwrap();
    assert_eq!(found["data"]["display_name"], "old");
    assert_eq!(found["data"]["creation_time"], 1_400_000_000);
    let read = || imported.send(UUID, Operation::Read, "cubbyhole/a/b", Value::Null).ok();
    let reads = [0; 3].map(|_| read().map(|mut response| response["data"]["n"].take()));
    assert_eq!(reads, [Some(json!(1)), Some(json!(1)), None]);
}

#[test]
fn tokens_that_vault_would_refuse_stay_invalid_with_their_descendants() {
    let mut vault = Vault::default();
    let root = json!({"policies": ["root"], "ttl": 0});
    let ended = [
        ("expired", json!({}), json!({"expire_time": in_hours(-1)})),
        ("pending", json!({"num_uses": -1}), json!({})),
        ("pending-root", merged(root.clone(), json!({"num_uses": -2})), Value::Null),
        ("no-lease", json!({}), Value::Null),
        ("no-expiry", json!({"ttl": 0}), json!({"expire_time": "0001-01-01T00:00:00Z"})),
    ];
    let mut ids = vec!["s.root".to_owned(), "orphan".to_owned()];
    for (id, token, lease) in ended {
        put_token(&mut vault, "", id, token, lease);
        put_child(&mut vault, &format!("below-{id}"), id);
        ids.extend([id.to_owned(), format!("below-{id}")]);
    }
    put_token(&mut vault, "", "s.root", root, Value::Null);
    put_child(&mut vault, "orphan", "deleted");
    let imported = vault.import();
    assert_findings(&imported, &[]);
    let ids = Vec::from_iter(ids.iter().map(String::as_str));
    assert_eq!(valid(&imported, &ids), ["s.root", "orphan"]);
    assert_eq!(imported.report.discarded["expired and revoked tokens"], 10);
}

#[test]
fn a_deep_tree_is_revoked_from_any_level() {
    let mut vault = Vault::default();
    // The root of the tree was created on a node whose clock was ahead.
    put_token(&mut vault, "", "0", json!({"creation_time": NOW_MS}), json!({}));
    for depth in 1..=ANCESTORS_MAX + 1 {
        put_child(&mut vault, &depth.to_string(), &(depth - 1).to_string());
    }
    let imported = vault.import();
    let ids = ["0", "499", "500", "1024", "1025"];
    assert_eq!(valid(&imported, &ids), ids[..4]);
    let is_too_deep = |it: &String| it.starts_with("auth/token/accessors/of-1025: not imported");
    assert!(imported.findings().iter().any(is_too_deep));
    imported.write("auth/token/revoke", json!({"token": "500"})).unwrap();
    assert_eq!(valid(&imported, &ids), ids[..2]);
}

#[test]
fn a_token_whose_restrictions_cannot_be_imported_is_reported() {
    let mut vault = Vault::default();
    let refused = [
        ("socket", json!({"bound_cidrs": ["/run/socket"]}), "CIDR"),
        ("alone", json!({"no_identity_policies": true, "entity_id": UUID}), "entity's policies"),
        ("okta", json!({"path": "auth/okta/login/ada"}), "auth method"),
        ("odd", json!({"meta": 1}), "meta has an unknown format"),
        ("child", json!({"parent": "odd"}), "its parent"),
        ("cycle", json!({"parent": "cycle"}), "its parent"),
        ("of-damaged", json!({"parent": "unknown"}), "its parent"),
    ];
    for (id, token, _) in &refused {
        put_token(&mut vault, "", id, token.clone(), json!({}));
    }
    vault.put_raw("sys/token/id/damaged", "{");
    let imported = vault.import();
    let paths = refused.each_ref().map(|(id, ..)| format!("auth/token/accessors/of-{id}: "));
    let mut expected = Vec::from_iter(paths.iter().zip(&refused).map(|(path, it)| (&**path, it.2)));
    expected.push(("auth/token/damaged", "not a JSON object"));
    assert_findings(&imported, &expected);
    assert!(valid(&imported, &refused.map(|(id, ..)| id)).is_empty());
}

#[test]
fn an_inline_policy_becomes_a_named_one() {
    let mut vault = Vault::default();
    let policy = r#"path "sys/mounts" { capabilities = ["read"] }"#;
    put_token(&mut vault, "", "t", json!({"inline_policy": policy}), json!({}));
    let imported = vault.import();
    assert_findings(&imported, &[("auth/token/accessors/of-t", "inline policy")]);
    imported.send("t", Operation::Read, "sys/mounts", Value::Null).unwrap();
}

#[test]
fn leases_end_with_their_tokens_and_on_time() {
    let mut vault = with_ssh();
    put_token(&mut vault, "", "parent", json!({}), json!({"expire_time": in_hours(9)}));
    put_token(&mut vault, "", "expired", json!({}), json!({"expire_time": in_hours(-1)}));
    let batch = value(&DATA_KEY, "", b"\x1a\x06parent");
    let batch = format!("b.{}", URL_SAFE_NO_PAD.encode(batch));
    let uuid_id = format!("ssh/creds/web/{UUID}");
    let ids = [uuid_id, lease_id('b'), lease_id('c'), lease_id('d'), lease_id('e')];
    for (id, token) in ids.iter().zip(["parent", &batch, "deleted", "expired"]) {
        put_lease(&mut vault, "", id, token, json!({}));
    }
    put_lease(&mut vault, "", &ids[4], "parent", json!({"expire_time": in_hours(-1)}));
    let imported = vault.import();
    assert_findings(&imported, &[]);
    let bench = &imported.bench;
    let live = || ids.each_ref().map(|id| bench.has_lease(id));
    assert_eq!(live(), [true, true, true, false, false]);
    assert_eq!(bench.keys("sys/leases/lookup/ssh/creds/web").len(), 5, "all await revocation");
    imported.write("auth/token/revoke", json!({"token": "parent"})).unwrap();
    bench.tend_after(2);
    assert_eq!(live(), [false, false, true, false, false]);
    assert_eq!(bench.keys("sys/leases/lookup/ssh/creds/web"), ["c".repeat(24)]);
    bench.tend_after(2 * 3600);
    assert!(bench.list("sys/leases/lookup/ssh/creds/web").is_err());
}

#[test]
fn leases_that_need_attention_are_reported_without_their_errors() {
    let mut vault = with_ssh();
    let failed = json!({"expire_time": in_hours(-9), "revokeErr": "canary"});
    put_lease(&mut vault, "", &lease_id('a'), "", failed);
    put_lease(&mut vault, "", &lease_id('b'), "", json!({"expire_time": null}));
    put_lease(&mut vault, "", &lease_id('c').replace("ssh", "rabbitmq"), "", json!({}));
    put_lease(&mut vault, "", "ssh/creds/web/short", "", json!({}));
    let imported = vault.import();
    let expected = [
        ("sys/leases/ssh/creds/web/aaa", "Vault failed to revoke"),
        ("sys/leases/ssh/creds/web/bbb", "never expires"),
        ("sys/leases/rabbitmq/", "its mount"),
        ("sys/leases/ssh/creds/web/short", "its ID"),
    ];
    assert_findings(&imported, &expected);
    let failing = imported.read("sys/leases/failing").to_string();
    assert!(failing.contains(&lease_id('a')) && !failing.contains("canary"), "{failing}");
}

#[test]
fn identifiers_with_a_namespace_suffix_work_with_and_without_their_namespace() {
    let mut vault = Vault::default();
    let (prefix, token) = ("namespaces/1/", "s.child.zriAqx");
    vault.put("core/namespaces/1", json!({"id": "zriAqx", "uuid": "1", "path": "team/"}));
    let mount = json!({"path": "ssh/", "type": "ssh", "uuid": "m", "namespace_id": "zriAqx"});
    vault.put(&format!("{prefix}core/mounts/m"), mount);
    vault.put_raw(&format!("{prefix}logical/m/salt"), UUID);
    put_child(&mut vault, "parent", "");
    put_token(&mut vault, prefix, token, json!({"parent": "parent"}), json!({}));
    let [kept, revoked] = ['a', 'b'].map(|letter| lease_id(letter) + ".zriAqx");
    for id in [&kept, &revoked] {
        put_lease(&mut vault, prefix, id, token, json!({}));
    }
    let imported = vault.import();
    assert_findings(&imported, &[]);
    let look_up = |namespace: &str, id: &str| {
        let path = format!("{namespace}sys/leases/lookup");
        imported.send(token, Operation::Write, &path, json!({"lease_id": id})).is_ok()
    };
    imported.write("sys/leases/revoke", json!({"lease_id": revoked})).unwrap();
    for namespace in ["team/", ""] {
        let path = |route: &str| format!("{namespace}auth/token/{route}");
        imported.send(token, Operation::Write, &path("renew-self"), json!({})).unwrap();
        imported.write(&path("lookup"), json!({"token": token})).unwrap();
        imported
            .write(&path("lookup-accessor"), json!({"accessor": format!("of-{token}")}))
            .unwrap();
        assert!(look_up(namespace, &kept) && !look_up(namespace, &revoked));
    }
    assert!(imported.send(token, Operation::Read, "cubbyhole/a", Value::Null).is_err());
    imported.write("auth/token/revoke", json!({"token": "parent"})).unwrap();
    assert!(!imported.bench.is_valid_token(token));
    assert!(imported.write("team/sys/leases/lookup", json!({"lease_id": kept})).is_err());
}

#[test]
fn an_old_token_role_keeps_its_settings() {
    let mut vault = Vault::default();
    let role = json!({
        "name": "ci", "allowed_policies": ["a"], "period": HOUR_NS, "explicit_max_ttl": 2 * HOUR_NS,
        "bound_cidrs": ["10.0.0.0/8"], "token_type": "default-batch",
    });
    vault.put("sys/token/roles/ci", role);
    let imported = vault.import();
    assert_findings(&imported, &[]);
    let role = imported.read("auth/token/roles/ci");
    let expected = json!({
        "token_period": 3600, "token_explicit_max_ttl": 7200, "token_bound_cidrs": ["10.0.0.0/8"],
        "token_type": "default-batch", "renewable": false,
    });
    assert_eq!(merged(role.clone(), expected), role);
}

#[test]
fn only_current_lockouts_are_imported() {
    let mut vault = Vault::default();
    vault.mount_with("auth/people/", "userpass", json!({"accessor": "auth_people"}));
    vault.mount_with("auth/apps/", "approle", json!({"accessor": "auth_apps"}));
    for (key, age_seconds) in [
        ("root/auth_people/ada", 60),
        ("auth_people/bob", 60),
        ("auth_people/eve", 3600),
        ("auth_gone/ada", 60),
        ("root/auth_apps/canary", 60),
    ] {
        vault.put(&format!("core/login/lockedUsers/{key}"), json!(NOW_MS / 1000 - age_seconds));
    }
    let imported = vault.import();
    assert_findings(&imported, &[("sys/locked-users/auth_apps: ", "locks nobody out")]);
    let locked = imported.read("sys/locked-users").to_string();
    assert!(locked.contains(r#"["ada","bob"]"#), "{locked}");
}

#[test]
fn a_lockout_follows_the_tuning_of_its_mount() {
    const HOUR_S: u64 = 3600;
    let mut vault = Vault::default();
    let lockout = json!({"lockout_threshold": 10, "lockout_duration": 5 * HOUR_S * 1_000_000_000});
    let entry = json!({"accessor": "auth_userpass_1", "config": {"user_lockout_config": lockout}});
    vault.mount_with("auth/userpass/", "userpass", entry);
    for (name, hours) in [("ada", 1), ("bob", 6)] {
        let key = format!("core/login/lockedUsers/root/auth_userpass_1/{name}");
        vault.put(&key, json!(NOW_MS / 1000 - hours * HOUR_S));
    }
    let locked = vault.import().read("sys/locked-users");
    assert_eq!(
        locked["by_namespace"][0]["mount_accessors"][0]["alias_identifiers"],
        json!(["ada"])
    );
}
