//! Whatever Vault holds is copied or reported, and a dry run predicts the failures.

use std::path::Path;
use std::process::Command;

use conclave_e2e::{Api, Cluster};
use conclave_testkit::start_vault;
use serde_json::{Value, json};

use crate::migrate::{findings, get, migrate, output, put, report, text};

#[test]
#[ignore = "needs vault"]
fn settings_keys_and_certificates_are_copied_or_reported() {
    let cluster = Cluster::start(1);
    let ((_server, vault), target) = (start_vault(cluster.directory(), "source"), cluster.api());
    for (path, body) in include_str!("settings.txt").lines().filter_map(|line| line.split_once(' '))
    {
        vault.post(path, body.parse().unwrap());
    }
    let ca = json!({"common_name": "root", "key_type": "ec"});
    let ca = vault.post("pki/root/generate/exported", ca)["data"].take();
    let role = json!({"allow_any_name": true, "key_type": "ec", "ttl": "1h", "issuer_ref": ca["issuer_id"]});
    vault.post("pki/roles/web", role);
    let issued = vault.post("pki/issue/web", json!({"common_name": "a"}))["data"].take();
    vault.post("pki/revoke", json!({"serial_number": issued["serial_number"]}));
    // These are the mounts of a run that was killed before it wrote their settings.
    target.post("sys/mounts/pki", json!({"type": "pki"}));
    target.post("sys/auth/aws", json!({"type": "aws"}));

    let first = report(migrate(&vault, &cluster, &[]), 0);
    let manual = "auth/aws/config/client auth/aws/role auth/ldap/config auth/token auth/token/ \
        auth/userpass/ aws/config/root identity/ identity/oidc/config identity/oidc/key/default \
        pki/certs pki/certs/revoked pki/config/acme pki/issuers pki/roles/web sys/audit \
        sys/policies/acl/default transit/keys/locked";
    assert_eq!(findings(&first, "manual"), Vec::from_iter(manual.split(' ')));
    for (path, field, expected) in [
        ("sys/auth/ldap/tune", "user_lockout_threshold", json!(3)),
        ("sys/auth/userpass/tune", "user_lockout_threshold", json!(10_000)),
        ("sys/auth/token/tune", "max_lease_ttl", json!(3_600_000)),
        ("auth/aws/config/identity", "iam_alias", json!("full_arn")),
        ("aws/config/lease", "lease", json!("10m0s")),
        ("pki/config/crl", "expiry", json!("48h")),
        ("pki/config/auto-tidy", "safety_buffer", json!(3600)),
    ] {
        assert_eq!(target.get(path)["data"][field], expected, "{path}");
    }
    let plaintext = json!({"plaintext": "YQ=="});
    target.expect(400, "POST", "transit/encrypt/locked", plaintext.clone());

    target.post("auth/ldap/config", json!({"url": "ldaps://ldap.invalid", "userdn": "dc=a"}));
    let bundle = [text(&ca["certificate"]), text(&ca["private_key"])].join("\n");
    target.post("pki/issuers/import/bundle", json!({"pem_bundle": bundle}));
    target.post("pki/revoke", json!({"certificate": issued["certificate"]}));
    vault.post("transit/keys/locked/config", json!({"exportable": true}));
    let second = report(migrate(&vault, &cluster, &[]), 0);
    let changes = json!({"pki/roles/web": "update issuer_ref", "transit/keys/locked": "create"});
    assert_eq!(second["changes"], changes);
    for done in ["auth/ldap/config", "pki/issuers", "pki/roles/web", "pki/certs/revoked"] {
        assert!(!findings(&second, "manual").contains(&done), "{done}");
    }
    target.post("pki/issue/web", json!({"common_name": "b"}));
    let encrypted = target.post("transit/encrypt/locked", plaintext)["data"].take();
    assert_eq!(vault.post("transit/decrypt/locked", encrypted)["data"]["plaintext"], "YQ==");

    for server in [&vault, &target] {
        server.post("transit/keys/split", json!({}));
    }
    target.post("pki/config/crl", json!({"expiry": "24h"}));
    let third = report(migrate(&vault, &cluster, &["-dry-run"]), 2);
    assert_eq!(findings(&third, "conflict"), ["pki/config/crl", "transit/keys/split"]);
}

