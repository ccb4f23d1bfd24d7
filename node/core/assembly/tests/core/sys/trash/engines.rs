//! The objects that Terraform deletes before their mount.

use std::time::Duration;

use conclave_mount::testing::Inline;
use conclave_mount::{Context, Router, delete};

use super::*;
use crate::cheap_hashes;

fn mounted(engine: Router, kind: &str) -> Bench {
    let bench = Bench::new().with_engine(Arc::new(engine));
    post(&bench, "sys/config/trash", json!({"retention": "7d"}));
    post(&bench, "sys/mounts/m", json!({"type": kind}));
    bench
}

/// Deletes the objects and then their mount, restores it, and compares them.
fn destroy_and_restore(bench: &Bench, objects: &[&str]) {
    let read = || Vec::from_iter(objects.iter().map(|path| bench.read(path).unwrap()));
    let before = read();
    for path in objects.iter().chain(&["sys/mounts/m"]) {
        bench.delete(path).unwrap();
    }
    assert_eq!(restore(bench, "m").unwrap()["contents_restored"], objects.len());
    assert_eq!(read(), before);
}

fn generate_root(bench: &Bench) -> Value {
    let body = json!({"common_name": "root", "key_type": "ec", "ttl": "24h"});
    post(bench, "m/root/generate/internal", body)
}

#[test]
fn a_restored_pki_mount_issues_from_the_same_ca() {
    let bench = mounted(conclave_pki::engine(), "pki");
    let root = generate_root(&bench);
    post(&bench, "m/roles/web", json!({"allow_any_name": true, "key_type": "ec", "ttl": "1h"}));
    destroy_and_restore(&bench, &["m/roles/web", "m/issuer/default", "m/key/default"]);
    let issued = post(&bench, "m/issue/web", json!({"common_name": "example.com"}));
    assert_eq!(issued["issuing_ca"], root["certificate"]);
}

#[test]
fn a_restored_ca_leaves_a_newer_default_and_its_purge_needs_sudo() {
    let bench = mounted(conclave_pki::engine(), "pki");
    generate_root(&bench);
    bench.delete("m/root").unwrap();
    let newer = generate_root(&bench);
    restore(&bench, "m/root").unwrap();
    assert_eq!(bench.keys("m/issuers/").len(), 2);
    assert_eq!(bench.read("m/config/issuers").unwrap()["default"], newer["issuer_id"]);

    bench.delete("m/root").unwrap();
    for (capabilities, is_allowed) in [("delete", false), ("delete sudo", true)] {
        let token = token_with(&bench, &[("sys/trash/*", "update"), ("m/root", capabilities)]);
        bench.post_as(&token, "sys/trash/restore/m/root", &json!({})).unwrap_err();
        assert_eq!(bench.post_as(&token, "sys/trash/purge/m/root", &json!({})).is_ok(), is_allowed);
    }
    restore(&bench, "m/root").unwrap_err();
}

#[test]
fn a_restored_ssh_mount_has_its_keys_and_overwrites_none() {
    let bench = mounted(conclave_ssh::engine(), "ssh");
    for path in ["m/config/ca", "m/issuers/import/next"] {
        post(&bench, path, json!({"key_type": "ed25519"}));
    }
    post(&bench, "m/roles/ops", json!({"key_type": "ca", "allow_user_certificates": true}));
    destroy_and_restore(&bench, &["m/roles/ops", "m/issuer/next", "m/config/ca"]);
    bench.delete("m/config/ca").unwrap();
    post(&bench, "m/config/ca", json!({"key_type": "ed25519"}));
    assert_eq!(restore(&bench, "m/config/ca").unwrap_err().code, ErrorCode::InvalidRequest);
}

#[test]
fn a_restored_database_mount_has_its_passwords() {
    let bench = mounted(conclave_database::engine(), "database");
    let connection = json!({"plugin_name": "postgresql-database-plugin", "allowed_roles": "*",
        "connection_url": "postgres://{{username}}:{{password}}@db.invalid/app",
        "username": "admin", "password": "secret", "verify_connection": false});
    post(&bench, "m/config/pg", connection);
    post(&bench, "m/roles/web", json!({"db_name": "pg", "creation_statements": "SELECT 1"}));
    let role = json!({"db_name": "pg", "username": "app", "rotation_period": "24h",
        "skip_import_rotation": true, "password": "kept"});
    post(&bench, "m/static-roles/app", role);
    destroy_and_restore(&bench, &["m/static-roles/app", "m/roles/web", "m/config/pg"]);
    assert_eq!(bench.read("m/static-creds/app").unwrap()["password"], "kept");
}

