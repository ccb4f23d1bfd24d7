//! Removing, erasing and joining nodes.

use std::time::Duration;

use anyhow::ensure;
use conclave_sdk::Client;
use conclave_testkit::{Node, Response};
use serde_json::json;

use crate::cluster::{Cluster, output};
use crate::http::NodeClient;
use crate::response::ResponseExt;
use crate::time;

/// A removed and erased follower must rejoin under its name with a new ID. Also checks join tokens,
/// a step-down, and the removal of a running node.
pub(crate) async fn run() -> anyhow::Result<String> {
    let mut cluster = Cluster::start_stable(&["--nodes", "3"]).await?;
    let client = cluster.client().await?;
    for i in 0..50 {
        client.kv("secret").put(&format!("k{i}"), json!({"i": i}), None).await?;
    }
    let leader = cluster.leader(&client).await?;
    let node = (leader + 1) % 3;
    let old_id = cluster.node_ids[node];
    cluster.kill(node).await?;
    client.operator().remove_member(&old_id.to_string()).await?;
    let members = client.operator().members().await?;
    ensure!(members.len() == 2, "{} members after a removal", members.len());

    let data = cluster.data_directory(node);
    std::fs::remove_dir_all(data.join("log"))?;
    check_start_fails(cluster.node(node)).await?;
    std::fs::remove_dir_all(&data)?;
    cluster.restart(node)?;
    time::wait_until(JOIN_MAX, "the wiped node's return", async || {
        let status = cluster.status(&client, node).await;
        status.is_some_and(|s| s.initialized && !s.sealed && s.node_id != old_id)
    })
    .await?;
    wait_voter_count(&client, 3).await?;
    let members = client.operator().members().await?;
    ensure!(members.iter().all(|member| member.node_id != old_id), "a removed id was reused");
    let direct = cluster.client_of(node).await?;
    ensure!(direct.kv("secret").get("k49", None).await?.is_some(), "the new node lacks a write");
    join_by_token(&cluster, &client).await?;
    client.operator().step_down().await?;
    ensure!(cluster.leader(&client).await? != leader, "step-down did not move the leadership");
    let delay = removed_while_running(&cluster, &client).await?;
    cluster.stop().await?;
    Ok(format!(
        "a removed and wiped node rejoined under its name with a new id; a fourth joined by a token, once; leadership moved; a node removed while it runs serves nothing and refused a write after {} ms",
        delay.as_millis()
    ))
}

/// A node that is removed while running keeps its keys and data, but must serve nothing. It must
/// refuse a write quickly, so that the client tries another node. Returns how long that took.
async fn removed_while_running(cluster: &Cluster, client: &Client) -> anyhow::Result<Duration> {
    let leader = cluster.leader(client).await?;
    let node = (leader + 1) % 3;
    let removed = cluster.http(node)?;
    // Removed by name, because one node has a new ID.
    client.operator().remove_member(&format!("node-{}", node + 1)).await?;
    let write = async || {
        let response = removed.post("secret/data/k1", &json!({"data": {"i": 0}})).await?;
        response.check(&[503], "a write at a removed node")
    };
    let sent = time::now();
    write().await?;
    let delay = sent.elapsed();
    ensure!(delay < time::threshold(REFUSAL_MAX), "a removed node held a write for {delay:?}");
    time::wait_until(JOIN_MAX, "a removed node to stop serving", async || {
        removed.get("secret/data/k1").await.is_ok_and(|response| response.status == 503)
    })
    .await?;
    write().await?;
    time::wait_until(JOIN_MAX, "a removed node's health status", async || {
        removed.get("sys/health").await.is_ok_and(|response| response.status == 530)
    })
    .await?;
    Ok(delay)
}

/// A node without its log has forgotten its votes, so it must not start under its old identity.
async fn check_start_fails(node: &Node) -> anyhow::Result<()> {
    let output = output(node.command(), JOIN_MAX).await?;
    let stderr = String::from_utf8_lossy(&output.stderr);
    ensure!(!output.status.success() && stderr.contains("log/mark is missing"), "{stderr}");
    Ok(())
}

/// A node without the join secret joins with a join token, which works only once.
async fn join_by_token(cluster: &Cluster, client: &Client) -> anyhow::Result<()> {
    let mut newcomer = Newcomer::start(cluster, client).await?;
    let token = client.operator().create_join_token(60_000).await?.token;
    newcomer.join(&token).await?.check(&[200], "joining by token")?;
    wait_voter_count(client, 4).await?;
    let status = client.operator().status(Some(&newcomer.process.api.address)).await?;
    ensure!(status.sealed, "a node was unsealed by peers although it is not configured for that");
    newcomer.process.kill()?;
    std::fs::remove_dir_all(newcomer.process.directory().join("data"))?;
    newcomer.restart(client).await?;
    newcomer.join(&token).await?.check(&[403], "a used token")?;
    newcomer.process.kill()?;
    client.operator().remove_member("newcomer").await?;
    Ok(())
}

async fn wait_voter_count(client: &Client, count: usize) -> anyhow::Result<()> {
    time::wait_until(JOIN_MAX, "the promotion to voter", async || {
        let members = client.operator().members().await.unwrap_or_default();
        members.iter().filter(|member| member.voter).count() == count
    })
    .await
}

/// An uninitialized node that has neither peers nor the join secret.
pub(super) struct Newcomer {
    pub(super) process: Node,
}

impl Newcomer {
    pub(super) async fn start(cluster: &Cluster, client: &Client) -> anyhow::Result<Self> {
        let mut newcomer = Self { process: cluster.prepare_outsider("newcomer")? };
        newcomer.restart(client).await?;
        Ok(newcomer)
    }

    pub(super) async fn join(&self, token: &str) -> anyhow::Result<Response> {
        let http = NodeClient::new(&self.process, 0)?;
        http.post("sys/storage/raft/join", &json!({"join_token": token})).await
    }

    async fn restart(&mut self, client: &Client) -> anyhow::Result<()> {
        self.process.start()?;
        time::wait_until(JOIN_MAX, "the new node's start", async || {
            let status = client.operator().status(Some(&self.process.api.address)).await;
            status.is_ok_and(|status| !status.initialized)
        })
        .await
    }
}

const JOIN_MAX: Duration = Duration::from_secs(30);
/// Far shorter than a node waits for an election to finish.
const REFUSAL_MAX: Duration = Duration::from_secs(2);
