//! A `conclaved server` that restarts with other seals.

use std::fs;
use std::path::Path;
use std::process::Command;

use conclave_e2e::{Api, built, run};
use conclave_testkit::{Service, free_port, wait_for};
use serde_json::{Value, json};
use tempfile::TempDir;

pub(crate) struct Server {
    pub(crate) api: Api,
    pub(crate) environment: Vec<(&'static str, String)>,
    pub(crate) token: String,
    process: Option<Service>,
    ports: [u16; 2],
    retry_join: String,
    directory: TempDir,
}

impl Server {
    pub(crate) fn new() -> Self {
        let ports = [free_port(), free_port()];
        Self {
            api: Api::new(&format!("http://127.0.0.1:{}", ports[0]), "", None),
            environment: Vec::new(),
            token: String::new(),
            process: None,
            ports,
            retry_join: String::new(),
            directory: tempfile::tempdir().unwrap(),
        }
    }

    /// Starts a server that joins this one.
    pub(crate) fn add_peer(&self, seals: &str) -> Self {
        let mut peer = Self::new();
        peer.retry_join =
            format!(r#"retry_join {{ leader_cluster_addr = "127.0.0.1:{}" }}"#, self.ports[1]);
        peer.environment.clone_from(&self.environment);
        peer.log_in(&self.token);
        peer.restart(seals);
        peer
    }

    pub(crate) fn directory(&self) -> &Path {
        self.directory.path()
    }

    /// `conclaved` with a configuration that has these seals.
    pub(crate) fn command(&self, arguments: &[&str], seals: &str) -> Command {
        let ([api, cluster], join) = (self.ports, &self.retry_join);
        let config = format!(
            r#"listener "tcp" {{ address = "127.0.0.1:{api}" cluster_address = "127.0.0.1:{cluster}" tls_disable = true }}
            storage "raft" {{ path = "data" node_id = "node-{api}" {join} }}
            {seals}"#
        );
        let file = self.directory().join("node.hcl");
        fs::write(&file, config).unwrap();
        let mut command = Command::new(built("conclaved"));
        command.env_clear().env("CONCLAVE_CLOUD_METADATA", "off").envs(self.environment.clone());
        command.args(arguments).arg("--config").arg(file);
        command
    }

    pub(crate) fn kill(&mut self) {
        self.process = None;
    }

    /// Kills the process, if there is one, and starts another.
    pub(crate) fn restart(&mut self, seals: &str) -> &mut Self {
        self.kill();
        let (mut command, log) = (self.command(&["server"], seals), self.directory().join("log"));
        self.process = Some(Service::start(&mut command, self.ports[0], &log));
        self.until("a status", |status| status["sealed"].is_boolean());
        self
    }

    /// Initializes with shares that are all needed, and writes the secret that [`Self::serves`] reads.
    pub(crate) fn init(&mut self, count: u8) -> Vec<String> {
        let response =
            self.api.post("sys/init", json!({"secret_shares": count, "secret_threshold": count}));
        self.log_in(response["root_token"].as_str().unwrap());
        self.write("cubbyhole/canary", json!({"value": "intact"}));
        shares(response.get("recovery_keys").unwrap_or(&response["keys"]))
    }

    pub(crate) fn log_in(&mut self, token: &str) {
        (self.api, self.token) = (self.api.with_token(token), token.to_owned());
    }

    /// Repeats a write until the cluster has a leader that accepts it.
    pub(crate) fn write(&self, path: &str, body: Value) -> Value {
        wait_for(path, || {
            let (status, response) = self.api.request("POST", path, body.clone());
            assert!(!(400..500).contains(&status), "{path}: {response}");
            (200..300).contains(&status).then_some(response)
        })
    }

    pub(crate) fn status(&self) -> Value {
        self.api.request("GET", "sys/seal-status", Value::Null).1
    }

    pub(crate) fn until(&self, what: &str, holds: impl Fn(&Value) -> bool) -> Value {
        wait_for(what, || Some(self.status()).filter(&holds))
    }

    pub(crate) fn serves(&self) {
        let read = || self.api.request("GET", "cubbyhole/canary", Value::Null).1;
        wait_for("the secret", || (read()["data"]["value"] == "intact").then_some(()));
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
        let response = self.api.raw("GET", "sys/storage/raft/snapshot", &[], &[]).unwrap();
        assert_eq!(response.status(), 200);
        response.into_body()
    }

    /// `endpoint` is `snapshot` or `snapshot-force`.
    pub(crate) fn restore(&self, endpoint: &str, backup: &[u8]) -> Result<(), String> {
        let response =
            self.api.raw("POST", &format!("sys/storage/raft/{endpoint}"), &[], backup).unwrap();
        let body = String::from_utf8_lossy(response.body()).into_owned();
        response.status().is_success().then_some(()).ok_or(body)
    }

    /// The log since the last start.
    pub(crate) fn log(&self) -> String {
        fs::read_to_string(self.directory().join("log")).unwrap_or_default()
    }

    pub(crate) fn logs(&self, text: &str) {
        wait_for(text, || self.log().contains(text).then_some(()));
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("{}\n{}", self.status(), self.log());
        }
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
