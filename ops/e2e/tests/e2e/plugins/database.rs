//! The database engine with the test plugin, whose users are files.

use std::fs;
use std::process::Command;

use conclave_testkit::plugins::test_plugin;
use conclave_testkit::{
    Api, Node, built, parent_of, program, run, save_snapshot, start_raft_vault, wait_until,
};
use serde_json::{Value, json};

use crate::plugins::fixture::Fixture;

const ROOT_PASSWORD: &str = "canary-root-password";

/// A cluster with the plugin `files` and a [mount](Fixture::mount_database) that uses it.
pub(crate) fn start(nodes: u8, config: &str) -> Fixture {
    let fixture = Fixture::start_with(nodes, config);
    fixture.register("database", "files", &["database"]);
    fixture.add_user("root", ROOT_PASSWORD);
    fixture.mount_database(&fixture.api);
    fixture
}

impl Fixture {
    /// Mounts `db`, with the connection `main` and the role of the same name.
    pub(crate) fn mount_database(&self, api: &Api) {
        api.post("sys/mounts/db", json!({"type": "database"}));
        self.connect(api, "main", "files");
    }

    pub(crate) fn connect(&self, api: &Api, name: &str, plugin: &str) {
        let connection = json!({"plugin_name": plugin, "directory": self.shared(),
            "username": "root", "password": ROOT_PASSWORD, "allowed_roles": "*"});
        api.retrying(&[503]).post(&format!("db/config/{name}"), connection);
        api.retrying(&[503])
            .post(&format!("db/roles/{name}"), json!({"db_name": name, "default_ttl": "1h"}));
    }

    /// The ID of the process that creates a user for `role`.
    pub(crate) fn process_of(&self, api: &Api, role: &str) -> u32 {
        let issued = api.retrying(&[503]).get(&format!("db/creds/{role}"));
        self.issued_user(&issued)["process"].as_u64().unwrap().try_into().unwrap()
    }

    /// Waits out the back-off after a failure of the plugin.
    pub(crate) fn wait_for_plugin(&self) {
        self.api.retrying(&[500, 503]).get("db/creds/main");
    }

    fn add_user(&self, name: &str, password: &str) {
        fs::write(self.shared().join(name), json!({"credential": password}).to_string()).unwrap();
    }

    fn issued_user(&self, response: &Value) -> Value {
        self.user(response["data"]["username"].as_str().unwrap())
    }

    /// `null` if the user does not exist.
    fn user(&self, name: &str) -> Value {
        let file = fs::read(self.shared().join(name));
        file.map(|bytes| serde_json::from_slice(&bytes).unwrap()).unwrap_or_default()
    }

    /// Runs OpenSSL with `input` in the file of that name.
    fn openssl(&self, arguments: &str, input: &Value) -> String {
        fs::write(self.shared().join("input"), input.as_str().unwrap_or_default()).unwrap();
        let mut openssl = Command::new(program("openssl"));
        run(openssl.current_dir(self.shared()).args(arguments.split_whitespace())).trim().to_owned()
    }
}

#[test]
#[ignore = "needs go"]
fn leases_and_rotations_continue_on_a_new_leader() {
    let mut fixture = start(3, "");
    let api = fixture.cluster.follower();
    let issued = api.retrying(&[503]).get("db/creds/main");
    let user = fixture.issued_user(&issued);
    assert_eq!(user["credential"], issued["data"]["password"]);
    fixture.add_user("batch", "first");
    let role = json!({"db_name": "main", "username": "batch", "rotation_period": "1h"});
    api.retrying(&[503]).post("db/static-roles/batch", role);
    api.retrying(&[503]).post("db/rotate-root/main", Value::Null);
    assert_ne!(fixture.user("root")["credential"], ROOT_PASSWORD);
    let before = fixture.user("batch");

    fixture.cluster.kill_leader();
    let (api, lease) = (fixture.cluster.api(), &issued["lease_id"]);
    api.retrying(&[503]).post("sys/leases/renew", json!({"lease_id": lease, "increment": "5h"}));
    let gained = fixture.issued_user(&issued)["expires"].as_i64().unwrap()
        - user["expires"].as_i64().unwrap();
    assert!(gained > 3 * 3600, "{gained}");
    api.retrying(&[503]).post("db/rotate-role/batch", Value::Null);
    let password = &api.retrying(&[503]).get("db/static-creds/batch")["data"]["password"];
    assert!(*password == fixture.user("batch")["credential"] && *password != before["credential"]);
    api.retrying(&[503]).post("sys/leases/revoke", json!({"lease_id": lease}));
    wait_until("the user's deletion", || fixture.issued_user(&issued).is_null());
}

