//! Upgrades a cluster from an older release, one node at a time, while clients write to KV and use
//! the other engines.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, ensure};
use conclave_sdk::Client;
use conclave_testkit::Signal;
use serde_json::json;

use super::engine_load::EngineLoad;
use super::writers::Writers;
use crate::cluster::{Cluster, conclaved};
use crate::members::wait_equal;
use crate::report::{FaultCounts, Report};
use crate::time;

/// After each node, leadership moves from an old node to a new one and back, and a leader is killed.
/// Every acknowledged write must be on every node in the end, and all states must be equal.
pub(crate) async fn run(old: &Path) -> anyhow::Result<Report> {
    let new = conclaved();
    let mut cluster = Cluster::start_with(old, &["--nodes", "3", "--seal", "static"]).await?;
    let client = cluster.client().await?;
    let writers = Writers::on(&cluster, WRITERS, PAUSE).await?;
    let engines = EngineLoad::start(cluster.http_all()?).await?;
    for upgraded in 0..NODES {
        time::sleep(BETWEEN).await;
        cluster.signal(upgraded, Signal::TERM)?;
        cluster.wait_for_exit(upgraded).await?;
        restart(&mut cluster, &client, upgraded, &new).await?;
        // With the third node stopped, the transfer needs a vote across versions.
        for leader in [NODES - 1, 0, NODES - 1, 0] {
            make_leader(&cluster, &client, leader).await.context("a leadership transfer")?;
        }
        let leader = cluster.leader(&client).await?;
        cluster.kill(leader).await?;
        write(&client).await.context("a write after the leader was killed")?;
        restart(&mut cluster, &client, leader, if leader <= upgraded { &new } else { old }).await?;
    }
    let history = writers.stop().await?;
    ensure!(history.acknowledged.len() > WRITERS * NODES, "too few writes: invalid run");
    history.check(&cluster, &[0, 1, 2]).await?;
    let others = match engines {
        Some(engines) => engines.finish(&cluster.http_all()?).await?,
        None => 0,
    };
    wait_equal(&client, NODES).await?;
    cluster.stop().await?;
    let summary = format!(
        "{NODES} nodes upgraded: {} acknowledged, 0 lost, 0 wrong, {} unknown; {others} writes to \
         other engines intact; writes stopped for at most {} ms",
        history.acknowledged.len(),
        history.unknown,
        history.longest_gap().as_millis()
    );
    Ok(Report::from(summary).with_fault("rolling upgrade under load", FaultCounts::healed(1)))
}

async fn restart(
    cluster: &mut Cluster,
    client: &Client,
    node: usize,
    program: &Path,
) -> anyhow::Result<()> {
    cluster.set_program(program);
    cluster.restart(node)?;
    cluster.catch_up(client, node).await.with_context(|| cluster.log(node))
}

/// Makes leaders step down until `node` leads, and then writes.
async fn make_leader(cluster: &Cluster, client: &Client, node: usize) -> anyhow::Result<()> {
    for _ in 0..TRANSFERS_MAX {
        let leader = cluster.leader(client).await?;
        if leader == node {
            return write(client).await;
        }
        let (direct, third) = (cluster.client_of(leader).await?, NODES - leader - node);
        cluster.signal(third, Signal::STOP)?;
        // It is refused while the successor lags; the next round tries again.
        let _ = direct.operator().step_down().await;
        cluster.signal(third, Signal::CONT)?;
        time::sleep(TRANSFER_PAUSE).await;
    }
    anyhow::bail!("node {node} did not become the leader")
}

async fn write(client: &Client) -> anyhow::Result<()> {
    let written = async || client.kv("secret").put("probe", json!({"n": 1}), None).await.is_ok();
    time::wait_until(WRITE_MAX, "a write", written).await
}

const NODES: usize = 3;
const WRITERS: usize = 4;
const PAUSE: Duration = Duration::from_millis(20);
const BETWEEN: Duration = Duration::from_secs(1);
const TRANSFERS_MAX: usize = 30;
const TRANSFER_PAUSE: Duration = Duration::from_millis(200);
const WRITE_MAX: Duration = Duration::from_secs(60);
