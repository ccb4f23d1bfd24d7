//! Root token generation and rekeying, with each step on another node, while the leader is killed
//! or a node is down. Afterwards only the new shares unseal a node.

use std::time::Duration;

use anyhow::{Context, ensure};
use data_encoding::BASE64_NOPAD;
use serde_json::{Value, json};

use super::shares::{self, request};
use crate::cluster::Cluster;
use crate::members::wait_seal_status;
use crate::response::ResponseExt;
use crate::time;

/// Rekeys a cluster twice.
pub(crate) async fn run() -> anyhow::Result<String> {
    let mut cluster = Cluster::start_stable(&["--nodes", "3"]).await?;
    let client = cluster.client().await?;
    client.kv("secret").put("kept", json!({"n": 1}), None).await?;
    let first = cluster.unseal_keys();

    let five = rekey(&cluster, &[0, 1, 2], &first, (5, 3), false).await?;
    let token = generate_root(&cluster, &five[1..4]).await?;
    let nodes = cluster.http_all()?;
    for node in &nodes {
        let key = request(node, "GET", "sys/key-status", &Value::Null).await?;
        ensure!(key["data"]["term"] == 2, "the keyring under the new root key: {key}");
        let rotated = node.post("sys/rotate/root", &json!({})).await?;
        rotated.check(&[400], "a root key rotation without new shares")?;
    }
    let generated = nodes[2].with_token(&token);
    let own = request(&generated, "GET", "auth/token/lookup-self", &Value::Null).await?;
    ensure!(own["data"]["policies"] == json!(["root"]), "the generated root token: {own}");

    // Killing the leader cancels the attempt and changes nothing else.
    let plan = json!({"secret_shares": 3, "secret_threshold": 2});
    let started = request(&nodes[0], "PUT", "sys/rekey/init", &plan).await?;
    for share in &five[..2] {
        let body = json!({"key": share, "nonce": started["nonce"]});
        request(&nodes[1], "PUT", "sys/rekey/update", &body).await?;
    }
    let leader = cluster.leader(&client).await?;
    cluster.kill(leader).await?;
    let other = (leader + 1) % 3;
    time::wait_until(SETTLE_MAX, "another leader", async || {
        let status = request(&nodes[other], "GET", "sys/rekey/init", &Value::Null).await;
        status.is_ok_and(|status| status["started"] == false && status["required"] == 3)
    })
    .await?;
    cluster.restart(leader)?;
    wait_seal_status(&cluster, &client, false).await?;

    // A sealed node is down during the rekey.
    let down = (cluster.leader(&client).await? + 1) % 3;
    client.operator().seal(&cluster.node(down).api.address).await?;
    cluster.kill(down).await?;
    let running: Vec<usize> = (0..3).filter(|node| *node != down).collect();
    let three = rekey(&cluster, &running, &five, (3, 2), true).await?;
    cluster.restart(down)?;
    wait_for_leader(&cluster, &client, down).await?;
    unseal(&cluster, down, &five, false).await?;
    unseal(&cluster, down, &three[1..], true).await?;

    for node in 0..3 {
        cluster.seal(&client, node).await?;
    }
    for node in 0..3 {
        unseal(&cluster, node, &five, false).await?;
        unseal(&cluster, node, &first, false).await?;
    }
    for (node, shares) in [&three[..2], &three[1..], &three[..2]].into_iter().enumerate() {
        unseal(&cluster, node, shares, true).await?;
    }
    wait_seal_status(&cluster, &client, false).await?;
    for node in 0..3 {
        let read = cluster.client_of(node).await?.kv("secret").get("kept", None).await?;
        ensure!(read.is_some(), "an earlier write is lost");
    }
    cluster.stop().await?;
    Ok("shares and root key replaced twice on three nodes, a root token generated, a leader killed meanwhile".to_owned())
}

/// Rekeys with each step on the next of `nodes`, and returns the new shares.
async fn rekey(
    cluster: &Cluster,
    nodes: &[usize],
    shares: &[String],
    plan: (u8, u8),
    verify: bool,
) -> anyhow::Result<Vec<String>> {
    let all = cluster.http_all()?;
    let clients: Vec<_> = nodes.iter().map(|node| all[*node].clone()).collect();
    let new = shares::rekey(&clients, "sys/rekey", shares, plan, verify).await?;
    if verify {
        shares::verify_rekey(&clients, "sys/rekey", &new).await?;
    }
    Ok(new.shares)
}

/// Generates a root token, with each step on another node.
async fn generate_root(cluster: &Cluster, shares: &[String]) -> anyhow::Result<String> {
    let all = cluster.http_all()?;
    let started = request(&all[1], "PUT", "sys/generate-root/attempt", &json!({})).await?;
    let mut done = Value::Null;
    for (share, node) in shares.iter().zip(&all) {
        let body = json!({"key": share, "nonce": started["nonce"]});
        done = request(node, "PUT", "sys/generate-root/update", &body).await?;
    }
    ensure!(done["complete"] == true, "the threshold of shares generated no token");
    let encoded =
        BASE64_NOPAD.decode(done["encoded_token"].as_str().context("no token")?.as_bytes())?;
    let pad = started["otp"].as_str().context("a pad")?.bytes();
    Ok(encoded.iter().zip(pad).map(|(encoded, pad)| char::from(encoded ^ pad)).collect())
}

/// Submits shares to a sealed node, and checks whether they unseal it.
async fn unseal(
    cluster: &Cluster,
    node: usize,
    shares: &[String],
    expected: bool,
) -> anyhow::Result<()> {
    let unsealed = shares::unseal(&cluster.http(node)?, shares).await?;
    ensure!(unsealed == expected, "node {node}: expected unsealed {expected}, was {unsealed}");
    Ok(())
}

async fn wait_for_leader(
    cluster: &Cluster,
    client: &conclave_sdk::Client,
    node: usize,
) -> anyhow::Result<()> {
    time::wait_until(SETTLE_MAX, "a running node", async || {
        let status = cluster.status(client, node).await;
        status.is_some_and(|status| status.leader_id != 0)
    })
    .await
}

const SETTLE_MAX: Duration = Duration::from_secs(30);
