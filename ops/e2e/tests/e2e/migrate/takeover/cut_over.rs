//! The checks of `operator resume`, and the trial period.

use std::net::TcpListener;
use std::process::Command;

use conclave_e2e::{Api, Node, built};
use conclave_testkit::{Postgres, Slapd, save_snapshot, start_raft_vault};
use serde_json::Value::{self, Null};
use serde_json::json;

use crate::migrate::{findings, output, report, text};

#[test]
#[ignore = "needs postgres, slapd, vault"]
fn resume_finds_stale_passwords_and_a_trial_keeps_the_keys() {
    let directory = tempfile::tempdir().unwrap();
    let (postgres, slapd) = (Postgres::start(), Slapd::start(directory.path()));
    let (mut vault, shares) = start_raft_vault(&directory.path().join("vault"), &json!({}));
    let old = vault.api.clone();
    fill(&vault, &postgres, &slapd);
    let [kept, revoked, stuck] = [(); 3].map(|()| old.get("database/creds/app"));
    let owner = text(&stuck["data"]["username"]).to_owned();
    let [kept, revoked, stuck] =
        [kept, revoked, stuck].map(|it| json!({"lease_id": it["lease_id"]}));
    let node = take_over(&vault, &shares);
    let new = &node.api;
    let running = format!("Vault at {}", old.address);
    let failed = || {
        let checks = report(cli(&node, "operator resume -dry-run"), 2);
        assert!(checks["unchecked"]["kubernetes/"].is_string(), "{checks:#}");
        Vec::from_iter(checks["failed"].as_object().unwrap().keys().cloned())
    };
    assert_eq!(failed(), [running.as_str()]);

    for path in
        ["database/rotate-root/stale", "database/rotate-role/service", "ldap/rotate-role/app"]
    {
        old.post(path, Null);
    }
    let stale =
        ["database/config/stale", "database/static-roles/service", "ldap/static-role/app (app)"];
    let [_, refusal] = output(cli(&node, "operator resume"), 2);
    assert!(stale.iter().all(|it| refusal.contains(it)) && refusal.contains(&running), "{refusal}");
    new.expect(503, "POST", "sys/leases/renew", kept.clone());
    old.post("sys/seal", Null);
    assert_eq!(failed(), stale);
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let silent = format!("http://{}", listener.local_addr().unwrap());
    let [_, refusal] = output(cli(&node, &format!("operator resume -vault-address={silent}")), 2);
    let expected = format!("failed: Vault at {silent}: the address does not respond");
    assert!(refusal.contains(&expected), "{refusal}");

    for step in ["resume -force -trial", "pause", "resume"] {
        output(cli(&node, &format!("operator {step}")), 0);
    }
    new.post("sys/leases/renew", kept.clone());
    new.post("sys/leases/revoke", json!({"lease_id": revoked["lease_id"], "sync": true}));
    new.post("database/rotate-role/service", Null);
    for path in ROTATIONS {
        assert!(new.expect(400, "POST", path, Null).to_string().contains("-end-trial"));
    }
    let ciphertext = make_keys(new);
    let backup = &new.get("transit/backup/other")["data"]["backup"];
    new.expect(400, "POST", "transit/restore/k", json!({"backup": backup, "force": true}));
    assert!(output(cli(&node, "operator resume -end-trial"), 0)[0].contains("trial has ended"));
    output(cli(&node, "operator resume -trial"), 2);

    // A role that owns a schema cannot be dropped.
    postgres.query(&format!(r#"CREATE SCHEMA held AUTHORIZATION "{owner}""#)).expect("a schema");
    new.post("sys/pause", Null);
    new.request("POST", "sys/leases/revoke", stuck.clone());
    assert!(output(back(&node, &vault, ""), 2)[1].contains("unseal it first"));
    vault.unseal(&shares);
    vault.wait_until_active();
    check_leases(&node, &vault, &postgres, [revoked, stuck]);
    check_keys(&node, &vault, &ciphertext);
    check_rotations(&node, &vault, &kept);
    vault.kill().unwrap();
    assert_eq!(report(cli(&node, "operator resume -dry-run"), 2)["passed"][0], running);
}

/// Makes keys that Vault lacks, and returns a ciphertext of the one that `encrypt` has created.
fn make_keys(api: &Api) -> Value {
    let post = |path: &str, body: Value| {
        let mut response = api.post(path, body);
        assert!(response["warnings"].to_string().contains("Vault lacks it"), "{response}");
        response["data"].take()
    };
    post("transit/keys/other", json!({"exportable": true, "allow_plaintext_backup": true}));
    for (name, settings) in replaced_keys() {
        let path = format!("transit/keys/{name}");
        api.post(&format!("{path}/config"), json!({"deletion_allowed": true}));
        api.ok("DELETE", &path, Null);
        post(&path, settings);
    }
    api.post("transit/keys/k/config", json!({"min_encryption_version": 1}));
    post("transit/encrypt/fresh", json!({"plaintext": "eA=="}))["ciphertext"].take()
}

fn replaced_keys() -> [(&'static str, Value); 2] {
    [("aes", json!({})), ("mac", json!({"type": "hmac", "key_size": 32}))]
}

/// The role of the first lease is gone, so its statement fails. That of the second still exists.
fn check_leases(node: &Node, vault: &Node, postgres: &Postgres, [revoked, stuck]: [Value; 2]) {
    let old = &vault.api;
    let first = report(back(node, vault, ""), 2);
    let path = format!("sys/leases/lookup/{}", text(&stuck["lease_id"]));
    assert_eq!(findings(&first, "failed"), [path.as_str()], "{first:#}");
    assert!(message(&first, &path).contains("cannot be dropped"), "{first:#}");
    old.expect(400, "POST", "sys/leases/lookup", revoked);
    old.post("sys/leases/lookup", stuck.clone());

    postgres.query("DROP SCHEMA held").expect("the schema exists");
    let second = report(back(node, vault, ""), 0);
    assert_eq!(message(&second, &path), "");
    old.expect(400, "POST", "sys/leases/lookup", stuck);
    let roles = postgres.query("SELECT count(*) FROM pg_roles WHERE rolname LIKE 'v-%'");
    assert_eq!(roles.expect("a count").trim(), "1", "only the live lease has its role");
}

/// Each key is named until the operator has followed the advice.
fn check_keys(node: &Node, vault: &Node, ciphertext: &Value) {
    let named = report(back(node, vault, ""), 0);
    for (name, expected) in [
        ("fresh", "Vault lacks this key"),
        ("aes", "another key of this name"),
        ("mac", "another key of this name"),
        ("k", "cannot update min_encryption_version"),
    ] {
        assert!(message(&named, &format!("transit/keys/{name}")).contains(expected), "{named:#}");
    }
    assert!(message(&named, "/").contains("keep the cluster"), "{named:#}");

    let open = json!({"exportable": true, "allow_plaintext_backup": true});
    node.api.post("transit/keys/fresh/config", open);
    vault.api.post("transit/keys/k/config", json!({"min_encryption_version": 1}));
    let done = report(back(node, vault, ""), 0);
    for name in ["fresh", "k", "other", "same"] {
        assert_eq!(message(&done, &format!("transit/keys/{name}")), "");
    }
    vault.api.post("transit/decrypt/fresh", json!({"ciphertext": ciphertext}));
}

/// What Conclave has rotated or renewed is named, but not what only Vault has rotated.
fn check_rotations(node: &Node, vault: &Node, renewed: &Value) {
    for path in ROTATIONS {
        node.api.post(path, Null);
    }
    let named = report(back(node, vault, ""), 0);
    assert!(message(&named, "transit/keys/k").contains("new versions"), "{named:#}");
    let lost = [
        "database/config/main",
        "ldap/config",
        "database/static-roles/service",
        text(&renewed["lease_id"]),
    ];
    let named = named["findings"].to_string();
    assert!(lost.iter().all(|it| named.contains(it)), "{named}");
    assert!(!named.contains("database/config/stale"), "{named}");
}

fn fill(Node { api, .. }: &Node, postgres: &Postgres, slapd: &Slapd) {
    for kind in ["database", "ldap", "transit", "kubernetes"] {
        api.post(&format!("sys/mounts/{kind}"), json!({"type": kind}));
    }
    for name in ["main", "stale", "service"] {
        postgres
            .query(&format!("CREATE ROLE {name} SUPERUSER LOGIN PASSWORD 'canary'"))
            .expect("a role");
    }
    for name in ["main", "stale"] {
        let connection = json!({"plugin_name": "postgresql-database-plugin", "allowed_roles": "*",
            "connection_url": postgres.connection_url(), "username": name, "password": "canary"});
        api.post(&format!("database/config/{name}"), connection);
    }
    let create = r#"CREATE ROLE "{{name}}" LOGIN PASSWORD '{{password}}'"#;
    let role = json!({"db_name": "main", "creation_statements": create,
        "revocation_statements": r#"DROP ROLE "{{name}}";"#});
    api.post("database/roles/app", role);
    let role = json!({"db_name": "main", "username": "service", "rotation_period": "24h"});
    api.post("database/static-roles/service", role);
    api.post("ldap/config", slapd.config());
    api.post("ldap/static-role/app", json!({"username": "app", "rotation_period": "24h"}));
    api.post("transit/keys/k", Null);
    api.post("transit/keys/same", json!({"type": "hmac", "key_size": 32}));
    for (name, settings) in replaced_keys() {
        api.post(&format!("transit/keys/{name}"), settings);
    }
}

/// Imports a snapshot into a node beside Vault, and starts it.
pub(super) fn take_over(vault: &Node, shares: &[String]) -> Node {
    let [snapshot, directory] = ["vault.snap", "conclave"].map(|it| vault.directory().join(it));
    save_snapshot(&vault.api, &snapshot);
    let mut node = Node::new(&built("conclaved"), &directory, "one").expect("a node");
    let result = super::import(&node, &snapshot, &[], &shares.join("\n"));
    node.api = node.api.with_token(text(&result["root_token"]));
    node.start().expect("it starts");
    let shares = serde_json::from_value::<Vec<String>>(result["unseal_keys_b64"].clone());
    node.unseal(&shares.expect("shares"));
    node.wait_until_active();
    node
}

/// All that a report says about a path.
pub(super) fn message(report: &Value, path: &str) -> String {
    let all = report["findings"].as_array().expect("a list").iter();
    all.filter(|it| it["path"] == path).map(|it| text(&it["message"])).collect()
}

pub(super) fn back(node: &Node, vault: &Node, flags: &str) -> Command {
    let mut command = cli(node, &format!("migrate back -source={} {flags}", vault.api.address));
    command.env("CONCLAVE_SOURCE_TOKEN", vault.api.token());
    command
}

pub(super) fn cli(node: &Node, line: &str) -> Command {
    let mut command = Command::new(built("conclave"));
    command.args(line.split_whitespace()).env_clear().env("HOME", node.directory());
    command.env("CONCLAVE_ADDR", &node.api.address).env("CONCLAVE_TOKEN", node.api.token());
    command
}

const ROTATIONS: [&str; 3] =
    ["database/rotate-root/main", "ldap/rotate-root", "transit/keys/k/rotate"];
