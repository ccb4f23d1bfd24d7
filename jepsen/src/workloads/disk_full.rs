//! A full disk on a follower, on the leader and on all nodes.

use std::time::Duration;

use anyhow::ensure;
use conclave_sdk::Client;
use conclave_testkit::{Response, Signal};
use serde_json::json;

use super::Effort;
use super::writers::Writers;
use crate::cluster::Cluster;
use crate::members::{wait_equal, wait_unfit};
use crate::report::{FaultCounts, Report};
use crate::response::ResponseExt;
use crate::{files, time};

/// Exhausts and restores the space by reloading `data_bytes_max`.
pub(crate) async fn run(effort: Effort) -> anyhow::Result<Report> {
    let rounds = effort.count(1, ROUNDS_ALL);
    let mut transfer_time = Duration::ZERO;
    let mut acknowledged = 0;
    for _ in 0..rounds {
        let (took, written) = round().await?;
        transfer_time = transfer_time.max(took);
        acknowledged += written;
    }
    let summary = format!(
        "{rounds} × a full follower, a full leader (stepped down within {} ms), all nodes full \
         (507, reads and deletes work), space freed; {acknowledged} acknowledged, 0 lost, 0 wrong",
        transfer_time.as_millis()
    );
    Ok(Report::from(summary)
        .with_fault("disk full on a follower", FaultCounts::healed(rounds))
        .with_fault("disk full on the leader", FaultCounts::healed(rounds))
        .with_fault("disk full on all nodes", FaultCounts::healed(rounds)))
}

