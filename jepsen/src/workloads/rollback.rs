//! A node's whole data directory is replaced by an older copy. No file is corrupt, but the node
//! must quarantine itself.

use std::time::Duration;

use conclave_sdk::Client;

use super::Effort;
use super::model::Model;
use crate::cluster::Cluster;
use crate::members::{wait_equal, wait_quarantined, wait_rejoined, wait_voters};
use crate::report::{FaultCounts, Report};
use crate::{files, time};

/// Rolls a node back in a healthy cluster, and again while another node is down.
pub(crate) async fn run(effort: Effort) -> anyhow::Result<Report> {
    let rounds = effort.count(1, ROUNDS_ALL);
    for _ in 0..rounds {
        let mut scenario = Scenario::start().await?;
        scenario.roll_back_writes().await?;
        scenario.roll_back_votes().await?;
        scenario.model.check(&scenario.cluster, &[0, 1, 2]).await?;
        scenario.cluster.stop().await?;
    }
    let runs = 2 * rounds;
    let summary = format!(
        "{runs} data directories rolled back, half of them to before their votes with another node \
         down: each node was quarantined, logged why, and returned by `conclaved rejoin`; 0 lost"
    );
    Ok(Report::from(summary)
        .with_fault("whole directory of a node rolled back", FaultCounts::refused(runs)))
}

struct Scenario {
    cluster: Cluster,
    client: Client,
    model: Model,
}

impl Scenario {
    async fn start() -> anyhow::Result<Self> {
        let cluster = Cluster::start_stable(&["--nodes", "3", "--seal", "static"]).await?;
        let client = cluster.client().await?;
        let mut model = Model::new(VALUE_BYTES);
        model.write(&client, 0..KEYS).await?;
        Ok(Self { cluster, client, model })
    }

    /// Rolls a follower back by some writes.
    async fn roll_back_writes(&mut self) -> anyhow::Result<()> {
        let node = (self.cluster.leader(&self.client).await? + 1) % 3;
        self.copy(node).await?;
        self.model.write(&self.client, KEYS / 2..KEYS * 2).await?;
        time::sleep(HIGH_WATER_MARK_DELAY).await;
        self.restore_copy(node).await?;
        let old = self.cluster.node_ids[node];
        self.cluster.restart(node)?;
        self.check_quarantine(node).await?;
        self.model.write(&self.client, 0..KEYS).await?;
        self.rejoin(node, old).await
    }

    /// Rolls a follower back to before its votes, while a second node is down. With the third node
    /// it would form a quorum that has forgotten votes.
    async fn roll_back_votes(&mut self) -> anyhow::Result<()> {
        let node = (self.cluster.leader(&self.client).await? + 1) % 3;
        self.copy(node).await?;
        for _ in 0..ELECTIONS {
            self.client.operator().step_down().await?;
            self.cluster.leader(&self.client).await?;
            self.model.write(&self.client, 0..KEYS / 4).await?;
        }
        time::sleep(HIGH_WATER_MARK_DELAY).await;
        let other = (0..3).find(|other| *other != node).unwrap_or_default();
        let old = self.old_id(node).await;
        self.cluster.kill(other).await?;
        self.restore_copy(node).await?;
        self.cluster.restart(node)?;
        self.check_quarantine(node).await?;
        self.cluster.restart(other)?;
        self.cluster.wait_applied(&self.client, other, 1).await?;
        self.model.write(&self.client, 0..KEYS / 4).await?;
        self.rejoin(node, old).await
    }

    async fn old_id(&self, node: usize) -> u64 {
        let status = self.cluster.status(&self.client, node).await;
        status.map_or(0, |status| status.node_id)
    }

    fn copy_of(&self, node: usize) -> std::path::PathBuf {
        self.cluster.directory().join(format!("copy-{node}"))
    }

    /// Kills a node, copies its data directory, and restarts it.
    async fn copy(&mut self, node: usize) -> anyhow::Result<()> {
        self.cluster.kill(node).await?;
        files::replace_directory(&self.copy_of(node), &self.cluster.data_directory(node))?;
        self.cluster.restart(node)?;
        self.cluster.catch_up(&self.client, node).await
    }

    async fn restore_copy(&mut self, node: usize) -> anyhow::Result<()> {
        self.cluster.kill(node).await?;
        files::replace_directory(&self.cluster.data_directory(node), &self.copy_of(node))?;
        Ok(())
    }

    async fn check_quarantine(&mut self, node: usize) -> anyhow::Result<()> {
        wait_quarantined(&self.cluster, node, "was rolled back").await?;
        // The quarantine is recorded on disk, so it survives a restart.
        self.cluster.kill(node).await?;
        self.cluster.restart(node)?;
        wait_quarantined(&self.cluster, node, "").await
    }

    async fn rejoin(&mut self, node: usize, old: u64) -> anyhow::Result<()> {
        self.cluster.rejoin(node).await?;
        wait_rejoined(&mut self.cluster, &self.client, node, old).await?;
        wait_voters(&self.client, &["node-1", "node-2", "node-3"]).await?;
        self.model.check(&self.cluster, &[node]).await?;
        wait_equal(&self.client, 3).await
    }
}

const ROUNDS_ALL: u64 = 10;
const KEYS: u64 = 64;
const VALUE_BYTES: usize = 1 << 10;
const ELECTIONS: u32 = 3;
/// Peers poll each other every 2 s, and save their high-water marks at most once a second.
const HIGH_WATER_MARK_DELAY: Duration = Duration::from_secs(5);
