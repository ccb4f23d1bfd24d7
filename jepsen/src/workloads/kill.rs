//! `SIGKILL` of the leader and of all nodes.

use std::time::Duration;

use anyhow::ensure;
use tokio::net::TcpStream;

use super::writers::Writers;
use crate::cluster::Cluster;
use crate::time;

/// Kills the leader while 16 clients write. Writes must resume within 2 s, none that was
/// acknowledged may be lost, and the node must catch up after a restart.
pub(crate) async fn leader(scale: u32) -> anyhow::Result<String> {
    let mut cluster = Cluster::start(&["--nodes", "3"]).await?;
    let observer = cluster.client().await?;
    let writers = Writers::on(&cluster, CLIENTS, Duration::ZERO).await?;
    time::sleep(WARM_UP * scale).await;

    let node = cluster.leader(&observer).await?;
    // Idle connections to the followers' peer ports must not delay the failover.
    let mut idle = Vec::new();
    for follower in [(node + 1) % 3, (node + 2) % 3] {
        let peer = &cluster.node(follower).cluster_address;
        for _ in 0..IDLE_CONNECTIONS {
            idle.push(TcpStream::connect(peer).await?);
        }
    }
    writers.burst().await?;
    cluster.kill(node).await?;
    time::sleep(AFTER_KILL * scale).await;
    writers.wait_for_writes().await?;
    let history = writers.stop().await?;
    drop(idle);

    let outage = history.longest_gap();
    cluster.restart(node)?;
    cluster.catch_up(&observer, node).await?;
    history.check(&cluster, &[0, 1, 2]).await?;
    ensure!(
        outage <= time::threshold(OUTAGE_MAX),
        "writes stopped for {outage:?}, at most {OUTAGE_MAX:?}"
    );
    cluster.stop().await?;
    Ok(format!(
        "{} acknowledged, 0 lost, 0 wrong, {} unknown, outage {} ms",
        history.acknowledged.len(),
        history.unknown,
        outage.as_millis()
    ))
}

/// Kills all nodes at once. They must auto-unseal after a restart, and lose no acknowledged write.
pub(crate) async fn all(scale: u32) -> anyhow::Result<String> {
    let mut cluster = Cluster::start(&["--nodes", "3", "--seal", "static"]).await?;
    let observer = cluster.client().await?;
    let writers = Writers::on(&cluster, CLIENTS, Duration::ZERO).await?;
    time::sleep(WARM_UP * scale).await;

    writers.burst().await?;
    cluster.kill_all().await?;
    for node in 0..cluster.size() {
        cluster.restart(node)?;
    }
    let killed = time::now();
    for node in 0..cluster.size() {
        cluster.wait_applied(&observer, node, 1).await?;
    }
    let serving = killed.elapsed();
    time::sleep(AFTER_KILL * scale).await;
    writers.wait_for_writes().await?;
    let history = writers.stop().await?;
    history.check(&cluster, &[0, 1, 2]).await?;
    cluster.stop().await?;
    Ok(format!(
        "{} acknowledged, 0 lost, 0 wrong, {} unknown, all serve {} ms after the restart",
        history.acknowledged.len(),
        history.unknown,
        serving.as_millis()
    ))
}

const CLIENTS: usize = 16;
const IDLE_CONNECTIONS: usize = 190;
const WARM_UP: Duration = Duration::from_secs(2);
const AFTER_KILL: Duration = Duration::from_secs(4);
const OUTAGE_MAX: Duration = Duration::from_secs(2);
