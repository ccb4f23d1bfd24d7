//! Rotates every kind of key under load, and kills the leader during each rotation. Afterwards all
//! nodes must agree on one set of keys, which decrypts both old and new data.

mod load;
mod steps;

use std::time::Duration;

use anyhow::{Context, ensure};
use conclave_sdk::Client;
use serde_json::json;

use super::{Effort, shares};
use crate::cluster::Cluster;
use crate::members::wait_equal;
use crate::report::{Report, Row};
use crate::security::Caller;
use crate::seed::Seed;
use crate::time;
use crate::wall_clocks::WallClocks;
use load::{Crowd, KEPT, TENANT, Told, kept};
use steps::Turn;

/// Each round rotates every kind of key, and then restarts all nodes. Only one path-key rotation
/// can run at a time, so the second round rotates just one mount's path key.
pub(crate) async fn run(effort: Effort) -> anyhow::Result<Report> {
    let clusters = effort.count(1, CLUSTERS_ALL);
    let days = Effort { scale: 1, ..effort }.count_or(1, 2, DAYS_ALL);
    let (mut kills, mut acknowledged, mut reads) = (0, 0, 0);
    let (mut gap, mut put_off) = (Duration::ZERO, Duration::ZERO);
    for number in 0..clusters {
        let seal = SEALS[usize::try_from(number)? % SEALS.len()];
        let mut rotation = Rotation::start(seal, Seed::new(effort.seed, number)).await?;
        for day in 0..days {
            let turns: &[Turn] = if day == 1 { &[Turn::NamesOfMount] } else { &Turn::ALL };
            let told = rotation.day(turns).await;
            let told = told.with_context(|| format!("{} seal {number}, day {day}", seal.name))?;
            acknowledged += told.acknowledged();
            reads += told.reads;
            (gap, put_off) = (gap.max(told.longest_gap()), put_off.max(told.put_off));
        }
        kills += rotation.kills;
        rotation.cluster.stop().await?;
    }
    ensure!(gap <= time::threshold(OUTAGE_MAX), "writes stopped for {gap:?}");
    ensure!(put_off <= time::threshold(OUTAGE_MAX), "a node delayed reads for {put_off:?}");
    let figures = format!(
        "{kills} leader kills during rotations of data keys, name keys, the root key with its \
         shares, a namespace's shares and its seal, {} full restarts: {acknowledged} acknowledged, \
         0 lost, 0 wrong, {reads} correct reads of old values; writes stopped for at most {} ms, \
         reads delayed for at most {} ms",
        clusters * days,
        gap.as_millis(),
        put_off.as_millis(),
    );
    Ok(Report::from(figures).with_row("leader killed during key rotation", Row::healed(kills)))
}

/// A kind of seal, and its rekey endpoint.
#[derive(Clone, Copy)]
struct Seal {
    name: &'static str,
    rekey: &'static str,
}

const SEALS: [Seal; 2] = [
    Seal { name: "static", rekey: "sys/rekey-recovery-key" },
    Seal { name: "shamir", rekey: "sys/rekey" },
];

struct Rotation {
    cluster: Cluster,
    client: Client,
    /// A root client of each node.
    nodes: Vec<Caller>,
    wall_clocks: WallClocks,
    seal: Seal,
    /// The current unseal or recovery shares.
    shares: Vec<String>,
    /// The shares before the last rekey.
    old_shares: Vec<String>,
    /// The shares of the namespace [`SEALABLE`].
    tenant_shares: Vec<String>,
    seed: Seed,
    /// The node that was killed last.
    killed: usize,
    kills: u64,
    nights: i64,
}

