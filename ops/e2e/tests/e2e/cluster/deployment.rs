//! Nodes that share one configuration, as the pods of a StatefulSet do.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use conclave_testkit::{Api, Node, built, free_ports, wait_for, wait_until};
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
    nodes: BTreeMap<u8, Node>,
    /// The API port, which the peer port follows. Each node binds them on a loopback address of its
    /// own, so that addresses sort as the nodes do: the lowest one initializes the cluster.
    port: u16,
    directory: TempDir,
}

impl Deployment {
    pub(crate) fn new(peers: &[u8], config: &str) -> Self {
        Self {
            config: config.to_owned(),
            peers: peers.to_vec(),
            storage: "",
            nodes: BTreeMap::new(),
            port: free_ports(2).expect("free ports"),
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
        let (name, program) = (format!("n{node}"), built("conclaved"));
        let logs = self.path("logs").join(&name);
        let mut server = Node::with_addresses(&program, &logs, &name, [api, cluster]).unwrap();
        // Beside the other nodes' files, so that relative paths mean the same to all.
        server.config_file = self.path(&format!("{name}.hcl"));
        fs::write(&server.config_file, config).unwrap();
        let mut command = server.command();
        command.arg("--exit-with-parent").env_clear().envs(variables.iter().copied());
        server.spawn(&mut command).unwrap();
        self.nodes.insert(node, server);
    }

    pub(crate) fn kill(&mut self, node: u8) {
        self.nodes.get_mut(&node).unwrap().kill().unwrap();
    }

    /// Waits for a node to exit with an error, and returns its log.
    pub(crate) fn failure(&mut self, node: u8) -> String {
        let status = self.nodes.get_mut(&node).unwrap().wait_for_exit().unwrap();
        assert!(!status.unwrap().success());
        self.log(node)
    }

    /// An administrator's client.
    pub(crate) fn api(&self, node: u8) -> Api {
        Api::new(&format!("http://{}", self.addresses(node)[0]), TOKEN, None)
    }

    /// Polls `path` until its `data` meets the condition.
    pub(crate) fn wait(&self, node: u8, path: &str, condition: impl Fn(&Value) -> bool) -> Value {
        let response =
            self.api(node).retrying(&[501, 503]).until("GET", path, Value::Null, |response| {
                response.status == 200 && condition(&response.json()["data"])
            });
        response.json()["data"].take()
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
        self.api(node).retrying(&[501, 503]).post(path, body.clone());
    }

    /// Waits until a time series meets the condition.
    pub(crate) fn wait_for_metric(&self, node: u8, series: &str, condition: impl Fn(f64) -> bool) {
        wait_for(series, || {
            let text = self.api(node).metrics();
            let value = text.lines().find_map(|line| line.strip_prefix(series))?;
            condition(value.trim().parse().ok()?).then_some(())
        });
    }

    pub(crate) fn wait_for_log(&self, node: u8, text: &str) {
        wait_until(text, || self.log(node).contains(text));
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
        self.nodes[&node].log()
    }

    fn addresses(&self, node: u8) -> [String; 2] {
        [self.port, self.port + 1].map(|port| format!("127.0.8.{node}:{port}"))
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
