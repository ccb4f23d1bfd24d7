//! Migration from a real Vault. `CONCLAVE_TEST_MIGRATE_SECRETS` sets the size of the interrupted run.

use std::io::{BufRead, BufReader};
use std::process::Stdio;

use conclave_e2e::{Api, Cluster};
use conclave_testkit::{Postgres, start_vault, wait_until};
use serde_json::{Value, json};

use crate::migrate::{findings, get, migrate, output, put, report, text};

#[test]
#[ignore = "needs vault"]
fn a_killed_migration_resumes_without_a_difference() {
    let count =
        std::env::var("CONCLAVE_TEST_MIGRATE_SECRETS").map_or(300, |n| n.parse::<usize>().unwrap());
    let cluster = Cluster::start(1);
    let (_server, vault) = start_vault(cluster.directory(), "source");
    let names: Vec<_> =
        (0..count).map(|index| format!("team-{}/app-{index}", index % 17)).collect();
    for (index, name) in names.iter().enumerate() {
        for version in 0..if index % 50 == 0 { 13 } else { 1 + index % 3 } {
            put(&vault, name, json!({"password": format!("canary-{index}-{version}")}));
        }
        let (route, body) = match index % 7 {
            0 => ("delete", json!({"versions": [1]})),
            1 => ("destroy", json!({"versions": [1]})),
            2 => ("metadata", json!({"custom_metadata": {"owner": name}, "cas_required": true})),
            _ => continue,
        };
        vault.post(&format!("secret/{route}/{name}"), body);
    }

    let mut child = migrate(&vault, &cluster, &[]).stderr(Stdio::piped()).spawn().unwrap();
    let halfway = format!("Copying: {} of", (count / 200).max(1) * 100);
    let mut progress = BufReader::new(child.stderr.take().unwrap()).lines();
    let is_halfway = progress.any(|line| line.unwrap().starts_with(&halfway));
    child.kill().unwrap();
    assert!(child.wait().unwrap().code().is_none() && is_halfway);

    let resumed = report(migrate(&vault, &cluster, &[]), 0);
    let copied = resumed["changes"].as_object().unwrap().len();
    println!("the second run copied {copied} of {count} secrets");
    assert!(copied < count && resumed["verified"].as_u64().unwrap() >= count as u64);
    for name in &names {
        assert_eq!(history(&cluster.api(), name), history(&vault, name), "{name}");
    }
}

