//! A `conclaved server` that restarts with other seals.

use std::ops::Deref;
use std::process::Command;

use conclave_testkit::{Node, built, free_ports, run, wait_for, wait_until};
use serde_json::{Value, json};
use tempfile::TempDir;

pub(crate) struct Server {
    pub(crate) environment: Vec<(&'static str, String)>,
    node: Node,
    retry_join: String,
    _directory: TempDir,
}

impl Deref for Server {
    type Target = Node;

    fn deref(&self) -> &Node {
        &self.node
    }
}

impl Server {
    pub(crate) fn new() -> Self {
        let (directory, port) = (tempfile::tempdir().unwrap(), free_ports(2).unwrap());
        let (program, name) = (built("conclaved"), format!("node-{port}"));
        let addresses = [port, port + 1].map(|port| format!("127.0.0.1:{port}"));
        let node = Node::with_addresses(&program, directory.path(), &name, addresses).unwrap();
        Self { environment: Vec::new(), node, retry_join: String::new(), _directory: directory }
    }

    /// Starts a server that joins this one.
    pub(crate) fn add_peer(&self, seals: &str) -> Self {
        let mut peer = Self::new();
        peer.retry_join =
            format!("retry_join {{ leader_cluster_addr = {:?} }}", self.cluster_address);
        peer.environment.clone_from(&self.environment);
        peer.log_in(self.api.token());
        peer.restart(seals);
        peer
    }

    /// `conclaved server` with a configuration that has these seals.
    pub(crate) fn command(&mut self, seals: &str) -> Command {
        self.node.configure_hcl(&self.retry_join, seals).unwrap();
        let mut command = self.node.command();
        command.env_clear().env("CONCLAVE_CLOUD_METADATA", "off").envs(self.environment.clone());
        command
    }

    pub(crate) fn kill(&mut self) {
        self.node.kill().unwrap();
    }

    /// Kills the process, if there is one, and starts another.
    pub(crate) fn restart(&mut self, seals: &str) -> &mut Self {
        if self.pid != 0 {
            self.kill();
        }
        let mut command = self.command(seals);
        self.node.spawn(&mut command).unwrap();
        self.node.wait_until_listening();
        self
    }

    /// Initializes with shares that are all needed, and writes the secret that [`Self::serves`] reads.
    pub(crate) fn init(&mut self, count: u8) -> Vec<String> {
        let shares = self.node.init(json!({"secret_shares": count, "secret_threshold": count}));
        self.write("cubbyhole/canary", json!({"value": "intact"}));
        shares
    }

    pub(crate) fn log_in(&mut self, token: &str) {
        self.node.api = self.api.with_token(token);
    }

    /// Repeats a write until the cluster has a leader that accepts it.
    pub(crate) fn write(&self, path: &str, body: Value) -> Value {
        self.api.retrying(&[501, 503]).post(path, body)
    }

    pub(crate) fn status(&self) -> Value {
        self.api.request("GET", "sys/seal-status", Value::Null).1
    }

    pub(crate) fn until(&self, what: &str, holds: impl Fn(&Value) -> bool) -> Value {
        wait_for(what, || Some(self.status()).filter(&holds))
    }

    pub(crate) fn serves(&self) {
        self.api
            .retrying(&[501, 503])
            .wait_for("cubbyhole/canary", |secret| secret["data"]["value"] == "intact");
    }

    pub(crate) fn stays_sealed(&self, reason: &str) {
        let status = self.until(reason, |status| {
            status["reason"].as_str().is_some_and(|text| text.contains(reason))
        });
        assert_eq!(status["sealed"], true);
    }

    /// After a crash, a member has the latest seal record only once it has a leader.
    pub(crate) fn awaits_shares(&self) {
        wait_for("the seal record", || {
            let output = self.cli().args(["status", "-format=json"]).output().unwrap();
            let status: Value = serde_json::from_slice(&output.stdout).ok()?;
            let is_current = status["leader_id"] != 0
                && status["raft_applied_index"] == status["raft_committed_index"];
            (status["t"] != 0 && (is_current || status["node_id"] == 0)).then_some(())
        });
    }

    pub(crate) fn unseal(&self, shares: &[String], flags: &[&str]) {
        self.awaits_shares();
        for share in shares {
            run(self.cli().args(["operator", "unseal"]).args(flags).arg(share));
        }
    }

    fn cli(&self) -> Command {
        let mut cli = Command::new(built("conclave"));
        cli.env_clear().env("HOME", self.directory()).env("VAULT_ADDR", &self.api.address);
        cli
    }

    /// Replaces `old` with one share. `path` is `sys/rekey` or `sys/rekey-recovery-key`.
    pub(crate) fn rekey(&self, path: &str, old: &[String]) -> Vec<String> {
        let plan = json!({"secret_shares": 1, "secret_threshold": 1});
        let mut response = self.write(&format!("{path}/init"), plan);
        for share in old {
            response = self.write(
                &format!("{path}/update"),
                json!({"key": share, "nonce": response["nonce"]}),
            );
        }
        shares(&response["keys"])
    }

    pub(crate) fn backup(&self) -> Vec<u8> {
        let response = self.api.send_raw("GET", "sys/storage/raft/snapshot", &[], &[]).unwrap();
        assert_eq!(response.status, 200);
        response.body
    }

    /// `endpoint` is `snapshot` or `snapshot-force`.
    pub(crate) fn restore(&self, endpoint: &str, backup: &[u8]) -> Result<(), String> {
        let response = self
            .api
            .send_raw("POST", &format!("sys/storage/raft/{endpoint}"), &[], backup)
            .unwrap();
        if response.is_success() { Ok(()) } else { Err(response.to_string()) }
    }

    /// Waits until the log since the last start contains `text`.
    pub(crate) fn logs(&self, text: &str) {
        wait_until(text, || self.log().contains(text));
    }
}

pub(crate) fn shares(list: &Value) -> Vec<String> {
    serde_json::from_value(list.clone()).unwrap()
}

/// The block with more keys.
pub(crate) fn with(seal: &str, keys: &str) -> String {
    seal.replacen('{', &format!("{{ {keys} "), 1) + "\n"
}

pub(crate) fn disabled(seal: &str) -> String {
    with(seal, "disabled = true")
}

pub(crate) const MIGRATED: &str = "seal migration complete";
