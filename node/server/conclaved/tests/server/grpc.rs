//! Routine operations through the SDK, which uses gRPC.

use std::path::Path;
use std::time::Duration;

use conclave_sdk::{Client, Config, InitResult, NodeStatus, Operation};
use conclave_testkit::{Api, Node};
use serde_json::{Value, json};

use crate::nodes::start_tls;

/// Starts a node with TLS, and initializes it without shares. Returns it and the root token.
pub(crate) async fn new_cluster(directory: &Path, patch: &Value) -> anyhow::Result<(Node, String)> {
    let node = start_tls(directory, patch)?;
    let token = init(&node.api, 0).await?.root_token;
    Ok((node, token))
}

/// Initializes a cluster with shares that are all needed.
pub(crate) async fn init(api: &Api, shares: u32) -> anyhow::Result<InitResult> {
    wait_for_status(api, |_| true).await?;
    Ok(anonymous(api).await?.operator().init(&api.address, shares, shares).await?)
}

/// Waits until the node is sealed, and submits a share.
pub(crate) async fn unseal(api: &Api, share: &[u8]) -> anyhow::Result<NodeStatus> {
    wait_for_status(api, |status| status.initialized && status.sealed).await?;
    Ok(anonymous(api).await?.operator().unseal(&api.address, share.to_vec()).await?)
}

/// Waits until the node is unsealed and knows a leader. Returns a client of that node alone.
pub(crate) async fn connect(api: &Api, token: &str) -> anyhow::Result<Client> {
    wait_for_status(api, |status| !status.sealed && status.leader_id != 0).await?;
    Ok(Client::connect(config(api).with_token(token)).await?)
}

/// A client without a token.
pub(crate) async fn anonymous(api: &Api) -> anyhow::Result<Client> {
    Ok(Client::connect(config(api)).await?)
}

pub(crate) async fn wait_for_status(
    api: &Api,
    condition: impl Fn(&NodeStatus) -> bool,
) -> anyhow::Result<NodeStatus> {
    let (client, mut last) = (anonymous(api).await?, None);
    for _ in 0..POLLS_MAX {
        match client.operator().status(Some(&api.address)).await {
            Ok(status) if condition(&status) => return Ok(status),
            other => last = Some(other),
        }
        pause().await;
    }
    anyhow::bail!("timed out waiting for the status of {}: {last:?}", api.address)
}

pub(crate) async fn write(client: &Client, path: &str, body: Value) -> anyhow::Result<()> {
    client.logical().call(Operation::Write, path, Some(&body)).await?;
    Ok(())
}

/// Mounts KV version 2 at `secret/`.
pub(crate) async fn mount_secret(client: &Client) -> anyhow::Result<()> {
    write(client, "sys/mounts/secret", json!({"type": "kv", "options": {"version": "2"}})).await
}

pub(crate) async fn save_backup(client: &Client) -> anyhow::Result<Vec<u8>> {
    let (mut download, mut backup) = (client.operator().save_snapshot().await?, Vec::new());
    while let Some(chunk) = download.next().await? {
        backup.extend_from_slice(&chunk);
    }
    Ok(backup)
}

pub(crate) async fn committed_index(client: &Client) -> anyhow::Result<u64> {
    Ok(client.operator().status(None).await?.committed_index)
}

/// The commit index once the pending access history is committed, which a query causes.
pub(crate) async fn settled_index(client: &Client) -> anyhow::Result<u64> {
    client.logical().call(Operation::Read, "sys/access/last-use", None).await?;
    committed_index(client).await
}

/// The pause between two polls.
pub(crate) async fn pause() {
    conclave_server::system::ports().clock.sleep(Duration::from_millis(100)).await;
}

fn config(api: &Api) -> Config {
    let mut config = Config::new([api.address.clone()]);
    // After a restart, the membership may still list the node's previous address.
    config.discover = false;
    match api.ca_file() {
        Some(file) => config.with_ca_file(file),
        None => config,
    }
}

pub(crate) const POLLS_MAX: u32 = 1200;