#[test]
#[ignore = "needs vault"]
fn a_dry_run_and_a_rehearsal_predict_the_failures() {
    let cluster = Cluster::shared();
    let ((_server, vault), target) = (start_vault(cluster.directory(), "source"), cluster.api());
    put(&vault, "wide", fields(9_999, 1));
    put(&vault, "wider", json!({"a": fields(6_000, 1), "b": fields(6_000, 1)}));
    let policies = Vec::from_iter((0..2049).map(|number| format!("p{number}")));
    vault.post("sys/auth/approle", json!({"type": "approle"}));
    vault.post("auth/approle/role/many", json!({"token_policies": policies}));
    vault.post("identity/group", json!({"name": "many", "policies": policies}));
    vault.post("identity/entity", json!({"name": "large", "metadata": fields(64, 500)}));
    vault.post("identity/entity", json!({"name": "padded "}));
    vault.post("sys/policies/acl/long", json!({"policy": "#".repeat(600_000) + "\n"}));

    // Only a server refuses these.
    vault.post("auth/approle/role/long", json!({"token_policies": ["p".repeat(300)]}));
    vault.post("sys/mounts/database", json!({"type": "database"}));
    let keys = json!({"db_name": "main", "credential_type": "rsa_private_key"});
    vault.post("database/roles/keys", keys);

    let failures = [
        "auth/approle/role/long",
        "auth/approle/role/many",
        "database/roles/keys",
        "identity/entity/name/large",
        "identity/entity/name/padded ",
        "identity/group/name/many",
        "secret/metadata/wider",
        "sys/policies/acl/long",
    ];
    let temporary = tempfile::tempdir().expect("a directory");
    for flags in [&["-dry-run"][..], &["-rehearse"], &[]] {
        assert_eq!(get(&target, "wide"), Value::Null);
        let mut command = migrate(&vault, &cluster, flags);
        command.env("TMPDIR", temporary.path()).env("VAULT_SEAL_TYPE", "transit");
        assert_eq!(findings(&report(command, 2), "failed"), failures, "{flags:?}");
        assert_eq!(temporary.path().read_dir().expect("it exists").count(), 0);
    }
    assert_eq!(get(&target, "wide"), fields(9_999, 1));
    conclave_testkit::wait_until("the rehearsal's namespace is deleted", || {
        target.request("LIST", "sys/namespaces", Value::Null).0 == 404
    });
}

