//! What Vault's clients rely on, where the differential test cannot compare it.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use conclave_auth::AppRole;
use conclave_core::testing::Bench;
use conclave_kernel::{ErrorCode, Operation};
use serde_json::json;

use crate::cheap_hashes;

fn bench() -> Bench {
    let bench = Bench::new().with_engine(Arc::new(AppRole::new()));
    let userpass = cheap_hashes::userpass(bench.workers.clone());
    let bench = bench.with_engine(Arc::new(userpass));
    for kind in ["approle", "userpass"] {
        let mount = json!({"type": kind, "config": {"max_lease_ttl": "10m"}});
        bench.write(&format!("sys/auth/{kind}"), &mount).unwrap();
    }
    bench
}

#[test]
fn a_path_inside_a_mount_does_not_bypass_the_rules_of_the_mount() {
    let bench = bench();
    let all = r#"path "sys/*" { capabilities = ["read", "update", "sudo"] }"#;
    bench.write_policy("p", all);
    let token = bench.create_token(&json!({"policies": ["p"]}));
    for mount in ["sys/mounts/secret", "sys/mounts/auth/approle", "sys/auth/approle"] {
        let tune =
            || bench.post_as(&token, &format!("{mount}/a/tune"), &json!({"description": mount}));
        for rule in [
            r#"capabilities = ["deny"]"#,
            r#"capabilities = ["update", "sudo"], denied_parameters = { description = [] }"#,
        ] {
            bench.write_policy("p", &format!("{all}\npath \"{mount}/tune\" {{ {rule} }}"));
            for refused in [tune(), bench.get_as(&token, &format!("{mount}/a/tune"))] {
                assert_eq!(refused.unwrap_err().code, ErrorCode::PermissionDenied);
            }
        }
        bench.write_policy("p", all);
        tune().unwrap();
        assert_eq!(bench.read(mount).unwrap()["description"], mount);
    }
}

#[test]
fn with_emulation_a_role_has_only_the_extra_names_that_were_written() {
    let bench = bench();
    bench.write("auth/userpass/users/a", &json!({"password": "example"})).unwrap();
    for path in ["auth/approle/role/a", "auth/userpass/users/a"] {
        for (emulates, body, expected) in [
            (false, json!({"token_policies": "a"}), [true, true]),
            (true, json!({}), [false, false]),
            (true, json!({"policies": "a"}), [true, false]),
            (true, json!({"token_strictly_bind_ip": true}), [true, true]),
            (true, json!({"token_policies": "b"}), [false, true]),
        ] {
            bench.node.emulate_vault.store(emulates, Ordering::Relaxed);
            bench.write(path, &body).unwrap();
            let role = bench.read(path).unwrap();
            let has = ["policies", "token_strictly_bind_ip"].map(|name| role.get(name).is_some());
            assert_eq!(has, expected, "{path} {body}");
        }
    }
}

#[test]
fn a_capped_secret_id_causes_a_warning() {
    let bench = bench();
    for (ttl, is_capped) in [("10m", false), ("11m", true)] {
        for route in ["", "/secret-id-ttl", "/secret-id"] {
            let response =
                bench.post(&format!("auth/approle/role/a{route}"), &json!({"secret_id_ttl": ttl}));
            assert_eq!(response.unwrap().warnings.concat().contains("capped"), is_capped);
        }
    }
}

#[test]
fn a_replaced_group_alias_causes_a_warning() {
    let bench = bench();
    let group = bench.create("identity/group", &json!({"type": "external"}));
    let warnings = ["approle", "userpass"].map(|mount| {
        let accessor = bench.auth_accessor(mount);
        let alias = json!({"name": "a", "mount_accessor": accessor, "canonical_id": group});
        bench.post("identity/group-alias", &alias).unwrap().warnings.len()
    });
    assert_eq!(warnings, [0, 1]);
}

#[test]
fn a_namespace_is_addressed_by_its_listed_key_and_null_clears_its_metadata() {
    let bench = Bench::new();
    bench.write("sys/namespaces/n", &json!({"custom_metadata": {"a": "b"}})).unwrap();
    for (patch, left) in
        [(json!({}), json!({"a": "b"})), (json!({"custom_metadata": null}), json!({}))]
    {
        bench.call(Operation::Patch, "sys/namespaces/n/", &patch).unwrap();
        assert_eq!(bench.read("sys/namespaces/n/").unwrap()["custom_metadata"], left);
    }
}

#[test]
fn a_change_to_a_version_advances_updated_time() {
    let bench = Bench::new();
    bench.write("secret/data/a", &json!({"data": {}})).unwrap();
    let updated = || bench.read("secret/metadata/a").unwrap()["updated_time"].take();
    for (route, changes) in
        [("delete", true), ("undelete", true), ("destroy", true), ("delete", false)]
    {
        let before = updated();
        bench.advance_clock_s(1);
        bench.write(&format!("secret/{route}/a"), &json!({"versions": [1]})).unwrap();
        assert_eq!(updated() != before, changes, "{route}");
    }
}

#[test]
fn an_unsupported_second_factor_is_named() {
    let error = Bench::new().write("identity/mfa/method/duo", &json!({})).unwrap_err();
    assert!(error.message.contains("Duo is not supported"), "{error}");
}
