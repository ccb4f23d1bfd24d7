//! Damaged storage, and values that only Vault accepts: each is reported, and no access widens.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;

use conclave_e2e::{Node, built};
use conclave_testkit::{Api, start_raft_vault};
use serde_json::{Value, json};

use super::import;

#[test]
#[ignore = "needs vault"]
fn missing_records_are_refused_or_reported() {
    let directory = tempfile::tempdir().unwrap();
    let mut setup = Setup::start(directory.path());
    setup.vault.api.post("auth/token/create", json!({"ttl": "1h"}));
    setup.vault.stop().unwrap();
    let (shares, moved) = (directory.path().join("shares"), directory.path().join("moved"));
    fs::write(&shares, &setup.shares).unwrap();
    for (name, code) in [
        ("core/_mounts", 1),
        ("core/_local-mounts", 1),
        ("core/_auth", 1),
        ("logical", 2),
        ("sys/policy", 2),
        ("sys/expire", 2),
        ("sys/token/id", 2),
    ] {
        fs::rename(setup.files.join(name), &moved).unwrap();
        let mut command = Command::new(&setup.node.program);
        command.args(["import-vault", "--dry-run", "--config"]).arg(&setup.node.config_file);
        let output =
            command.arg(&setup.files).stdin(File::open(&shares).unwrap()).output().unwrap();
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert!(
            output.status.code() == Some(code) && text.contains(&name.replace('_', "")),
            "{name}: {text}"
        );
        fs::rename(&moved, setup.files.join(name)).unwrap();
    }
}

#[test]
#[ignore = "needs vault"]
fn no_denial_is_lost() {
    let directory = tempfile::tempdir().unwrap();
    let mut setup = Setup::start(directory.path());
    let vault = setup.vault.api.clone();
    let rule = |path: &str, policy: &str| format!("path {path:?} {{ policy = {policy:?} }}\n");
    vault.post("sys/policy/reads", json!({"policy": rule("sys/mounts", "read")}));
    let long = vec!["n".repeat(200); 3].join("/");
    let tokens = [("empty", 0), ("huge", 20_000), (long.as_str(), 0)].map(|(name, more)| {
        let more: String = (0..more).map(|number| rule(&number.to_string(), "read")).collect();
        vault.post(
            &format!("sys/policy/{name}"),
            json!({"policy": rule("sys/mounts", "deny") + &more}),
        );
        vault.post("auth/token/create", json!({"policies": ["reads", name]}))
    });
    vault.post("sys/auth/ldap", json!({"type": "ldap"}));
    vault.post("auth/ldap/groups/g", json!({"policies": "huge"}));
    let ldap = fs::read_dir(setup.files.join("auth")).unwrap().next().unwrap().unwrap().path();
    fs::write(ldap.join("group/_g"), "").unwrap();
    fs::write(setup.files.join("sys/policy/_empty"), "").unwrap();

    let (api, report) = setup.take_over();
    assert!(report.contains("the record is empty") && report.contains("renamed-"), "{report}");
    for token in &tokens {
        as_token(&api, token).expect(403, "GET", "sys/mounts", Value::Null);
    }
    api.post("sys/policy/empty", json!({"policy": rule("a", "deny")}));
    as_token(&api, &tokens[0]).get("sys/mounts");
    assert_closed(&api, "auth/ldap/login/ada");
    api.post("auth/ldap/groups/g", json!({"policies": "huge"}));
    assert_eq!(api.get("sys/import")["data"]["closed_objects"], json!([]));
}

#[test]
#[ignore = "needs vault"]
fn odd_values_cost_no_key_token_or_quota() {
    let directory = tempfile::tempdir().unwrap();
    let mut setup = Setup::start(directory.path());
    let vault = setup.vault.api.clone();
    vault.post("sys/mounts/t", json!({"type": "transit"}));
    vault.post("t/keys/k", json!({"auto_rotate_period": "999999h"}));
    let encrypted = vault.post("t/encrypt/k", json!({"plaintext": "eA=="}))["data"].take();
    vault.post("sys/quotas/rate-limit/q", json!({"path": "t/", "rate": 2, "interval": "1440h"}));
    vault.post("auth/token/roles/r", json!({"token_bound_cidrs": [ODD_BLOCK, "127.0.0.0/8"]}));
    let token = vault.post("auth/token/create/r", json!({"policies": ["default"]}));
    vault.post("sys/auth/a", json!({"type": "approle"}));
    vault.post("auth/a/role/r", json!({"role_id": "r"}));
    let metadata: Value = (0..64).map(|key| (format!("k{key}"), "v")).collect();
    let secret_id = json!({"secret_id": "s", "metadata": metadata.to_string()});
    vault.post("auth/a/role/r/custom-secret-id", secret_id);

    let (api, report) = setup.take_over();
    for text in ["auto_rotate_period", "interval lowered", "1 of its metadata keys"] {
        assert!(report.contains(text), "{text}: {report}");
    }
    api.post("auth/a/login", json!({"role_id": "r", "secret_id": "s"}));
    api.post("t/decrypt/k", encrypted.clone());
    api.expect(429, "POST", "t/decrypt/k", encrypted);
    let token = as_token(&api, &token).get("auth/token/lookup-self");
    assert_eq!(token["data"]["bound_cidrs"], json!(["127.0.0.0/8"]));
    assert!(
        api.get("sys/import")["data"]["vault_addresses"].to_string().contains(vault.authority())
    );
}

