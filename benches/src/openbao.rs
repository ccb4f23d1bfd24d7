//! An OpenBao or Vault cluster to compare with: three nodes with integrated storage, TLS and a file
//! audit device.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::Context;
use conclave_testkit::{Api, Node};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::failover::Killable;
use crate::target::Target;
use crate::tls_files::TlsFiles;

/// Three nodes and their files. Dropping it kills them.
pub(crate) struct OpenBao {
    nodes: Vec<Node>,
    /// In the order of `nodes`. The first node is initialized, and leads until it is killed.
    target: Target,
    multiplier: u8,
    /// Empty for OpenBao, which unseals itself.
    unseal_shares: Vec<String>,
    _directory: TempDir,
}

impl OpenBao {
    /// Starts three nodes of `program`. `multiplier` is `performance_multiplier`, which scales the
    /// election timeout: 1 is the minimum, and 5 the default.
    pub(crate) fn start(program: &Path, multiplier: u8) -> anyhow::Result<Self> {
        Self::launch(program, multiplier, None)
    }

    /// Starts OpenBao if a program is given.
    pub(crate) fn start_if(program: Option<&Path>, multiplier: u8) -> anyhow::Result<Option<Self>> {
        program.map(|program| Self::start(program, multiplier)).transpose()
    }

    /// Starts Vault if a program is given. Vault has no static seal, and its audit devices cannot be
    /// declared in the configuration.
    pub(crate) fn start_vault_if(program: Option<&Path>) -> anyhow::Result<Option<Self>> {
        program.map(|program| Self::start_vault(program, &json!({}))).transpose()
    }

    /// Like [`Self::start`], for Vault, and without an audit device.
    pub(crate) fn start_unaudited_vault(program: &Path, multiplier: u8) -> anyhow::Result<Self> {
        Self::launch(program, multiplier, Some(&json!({})))
    }

    /// Starts Vault with `patch` applied to each node's configuration.
    pub(crate) fn start_vault(program: &Path, patch: &Value) -> anyhow::Result<Self> {
        let vault = Self::launch(program, 5, Some(patch))?;
        let audit = json!({"type": "file", "options": {"file_path": "audit.log"}});
        vault.target.api().post("sys/audit/bench", audit);
        Ok(vault)
    }

    fn launch(program: &Path, multiplier: u8, vault_patch: Option<&Value>) -> anyhow::Result<Self> {
        let is_vault = vault_patch.is_some();
        // Each node runs in its own directory. A bare name is looked up in `PATH`.
        let program = program.canonicalize().unwrap_or_else(|_| program.to_owned());
        check_product(&program, if is_vault { "Vault" } else { "OpenBao" })?;
        let directory = tempfile::tempdir()?;
        let tls = TlsFiles::make(directory.path())?;
        std::fs::write(directory.path().join(SEAL_KEY_FILE), "0123456789abcdef".repeat(4))?;
        let mut nodes = Vec::new();
        for name in ["node-0", "node-1", "node-2"] {
            let mut node = Node::new(&program, &directory.path().join(name), name)?;
            node.api = Api::new(&format!("https://{}", node.api.authority()), "", Some(&tls.ca));
            std::fs::create_dir(node.directory().join("data"))?;
            node.configure(&config(&node, &tls, multiplier, nodes.first()))?;
            if let Some(patch) = vault_patch {
                node.configure(patch)?;
                node.configure(&json!({"seal": null, "audit": null, "disable_mlock": true}))?;
            }
            spawn(&mut node)?;
            nodes.push(node);
        }
        let kind = if is_vault { "secret" } else { "recovery" };
        let shares =
            nodes[0].init(json!({format!("{kind}_shares"): 1, format!("{kind}_threshold"): 1}));
        let unseal_shares = if is_vault { shares } else { Vec::new() };
        let root = nodes[0].api.clone();
        for node in &mut nodes {
            node.api = node.api.with_token(root.token());
            unseal(node, &unseal_shares);
        }
        wait_until_formed(&nodes);
        // `conclaved dev` has this mount from the start.
        root.post("sys/mounts/secret", json!({"type": "kv", "options": {"version": "2"}}));
        root.retrying(&[400]).ok("PUT", "secret/data/first", json!({"data": {"a": "b"}}));
        let target = Target::new(&nodes, 0)?;
        Ok(Self { nodes, target, multiplier, unseal_shares, _directory: directory })
    }

