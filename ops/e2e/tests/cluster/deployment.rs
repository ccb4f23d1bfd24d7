//! Nodes that share one configuration, as the pods of a StatefulSet do.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use conclave_e2e::{Api, built};
use conclave_testkit::wait_for;
use serde_json::Value;
use tempfile::TempDir;

/// Nodes are numbered from 1 to 9, and named `n1` to `n9`. Dropping this kills them.
pub(crate) struct Deployment {
    /// HCL for the nodes that start from now on, after [`ACCESS`].
    pub(crate) config: String,
    /// Their `retry_join` peers.
    pub(crate) peers: Vec<u8>,
    /// More keys of their `storage` block.
    pub(crate) storage: &'static str,
    processes: BTreeMap<u8, Child>,
    /// The API port and the cluster port, held on 127.0.0.1. Each node binds them on a loopback
    /// address of its own, so nothing else takes a stopped node's port.
    ports: [TcpListener; 2],
    directory: TempDir,
}

impl Deployment {
    pub(crate) fn new(peers: &[u8], config: &str) -> Self {
        Self {
            config: config.to_owned(),
            peers: peers.to_vec(),
            storage: "",
            processes: BTreeMap::new(),
            ports: [(); 2].map(|()| TcpListener::bind("127.0.0.1:0").expect("a free port")),
            directory: tempfile::tempdir().expect("a temporary directory"),
        }
    }

    pub(crate) fn start(&mut self, node: u8) {
        self.start_with(node, &[]);
    }

    pub(crate) fn start_with(&mut self, node: u8, variables: &[(&str, &str)]) {
        let peer = |peer: &u8| {
            format!("retry_join {{ leader_cluster_addr = {:?} }}\n", self.addresses(*peer)[1])
        };
        let storage = self.peers.iter().map(peer).collect::<String>() + self.storage;
        let ([api, cluster], key, extra) = (self.addresses(node), "5a".repeat(32), &self.config);
        let config = format!(
            r#"listener "tcp" {{ address = "{api}" cluster_address = "{cluster}" tls_disable = true }}
            storage "raft" {{ path = "n{node}" node_id = "n{node}" {storage} }}
            seal "static" {{ current_key = "{key}" }}
            {ACCESS}{extra}"#
        );
        let file = self.path(&format!("n{node}.hcl"));
        fs::write(&file, config).expect("the configuration is written");
        let log = File::create(self.path(&format!("n{node}.log"))).expect("a log file");
        let mut server = self.command(built("conclaved"), node);
        server.args(["server", "--exit-with-parent", "--config"]).arg(file);
        server.envs(variables.iter().copied()).stdin(Stdio::piped()).stderr(log);
        self.processes.insert(node, server.spawn().expect("conclaved starts"));
    }

    pub(crate) fn kill(&mut self, node: u8) {
        let mut process = self.processes.remove(&node).expect("the node was started");
        process.kill().and_then(|()| process.wait()).expect("the node stops");
    }

    /// Waits for a node to exit with an error, and returns its log.
    pub(crate) fn failure(&mut self, node: u8) -> String {
        let process = self.processes.get_mut(&node).expect("the node was started");
        assert!(!wait_for("the node to exit", || process.try_wait().ok()?).success());
        self.log(node)
    }

    /// An administrator's client.
    pub(crate) fn api(&self, node: u8) -> Api {
        Api::new(&format!("http://{}", self.addresses(node)[0]), TOKEN, None)
    }

    /// Polls `path` until its `data` meets the condition.
    pub(crate) fn wait(&self, node: u8, path: &str, condition: impl Fn(&Value) -> bool) -> Value {
        let api = self.api(node);
        wait_for(&format!("{path} on n{node}"), || {
            let (status, mut body) = api.request("GET", path, Value::Null);
            (status == 200).then(|| body["data"].take()).filter(&condition)
        })
    }

    /// Waits until exactly these nodes vote and all members are healthy.
    pub(crate) fn wait_for_voters(&self, voters: &[u8]) -> Value {
        self.wait(voters[0], STATE, |state| {
            let names = state["voters"].as_array().expect("a list");
            let votes = |node| names.contains(&format!("n{node}").into());
            state["healthy"] == true && names.len() == voters.len() && voters.iter().all(votes)
        })
    }

    /// Repeats an idempotent write until it succeeds: a loaded machine can cause an election.
    pub(crate) fn write(&self, node: u8, path: &str, body: &Value) {
        let api = self.api(node);
        wait_for(path, || (api.request("POST", path, body.clone()).0 / 100 == 2).then_some(()));
    }

    /// Waits until a time series meets the condition.
    pub(crate) fn wait_for_metric(&self, node: u8, series: &str, condition: impl Fn(f64) -> bool) {
        wait_for(series, || {
            let response = self.api(node).raw("GET", "sys/metrics?format=prometheus", &[], &[]);
            let text = String::from_utf8(response.ok()?.into_body()).ok()?;
            let value = text.lines().find_map(|line| line.strip_prefix(series))?;
            condition(value.trim().parse().ok()?).then_some(())
        });
    }

    pub(crate) fn wait_for_log(&self, node: u8, text: &str) {
        wait_for(text, || self.log(node).contains(text).then_some(()));
    }

    /// A program with an empty environment, set up as a client of `node`.
    pub(crate) fn command(&self, program: impl AsRef<Path>, node: u8) -> Command {
        let mut command = Command::new(program.as_ref());
        command.env_clear().env("HOME", self.path("")).env("CONCLAVE_CLOUD_METADATA", "off");
        command.env("VAULT_ADDR", self.api(node).address).env("VAULT_TOKEN", TOKEN);
        command
    }

    /// A path next to the configuration files.
    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    pub(crate) fn log(&self, node: u8) -> String {
        fs::read_to_string(self.path(&format!("n{node}.log"))).unwrap_or_default()
    }

    fn addresses(&self, node: u8) -> [String; 2] {
        let port = |held: &TcpListener| held.local_addr().expect("a bound socket").port();
        self.ports.each_ref().map(|held| format!("127.0.8.{node}:{}", port(held)))
    }
}

impl Drop for Deployment {
    fn drop(&mut self) {
        while let Some(&node) = self.processes.keys().next() {
            self.kill(node);
            if std::thread::panicking() {
                let log = self.log(node);
                let lines: Vec<_> = log.lines().collect();
                eprintln!("n{node}:\n{}", lines[lines.len().saturating_sub(12)..].join("\n"));
            }
        }
    }
}

pub(crate) const STATE: &str = "sys/storage/raft/autopilot/state";
const TOKEN: &str = "test-admin-token";

/// Mounts KV version 1 at `kv/`, and creates the administrator's token.
const ACCESS: &str = r#"
initialize "access" {
  request "kv" { operation = "update" path = "sys/mounts/kv" data = { type = "kv" } }
  request "policy" {
    operation = "update"
    path      = "sys/policies/acl/admin"
    data = {
      policy = <<EOT
path "*" { capabilities = ["create", "read", "update", "delete", "list", "sudo"] }
EOT
    }
  }
  request "admin" {
    operation = "update"
    path      = "auth/token/create-orphan"
    data      = { id = "test-admin-token", policies = ["admin"] }
  }
}
"#;
