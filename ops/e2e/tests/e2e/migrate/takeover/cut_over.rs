//! The checks of `operator resume`, and the trial period.

use std::net::TcpListener;
use std::process::Command;

use conclave_e2e::{Node, built};
use conclave_testkit::{Postgres, Slapd, save_snapshot, start_raft_vault};
use serde_json::Value::Null;
use serde_json::json;

use crate::migrate::{output, report, text};

#[test]
#[ignore = "needs postgres, slapd, vault"]
fn resume_finds_stale_passwords_and_a_trial_keeps_the_keys() {
    let directory = tempfile::tempdir().unwrap();
    let (postgres, slapd) = (Postgres::start(), Slapd::start(directory.path()));
    let (mut vault, shares) = start_raft_vault(&directory.path().join("vault"), &json!({}));
    let old = vault.api.clone();
    fill(&vault, &postgres, &slapd);
    let [kept, revoked] =
        [(); 2].map(|()| json!({"lease_id": old.get("database/creds/app")["lease_id"]}));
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
    new.post("sys/leases/revoke", revoked.clone());
    new.post("database/rotate-role/service", Null);
    let rotations = ["database/rotate-root/main", "ldap/rotate-root", "transit/keys/k/rotate"];
    for path in rotations {
        assert!(new.expect(400, "POST", path, Null).to_string().contains("-end-trial"));
    }
    new.post("transit/keys/other", json!({"exportable": true, "allow_plaintext_backup": true}));
    let backup = &new.get("transit/backup/other")["data"]["backup"];
    new.expect(400, "POST", "transit/restore/k", json!({"backup": backup, "force": true}));
    assert!(output(cli(&node, "operator resume -end-trial"), 0)[0].contains("trial has ended"));
    output(cli(&node, "operator resume -trial"), 2);

    new.post("sys/pause", Null);
    assert!(output(back(&node, &vault, ""), 2)[1].contains("unseal it first"));
    vault.unseal(&shares);
    vault.wait_until_active();
    report(back(&node, &vault, ""), 0);
    old.expect(400, "POST", "sys/leases/lookup", revoked);
    for path in rotations {
        new.post(path, Null);
    }
    let named = report(back(&node, &vault, ""), 0)["findings"].to_string();
    let lost = [
        "database/config/main",
        "ldap/config",
        "transit/keys/k",
        stale[1],
        text(&kept["lease_id"]),
    ];
    assert!(lost.iter().all(|it| named.contains(it)) && !named.contains(stale[0]), "{named}");
    vault.kill().unwrap();
    assert_eq!(report(cli(&node, "operator resume -dry-run"), 2)["passed"][0], running);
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
    api.post("database/roles/app", json!({"db_name": "main", "creation_statements": create}));
    let role = json!({"db_name": "main", "username": "service", "rotation_period": "24h"});
    api.post("database/static-roles/service", role);
    api.post("ldap/config", slapd.config());
    api.post("ldap/static-role/app", json!({"username": "app", "rotation_period": "24h"}));
    api.post("transit/keys/k", Null);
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
