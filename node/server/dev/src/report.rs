//! The description of a running cluster, for scripts and for people.

use std::path::{Path, PathBuf};

use anyhow::Context;
use conclave_system::files::write_private;
use serde::{Deserialize, Serialize};

/// What a script needs to use the cluster: the content of `--ready-file`.
#[derive(Clone, Serialize, Deserialize)]
pub struct Ready {
    /// The version of `conclaved`.
    pub version: String,
    /// The PEM file of the API listeners' CA; absent without TLS.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ca_file: Option<PathBuf>,
    /// The root token.
    pub root_token: String,
    /// The unseal keys, in hex.
    pub unseal_keys: Vec<String>,
    /// The leader's Raft ID when the file was written.
    pub leader_id: u64,
    /// The nodes, sorted by name.
    pub nodes: Vec<ReadyNode>,
}

/// One node of a [`Ready`] document.
#[derive(Clone, Serialize, Deserialize)]
pub struct ReadyNode {
    /// The node's Raft ID.
    pub id: u64,
    /// The name of the node and of its directory. Files from earlier versions lack it.
    #[serde(default)]
    pub name: String,
    /// The process ID.
    pub pid: u32,
    /// The URL of the API listener.
    pub api_addr: String,
    /// The `host:port` of the peer listener.
    pub cluster_addr: String,
    /// The data directory.
    pub data_dir: PathBuf,
    /// The configuration file, for restarting the node with `conclaved server --config`.
    pub config: PathBuf,
}

impl Ready {
    /// Writes the file atomically, with mode 0600.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn write(&self, path: &Path) -> anyhow::Result<()> {
        write_private(path, serde_json::to_string_pretty(self)?.as_bytes())
    }

    /// Reads the file of an earlier start, if there is one.
    ///
    /// # Errors
    /// The file exists but cannot be read or parsed.
    pub fn read(path: &Path) -> anyhow::Result<Option<Self>> {
        if !path.exists() {
            return Ok(None);
        }
        let text = std::fs::read_to_string(path)?;
        serde_json::from_str(&text)
            .map(Some)
            .with_context(|| format!("{} is not a valid ready file", path.display()))
    }

    /// Prints the addresses and keys, and commands to paste into a shell.
    pub fn print(&self) {
        println!("\nConclave is ready: {} node(s).\n", self.nodes.len());
        for node in &self.nodes {
            let leads = if node.id == self.leader_id { "  leader" } else { "" };
            println!(
                "  {} (id {})  {}  peers {}  pid {}{leads}",
                node.name, node.id, node.api_addr, node.cluster_addr, node.pid
            );
        }
        println!();
        match &self.ca_file {
            Some(file) => println!("CA file:    {}", file.display()),
            None => println!("CA file:    none (TLS is disabled)"),
        }
        // Scripts parse the labels before the colons.
        for key in &self.unseal_keys {
            println!("Unseal Key: {key}");
        }
        println!("Root Token: {}", self.root_token);
        println!("Console:    {}/ui/", self.nodes[0].api_addr);
        println!("\nTo use this cluster, run:\n");
        let addresses: Vec<_> = self.nodes.iter().map(|node| node.api_addr.as_str()).collect();
        println!("  export CONCLAVE_ADDR={}", addresses.join(","));
        if let Some(file) = &self.ca_file {
            println!("  export CONCLAVE_CACERT={}", file.display());
        }
        println!("  export CONCLAVE_TOKEN={}", self.root_token);
        println!("  conclave status\n");
        println!("For Vault clients:\n");
        let ca = self.ca_file.as_ref().map(|file| format!(" VAULT_CACERT={}", file.display()));
        println!(
            "  export VAULT_ADDR={}{} VAULT_TOKEN={}",
            addresses[0],
            ca.unwrap_or_default(),
            self.root_token
        );
        println!("\nPress Ctrl-C to stop the cluster.");
    }
}
