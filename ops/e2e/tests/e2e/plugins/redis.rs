//! HashiCorp's Redis plugin with a real Redis, under Vault and under a cluster that loses its leader.

use std::process::Command;

use conclave_testkit::plugins::{Published, published};
use conclave_testkit::{Api, Service, free_port, program, run, start_raft_vault, wait_until};
use serde_json::{Value, json};

use crate::plugins::fixture::Fixture;

#[test]
#[ignore = "compatibility: builds a published plugin"]
fn the_redis_plugin_responds_as_under_vault_through_a_leader_kill() {
    let (mut fixture, directory) = (Fixture::start(3), tempfile::tempdir().unwrap());
    let (command, sha256) = fixture.install(&published(Published::Redis));
    let entry = json!({"command": command, "sha256": sha256});
    let (vault, _) =
        start_raft_vault(directory.path(), &json!({"plugin_directory": fixture.directory()}));
    let theirs = scenario(&vault.api, &entry, || vault.api.clone());
    let ours = scenario(&fixture.cluster.follower(), &entry, || {
        fixture.cluster.kill_leader();
        fixture.cluster.api().retrying(&[503]).post("db/config/cache/ping", Value::Null);
        fixture.cluster.api()
    });
    let differences: Vec<_> = ours.iter().zip(&theirs).filter(|(a, b)| a != b).collect();
    assert!(differences.is_empty(), "{differences:#?}");
}

/// Returns the responses. `interrupt` runs halfway, and returns the client for the rest.
fn scenario(api: &Api, entry: &Value, interrupt: impl FnOnce() -> Api) -> Vec<String> {
    let (directory, port) = (tempfile::tempdir().unwrap(), free_port());
    let mut server = Command::new(program("redis-server"));
    let flags = format!(
        "--bind 127.0.0.1 --port {port} --user admin on >first-password +@all --user batch on"
    );
    server.current_dir(&directory).args(flags.split(' '));
    let _redis = Service::start(&mut server, port, &directory.path().join("log"));
    let logs_in = |login: &Value| {
        let mut client = Command::new(program("redis-cli"));
        client.args(["-p", &port.to_string(), "AUTH"]);
        run(client.args(["username", "password"].map(|name| login[name].as_str().unwrap()))).trim()
            == "OK"
    };
    let mut responses = Vec::new();
    let mut send = |api: &Api, method: &str, path: &str, body: Value| {
        let (status, response) = api.request(method, path, body);
        responses.push(format!("{method} {path}: {status} {}", stable(&response)));
        response
    };
    api.post("sys/plugins/catalog/database/acl", entry.clone());
    api.post("sys/mounts/db", json!({"type": "database"}));
    let connection = json!({"plugin_name": "acl", "host": "localhost", "port": port,
        "username": "admin", "password": "first-password", "allowed_roles": "*"});
    send(api, "POST", "db/config/cache", connection.clone());
    send(api, "GET", "db/config/cache", Value::Null);
    let role =
        json!({"db_name": "cache", "default_ttl": "1h", "creation_statements": r#"["+get"]"#});
    send(api, "POST", "db/roles/app", role);
    send(api, "GET", "db/roles/app", Value::Null);
    let issued = send(api, "GET", "db/creds/app", Value::Null);
    let role = json!({"db_name": "cache", "username": "batch", "rotation_period": "1h"});
    send(api, "POST", "db/static-roles/batch", role);
    let old = send(api, "GET", "db/static-creds/batch", Value::Null);
    send(api, "POST", "db/rotate-root/cache", Value::Null);
    assert!(logs_in(&issued["data"]) && logs_in(&old["data"]) && !logs_in(&connection));

    let api = &interrupt();
    send(
        api,
        "POST",
        "sys/leases/renew",
        json!({"lease_id": issued["lease_id"], "increment": "2h"}),
    );
    send(api, "POST", "db/rotate-role/batch", Value::Null);
    let new = send(api, "GET", "db/static-creds/batch", Value::Null);
    assert!(logs_in(&new["data"]) && !logs_in(&old["data"]));
    send(api, "POST", "db/reset/cache", Value::Null);
    send(api, "POST", "db/reload/acl", Value::Null);
    assert!(logs_in(&send(api, "GET", "db/creds/app", Value::Null)["data"]));
    send(api, "POST", "sys/leases/revoke", json!({"lease_id": issued["lease_id"]}));
    wait_until("the user's deletion", || !logs_in(&issued["data"]));
    send(api, "POST", "db/config/other", json!({"plugin_name": "acl"}));
    responses
}

/// A response without its random values, times and error texts.
fn stable(response: &Value) -> Value {
    let mut data = response["data"].clone();
    for pointer in
        ["/username", "/password", "/ttl", "/last_vault_rotation", "/connection_details/port"]
    {
        data.pointer_mut(pointer).map(Value::take);
    }
    json!([data, response["lease_duration"], response["renewable"], response["warnings"]])
}
