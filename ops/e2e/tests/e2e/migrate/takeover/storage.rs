//! Every form of Vault's storage gives the same cluster.

use std::path::Path;
use std::process::Command;

use conclave_e2e::{Node, built, run};
use conclave_testkit::{Api, Service, free_ports, program, save_snapshot, start_raft_vault};
use serde_json::{Value, json};

use super::import;

#[test]
#[ignore = "needs vault"]
fn file_storage_is_imported() {
    let directory = tempfile::tempdir().unwrap();
    let files = directory.path().join("files");
    let mut vault = Source::start(directory.path(), json!({"raft": null, "file": {"path": files}}));
    vault.node.stop().unwrap();
    std::fs::write(files.join("notes.txt"), "not a record").unwrap();
    vault.take_over(&files, "file_storage");
    assert!(vault.refusal(directory.path()).contains("the `path` of Vault's storage block"));
}

#[test]
#[ignore = "needs vault"]
fn a_stopped_raft_node_has_the_writes_after_its_snapshot() {
    let directory = tempfile::tempdir().unwrap();
    let mut vault = Source::start(directory.path(), json!({}));
    let (data, snapshot) = (vault.node.directory().join("data"), directory.path().join("snap"));
    save_snapshot(&vault.node.api, &snapshot);
    let earlier = vault.take_over(&snapshot, "raft_snapshot");
    vault.write("late", 10);
    assert!(vault.refusal(&data).contains("Vault is using this data"));
    vault.node.kill().unwrap();
    let later = vault.take_over(&data, "raft_directory");
    assert!(later["index"].as_u64().unwrap() > earlier["index"].as_u64().unwrap());

    assert!(vault.refusal(&data.join("raft/raft.db")).contains("not Vault's vault.db"));
    let mut database = std::fs::read(data.join("vault.db")).unwrap();
    std::fs::write(&snapshot, &database[..200_000]).unwrap();
    assert!(vault.refusal(&snapshot).contains("incomplete"));
    database[200_000..].fill(0);
    std::fs::write(&snapshot, database).unwrap();
    assert!(vault.refusal(&snapshot).contains("damaged"));
}

#[test]
#[ignore = "needs consul, vault"]
fn a_consul_export_is_imported() {
    let directory = tempfile::tempdir().unwrap();
    let (_consul, address) = start_consul(directory.path());
    let block = json!({"address": address, "path": "apps/vault", "disable_registration": "true"});
    let mut vault = Source::start(directory.path(), json!({"raft": null, "consul": block}));
    vault.node.stop().unwrap();
    let export = directory.path().join("export.json");
    let text = run(consul().args(["kv", "export", "-http-addr", &address]));
    std::fs::write(&export, text).unwrap();
    vault.take_over(&export, "consul_export");
}

fn consul() -> Command {
    let mut command = Command::new(program("consul"));
    command.env_clear().env("CHECKPOINT_DISABLE", "1");
    command
}

/// Starts a Consul that already has a key of another program.
fn start_consul(directory: &Path) -> (Service, String) {
    let (port, config) = (free_ports(3).expect("free ports"), directory.join("consul.json"));
    let ports = json!({
        "http": port, "server": port + 1, "serf_lan": port + 2, "serf_wan": -1, "dns": -1, "grpc": -1,
    });
    let settings = json!({"disable_update_check": true, "bind_addr": "127.0.0.1", "ports": ports});
    std::fs::write(&config, settings.to_string()).expect("a writable directory");
    let mut command = consul();
    command.args(["agent", "-dev", "-config-file"]).arg(config);
    let service = Service::start(&mut command, port, &directory.join("consul.log"));
    let api = Api::new(&format!("http://127.0.0.1:{port}"), "", None);
    api.retrying(&[500]).ok("PUT", "kv/apps/other", json!({"port": 80}));
    (service, api.authority().to_owned())
}

struct Source {
    node: Node,
    shares: String,
    secrets: Vec<(String, Value)>,
}

impl Source {
    fn start(directory: &Path, storage: Value) -> Self {
        let (node, shares) =
            start_raft_vault(&directory.join("vault"), &json!({"storage": storage}));
        node.api.post("sys/mounts/kv", json!({"type": "kv"}));
        let mut source = Self { node, shares: shares.join("\n"), secrets: Vec::new() };
        // These names have a meaning in one of the formats.
        let names = ["a", "a/b", "_b/_c", "d.temp", ".e/f", "core/keyring", "core/seal-config"];
        names.into_iter().for_each(|name| source.write(name, 10));
        // These fill several levels of pages.
        (0..100).for_each(|index| source.write(&format!("{index:0200}"), index * 100));
        source
    }

    fn write(&mut self, name: &str, bytes: usize) {
        let (path, data) = (format!("kv/{name}"), json!({name: "x".repeat(bytes)}));
        self.node.api.post(&path, data.clone());
        self.secrets.push((path, data));
    }

    /// Checks that Vault's token reads every secret from the import, and returns its `source`.
    fn take_over(&self, input: &Path, kind: &str) -> Value {
        let directory = tempfile::tempdir().expect("a directory");
        let mut node = Node::new(&built("conclaved"), directory.path(), "one").expect("a node");
        let mut result = import(&node, input, &[], &self.shares);
        let report = result["report"].to_string();
        assert!(!report.contains("\"failed\"") && !report.contains("apps/"), "{report}");
        node.api = node.api.with_token(self.node.api.token());
        node.start().expect("it starts");
        let shares = serde_json::from_value::<Vec<String>>(result["unseal_keys_b64"].take());
        node.unseal(&shares.expect("shares"));
        node.wait_until_active();
        for (path, data) in &self.secrets {
            assert_eq!(node.api.get(path)["data"], *data, "{path}");
        }
        let source = result["source"].take();
        assert_eq!(source["type"], kind);
        assert!(source["version"].is_string(), "{source}");
        assert!(source["age_seconds"].as_i64().is_some_and(|age| age.abs() < 86_400), "{source}");
        source
    }

    fn refusal(&self, input: &Path) -> String {
        let directory = tempfile::tempdir_in(self.node.directory()).expect("a directory");
        let node = Node::new(&built("conclaved"), directory.path(), "one").expect("a node");
        let mut command = Command::new(&node.program);
        command.args(["import-vault", "--dry-run", "--config"]).arg(&node.config_file).arg(input);
        let output = command.output().expect("conclaved runs");
        assert_eq!(output.status.code(), Some(1));
        String::from_utf8_lossy(&output.stderr).into_owned()
    }
}