#[test]
#[ignore = "needs postgres, vault"]
fn clients_keep_working_and_the_report_names_the_rest() {
    let cluster = Cluster::start(1);
    let ((_server, vault), target) = (start_vault(cluster.directory(), "source"), cluster.api());
    for (path, body) in include_str!("source.txt").lines().filter_map(|line| line.split_once(' ')) {
        // A new KV mount refuses requests for a moment.
        wait_until(path, || {
            let response = vault.send_raw("POST", path, &[], body.as_bytes()).unwrap();
            assert!(response.is_success() || response.status == 400, "{path}: {response}");
            response.is_success()
        });
    }
    create_identities(&vault);
    let postgres = Postgres::start();
    let connection = create_static_role(&vault, &postgres);

    let mounts = target.get("sys/mounts")["data"].take();
    let [plan, _] = output(migrate(&vault, &cluster, &["-dry-run"]), 0);
    println!("{plan}");
    assert!(plan.contains("team/kv/metadata/app: create\n"));
    assert_eq!(target.get("sys/mounts")["data"], mounts);
    assert_eq!(get(&target, "web-id"), Value::Null);

    let first = report(migrate(&vault, &cluster, &[]), 0);
    let manual = "auth/token auth/userpass/users/ada auth/approle/role/web database/config/main \
        database/static-roles/app pki/issuers rabbitmq/ ssh/config/ca totp/keys/shared transit/keys/locked";
    for path in manual.split(' ') {
        assert!(findings(&first, "manual").contains(&path), "{path}");
    }
    let exact = target.send_raw("GET", "old/app/db", &[], &[]).unwrap();
    assert!(exact.text().contains("123456789012345678901234567890"));
    assert_eq!(target.get("sys/auth/userpass/tune")["data"]["user_lockout_threshold"], 3);

    let secret_id = target.post("auth/approle/role/web/secret-id", json!({}));
    let login = json!({"role_id": "web-id", "secret_id": secret_id["data"]["secret_id"]});
    let auth = target.with_token("").post("auth/approle/login", login)["auth"].take();
    assert_eq!(auth["identity_policies"], json!(["inherited"]));
    let client = target.with_token(text(&auth["client_token"]));
    assert_eq!([get(&client, "web-id"), get(&client, "web")], [json!({"k": 1}), json!({"k": 2})]);

    target.post("database/config/main", connection);
    vault.post("transit/keys/orders/rotate", json!({}));
    let second = report(migrate(&vault, &cluster, &[]), 0);
    assert_eq!(second["changes"], json!({"transit/keys/orders": "add versions"}));
    assert!(!findings(&second, "manual").contains(&"database/config/main"));
    for (key, version) in [
        ("orders", 1),
        ("orders", 3),
        ("export-only", 1),
        ("export-only", 2),
        ("chacha", 1),
        ("aes128", 1),
    ] {
        let body = json!({"plaintext": "YQ==", "key_version": version});
        let encrypted = vault.post(&format!("transit/encrypt/{key}"), body)["data"].take();
        assert_eq!(
            target.post(&format!("transit/decrypt/{key}"), encrypted)["data"]["plaintext"],
            "YQ=="
        );
    }

    for server in [&vault, &target] {
        server.post("transit/keys/orders/rotate", json!({}));
    }
    vault.post("auth/approle/role/web", json!({"role_id": "new-id", "secret_id_bound_cidrs": []}));
    vault.post("identity/group/name/web", json!({"member_entity_ids": []}));
    let forced = report(migrate(&vault, &cluster, &["-overwrite"]), 2);
    assert_eq!(findings(&forced, "conflict"), ["transit/keys/orders"]);
    assert!(findings(&forced, "failed").is_empty(), "{forced:#}");
    let password = vault.get("database/static-creds/app")["data"]["password"].take();
    postgres.query_as("app", text(&password), "SELECT 1").expect("the password was not rotated");
}

#[test]
#[ignore = "needs vault"]
fn catching_up_overwrites_nothing_without_the_flag() {
    let cluster = Cluster::start(1);
    let ((_server, vault), target) = (start_vault(cluster.directory(), "source"), cluster.api());
    let names = ["grown", "diverged", "deleted", "undeleted"];
    for name in names.into_iter().chain(["removed"]) {
        put(&vault, name, json!({"k": "canary"}));
    }
    vault.post("secret/delete/undeleted", json!({"versions": [1]}));
    report(migrate(&vault, &cluster, &[]), 0);

    put(&vault, "grown", json!({"k": 2}));
    put(&vault, "diverged", json!({"k": 2}));
    put(&target, "diverged", json!({"k": "own"}));
    put(&vault, "large", json!({"k": vec!["canary".repeat(100_000); 2]}));
    vault.post("secret/delete/deleted", json!({"versions": [1]}));
    vault.post("secret/undelete/undeleted", json!({"versions": [1]}));
    vault.ok("DELETE", "secret/metadata/removed", Value::Null);
    let second = report(migrate(&vault, &cluster, &[]), 2);
    assert_eq!(second["changes"], json!({"secret/metadata/grown": "add versions"}));
    let conflicts =
        ["deleted", "diverged", "undeleted"].map(|name| format!("secret/metadata/{name}"));
    assert_eq!(findings(&second, "conflict"), conflicts);
    assert_eq!(findings(&second, "failed"), ["secret/metadata/large"]);
    assert_eq!(findings(&second, "extra"), ["secret/metadata/removed"]);
    assert_eq!(get(&target, "diverged"), json!({"k": "own"}));

    let flags = ["-overwrite", "-exclude=secret/diverged", "-exclude=secret/data/large"];
    report(migrate(&vault, &cluster, &flags), 0);
    assert_eq!(get(&target, "diverged"), json!({"k": "own"}));
    let token = target.post("auth/token/create", json!({"policies": ["default"]}));
    let client = target.with_token(text(&token["auth"]["client_token"]));
    let granted = client.post("sys/capabilities-self", json!({"path": "sys/sessions/open"}));
    assert_eq!(granted["data"]["capabilities"], json!(["update"]));

    report(migrate(&vault, &cluster, &["-overwrite", "-exclude=secret/metadata/large"]), 0);
    for name in names {
        assert_eq!(history(&target, name), history(&vault, name), "{name}");
    }
    assert_eq!(get(&target, "removed"), json!({"k": "canary"}));

    let [_, error] = output(migrate(&vault, &cluster, &["-address", &vault.address]), 2);
    assert!(error.contains("not a Conclave cluster"), "{error}");
    let mut command = migrate(&vault, &cluster, &[]);
    command.env("CONCLAVE_SOURCE_TOKEN", "expired");
    assert!(output(command, 2)[1].starts_with("error: source: permission denied for sys/mounts"));
}

