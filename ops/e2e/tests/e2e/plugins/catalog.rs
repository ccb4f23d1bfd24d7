//! Registration, versions, pins and reloads.

use conclave_testkit::plugins::test_plugin;
use conclave_testkit::{Api, start_raft_vault};
use serde_json::{Value, json};

use crate::plugins::fixture::Fixture;

#[test]
#[ignore = "needs go, vault"]
fn the_catalog_responds_as_vault_does() {
    let fixture = Fixture::start(1);
    let (command, sha256) = fixture.install(&test_plugin());
    let config = json!({"plugin_directory": fixture.directory()});
    let (mut vault, _) = start_raft_vault(&fixture.cluster.directory().join("vault"), &config);
    let file = format!(r#""command": "{command}", "sha256": "{sha256}""#);
    let script = include_str!("catalog.txt").replace("$file", &file);
    let mut differences = Vec::new();
    for line in script.lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
        let mut words = line.splitn(4, ' ');
        let [expected, method, path, body] = [(); 4].map(|()| words.next().unwrap_or("null"));
        let send = |api: &Api| {
            let (status, response) = api.request(method, path, serde_json::from_str(body).unwrap());
            (if status < 300 { "ok" } else { "error" }, comparable(&response["data"]), response)
        };
        let (theirs, ours) = (send(&vault.api), send(&fixture.api));
        if (theirs.0, ours.0) != (expected, expected) || theirs.1 != ours.1 {
            differences.push(format!("{line}\n  Vault: {}\n  Conclave: {}", theirs.2, ours.2));
        }
    }
    // A killed Vault would leave its plugins running.
    vault.stop().unwrap();
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}

/// Removes random identifiers, and the built-in types.
fn comparable(data: &Value) -> Value {
    if let Some(plugins) = data["detailed"].as_array() {
        return plugins.iter().filter(|plugin| plugin["builtin"] == false).cloned().collect();
    }
    let mut fields = data.as_object().cloned().unwrap_or_default();
    fields.retain(|name, _| !["accessor", "uuid", "reload_id"].contains(&name.as_str()));
    // Vault returns either form, depending on the client that enabled the mount.
    fields.retain(|name, value| name != "options" || !(value.is_null() || *value == json!({})));
    fields.into()
}

#[test]
#[ignore = "needs go"]
fn mounts_follow_the_catalog_and_keep_their_data() {
    let fixture = Fixture::start(1);
    let (root, team) = (&fixture.api, &fixture.api.with_namespace("team"));
    root.post("secret/data/a", json!({"data": {"a": "b"}}));
    root.post("sys/namespaces/team", json!({}));
    fixture.register("secret", "kv", &["secret"]);
    team.post("sys/mounts/own", json!({"type": "kv"}));
    let written = team.post("own/items/a", json!({"value": "kept"}));
    assert_eq!(written["data"]["operation"], "create", "the plugin overrides the built-in type");
    assert_eq!(root.get("secret/data/a")["data"]["data"]["a"], "b");
    assert_refused(root, "sys/mounts/secret/tune", json!({"plugin_version": "latest"}), "built-in");
    let rebind = json!({"options": {"plugin_name": "other"}});
    assert_refused(team, "sys/mounts/own/tune", rebind, "plugin_name");

    let removed = root.ok("DELETE", "sys/plugins/catalog/secret/kv", Value::Null);
    assert!(removed["warnings"].to_string().contains("team/own/"), "{removed}");
    let (_, failed) = team.request("GET", "own/items/a", Value::Null);
    assert!(failed["errors"].to_string().contains("not found in the catalog"), "{failed}");
    assert_eq!(team.get("sys/mounts/own")["data"]["running_sha256"], "");
    fixture.register("secret", "kv", &["secret"]);
    assert_eq!(team.retrying(&[503]).get("own/items/a")["data"]["value"], "kept");

    // Only a new backend sees a write that bypasses the plugin's cache.
    team.post("own/storage", json!({"do": "put", "key": "items/a"}));
    root.post("sys/plugins/reload/backend", json!({"mounts": "team/own"}));
    assert_eq!(team.get("own/items/a")["data"]["value"], "");
}