#[test]
#[ignore = "needs go"]
fn a_root_password_survives_an_error_or_a_crash_after_the_change() {
    let fixture = start(1, "");
    let (api, password) = (&fixture.api, || fixture.user("root")["credential"].clone());
    for (statement, status) in [("commit", 204), ("crash", 500)] {
        let before = password();
        api.post("db/config/main", json!({"root_rotation_statements": statement}));
        api.expect(status, "POST", "db/rotate-root/main", Value::Null);
        assert_ne!(password(), before);
        // The connection cannot be verified until the rotation is completed.
        api.retrying(&[400]).post("db/config/main", json!({"root_rotation_statements": []}));
        fixture.wait_for_plugin();
    }
}

#[test]
#[ignore = "needs go"]
fn requests_succeed_while_the_root_password_changes() {
    let fixture = start(1, "");
    let api = &fixture.api;
    // The plugin logs in for each call, and responds this long after it has made a change.
    api.post("db/config/main", json!({"delay": "1s"}));
    std::thread::scope(|scope| {
        scope.spawn(|| api.post("db/rotate-root/main", Value::Null));
        wait_until("the new password", || fixture.user("root")["credential"] != ROOT_PASSWORD);
        let issued = api.get("db/creds/main");
        assert_eq!(fixture.issued_user(&issued)["credential"], issued["data"]["password"]);
    });
}

#[test]
#[ignore = "needs go"]
fn a_static_role_keeps_the_password_that_was_set_before_an_outage() {
    let fixture = start(1, "");
    let (api, file) = (&fixture.api, |name: &str| fixture.shared().join(name));
    let role = json!({"db_name": "main", "username": "batch", "rotation_period": "1h"});
    api.expect(500, "POST", "db/static-roles/batch", role.clone());
    api.expect(404, "GET", "db/static-roles/batch", Value::Null);

    fixture.add_user("batch", "first");
    for (path, body) in [("db/static-roles/batch", role), ("db/rotate-role/batch", Value::Null)] {
        fs::write(file("outage"), "").unwrap();
        api.expect(500, "POST", path, body);
        let set = fixture.user("batch")["credential"].clone();
        fs::remove_file(file("down")).unwrap();
        // A role returns 500 until its first rotation has finished.
        api.retrying(&[500]).wait_for("db/static-creds/batch", |it| it["data"]["password"] == set);
    }
}

#[test]
#[ignore = "needs go"]
fn settings_reach_the_plugin_and_their_secrets_stay_hidden() {
    let fixture = start(1, "");
    let api = &fixture.api;
    let settings = json!({"port": 1433, "keyspace": "shop", "pem_bundle": "canary-bundle",
        "hosts": [{"name": "a", "api_key": "canary-nested"}], "url": "hdb://u:canary-url@db"});
    api.post("db/config/main", settings);
    let expected = json!({"port": 1433, "keyspace": "shop", "hosts": [{"name": "a"}],
        "url": "hdb://u:xxxxx@db", "directory": fixture.shared(), "username": "root"});
    assert_eq!(api.get("db/config/main")["data"]["connection_details"], expected);
    for (change, cause) in [
        (json!({"directory": ""}), "no directory in"),
        (json!({"password": "canary-wrong"}), "wrong password [redacted]"),
        (json!({"plugin_version": "v9.0.0"}), "not found in the catalog: files, version=v9.0.0"),
        (json!({"plugin_name": "mssql-database-plugin"}), "build the plugin"),
        (json!({"plugin_name": "a//../b"}), "not found in the catalog"),
    ] {
        let error = api.expect(400, "POST", "db/config/main", change).to_string();
        assert!(error.contains(cause) && !error.contains("canary"), "{error}");
    }
}

#[test]
#[ignore = "needs go"]
fn a_connection_follows_its_version_a_pin_and_a_reload() {
    let fixture = start(1, "");
    let (api, (command, sha256)) = (&fixture.api, fixture.install(&test_plugin()));
    for version in ["v1.0.0", "v1.1.0"] {
        let entry = json!({"command": command, "sha256": sha256, "args": ["database"],
            "env": [format!("TEST_PLUGIN_VERSION={version}")]});
        api.post("sys/plugins/catalog/database/versioned", entry);
    }
    fixture.connect(api, "new", "versioned");
    fixture.connect(api, "old", "versioned");
    assert_eq!(api.get("db/config/new")["data"]["plugin_version"], "v1.1.0");
    api.post("db/config/old", json!({"plugin_version": "1.0.0"}));
    let old = fixture.process_of(api, "old");
    assert_ne!(fixture.process_of(api, "new"), old);
    api.post("sys/plugins/pins/database/versioned", json!({"version": "v1.0.0"}));
    assert_eq!(fixture.process_of(api, "new"), old);
    api.post("sys/plugins/reload/database/versioned", json!({}));
    assert_ne!(fixture.process_of(api, "new"), old);
    assert_eq!(api.post("db/reload/versioned", Value::Null)["data"]["count"], 2);
}