#[test]
#[ignore = "needs vault"]
fn a_dry_run_predicts_denials_and_collisions() {
    let cluster = Cluster::start(1);
    let ((_server, vault), target) = (start_vault(cluster.directory(), "source"), cluster.api());
    target.post("sys/namespaces/team", json!({}));
    target.post("team/sys/mounts/secret", json!({"type": "kv-v2"}));
    target.post("team/secret/data/changed", json!({"data": {"a": "b"}}));
    target.post("team/sys/auth/approle", json!({"type": "approle"}));
    target.post("team/auth/approle/role/old", json!({"role_id": "taken"}));
    target.post("team/sys/mounts/apps", json!({"type": "kv"}));
    for name in ["new", "changed", "changed"] {
        put(&vault, name, json!({"a": "b"}));
    }
    vault.post("sys/auth/approle", json!({"type": "approle"}));
    vault.post("auth/approle/role/renamed", json!({"role_id": "taken"}));
    vault.post("auth/approle/role/plain", json!({}));
    vault.post("auth/token/roles/orphans", json!({"orphan": true}));
    vault.post("sys/mounts/apps/kv", json!({"type": "kv"}));
    vault.post("apps/kv/a", json!({"a": "b"}));
    vault.post("sys/mounts/transit", json!({"type": "transit"}));
    vault.post("transit/keys/a", json!({"exportable": true}));
    let policy = r#"
        path "team/transit/*" { capabilities = ["read", "list"] }
        path "team/*" { capabilities = ["create", "read", "update", "list", "sudo"] }
        path "team/secret/data/*" { capabilities = ["create", "read"] }
        path "team/auth/token/roles/*" {
          capabilities = ["create", "read", "update", "list"]
          denied_parameters = { orphan = [true] }
        }"#;
    target.post("sys/policies/acl/narrow", json!({"policy": policy}));
    let token = target.post("auth/token/create", json!({"policies": ["narrow"]}));
    let start = |flags: &[&str]| {
        let mut command = migrate(&vault, &cluster, flags);
        command.env("CONCLAVE_TOKEN", text(&token["auth"]["client_token"])).arg("-namespace=team");
        command
    };

    let mut untested = start(&["-dry-run"]);
    untested.env("TMPDIR", cluster.directory().join("missing"));
    assert_eq!(findings(&report(untested, 2), "failed"), ["-dry-run"]);
    let failures = [
        "apps/kv/",
        "auth/approle/role/renamed",
        "auth/token/roles/orphans",
        "secret/metadata/changed",
        "transit/keys/a",
        "transit/reserved-keys/a",
    ];
    for flags in [&["-dry-run"][..], &[]] {
        assert_eq!(findings(&report(start(flags), 2), "failed"), failures, "{flags:?}");
    }
    let [_, error] = output(migrate(&vault, &cluster, &["-namespace=missing"]), 2);
    assert!(error.contains("check the target's namespace"), "{error}");
}

#[test]
#[ignore = "needs vault"]
fn a_large_group_is_summarized_and_copied() {
    let cluster = Cluster::shared();
    let ((_server, vault), target) = (start_vault(cluster.directory(), "source"), cluster.api());
    let entity = |_| vault.post("identity/entity", json!({}))["data"]["id"].take();
    let mut members = Vec::from_iter((0..101).map(entity));
    vault.post("identity/group/name/all", json!({"member_entity_ids": members}));

    let [plan, _] = output(migrate(&vault, &cluster, &["-dry-run"]), 0);
    let lines = Vec::from_iter(plan.lines());
    assert!(lines[0].starts_with("Dry run: ") && lines.len() < 80, "{plan}");
    assert_eq!(lines[1].trim(), "102 identity/");
    assert!(plan.find("Manual: ") < plan.find(": create"), "{plan}");

    let directory = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("a directory");
    let alone = without_server(&migrate(&vault, &cluster, &["-dry-run"]), directory.path());
    let [_, warning] = output(alone, 0);
    assert!(warning.contains("conclaved is not installed"), "{warning}");

    members.extend((101..1001).map(entity));
    vault.post("identity/group/name/all", json!({"member_entity_ids": members}));
    report(migrate(&vault, &cluster, &[]), 0);
    assert_eq!(member_count(&target), 1001);
}

/// The same command, run from a directory that has no `conclaved`.
fn without_server(command: &Command, directory: &Path) -> Command {
    let program = directory.join("conclave");
    std::fs::hard_link(command.get_program(), &program).expect("a link");
    let mut alone = Command::new(program);
    alone.args(command.get_args()).env_clear();
    alone.envs(command.get_envs().filter_map(|(name, value)| Some((name, value?))));
    alone.env("PATH", directory);
    alone
}

fn member_count(api: &Api) -> usize {
    api.get("identity/group/name/all")["data"]["member_entity_ids"].as_array().map_or(0, Vec::len)
}

fn fields(count: usize, value_bytes: usize) -> Value {
    (0..count).map(|number| (format!("k{number}"), "v".repeat(value_bytes))).collect()
}
