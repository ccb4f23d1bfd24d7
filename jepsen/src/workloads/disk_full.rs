//! A full disk on a follower, on the leader and on all nodes.

use std::time::Duration;

use anyhow::ensure;
use conclave_sdk::Client;
use rustix::process::Signal;
use serde_json::json;

use super::Effort;
use super::writers::Writers;
use crate::cluster::Cluster;
use crate::http::{Answer, Raw};
use crate::members::{wait_equal, wait_unfit};
use crate::report::{Report, Row};
use crate::{files, time};

/// Exhausts and restores the space by reloading `data_bytes_max`.
pub(crate) async fn run(effort: Effort) -> anyhow::Result<Report> {
    let rounds = effort.count(1, ROUNDS_ALL);
    let mut handed_over = Duration::ZERO;
    let mut acknowledged = 0;
    for _ in 0..rounds {
        let (took, written) = round().await?;
        handed_over = handed_over.max(took);
        acknowledged += written;
    }
    let figures = format!(
        "{rounds} × a full follower, a full leader (stepped down within {} ms), all nodes full \
         (507, reads and deletes work), space freed; {acknowledged} acknowledged, 0 lost, 0 wrong",
        handed_over.as_millis()
    );
    Ok(Report::from(figures)
        .with_row("disk full on a follower", Row::healed(rounds))
        .with_row("disk full on the leader", Row::healed(rounds))
        .with_row("disk full on all nodes", Row::healed(rounds)))
}

async fn round() -> anyhow::Result<(Duration, usize)> {
    let mut cluster = Cluster::start(&["--nodes", "3", "--seal", "static"]).await?;
    let client = cluster.client().await?;
    cluster
        .reconfigure(&client, |config| {
            config["storage"]["raft"]["reserve_bytes"] = json!(RESERVE_BYTES);
        })
        .await?;
    let writers = Writers::on(&cluster, WRITERS, PAUSE).await?;
    time::pause(Duration::from_secs(1)).await;
    full_follower(&cluster, &client).await?;
    let took = full_leader(&cluster, &client).await?;
    let history = writers.stop().await?;
    ensure!(
        history.longest_gap() < time::threshold(GAP_MAX),
        "writes stopped for {:?}",
        history.longest_gap()
    );
    let failed = history.unknown;
    ensure!(
        failed == 0 || !time::has_thresholds(),
        "{failed} writes failed though two nodes had space"
    );
    Box::pin(all_full(&cluster, &client)).await?;
    history.check(&cluster, &[0, 1, 2]).await?;
    wait_equal(&client, 3).await?;
    cluster.stop().await?;
    Ok((took, history.acknowledged.len()))
}

/// Sets `data_bytes_max` so that the node is full, or removes that limit.
///
/// The new limit leaves about a quarter of the reserve free. The reserve is at most a tenth of the
/// limit, so it depends on the node's current usage.
pub(crate) fn cap(cluster: &Cluster, place: usize, full: bool) -> anyhow::Result<()> {
    let data = cluster.ready.nodes[place].data();
    let used = files::bytes_below(&data)?;
    cluster.configure(place, |config| {
        let left = (RESERVE_BYTES / 4).min(used / 40);
        let cap = if full { json!(used + left) } else { serde_json::Value::Null };
        config["storage"]["raft"]["data_bytes_max"] = cap;
    })?;
    cluster.signal(place, Signal::HUP)
}

async fn full_follower(cluster: &Cluster, client: &Client) -> anyhow::Result<()> {
    let leader = cluster.leader(client).await?;
    let follower = (leader + 1) % 3;
    cap(cluster, follower, true)?;
    wait_unfit(client, &[follower]).await?;
    for i in 0..50 {
        client.kv("secret").put("full-follower", json!({"i": i}), None).await?;
    }
    let moved = cluster.leader(client).await? != leader;
    ensure!(!moved || !time::has_thresholds(), "a full follower moved the leadership");
    let direct = cluster.client_of(&cluster.ready.nodes[follower]).await?;
    ensure!(direct.kv("secret").get("full-follower", None).await?.is_some(), "it serves no reads");
    cap(cluster, follower, false)?;
    wait_unfit(client, &[]).await
}

