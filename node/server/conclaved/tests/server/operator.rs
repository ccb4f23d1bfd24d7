//! Routine operations on plain-HTTP nodes, for the tests of addresses, seal keys and the host.

use anyhow::{Context, bail};
use serde_json::{Value, json};

use crate::plain::{Process, pause};

/// A configuration whose static key consists of the byte `key`, and which joins `peers`.
pub(crate) fn config(name: &str, key: &str, peers: &[&Process]) -> Value {
    let peers = peers.iter().map(|peer| json!({"leader_cluster_addr": peer.cluster}));
    json!({
        "seal": {"static": {"current_key_id": key, "current_key": key.repeat(32)}},
        "storage": {"raft": {"path": "data", "node_id": name, "retry_join": Vec::from_iter(peers)}},
    })
}

/// What initializing a cluster returns.
pub(crate) struct Operator {
    pub(crate) token: String,
    /// The only recovery or unseal share, in hex.
    pub(crate) share: String,
}

impl Operator {
    /// Initializes a node that has a static seal.
    pub(crate) async fn init(node: &Process) -> anyhow::Result<Self> {
        Self::init_with(node, "recovery_keys", r#"{"recovery_shares":1,"recovery_threshold":1}"#)
            .await
    }

    /// Initializes a node, and takes the share from the response's field `keys`.
    pub(crate) async fn init_with(node: &Process, keys: &str, body: &str) -> anyhow::Result<Self> {
        node.wait("sys/seal-status", |_| true).await?;
        let (_, response) = node.ask("PUT", "sys/init", "", body).await?;
        let made: Value = serde_json::from_str(&response)?;
        let text = |value: &Value| value.as_str().map(str::to_owned).context(response.clone());
        Ok(Self { token: text(&made["root_token"])?, share: text(&made[keys][0])? })
    }

    /// Repeats a request with the root token until it succeeds and its body is as `wanted`.
    pub(crate) async fn until(
        &self,
        node: &Process,
        (method, path, body): (&str, &str, &str),
        wanted: impl Fn(&Value) -> bool,
    ) -> anyhow::Result<Value> {
        let (headers, mut last) = (format!("x-vault-token: {}\r\n", self.token), None);
        for _ in 0..POLLS_MAX {
            let response = node.ask(method, path, &headers, body).await;
            if let Ok((200..300, text)) = &response {
                let value = serde_json::from_str(text).unwrap_or_default();
                if wanted(&value) {
                    return Ok(value);
                }
            }
            last = Some(response);
            pause().await;
        }
        bail!("{method} {path}: {last:?}\n{}", log(node))
    }

    /// Repeats a write until it succeeds.
    pub(crate) async fn put(&self, node: &Process, path: &str, body: &str) -> anyhow::Result<()> {
        self.until(node, ("PUT", path, body), |_| true).await.map(drop)
    }

    /// Waits until exactly these nodes are the voters, at their current peer addresses.
    pub(crate) async fn until_voters(&self, nodes: &[&Process]) -> anyhow::Result<()> {
        let listed = |configuration: &Value| {
            let servers = configuration["data"]["config"]["servers"].as_array();
            servers.is_some_and(|servers| {
                let votes = |node: &&Process| {
                    servers.iter().any(|one| one["address"] == node.cluster && one["voter"] == true)
                };
                servers.len() == nodes.len() && nodes.iter().all(votes)
            })
        };
        for node in nodes {
            self.until(node, ("GET", "sys/storage/raft/configuration", ""), listed).await?;
        }
        Ok(())
    }
}

/// What the node has logged since it started.
pub(crate) fn log(node: &Process) -> String {
    std::fs::read_to_string(node.folder.join("node.log")).unwrap_or_default()
}

/// Waits until one of the nodes logs `text`.
pub(crate) async fn until_logged(nodes: &[&Process], text: &str) -> anyhow::Result<()> {
    for _ in 0..POLLS_MAX {
        if nodes.iter().any(|node| log(node).contains(text)) {
            return Ok(());
        }
        pause().await;
    }
    bail!("`{text}` was not logged: {:?}", Vec::from_iter(nodes.iter().map(|node| log(node))))
}

const POLLS_MAX: u32 = 900;