#[test]
#[ignore = "needs go, openssl"]
fn roles_issue_rsa_keys_and_client_certificates() {
    let fixture = start(1, "");
    let api = &fixture.api;
    api.post(
        "db/roles/main",
        json!({"credential_type": "rsa_private_key", "credential_config": {"key_bits": 2048}}),
    );
    let refusal = api.expect(400, "GET", "db/creds/main", Value::Null).to_string();
    assert!(refusal.contains("unsupported credential_type"), "{refusal}");
    api.post("db/config/main", json!({"all_types": true}));
    fixture.add_user("batch", "first");
    let role = json!({"db_name": "main", "username": "batch", "rotation_period": "1h",
        "credential_type": "rsa_private_key"});
    // No login can show that a key was set before the connection was lost.
    fs::write(fixture.shared().join("glitch"), "").unwrap();
    api.post("db/static-roles/batch", role);
    for issued in [api.get("db/creds/main"), api.get("db/static-creds/batch")] {
        let public_key =
            fixture.openssl("pkey -pubout -in input", &issued["data"]["rsa_private_key"]);
        assert_eq!(fixture.issued_user(&issued)["credential"], public_key + "\n");
        assert_eq!(issued["data"].get("password"), None);
    }

    fixture.openssl(
        "req -x509 -newkey rsa:2048 -nodes -subj /CN=ca -keyout key -out ca",
        &Value::Null,
    );
    let read = |name| fs::read_to_string(fixture.shared().join(name)).unwrap();
    let config = json!({"ca_cert": read("ca"), "ca_private_key": read("key"), "key_type": "ec",
        "common_name_template": "{{.RoleName}}-user"});
    api.post(
        "db/roles/main",
        json!({"credential_type": "client_certificate", "credential_config": config}),
    );
    assert!(!api.get("db/roles/main").to_string().contains("PRIVATE"));
    let issued = api.get("db/creds/main");
    let (certificate, key) =
        (&issued["data"]["client_certificate"], &issued["data"]["private_key"]);
    assert_eq!(fixture.issued_user(&issued)["credential"], "CN=main-user");
    fixture.openssl("verify -purpose sslclient -CAfile ca input", certificate);
    assert_eq!(
        fixture.openssl("x509 -pubkey -noout -in input", certificate),
        fixture.openssl("pkey -pubout -in input", key)
    );
}

#[test]
#[ignore = "needs go, vault"]
fn a_vault_snapshot_carries_connections_keys_and_leases() {
    let mut fixture = Fixture::start(1);
    let path = |name| fixture.cluster.directory().join(name);
    let (source, target, snapshot, input) =
        (path("vault"), path("new"), path("snap"), path("shares"));
    let mut config = json!({"plugin_directory": fixture.directory()});
    let (vault, shares) = start_raft_vault(&source, &config);
    fixture.api = vault.api.clone();
    fixture.register("database", "files", &["database"]);
    fixture.add_user("root", ROOT_PASSWORD);
    fixture.add_user("batch", "first");
    fixture.mount_database(&vault.api);
    vault.api.post("db/config/main", json!({"all_types": true}));
    vault.api.post("db/rotate-root/main", Value::Null);
    let role = json!({"db_name": "main", "username": "batch", "rotation_period": "1h",
        "credential_type": "rsa_private_key", "credential_config": {"key_bits": 2048}});
    vault.api.post("db/static-roles/batch", role);
    let key = |api: &Api| api.get("db/static-creds/batch")["data"]["rsa_private_key"].clone();
    let issued = vault.api.get("db/creds/main");
    save_snapshot(&vault.api, &snapshot);

    let mut node = Node::new(&built("conclaved"), &target, "new").unwrap();
    config["plugin_writable_paths"] = json!([fixture.shared()]);
    node.configure(&config).unwrap();
    fs::write(&input, shares.join("\n")).unwrap();
    let mut import = Command::new(&node.program);
    import.args(["import-vault", "--format=json", "--config"]).args([&node.config_file, &snapshot]);
    let output = import.stdin(fs::File::open(input).unwrap()).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    let result: Value = serde_json::from_slice(&output.stdout).unwrap();
    node.api = node.api.with_token(result["root_token"].as_str().unwrap());
    node.start().unwrap();
    node.unseal(&serde_json::from_value::<Vec<String>>(result["unseal_keys_b64"].clone()).unwrap());
    // Vault keeps running for the comparisons.
    node.api.retrying(&[503]).post("sys/resume", json!({"force": true}));
    assert_eq!(node.api.get("db/config/main")["data"], vault.api.get("db/config/main")["data"]);
    assert_eq!(key(&node.api), key(&vault.api));
    node.api.post("db/rotate-role/batch", Value::Null);
    assert_ne!(key(&node.api), key(&vault.api));
    node.api.post("sys/leases/revoke", json!({"lease_id": issued["lease_id"]}));
    wait_until("the user's deletion", || fixture.issued_user(&issued).is_null());

    let plugin = fixture.process_of(&vault.api, "main");
    drop(vault);
    wait_until("the exit of Vault's plugin", || parent_of(plugin).is_none());
}