#[test]
#[ignore = "needs go"]
fn only_sudo_in_the_root_namespace_registers_and_only_files_of_the_directory() {
    let fixture = Fixture::start_with(1, "unsafe_allow_api_audit_creation = true");
    let (api, path) = (&fixture.api, "sys/plugins/catalog/secret/test");
    let (command, sha256) = fixture.install(&test_plugin());
    let entry = json!({"command": command, "sha256": sha256, "args": ["secret"]});
    let policy = r#"path "*" { capabilities = ["create", "read", "update", "delete"] }"#;
    api.post("sys/policies/acl/no-sudo", json!({"policy": policy}));
    let token = api.post("auth/token/create", json!({"policies": ["no-sudo"]}));
    api.post("sys/namespaces/team", json!({}));
    let user = api.with_token(token["auth"]["client_token"].as_str().unwrap());
    for path in [path, "sys/plugins/catalog/test", "sys/plugins/pins/secret/test"] {
        user.expect(403, "POST", path, entry.clone());
        assert_refused(&api.with_namespace("team"), path, entry.clone(), "root namespace");
    }

    std::os::unix::fs::symlink(test_plugin(), fixture.directory().join("link")).unwrap();
    for command in [test_plugin(), "../shared/x".into(), "link".into(), "absent".into()] {
        api.expect(400, "POST", path, json!({"command": command, "sha256": sha256}));
    }
    let wrong = api.post(path, json!({"command": command, "sha256": "00".repeat(32)}));
    assert!(wrong["warnings"].to_string().contains("SHA-256"), "{wrong}");
    assert_refused(api, "sys/mounts/test", json!({"type": "test"}), "SHA-256");
    assert_refused(api, "sys/auth/k", json!({"type": "kerberos"}), "vault-plugin-auth-kerberos");

    let (log, link) = (fixture.directory().join("log"), fixture.shared().join("link"));
    std::os::unix::fs::symlink(&log, &link).unwrap();
    for file in [&log, &link] {
        let device = json!({"type": "file", "options": {"file_path": file}});
        assert_refused(api, "sys/audit/file", device, "plugin_directory");
    }
    assert!(!log.exists());
}

#[test]
#[ignore = "needs go"]
fn a_mistake_in_the_catalog_leaves_mounts_running() {
    let fixture = Fixture::start(1);
    let (api, path) = (&fixture.api, "sys/plugins/catalog/secret/test");
    let (command, sha256) = fixture.install(&test_plugin());
    api.post(path, json!({"command": command, "sha256": sha256, "args": "bad", "version": "2"}));
    fixture.register("secret", "test", &["secret"]);
    assert_refused(api, "sys/mounts/test", json!({"type": "tset"}), "did you mean");
    api.post("sys/mounts/test", json!({"type": "test"}));
    api.post("test/items/a", json!({"value": "b"}));

    assert_refused(api, path, json!({"command": command, "sha256": "00".repeat(32)}), "SHA-256");
    assert_refused(api, "sys/plugins/pins/secret/test", json!({"version": "2"}), "cannot pin");
    std::fs::remove_file(fixture.directory().join(command)).unwrap();
    assert_refused(api, "sys/plugins/reload/secret/test", json!({}), "not reloaded");
    assert_eq!(api.get("test/items/a")["data"]["value"], "b");
}

#[test]
fn a_node_names_the_key_that_disables_its_plugins() {
    let fixture =
        Fixture::start_with(1, &format!("audit_api_directory = {:?}", std::env::temp_dir()));
    let entry = json!({"command": "plugin", "sha256": "00".repeat(32)});
    assert_refused(&fixture.api, "sys/plugins/catalog/secret/test", entry, "audit_api_directory");
}

#[track_caller]
fn assert_refused(api: &Api, path: &str, body: Value, cause: &str) {
    let response = api.expect(400, "POST", path, body);
    assert!(response["errors"].to_string().contains(cause), "{response}");
}