impl Rotation {
    async fn start(seal: Seal, seed: Seed) -> anyhow::Result<Self> {
        let cluster = Cluster::start(&["--nodes", "3", "--seal", seal.name]).await?;
        let (client, nodes) = (cluster.client().await?, shares::callers(&cluster)?);
        let root = &nodes[0];
        let own_seal = json!({"seal": "seal \"shamir\" { shares = 3 threshold = 2 }"});
        let made = root.post(&format!("sys/namespaces/{SEALABLE}"), &own_seal).await?;
        let tenant_shares = made.done("a namespace with a seal")?.texts("/data/key_shares")?;
        root.post(&format!("sys/namespaces/{TENANT}"), &json!({})).await?.done("a namespace")?;
        for namespace in [SEALABLE, TENANT] {
            let mount = format!("{namespace}/sys/mounts/secret");
            root.post(&mount, &json!({"type": "kv-v2"})).await?.done(&mount)?;
        }
        for path in [KEPT.to_owned(), format!("{SEALABLE}/{KEPT}"), format!("{TENANT}/{KEPT}")] {
            root.post(&path, &json!({"data": kept()})).await?.done(&path)?;
        }
        Ok(Self {
            wall_clocks: WallClocks::build(&cluster).await?,
            shares: cluster.ready.unseal_keys.clone(),
            old_shares: Vec::new(),
            cluster,
            client,
            nodes,
            seal,
            tenant_shares,
            seed,
            killed: 0,
            kills: 0,
            nights: 0,
        })
    }

    async fn day(&mut self, turns: &[Turn]) -> anyhow::Result<Told> {
        let crowd = Crowd::start(&self.cluster, &self.nodes).await?;
        let taken = self.take_turns(turns).await;
        let told = crowd.stop().await;
        taken?;
        let told = told?;
        self.night().await.context("the full restart")?;
        told.check(&self.cluster).await?;
        wait_equal(&self.client, self.nodes.len()).await?;
        Ok(told)
    }

    async fn take_turns(&mut self, turns: &[Turn]) -> anyhow::Result<()> {
        for &turn in turns {
            self.take(turn).await.with_context(|| format!("{turn:?}"))?;
        }
        Ok(())
    }

    /// Kills all nodes, and restarts them with their clocks past the retention of the old path key.
    /// Only the current shares may unseal them.
    async fn night(&mut self) -> anyhow::Result<()> {
        self.nights += 1;
        self.cluster.kill_all().await?;
        for place in 0..self.nodes.len() {
            self.wall_clocks.set(place, self.nights * NIGHT_S)?;
            self.wall_clocks.restart(&mut self.cluster, place)?;
        }
        if self.seal.name == "static" {
            self.wait_for("auto-unseal", false).await?;
            for node in &self.nodes {
                self.client.operator().seal(&node.door.node.api_addr).await?;
            }
        }
        self.wait_for("a leader of sealed nodes", true).await?;
        for node in &self.nodes {
            let opened = shares::open(node, &self.old_shares).await?;
            ensure!(!opened, "replaced shares unseal node {}", node.door.node.id);
        }
        for node in &self.nodes {
            let opened = shares::open(node, &self.shares).await?;
            ensure!(opened, "the current shares do not unseal node {}", node.door.node.id);
        }
        self.wait_for("serving nodes", false).await?;
        time::until(NAMES_MAX, "name re-encryption", async || {
            let status = self.nodes[0].get("sys/rotate/names").await;
            status.is_ok_and(|status| status.at("/data/in_progress").is_ok_and(|on| on == false))
        })
        .await
    }

    async fn wait_for(&self, what: &str, sealed: bool) -> anyhow::Result<()> {
        time::until(SETTLE_MAX, what, async || {
            for node in &self.cluster.ready.nodes {
                let status = self.cluster.status(&self.client, node).await;
                if !status.is_some_and(|now| now.leader_id != 0 && now.sealed == sealed) {
                    return false;
                }
            }
            true
        })
        .await
    }
}

/// A namespace with its own seal.
const SEALABLE: &str = "sealable";
const CLUSTERS_ALL: u64 = 10;
const DAYS_ALL: u64 = 4;
/// An old path key is kept for ten minutes after a rotation.
const NIGHT_S: i64 = 660;
const SETTLE_MAX: Duration = Duration::from_secs(30);
const NAMES_MAX: Duration = Duration::from_secs(60);
/// Two elections in a row on a busy machine.
const OUTAGE_MAX: Duration = Duration::from_secs(6);