/// Gives the AppRole `web` an entity in nested groups, and a policy with an accessor and a group ID.
fn create_identities(vault: &Api) {
    let create =
        |kind: &str, body| vault.post(&format!("identity/{kind}"), body)["data"]["id"].take();
    let accessor = |mount: &str| vault.get("sys/auth")["data"][mount]["accessor"].take();
    let entity = create("entity", json!({"name": "Web Server", "metadata": {"tier": "1"}}));
    create("entity", json!({"name": "ci/main", "disabled": true}));
    create(
        "entity-alias",
        json!({"name": "web-id", "canonical_id": entity, "mount_accessor": accessor("approle/")}),
    );
    let group = create("group", json!({"name": "web", "member_entity_ids": [entity]}));
    create("group", json!({"name": "all", "member_group_ids": [group], "policies": ["inherited"]}));
    let external = create("group", json!({"name": "/org/admins", "type": "external"}));
    create(
        "group-alias",
        json!({"name": "admins", "canonical_id": external, "mount_accessor": accessor("jwt/")}),
    );
    let policy = r#"
        path "secret/data/{{identity.entity.aliases.ACCESSOR.name}}" { capabilities = ["read"] }
        path "secret/data/{{identity.groups.ids.GROUP.name}}" { capabilities = ["read"] }"#;
    let policy =
        policy.replace("ACCESSOR", text(&accessor("approle/"))).replace("GROUP", text(&group));
    vault.post("sys/policies/acl/own", json!({"policy": policy}));
    put(vault, "web-id", json!({"k": 1}));
    put(vault, "web", json!({"k": 2}));
}

/// Returns the connection's settings.
fn create_static_role(vault: &Api, postgres: &Postgres) -> Value {
    postgres.query("CREATE ROLE app LOGIN").expect("the account is created");
    let connection = json!({
        "plugin_name": "postgresql-database-plugin", "allowed_roles": "*",
        "connection_url": postgres.connection_url(),
        "username": Postgres::SUPERUSER, "password": Postgres::PASSWORD,
    });
    vault.post("database/config/main", connection.clone());
    let role = json!({"db_name": "main", "username": "app", "rotation_period": "24h"});
    vault.post("database/static-roles/app", role);
    connection
}

/// Everything about a secret except times and authors.
fn history(api: &Api, name: &str) -> Value {
    let metadata = api.get(&format!("secret/metadata/{name}"))["data"].take();
    let versions =
        metadata["versions"].as_object().expect("versions").iter().map(|(number, state)| {
            let data = get(api, &format!("{name}?version={number}"));
            (number.as_str(), json!([state["destroyed"], state["deletion_time"] != "", data]))
        });
    let settings = ["current_version", "oldest_version", "cas_required", "custom_metadata"];
    versions.chain(settings.map(|field| (field, metadata[field].clone()))).collect()
}
