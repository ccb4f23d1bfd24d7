//! All keys take turns while clients write and read, and the leader is killed amid each turn. Whatever
//! the kill left undone, one set of keys is in force at all nodes, and opens everything, old and new.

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

/// Each day every kind of key takes its turn; in the night after it all nodes go down. Names take one
/// turn at a time, so the second day is that of one mount's.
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

/// How nodes get at the root key, and where its shares are replaced then.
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
    /// The holder of the root token at each node.
    nodes: Vec<Caller>,
    wall_clocks: WallClocks,
    seal: Seal,
    /// In force.
    shares: Vec<String>,
    /// In force before.
    old_shares: Vec<String>,
    /// Of the namespace [`SEALABLE`].
    tenant_shares: Vec<String>,
    seed: Seed,
    /// The place of the node that was killed last.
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

    /// All nodes are killed, and start when the time is over for which the old secret of names is kept.
    /// The shares in force open them, those from before do not.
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

    /// Waits until all nodes know a leader and are sealed, or are not.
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

/// A namespace with a seal of its own.
const SEALABLE: &str = "sealable";
const CLUSTERS_ALL: u64 = 10;
const DAYS_ALL: u64 = 4;
/// A secret of names is kept for ten minutes after the next one came.
const NIGHT_S: i64 = 660;
const SETTLE_MAX: Duration = Duration::from_secs(30);
const NAMES_MAX: Duration = Duration::from_secs(60);
/// Two elections in a row on a busy machine.
const OUTAGE_MAX: Duration = Duration::from_secs(6);