    pub(crate) fn target(&self) -> Target {
        self.target.clone()
    }
}

impl Killable for OpenBao {
    /// For this long after a start, OpenBao triples its Raft timeouts.
    fn settling_time(&self) -> Duration {
        Duration::from_secs(7) * u32::from(self.multiplier)
    }

    async fn find_leader(&self) -> anyhow::Result<usize> {
        Ok(Node::leader(&self.nodes))
    }

    async fn write(&self, node: usize) -> anyhow::Result<()> {
        self.target.nodes[node].write().await
    }

    fn kill(&mut self, node: usize) -> anyhow::Result<()> {
        Ok(self.nodes[node].kill()?)
    }

    async fn restart(&mut self, node: usize) -> anyhow::Result<()> {
        spawn(&mut self.nodes[node])?;
        unseal(&self.nodes[node], &self.unseal_shares);
        self.target.pids[node] = self.nodes[node].pid;
        wait_for_health(&self.nodes[node], &[ACTIVE, STANDBY]);
        Ok(())
    }
}

/// A patch of the test kit's configuration, for a node that joins `first` if there is one.
fn config(node: &Node, tls: &TlsFiles, multiplier: u8, first: Option<&Node>) -> Value {
    let retry_join = first.map(
        |first| json!([{"leader_api_addr": first.api.address, "leader_ca_cert_file": tls.ca}]),
    );
    let seal_key = node.directory().with_file_name(SEAL_KEY_FILE);
    json!({
        "api_addr": node.api.address,
        "cluster_addr": format!("https://{}", node.cluster_address),
        "listener": {"tcp": {
            "tls_disable": null,
            "tls_cert_file": tls.certificate,
            "tls_key_file": tls.key,
            // The default rejects a transit batch of 1,000 items.
            "max_request_json_strings": 10_000,
        }},
        "storage": {"raft": {
            "path": node.directory().join("data"),
            "performance_multiplier": multiplier.to_string(),
            "retry_join": retry_join,
        }},
        "seal": {"static": {
            "current_key_id": "bench",
            "current_key": format!("file://{}", seal_key.display()),
        }},
        // The device is the same on every node, and its path is relative to the node's directory.
        // Without a second field, HCL would parse `options` as another block label.
        "audit": {"file": {"bench": {
            "description": "benchmark",
            "options": {"file_path": "audit.log"},
        }}},
    })
}

fn spawn(node: &mut Node) -> anyhow::Result<()> {
    let mut command = node.command();
    command.env("AWS_EC2_METADATA_DISABLED", "true").current_dir(node.directory());
    node.spawn(&mut command).context("check the path given to --openbao or --vault")
}

/// Vault refuses a share with 400 until the leader has answered the node's request to join.
fn unseal(node: &Node, shares: &[String]) {
    for share in shares {
        node.api.retrying(&[400, 501, 503]).ok("PUT", "sys/unseal", json!({"key": share}));
    }
}

/// Fails unless `program` is `product`, under whose name its results are printed.
fn check_product(program: &Path, product: &str) -> anyhow::Result<()> {
    let problem = format!("{} is not {product}", program.display());
    let output = Command::new(program).arg("version").env("CHECKPOINT_DISABLE", "1").output();
    let version = output.with_context(|| problem.clone())?.stdout;
    anyhow::ensure!(version.starts_with(product.as_bytes()), problem);
    Ok(())
}

/// Waits until the first node is active, the others are standbys, and all are voters.
fn wait_until_formed(nodes: &[Node]) {
    for (node, status) in nodes.iter().zip([ACTIVE, STANDBY, STANDBY]) {
        wait_for_health(node, &[status]);
    }
    nodes[0].api.retrying(&[503]).wait_for("sys/storage/raft/configuration", |response| {
        let servers = response["data"]["config"]["servers"].as_array().into_iter().flatten();
        servers.filter(|server| server["voter"] == true).count() == nodes.len()
    });
}

fn wait_for_health(node: &Node, statuses: &[u16]) {
    let starting = node.api.retrying(&[429, 500, 501, 503]);
    starting.until("GET", "sys/health", Value::Null, |health| statuses.contains(&health.status));
}

const SEAL_KEY_FILE: &str = "seal.key";
/// The status codes of `sys/health`.
const ACTIVE: u16 = 200;
const STANDBY: u16 = 429;