#[test]
#[ignore = "needs vault"]
fn odd_values_cost_no_oidc_client_or_secret_id() {
    let directory = tempfile::tempdir().unwrap();
    let mut setup = Setup::start(directory.path());
    let (vault, long) = (setup.vault.api.clone(), "n".repeat(300));
    let (client, key) = ("identity/oidc/client/c", "identity/oidc/key/k");
    vault.post(key, json!({"allowed_client_ids": "*"}));
    vault.post(client, json!({"key": "k"}));
    let before = vault.get(client)["data"].take();
    let identity = fs::read_dir(setup.files.join("logical")).unwrap();
    let mut keys = identity.map(|it| it.unwrap().path().join("oidc_tokens/named_keys/_k"));
    fs::remove_file(keys.find(|it| it.exists()).unwrap()).unwrap();
    vault.post("sys/auth/a", json!({"type": "approle"}));
    let roles = [("service", 20_000), ("batch", 5000)];
    for (kind, bytes) in roles {
        vault.post(&format!("auth/a/role/{kind}"), json!({"role_id": kind, "token_type": kind}));
        let metadata = json!({"large": "x".repeat(bytes), "kept": long}).to_string();
        let secret_id = json!({"secret_id": "s", "metadata": metadata});
        vault.post(&format!("auth/a/role/{kind}/custom-secret-id"), secret_id);
    }

    let (api, report) = setup.take_over();
    for text in ["replaced by a new key", "use them: large"] {
        assert!(report.contains(text), "{text}: {report}");
    }
    for field in ["client_id", "client_secret"] {
        assert_eq!(api.get(client)["data"][field], before[field]);
    }
    assert_eq!(api.get(key)["data"]["allowed_client_ids"], json!([]));
    for (kind, _) in roles {
        let login = api.post("auth/a/login", json!({"role_id": kind, "secret_id": "s"}));
        assert_eq!(login["auth"]["metadata"], json!({"kept": long, "role_name": kind}));
    }
}

#[test]
#[ignore = "needs vault"]
fn a_closed_role_can_be_found_read_and_cleared_of_secret_ids() {
    let directory = tempfile::tempdir().unwrap();
    let mut setup = Setup::start(directory.path());
    let (vault, roles) = (setup.vault.api.clone(), ["auth/a/role/r", "auth/token/roles/r"]);
    vault.post("sys/auth/a", json!({"type": "approle"}));
    for role in roles {
        vault.post(role, json!({"role_id": "canary", "token_bound_cidrs": ODD_BLOCK}));
    }
    let [leaked, kept] = ["leaked", "kept"].map(|id| {
        vault.post("auth/a/role/r/custom-secret-id", json!({"secret_id": id}));
        json!({"role_id": "canary", "secret_id": id})
    });

    let (api, _) = setup.take_over();
    api.post("auth/a/role/r/secret-id/destroy", json!({"secret_id": "leaked"}));
    let accessors = api.get("auth/a/role/r/secret-id?list=true");
    assert_eq!(accessors["data"]["keys"].as_array().unwrap().len(), 1);
    api.expect(400, "POST", "auth/a/login", kept.clone());
    assert_closed(&api, "auth/a/role/r/secret-id");
    assert_closed(&api, "auth/token/create/r");
    assert_eq!(api.get("sys/import")["data"]["closed_objects"], json!(roles));
    for role in roles {
        let read = api.get(role);
        assert!(read["data"]["token_bound_cidrs"].is_null() && read["data"]["token_period"] == 0);
        assert!(
            read["warnings"].to_string().contains("sys/import")
                && !read.to_string().contains("canary")
        );
        api.post(role, json!({"token_bound_cidrs": "127.0.0.0/8"}));
    }
    api.expect(400, "POST", "auth/a/login", leaked);
    api.post("auth/a/login", kept);
}

fn assert_closed(api: &Api, path: &str) {
    let refusal = api.expect(400, "POST", path, json!({})).to_string();
    assert!(refusal.contains("the import closed"), "{path}: {refusal}");
}

fn as_token(api: &Api, created: &Value) -> Api {
    api.with_token(created["auth"]["client_token"].as_str().expect("a token"))
}

/// A Vault with file storage, and the node that replaces it.
struct Setup {
    vault: Node,
    files: PathBuf,
    shares: String,
    node: Node,
}

impl Setup {
    fn start(directory: &Path) -> Self {
        let files = directory.join("files");
        let settings = json!({"storage": {"raft": null, "file": {"path": files}}});
        let (vault, shares) = start_raft_vault(&directory.join("vault"), &settings);
        let node = Node::new(&built("conclaved"), directory, "one").expect("a node");
        Self { vault, files, shares: shares.join("\n"), node }
    }

    /// Returns the new cluster and the report.
    fn take_over(&mut self) -> (Api, String) {
        let Self { vault, files, shares, node } = self;
        vault.stop().expect("it stops");
        let config = format!("--vault-config={}", vault.config_file.display());
        let mut result = import(node, files, &[&config], shares);
        node.api = node.api.with_token(vault.api.token());
        node.start().expect("it starts");
        let shares = serde_json::from_value::<Vec<String>>(result["unseal_keys_b64"].take());
        node.unseal(&shares.expect("shares"));
        node.wait_until_active();
        (node.api.clone(), result["report"].to_string())
    }
}

/// Vault takes it for the path of a socket.
const ODD_BLOCK: &str = "10.0.0.0/33";