async fn full_leader(cluster: &Cluster, client: &Client) -> anyhow::Result<Duration> {
    let leader = cluster.leader(client).await?;
    let begun = time::now();
    cap(cluster, leader, true)?;
    time::until(time::threshold(HAND_OVER_MAX), "a full leader's step-down", async || {
        cluster.leader(client).await.is_ok_and(|now| now != leader)
    })
    .await?;
    let took = begun.elapsed();
    client.kv("secret").put("full-leader", json!({"i": 1}), None).await?;
    wait_unfit(client, &[leader]).await?;
    client.operator().step_down().await?;
    ensure!(cluster.leader(client).await? != leader, "a full node was elected");
    cap(cluster, leader, false)?;
    wait_unfit(client, &[]).await?;
    Ok(took)
}

async fn all_full(cluster: &Cluster, client: &Client) -> anyhow::Result<()> {
    client.kv("secret").put("to-delete", json!({"i": 1}), None).await?;
    // Until the last node notices that it is full, it may lead and accept writes.
    Box::pin(fill_all(cluster, client)).await?;
    time::until(FULL_MAX, "the refusal of writes", async || {
        let Ok(answer) = put(cluster, 0).await else { return false };
        answer.status == 507
    })
    .await?;
    for place in 0..3 {
        let answer = put(cluster, place).await?;
        ensure!(answer.status == 507, "a write without space: {} {}", answer.status, answer.body);
        ensure!(answer.body.contains("disk"), "the error gives no reason: {}", answer.body);
        let direct = cluster.client_of(&cluster.ready.nodes[place]).await?;
        ensure!(
            direct.kv("secret").get("to-delete", None).await?.is_some(),
            "node {place} does not read while all disks are full"
        );
    }
    let raw = raw(cluster, 1)?;
    let made = raw.send("POST", NAMESPACE, b"{}").await?;
    ensure!(made.status == 507, "a namespace without space: {} {}", made.status, made.body);
    let deleted = raw.send("DELETE", "/v1/secret/metadata/to-delete", b"").await?;
    ensure!(deleted.status == 204, "a delete without space: {} {}", deleted.status, deleted.body);
    for place in 0..3 {
        cap(cluster, place, false)?;
    }
    time::until(FULL_MAX, "writes after space is freed", async || {
        put(cluster, 2).await.is_ok_and(|answer| answer.status == 200)
    })
    .await?;
    // The refused namespace does not exist, and a retry creates it.
    for (method, body, right) in [("GET", "", 404), ("POST", "{}", 200), ("GET", "", 200)] {
        let answer = raw.send(method, NAMESPACE, body.as_bytes()).await?;
        ensure!(answer.status == right, "{method} {NAMESPACE}: {} {}", answer.status, answer.body);
    }
    Ok(())
}

/// Fills all nodes. Deleting a snapshot or a segment frees space, so this may take several
/// attempts.
async fn fill_all(cluster: &Cluster, client: &Client) -> anyhow::Result<()> {
    let mut last = Ok(());
    for _ in 0..FILLS_MAX {
        for place in 0..3 {
            cap(cluster, place, true)?;
        }
        let filled = wait_unfit(client, &[0, 1, 2]);
        last = time::within(FILL_MAX, "a full disk", Box::pin(filled)).await.flatten();
        if last.is_ok() {
            break;
        }
    }
    last
}

fn raw(cluster: &Cluster, place: usize) -> anyhow::Result<Raw> {
    let node = &cluster.ready.nodes[place];
    Raw::new(&cluster.ready.ca_file, &node.api_addr, &cluster.ready.root_token)
}

async fn put(cluster: &Cluster, place: usize) -> anyhow::Result<Answer> {
    raw(cluster, place)?.send("POST", "/v1/secret/data/full", b"{\"data\":{\"i\":1}}").await
}

const ROUNDS_ALL: u64 = 10;
/// The node caps its reserve at a tenth of `data_bytes_max`.
const RESERVE_BYTES: u64 = 8 << 20;
const WRITERS: usize = 4;
const PAUSE: Duration = Duration::from_millis(10);
const NAMESPACE: &str = "/v1/sys/namespaces/team";
const FILLS_MAX: u32 = 5;
const FILL_MAX: Duration = Duration::from_secs(8);
const FULL_MAX: Duration = Duration::from_secs(30);
/// Covers the reload, the space check and the leadership transfer.
const HAND_OVER_MAX: Duration = Duration::from_secs(2);
const GAP_MAX: Duration = Duration::from_secs(3);