#[test]
fn an_engine_without_hooks_gets_its_objects_back_and_overwrites_none() {
    let bench = mounted(conclave_totp::engine(), "totp");
    let key = json!({"generate": true, "exported": false, "issuer": "shop", "account_name": "ada"});
    post(&bench, "m/keys/k", key.clone());
    destroy_and_restore(&bench, &["m/keys/k"]);
    bench.delete("m/keys/k").unwrap();
    let token = token_with(&bench, &[("sys/trash/*", "update"), ("m/*", "read delete")]);
    let denied = bench.post_as(&token, "sys/trash/restore/m/keys/k", &json!({}));
    assert_eq!(code(denied), ErrorCode::PermissionDenied);
    post(&bench, "m/keys/k", key);
    assert_invalid(restore(&bench, "m/keys/k"));
}

#[test]
fn the_roles_of_auth_methods_without_hooks_return_alone_and_with_their_mount() {
    let jwt = json!({"role_type": "jwt", "user_claim": "sub", "bound_subject": "ci"});
    let aws = json!({"auth_type": "ec2", "bound_account_id": "123456789012"});
    let gcp = json!({"type": "iam", "bound_service_accounts": "ci@shop.iam.gserviceaccount.com"});
    let pod = json!({"bound_service_account_names": "ci", "bound_service_account_namespaces": "a"});
    for (engine, kind, path, role) in [
        (conclave_jwt::jwt(), "jwt", "role/CI", jwt),
        (conclave_ldap::auth(), "ldap", "groups/Ops/Berlin", json!({"policies": "ops"})),
        (conclave_ldap::auth(), "ldap", "users/Ada", json!({"groups": "ops"})),
        (conclave_aws::auth(), "aws", "role/CI", aws),
        (conclave_azure::auth(), "azure", "role/CI", json!({"bound_group_ids": "ops"})),
        (conclave_gcp::auth(), "gcp", "role/CI", gcp),
        (conclave_kubernetes::auth(), "kubernetes", "role/CI", pod),
    ] {
        let (bench, path) = (bench().with_engine(Arc::new(engine)), format!("auth/m/{path}"));
        post(&bench, "sys/auth/m", json!({"type": kind}));
        post(&bench, &path, role);
        let before = bench.read(&path).unwrap();
        bench.delete(&path).unwrap();
        assert!(restore(&bench, &path).unwrap_err().message.contains("lower case"), "{kind}");
        restore(&bench, &path.to_lowercase()).expect(kind);
        bench.delete(&path).unwrap();
        bench.delete("sys/auth/m").unwrap();
        assert_eq!(restore(&bench, "auth/m").unwrap()["contents_restored"], 1, "{kind}");
        assert_eq!(bench.read(&path).unwrap(), before, "{kind}");
    }
}

#[test]
fn the_roles_and_configurations_of_cloud_engines_return_with_their_mount() {
    let aws = json!({"credential_type": "assumed_role",
        "role_arns": "arn:aws:iam::123456789012:role/deploy"});
    let azure = json!({"subscription_id": "s", "tenant_id": "t", "client_id": "c",
        "client_secret": "secret"});
    let pod = json!({"allowed_kubernetes_namespaces": "a", "service_account_name": "ci"});
    for (engine, kind, path, object) in [
        (conclave_aws::engine(), "aws", "m/roles/Deploy", aws),
        (conclave_azure::engine(), "azure", "m/config", azure),
        (conclave_kubernetes::engine(), "kubernetes", "m/roles/Deploy", pod),
    ] {
        let bench = mounted(engine, kind);
        post(&bench, path, object);
        destroy_and_restore(&bench, &[path]);
    }
}

