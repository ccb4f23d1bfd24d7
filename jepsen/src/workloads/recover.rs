//! Recovery from permanent quorum loss: one survivor becomes the cluster.

use std::time::Duration;

use anyhow::{Context, ensure};
use conclave_sdk::Client;
use serde_json::{Value, json};

use super::Effort;
use super::backup::epoch;
use super::model::Model;
use crate::cluster::{Cluster, is_leader};
use crate::members::{wait_equal, wait_rejoined, wait_voters};
use crate::report::{FaultCounts, Report};
use crate::{files, time};

/// Destroys two of three nodes, recovers with the third, and then starts the two from old copies.
pub(crate) async fn run(effort: Effort) -> anyhow::Result<Report> {
    let rounds = effort.count(1, ROUNDS_ALL);
    let mut kept = 0;
    for _ in 0..rounds {
        kept += round().await?;
    }
    let summary = format!(
        "{rounds} × two of three nodes permanently lost: `conclaved recover` shows and confirms, \
         {kept} acknowledged values kept, both old nodes are refused and rejoin, epoch 2 \
         everywhere"
    );
    Ok(Report::from(summary)
        .with_fault("permanent quorum loss", FaultCounts::refused(rounds))
        .with_fault(
            "an old majority comes back after a recovery",
            FaultCounts::refused(2 * rounds),
        ))
}

async fn round() -> anyhow::Result<usize> {
    let mut cluster = Cluster::start_stable(&["--nodes", "3", "--seal", "static"]).await?;
    let client = cluster.client().await?;
    let mut model = Model::new(VALUE_BYTES);
    model.write(&client, 0..KEYS).await?;
    let survivor = lose_two(&mut cluster, &client).await?;
    recover(&mut cluster, &client, survivor).await?;
    model.check(&cluster, &[survivor]).await?;
    let direct = cluster.client_of(survivor).await?;
    model.write(&direct, 0..KEYS / 2).await?;
    check_old_majority_refused(&mut cluster, survivor).await?;
    model.check(&cluster, &[survivor]).await?;
    for node in (0..3).filter(|node| *node != survivor) {
        let old = cluster.node_ids[node];
        cluster.rejoin(node).await?;
        wait_rejoined(&mut cluster, &direct, node, old).await?;
    }
    wait_voters(&direct, &["node-1", "node-2", "node-3"]).await?;
    model.write(&direct, 0..KEYS / 4).await?;
    wait_equal(&direct, 3).await?;
    model.check(&cluster, &[0, 1, 2]).await?;
    for node in 0..3 {
        let epoch = epoch(&cluster, node).await?;
        ensure!(epoch == 2, "node {node} is in epoch {epoch}");
    }
    cluster.stop().await?;
    Ok(model.len())
}

fn copy_of(cluster: &Cluster, node: usize) -> std::path::PathBuf {
    cluster.directory().join(format!("lost-{node}"))
}

/// Kills all nodes, and moves away the data of all but the one with the highest applied index.
/// Returns that survivor.
async fn lose_two(cluster: &mut Cluster, client: &Client) -> anyhow::Result<usize> {
    let mut highest = (0, 0);
    for node in 0..cluster.size() {
        let status = cluster.status(client, node).await.context("a node does not respond")?;
        highest = highest.max((status.applied_index, node));
    }
    let survivor = highest.1;
    for node in 0..3 {
        cluster.kill(node).await?;
    }
    for node in (0..3).filter(|node| *node != survivor) {
        let data = cluster.data_directory(node);
        files::copy_directory(&data, &copy_of(cluster, node))?;
        std::fs::remove_dir_all(&data)?;
    }
    Ok(survivor)
}

/// Runs `conclaved recover` as a preview and then with `--confirm`, and starts the survivor.
async fn recover(cluster: &mut Cluster, client: &Client, survivor: usize) -> anyhow::Result<()> {
    let audit = json!({"audit": {"file": {"options": {"file_path": AUDIT_LOG}}}});
    cluster.node(survivor).configure(&audit)?;
    let preview = cluster.run_offline(survivor, "recover", &[]).await?;
    for expected in ["index", "term", "epoch", "--confirm"] {
        ensure!(preview.contains(expected), "`conclaved recover` shows no {expected}: {preview}");
    }
    cluster.run_offline(survivor, "recover", &["--confirm"]).await?;
    check_recorded(cluster, survivor)?;
    cluster.restart(survivor)?;
    time::wait_until(SERVING_MAX, "the survivor's service", async || {
        let status = cluster.status(client, survivor).await;
        status.is_some_and(|status| !status.sealed && is_leader(&status))
    })
    .await
    .with_context(|| cluster.log(survivor))?;
    let members = cluster.client_of(survivor).await?.operator().members().await?;
    ensure!(members.len() == 1, "{} members after a recovery", members.len());
    Ok(())
}

/// Checks that the recovery is recorded once in the data directory, and in the audit log.
fn check_recorded(cluster: &Cluster, node: usize) -> anyhow::Result<()> {
    let records = std::fs::read_to_string(cluster.data_directory(node).join("node/recoveries"))?;
    let record: Value = serde_json::from_str(&records)
        .with_context(|| format!("expected one recovery record: {records}"))?;
    ensure!(record["old_epoch"] == 1 && record["new_epoch"] == 2, "a wrong record: {record}");
    let log = std::fs::read_to_string(cluster.node(node).directory().join(AUDIT_LOG))?;
    let lines = log.lines().map(serde_json::from_str).collect::<Result<Vec<Value>, _>>()?;
    let recovery = lines.iter().filter(|line| line["request"]["path"] == "sys/recover");
    let kinds: Vec<_> = recovery.map(|line| &line["type"]).collect();
    ensure!(kinds == ["request", "response"], "the audit log records no recovery: {log}");
    Ok(())
}

/// Starts both lost nodes from their copies. They are a majority of the old cluster, but must
/// be fenced, set their data aside and leave the survivor undisturbed.
async fn check_old_majority_refused(cluster: &mut Cluster, survivor: usize) -> anyhow::Result<()> {
    let others: Vec<usize> = (0..3).filter(|node| *node != survivor).collect();
    for node in &others {
        files::copy_directory(&copy_of(cluster, *node), &cluster.data_directory(*node))?;
        cluster.restart(*node)?;
    }
    for node in &others {
        let aside = cluster.data_directory(*node).join("set-aside-1/node");
        time::wait_until(SERVING_MAX, "a lost member to be fenced", async || aside.exists())
            .await
            .with_context(|| cluster.log(*node))?;
    }
    for node in others {
        cluster.kill(node).await?;
    }
    Ok(())
}

const ROUNDS_ALL: u64 = 5;
const KEYS: u64 = 200;
const VALUE_BYTES: usize = 1 << 10;
const AUDIT_LOG: &str = "audit.log";
const SERVING_MAX: Duration = Duration::from_secs(60);
