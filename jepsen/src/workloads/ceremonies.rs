//! Root token generation and rekeying, with each step on another node, while the leader is killed
//! or a node is down. Afterwards only the new shares unseal a node.

use std::time::Duration;

use anyhow::{Context, ensure};
use serde_json::{Value, json};

use super::shares::{self, ask};
use crate::cluster::Cluster;
use crate::time;

/// Rekeys a cluster twice.
pub(crate) async fn run() -> anyhow::Result<String> {
    let mut cluster = Cluster::start(&["--nodes", "3"]).await?;
    let client = cluster.client().await?;
    client.kv("secret").put("kept", json!({"n": 1}), None).await?;
    let first = cluster.ready.unseal_keys.clone();

    let five = rekey(&cluster, &[0, 1, 2], &first, (5, 3), false).await?;
    let token = generate_root(&cluster, &five[1..4]).await?;
    let everybody = shares::callers(&cluster)?;
    for node in &everybody {
        let key = ask(node, "GET", "sys/key-status", &Value::Null).await?;
        ensure!(key["data"]["term"] == 2, "the keyring under the new root key: {key}");
        let alone = node.post("sys/rotate/root", &json!({})).await?;
        alone.is(&[400], "a root key that the shares would not open")?;
    }
    let holder = everybody[2].door.caller(&token);
    let own = ask(&holder, "GET", "auth/token/lookup-self", &Value::Null).await?;
    ensure!(own["data"]["policies"] == json!(["root"]), "the generated root token: {own}");

    // Killing the leader cancels the attempt and changes nothing else.
    let plan = json!({"secret_shares": 3, "secret_threshold": 2});
    let started = ask(&everybody[0], "PUT", "sys/rekey/init", &plan).await?;
    for share in &five[..2] {
        let give = json!({"key": share, "nonce": started["nonce"]});
        ask(&everybody[1], "PUT", "sys/rekey/update", &give).await?;
    }
    let leader = cluster.leader(&client).await?;
    cluster.end(leader).await?;
    let other = (leader + 1) % 3;
    time::until(SETTLE_MAX, "another leader", async || {
        let asked = ask(&everybody[other], "GET", "sys/rekey/init", &Value::Null).await;
        asked.is_ok_and(|status| status["started"] == false && status["required"] == 3)
    })
    .await?;
    cluster.restart(leader)?;
    serve(&cluster, &client, &[0, 1, 2]).await?;

    // A sealed node is down during the rekey.
    let away = (cluster.leader(&client).await? + 1) % 3;
    client.operator().seal(&cluster.ready.nodes[away].api_addr).await?;
    cluster.end(away).await?;
    let here: Vec<usize> = (0..3).filter(|place| *place != away).collect();
    let three = rekey(&cluster, &here, &five, (3, 2), true).await?;
    cluster.restart(away)?;
    reachable(&cluster, &client, away).await?;
    open(&cluster, away, &five, false).await?;
    open(&cluster, away, &three[1..], true).await?;

    for place in 0..3 {
        client.operator().seal(&cluster.ready.nodes[place].api_addr).await?;
    }
    for place in 0..3 {
        open(&cluster, place, &five, false).await?;
        open(&cluster, place, &first, false).await?;
    }
    for (place, shares) in [&three[..2], &three[1..], &three[..2]].into_iter().enumerate() {
        open(&cluster, place, shares, true).await?;
    }
    serve(&cluster, &client, &[0, 1, 2]).await?;
    for node in cluster.ready.nodes.clone() {
        let read = cluster.client_of(&node).await?.kv("secret").get("kept", None).await?;
        ensure!(read.is_some(), "an earlier write is lost");
    }
    cluster.stop().await?;
    Ok("shares and root key replaced twice on three nodes, a root token generated, a leader killed meanwhile".to_owned())
}

/// Rekeys with each step on the next of `nodes`, and returns the new shares.
async fn rekey(
    cluster: &Cluster,
    places: &[usize],
    shares: &[String],
    plan: (u8, u8),
    verify: bool,
) -> anyhow::Result<Vec<String>> {
    let all = shares::callers(cluster)?;
    let nodes: Vec<_> = places.iter().map(|place| all[*place].clone()).collect();
    let new = shares::make_new(&nodes, "sys/rekey", shares, plan, verify).await?;
    if verify {
        shares::give_back(&nodes, "sys/rekey", &new).await?;
    }
    Ok(new.shares)
}

/// Generates a root token, with each step on another node.
async fn generate_root(cluster: &Cluster, shares: &[String]) -> anyhow::Result<String> {
    let all = shares::callers(cluster)?;
    let started = ask(&all[1], "PUT", "sys/generate-root/attempt", &json!({})).await?;
    let mut done = Value::Null;
    for (share, node) in shares.iter().zip(&all) {
        let give = json!({"key": share, "nonce": started["nonce"]});
        done = ask(node, "PUT", "sys/generate-root/update", &give).await?;
    }
    ensure!(done["complete"] == true, "enough shares were given");
    let hidden = decode_base64(done["encoded_token"].as_str().context("a token")?)?;
    let pad = started["otp"].as_str().context("a pad")?.bytes();
    Ok(hidden.iter().zip(pad).map(|(hidden, pad)| char::from(hidden ^ pad)).collect())
}

/// Submits shares to a sealed node, and checks whether they unseal it.
async fn open(
    cluster: &Cluster,
    place: usize,
    shares: &[String],
    opens: bool,
) -> anyhow::Result<()> {
    let opened = shares::open(&shares::callers(cluster)?[place], shares).await?;
    ensure!(opened == opens, "node {place}: expected unsealed {opens}, was {opened}");
    Ok(())
}

async fn serve(
    cluster: &Cluster,
    client: &conclave_sdk::Client,
    places: &[usize],
) -> anyhow::Result<()> {
    time::until(SETTLE_MAX, "serving nodes", async || {
        for place in places {
            let status = cluster.status(client, &cluster.ready.nodes[*place]).await;
            if !status.is_some_and(|status| !status.sealed && status.leader_id != 0) {
                return false;
            }
        }
        true
    })
    .await
}

async fn reachable(
    cluster: &Cluster,
    client: &conclave_sdk::Client,
    place: usize,
) -> anyhow::Result<()> {
    time::until(SETTLE_MAX, "a running node", async || {
        let status = cluster.status(client, &cluster.ready.nodes[place]).await;
        status.is_some_and(|status| status.leader_id != 0)
    })
    .await
}

fn decode_base64(text: &str) -> anyhow::Result<Vec<u8>> {
    let (mut bits, mut held, mut out) = (0_u32, 0, Vec::new());
    for byte in text.bytes() {
        let value = ALPHABET.iter().position(|character| *character == byte);
        bits = (bits << 6 | u32::try_from(value.context("not base64")?)?) & 0xffff;
        held += 6;
        if held >= 8 {
            held -= 8;
            out.push(u8::try_from((bits >> held) & 0xff)?);
        }
    }
    Ok(out)
}

const ALPHABET: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/";
const SETTLE_MAX: Duration = Duration::from_secs(30);
