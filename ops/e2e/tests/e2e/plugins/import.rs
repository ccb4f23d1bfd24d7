//! `import-vault` takes over the plugins of a real Vault.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;

use conclave_testkit::plugins::{Published, published, test_plugin};
use conclave_testkit::{Api, Node, built, run, save_snapshot, start_raft_vault};
use serde_json::{Value, json};
use tempfile::TempDir;

#[test]
#[ignore = "needs go, vault"]
fn data_leases_and_tokens_of_plugins_survive_an_import() {
    let takeover = Takeover::start();
    let (vault, users) = (&takeover.vault.api.clone(), takeover.path("users"));
    for kind in ["auth", "database", "secret"] {
        let entry = json!({"args": [kind], "version": "v1.0.0"});
        takeover.register(vault, &format!("{kind}/test"), &test_plugin(), entry);
    }
    vault.post("sys/plugins/pins/secret/test", json!({"version": "v1.0.0"}));
    let config = json!({"default_lease_ttl": "3h"});
    vault.post("sys/mounts/test", json!({"type": "test", "options": {"a": "b"}, "config": config}));
    vault.post("test/items/a/b", json!({"value": "kept"}));
    let account = vault.post("test/creds", json!({"name": "app"}));
    vault.post("sys/auth/test", json!({"type": "test", "options": {"a": "b"}}));
    vault.post("auth/test/storage", json!({"do": "put", "key": "users/app/dev"}));
    let login = vault.with_token("").post("auth/test/login", json!({"user": "app"}));
    fs::write(users.join("admin"), r#"{"credential": "one"}"#).unwrap();
    vault.post("sys/mounts/db", json!({"type": "database"}));
    let connection = json!({"plugin_name": "test", "directory": users, "allowed_roles": "*",
        "username": "admin", "password": "one"});
    vault.post("db/config/files", connection);
    vault.post("db/roles/app", json!({"db_name": "files", "default_ttl": "1h"}));
    let user = vault.get("db/creds/app");
    vault.post("sys/mounts/queue", json!({"type": "rabbitmq"}));
    vault.post("queue/roles/app", json!({"tags": "management"}));
    let known =
        vault.post("auth/token/create", json!({"ttl": "1h"}))["auth"]["client_token"].take();
    let token_id = |api: &Api| {
        api.with_token(known.as_str().unwrap()).get("test/echo")["data"]["token"].take()
    };
    let known_id = token_id(vault);
    let paths = ["sys/plugins/pins", "sys/mounts/test", "sys/auth/test", "test/items/a/b"];
    let before = paths.map(|path| vault.get(path)["data"].take());

    let (node, findings) = takeover.import();
    let api = &node.api;
    assert_eq!(findings, ["db/config/files", "queue/"]);
    assert_eq!(paths.map(|path| api.retrying(&[503]).get(path)["data"].take()), before);
    assert_eq!(token_id(api), known_id);
    let client = api.with_token(login["auth"]["client_token"].as_str().unwrap());
    assert_eq!(client.post("auth/token/renew-self", json!({}))["auth"]["lease_duration"], 7200);
    let again = api.with_token("").post("auth/test/login", json!({"user": "app"}));
    assert_eq!(again["auth"]["entity_id"], login["auth"]["entity_id"]);
    for issued in [&account, &user] {
        api.post("sys/leases/renew", json!({"lease_id": issued["lease_id"]}));
        api.post("sys/leases/revoke", json!({"lease_id": issued["lease_id"], "sync": true}));
    }
    let calls = api.post("test/storage", json!({"key": "log/"}));
    assert!(calls["data"]["keys"].to_string().contains("revoke+/"), "{calls}");
    assert!(!users.join(user["data"]["username"].as_str().unwrap()).exists());

    let entry = json!({"args": ["secret"], "version": "v2.0.0"});
    takeover.register(api, "secret/rabbitmq", &test_plugin(), entry);
    let roles = api.retrying(&[503]).post("queue/storage", json!({"key": "role/"}));
    assert_eq!(roles["data"]["keys"], json!(["app"]));
}

#[test]
#[ignore = "compatibility: builds published plugins"]
fn published_plugins_read_the_imported_data() {
    let takeover = Takeover::start();
    let (vault, kv) = (&takeover.vault.api, "vault-plugin-secrets-kv");
    takeover.register(vault, &format!("secret/{kv}"), &published(Published::Kv), json!({}));
    vault.post("sys/mounts/kv", json!({"type": kv}));
    vault.post("sys/mounts/kv/tune", json!({"options": {"version": "2"}}));
    // The KV plugin returns 400 while it upgrades its data.
    vault.retrying(&[400, 503]).wait_for_status("kv/config", 200);
    vault.post("kv/data/app", json!({"data": {"a": "b"}}));
    vault.post("sys/auth/kerberos", json!({"type": "kerberos"}));
    vault.post("auth/kerberos/groups/dev", json!({"policies": "dev"}));
    let paths = ["sys/mounts/kv", "kv/data/app", "auth/kerberos/groups/dev"];
    let before = paths.map(|path| vault.get(path)["data"].take());

    let (node, findings) = takeover.import();
    assert_eq!(findings, ["auth/kerberos/"]);
    takeover.register(&node.api, "auth/kerberos", &published(Published::Kerberos), json!({}));
    assert_eq!(
        paths.map(|path| node.api.retrying(&[400, 503]).wait_for_status(path, 200)["data"].take()),
        before
    );
}

/// A Vault whose plugin directory Conclave uses too.
struct Takeover {
    vault: Node,
    base: TempDir,
}

impl Takeover {
    fn start() -> Self {
        let base = tempfile::tempdir().unwrap();
        let path = |name| base.path().join(name);
        fs::create_dir(path("plugins")).and_then(|()| fs::create_dir(path("users"))).unwrap();
        let config = json!({"plugin_directory": path("plugins")});
        let (vault, shares) = start_raft_vault(&path("vault"), &config);
        fs::write(path("shares"), shares[1..].join("\n")).unwrap();
        Self { vault, base }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.base.path().join(name)
    }

    fn register(&self, api: &Api, plugin: &str, program: &Path, mut entry: Value) {
        let command = program.file_name().unwrap().to_str().unwrap();
        // A copy by this process could still be open in another test's fork when Vault runs it.
        run(Command::new("cp").arg("-u").arg(program).arg(self.path("plugins")));
        let sum = run(Command::new("sha256sum").arg(program));
        (entry["command"], entry["sha256"]) = (json!(command), json!(sum[..64]));
        api.post(&format!("sys/plugins/catalog/{plugin}"), entry);
    }

    /// Returns the resumed node, and the paths of the findings about mounts and their contents.
    fn import(&self) -> (Node, Vec<String>) {
        save_snapshot(&self.vault.api, &self.path("snapshot"));
        let mut node = Node::new(&built("conclaved"), &self.path("conclave"), "one").unwrap();
        let (plugins, users) = (self.path("plugins"), self.path("users"));
        node.configure(&json!({"plugin_directory": plugins, "plugin_writable_paths": [users]}))
            .unwrap();
        let mut command = Command::new(&node.program);
        command.args(["import-vault", "--format=json", "--config"]).arg(&node.config_file);
        command.arg(self.path("snapshot")).stdin(File::open(self.path("shares")).unwrap());
        let output = command.output().unwrap();
        let result: Value =
            serde_json::from_slice(&output.stdout).unwrap_or_else(|_| panic!("{output:?}"));

        node.api = node.api.with_token(result["root_token"].as_str().unwrap());
        node.start().unwrap();
        node.unseal(
            &serde_json::from_value::<Vec<String>>(result["unseal_keys_b64"].clone()).unwrap(),
        );
        node.wait_until_active();
        node.api.post("sys/resume", json!({"force": true}));
        let findings = result["report"]["findings"]
            .as_array()
            .unwrap()
            .iter()
            .filter(|it| it["path"] != "auth/token/" && it["path"] != "configuration");
        (node, findings.map(|it| it["path"].as_str().unwrap().to_owned()).collect())
    }
}

impl Drop for Takeover {
    /// A killed Vault would leave its plugins running.
    fn drop(&mut self) {
        drop(self.vault.stop());
    }
}