async fn round() -> anyhow::Result<(Duration, usize)> {
    let mut cluster = Cluster::start_stable(&["--nodes", "3", "--seal", "static"]).await?;
    let client = cluster.client().await?;
    let patch = json!({"storage": {"raft": {"reserve_bytes": RESERVE_BYTES}}});
    cluster.reconfigure(&client, &patch).await?;
    let writers = Writers::on(&cluster, WRITERS, PAUSE).await?;
    time::sleep(Duration::from_secs(1)).await;
    full_follower(&cluster, &client).await?;
    let took = full_leader(&cluster, &client).await?;
    let history = writers.stop().await?;
    let gap = history.longest_gap();
    ensure!(gap < time::threshold(GAP_MAX), "writes stopped for {gap:?}");
    let failed = history.unknown;
    ensure!(failed == 0, "{failed} writes failed though two nodes had space");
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
pub(crate) fn set_full(cluster: &Cluster, node: usize, full: bool) -> anyhow::Result<()> {
    let used = files::disk_usage(&cluster.data_directory(node))?;
    let limit = full.then_some(used + (RESERVE_BYTES / 4).min(used / 40));
    cluster.node(node).configure(&json!({"storage": {"raft": {"data_bytes_max": limit}}}))?;
    cluster.signal(node, Signal::HUP)
}

async fn full_follower(cluster: &Cluster, client: &Client) -> anyhow::Result<()> {
    let leader = cluster.leader(client).await?;
    let follower = (leader + 1) % 3;
    set_full(cluster, follower, true)?;
    wait_unfit(client, &[follower]).await?;
    for i in 0..50 {
        client.kv("secret").put("full-follower", json!({"i": i}), None).await?;
    }
    let moved = cluster.leader(client).await? != leader;
    ensure!(!moved, "a full follower moved the leadership");
    let direct = cluster.client_of(follower).await?;
    ensure!(direct.kv("secret").get("full-follower", None).await?.is_some(), "it serves no reads");
    set_full(cluster, follower, false)?;
    wait_unfit(client, &[]).await
}

async fn full_leader(cluster: &Cluster, client: &Client) -> anyhow::Result<Duration> {
    let leader = cluster.leader(client).await?;
    let start = time::now();
    set_full(cluster, leader, true)?;
    time::wait_until(time::threshold(TRANSFER_MAX), "a full leader's step-down", async || {
        cluster.leader(client).await.is_ok_and(|now| now != leader)
    })
    .await?;
    let took = start.elapsed();
    client.kv("secret").put("full-leader", json!({"i": 1}), None).await?;
    wait_unfit(client, &[leader]).await?;
    client.operator().step_down().await?;
    ensure!(cluster.leader(client).await? != leader, "a full node was elected");
    set_full(cluster, leader, false)?;
    wait_unfit(client, &[]).await?;
    Ok(took)
}

async fn all_full(cluster: &Cluster, client: &Client) -> anyhow::Result<()> {
    for i in 0..3 {
        client.kv("secret").put("to-delete", json!({"i": i}), None).await?;
    }
    // Until the last node notices that it is full, it may lead and accept writes.
    Box::pin(fill_all(cluster, client)).await?;
    time::wait_until(FULL_MAX, "the refusal of writes", async || {
        put(cluster, 0).await.is_ok_and(|response| response.status == 507)
    })
    .await?;
    for node in 0..3 {
        let response = put(cluster, node).await?.check(&[507], "a write without space")?;
        ensure!(response.text().contains("disk"), "the error gives no reason: {response}");
        let direct = cluster.client_of(node).await?;
        ensure!(
            direct.kv("secret").get("to-delete", None).await?.is_some(),
            "node {node} does not read while all disks are full"
        );
    }
    let root = cluster.http(1)?;
    root.post(NAMESPACE, &json!({})).await?.check(&[507], "a namespace without space")?;
    for node in 0..3 {
        let (through, versions) = (cluster.http(node)?, json!({"versions": [node + 1]}));
        through
            .post("secret/destroy/to-delete", &versions)
            .await?
            .check(&[204], "a destroy without space")?;
        through
            .post("auth/token/create", &json!({}))
            .await?
            .check(&[200], "a token without space")?;
    }
    root.delete("secret/metadata/to-delete").await?.check(&[200], "a delete without space")?;
    for node in 0..3 {
        set_full(cluster, node, false)?;
    }
    time::wait_until(FULL_MAX, "writes after space is freed", async || {
        put(cluster, 2).await.is_ok_and(|response| response.status == 200)
    })
    .await?;
    // The refused namespace does not exist, and a retry creates it.
    for (method, body, status) in [("GET", "", 404), ("POST", "{}", 200), ("GET", "", 200)] {
        let response = root.call(method, NAMESPACE, &[], body.as_bytes()).await?;
        response.check(&[status], &format!("{method} {NAMESPACE}"))?;
    }
    Ok(())
}

/// Fills all nodes. Deleting a snapshot or a segment frees space, so this may take several
/// attempts.
async fn fill_all(cluster: &Cluster, client: &Client) -> anyhow::Result<()> {
    let mut last = Ok(());
    for _ in 0..FILLS_MAX {
        for node in 0..3 {
            set_full(cluster, node, true)?;
        }
        let filled = wait_unfit(client, &[0, 1, 2]);
        last = time::timeout(FILL_MAX, "a full disk", Box::pin(filled)).await.flatten();
        if last.is_ok() {
            break;
        }
    }
    last
}

async fn put(cluster: &Cluster, node: usize) -> anyhow::Result<Response> {
    cluster.http(node)?.post("secret/data/full", &json!({"data": {"i": 1}})).await
}

const ROUNDS_ALL: u64 = 10;
/// The node caps its reserve at a tenth of `data_bytes_max`.
const RESERVE_BYTES: u64 = 8 << 20;
const WRITERS: usize = 4;
const PAUSE: Duration = Duration::from_millis(10);
const NAMESPACE: &str = "sys/namespaces/team";
const FILLS_MAX: u32 = 5;
const FILL_MAX: Duration = Duration::from_secs(8);
const FULL_MAX: Duration = Duration::from_secs(30);
/// Covers the reload, the space check and the leadership transfer.
const TRANSFER_MAX: Duration = Duration::from_secs(2);
const GAP_MAX: Duration = Duration::from_secs(3);
