//! A node's whole data directory is replaced by an older copy. No file is corrupt, but the node
//! must quarantine itself.

use std::time::Duration;

use conclave_sdk::Client;

use super::Effort;
use super::membership_under_load::{serves_nothing, wait_words};
use super::model::Model;
use crate::cluster::Cluster;
use crate::members::{wait_equal, wait_rejoined, wait_voters};
use crate::report::{Report, Row};
use crate::{files, time};

/// Rolls a node back in a healthy cluster, and again while another node is down.
pub(crate) async fn run(effort: Effort) -> anyhow::Result<Report> {
    let rounds = effort.count(1, ROUNDS_ALL);
    for _ in 0..rounds {
        let mut rolled = Rolled::start().await?;
        rolled.old_copy().await?;
        rolled.copy_before_its_votes().await?;
        rolled.model.check(&rolled.cluster, &[0, 1, 2]).await?;
        rolled.cluster.stop().await?;
    }
    let runs = 2 * rounds;
    let figures = format!(
        "{runs} data directories rolled back, half of them to before their votes with another node \
         down: each node stayed out, logged why, and returned by `conclaved rejoin`; 0 lost"
    );
    Ok(Report::from(figures).with_row("whole directory of a node rolled back", Row::refused(runs)))
}

struct Rolled {
    cluster: Cluster,
    client: Client,
    model: Model,
}

impl Rolled {
    async fn start() -> anyhow::Result<Self> {
        let cluster = Cluster::start(&["--nodes", "3", "--seal", "static"]).await?;
        let client = cluster.client().await?;
        let mut model = Model::new(VALUE_BYTES);
        model.write(&client, 0..KEYS).await?;
        Ok(Self { cluster, client, model })
    }

    /// Rolls a follower back by some writes.
    async fn old_copy(&mut self) -> anyhow::Result<()> {
        let place = (self.cluster.leader(&self.client).await? + 1) % 3;
        self.copy(place).await?;
        self.model.write(&self.client, KEYS / 2..KEYS * 2).await?;
        time::pause(SEEN).await;
        self.put_back(place).await?;
        let old = self.cluster.ready.nodes[place].id;
        self.cluster.restart(place)?;
        self.stays_out(place).await?;
        self.model.write(&self.client, 0..KEYS).await?;
        self.rejoin(place, old).await
    }

    /// Rolls a follower back to before its votes, while a second node is down. With the third node
    /// it would form a quorum that has forgotten votes.
    async fn copy_before_its_votes(&mut self) -> anyhow::Result<()> {
        let place = (self.cluster.leader(&self.client).await? + 1) % 3;
        self.copy(place).await?;
        for _ in 0..ELECTIONS {
            self.client.operator().step_down().await?;
            self.cluster.leader(&self.client).await?;
            self.model.write(&self.client, 0..KEYS / 4).await?;
        }
        time::pause(SEEN).await;
        let other = (0..3).find(|other| *other != place).unwrap_or_default();
        let old = self.old_id(place).await;
        self.cluster.end(other).await?;
        self.put_back(place).await?;
        self.cluster.restart(place)?;
        self.stays_out(place).await?;
        self.cluster.restart(other)?;
        self.cluster.wait_caught_up(&self.client, other, 1).await?;
        self.model.write(&self.client, 0..KEYS / 4).await?;
        self.rejoin(place, old).await
    }

    async fn old_id(&self, place: usize) -> u64 {
        let status = self.cluster.status(&self.client, &self.cluster.ready.nodes[place]).await;
        status.map_or(0, |status| status.node_id)
    }

    fn aside(&self, place: usize) -> std::path::PathBuf {
        self.cluster.directory.path().join(format!("copy-{place}"))
    }

    /// Kills a node, copies its data directory, and restarts it.
    async fn copy(&mut self, place: usize) -> anyhow::Result<()> {
        self.cluster.end(place).await?;
        files::replace_folder(&self.aside(place), &self.cluster.ready.nodes[place].data())?;
        self.cluster.restart(place)?;
        let index = self.cluster.committed(&self.client).await;
        self.cluster.wait_caught_up(&self.client, place, index).await
    }

    async fn put_back(&mut self, place: usize) -> anyhow::Result<()> {
        self.cluster.end(place).await?;
        files::replace_folder(&self.cluster.ready.nodes[place].data(), &self.aside(place))?;
        Ok(())
    }

    async fn stays_out(&mut self, place: usize) -> anyhow::Result<()> {
        wait_words(&self.cluster, place, &["was rolled back", "conclaved rejoin"]).await?;
        serves_nothing(&self.cluster, place).await?;
        // The quarantine is recorded on disk, so it survives a restart.
        self.cluster.end(place).await?;
        self.cluster.restart(place)?;
        wait_words(&self.cluster, place, &["conclaved rejoin"]).await?;
        serves_nothing(&self.cluster, place).await
    }

    async fn rejoin(&mut self, place: usize, old: u64) -> anyhow::Result<()> {
        self.cluster.rejoin(place).await?;
        wait_rejoined(&mut self.cluster, &self.client, place, old).await?;
        wait_voters(&self.client, &["node-1", "node-2", "node-3"]).await?;
        self.model.check(&self.cluster, &[place]).await?;
        wait_equal(&self.client, 3).await
    }
}

const ROUNDS_ALL: u64 = 10;
const KEYS: u64 = 64;
const VALUE_BYTES: usize = 1 << 10;
const ELECTIONS: u32 = 3;
/// Peers poll each other every 2 s, and save their high-water marks at most once a second.
const SEEN: Duration = Duration::from_secs(5);