#[test]
fn a_deletion_that_plans_a_job_or_empties_the_cubbyhole_is_final() {
    async fn create(mut cx: Context<'_>) -> Result<(), Error> {
        cx.schedule(&cx.request.path, Duration::from_secs(WEEK_S))?;
        cx.store(&cx.request.path, &true)
    }
    async fn remove(mut cx: Context<'_>) -> Result<(), Error> {
        match cx.param("name") {
            "external" => cx.schedule(&cx.request.path, Duration::from_secs(WEEK_S))?,
            _ => cx.cancel(&cx.request.path)?,
        }
        cx.delete(&cx.request.path)
    }
    let routes =
        [conclave_mount::post("a/:name", "Create.", create), delete("a/:name", "Delete.", remove)];
    let bench = mounted(Router::secrets("accounts").serving(routes), "accounts");
    for path in ["m/a/external", "m/a/local", "cubbyhole/a"] {
        post(&bench, path, json!({"a": "b"}));
        bench.delete(path).unwrap();
    }
    assert_eq!(paths(&bench.read("sys/trash").unwrap()), ["m/a/local"]);
    restore(&bench, "m/a/local").unwrap();
}

#[test]
fn a_restored_auth_method_has_its_roles_and_users_but_no_revoked_secret_id() {
    let bench = bench()
        .with_engine(Arc::new(conclave_auth::AppRole::new()))
        .with_engine(Arc::new(cheap_hashes::userpass(Arc::new(Inline))));
    for kind in ["approle", "userpass"] {
        post(&bench, &format!("sys/auth/{kind}"), json!({"type": kind}));
    }
    let password = json!({"password": "secret"});
    post(&bench, "auth/userpass/users/ada", password.clone());
    post(&bench, "auth/approle/role/ci", json!({"role_id": "ci"}));
    let issue = || {
        let issued = post(&bench, "auth/approle/role/ci/secret-id", json!({}));
        json!({"role_id": "ci", "secret_id": issued["secret_id"]})
    };
    let revoked = issue();
    for (mount, object) in [("auth/approle", "role/ci"), ("auth/userpass", "users/Ada")] {
        bench.delete(&format!("{mount}/{object}")).unwrap();
        bench.delete(&format!("sys/{mount}")).unwrap();
        assert_eq!(restore(&bench, mount).unwrap()["contents_restored"], 1);
    }
    bench.post("auth/userpass/login/ada", &password).unwrap();
    assert!(bench.post("auth/approle/login", &revoked).is_err());
    let fresh = issue();
    bench.post("auth/approle/tidy/secret-id", &json!({})).unwrap();
    bench.post("auth/approle/login", &fresh).unwrap();
}

#[test]
fn a_deny_rule_in_another_letter_case_prevents_a_restore() {
    let bench = bench().with_engine(Arc::new(conclave_auth::AppRole::new()));
    post(&bench, "sys/auth/approle", json!({"type": "approle"}));
    let rules = [
        ("sys/trash/*", "update"),
        ("auth/*", "create update"),
        ("auth/approle/role/Admin", "deny"),
    ];
    let token = token_with(&bench, &rules);
    let delete_and_restore = |name: &str| {
        let path = format!("auth/approle/role/{name}");
        post(&bench, &path, json!({}));
        bench.delete(&path).unwrap();
        bench.post_as(&token, &format!("sys/trash/restore/{path}"), &json!({}))
    };
    delete_and_restore("web").unwrap();
    assert_eq!(code(delete_and_restore("admin")), ErrorCode::PermissionDenied);
}

#[test]
fn an_object_that_is_too_large_for_the_trash_is_deleted_with_a_warning() {
    async fn create(mut cx: Context<'_>) -> Result<(), Error> {
        cx.store(&cx.request.path, &"x".repeat(700_000))
    }
    async fn remove(mut cx: Context<'_>) -> Result<(), Error> {
        cx.delete("parts/a").and_then(|()| cx.delete("parts/b"))
    }
    let routes =
        [conclave_mount::post("parts/:name", "Create.", create), delete("all", "Delete.", remove)];
    let bench = mounted(Router::secrets("large").serving(routes), "large");
    for path in ["m/parts/a", "m/parts/b"] {
        post(&bench, path, json!({}));
    }
    let warnings = || bench.send(&bench.request(Operation::Delete, "m/all", b"")).unwrap().warnings;
    assert!(warnings()[0].starts_with("the object is too large"));
    assert!(warnings().is_empty(), "nothing is left to delete");
    assert_eq!(code(restore(&bench, "m/all")), ErrorCode::NotFound);
}
