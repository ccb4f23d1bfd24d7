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
use crate::http::NodeClient;
use crate::members::{wait_equal, wait_seal_status};
use crate::report::{FaultCounts, Report};
use crate::response::ResponseExt;
use crate::seed::Seed;
use crate::time;
use crate::wall_clocks::WallClocks;
use load::{Load, OLD_SECRET, Results, TENANT, old_value};
use steps::Step;

/// Each round rotates every kind of key, and then restarts all nodes. Only one path-key rotation
/// can run at a time, so the second round rotates just one mount's path key.
pub(crate) async fn run(effort: Effort) -> anyhow::Result<Report> {
    let clusters = effort.count(1, CLUSTERS_ALL);
    let rounds = Effort { scale: 1, ..effort }.count_or(1, 2, ROUNDS_ALL);
    let (mut kills, mut acknowledged, mut reads) = (0, 0, 0);
    let (mut gap, mut unavailable) = (Duration::ZERO, Duration::ZERO);
    for number in 0..clusters {
        let seal = SEALS[usize::try_from(number)? % SEALS.len()];
        let mut scenario = Scenario::start(seal, Seed::new(effort.seed, number)).await?;
        for round in 0..rounds {
            let steps: &[Step] = if round == 1 { &[Step::MountPathKey] } else { &Step::ALL };
            let results = scenario.round(steps).await;
            let results =
                results.with_context(|| format!("{} seal {number}, round {round}", seal.name))?;
            acknowledged += results.acknowledged();
            reads += results.reads;
            (gap, unavailable) =
                (gap.max(results.longest_gap()), unavailable.max(results.unavailable));
        }
        kills += scenario.kills;
        scenario.cluster.stop().await?;
    }
    ensure!(gap <= time::threshold(OUTAGE_MAX), "writes stopped for {gap:?}");
    ensure!(unavailable <= time::threshold(OUTAGE_MAX), "a node delayed reads for {unavailable:?}");
    let summary = format!(
        "{kills} leader kills during rotations of data keys, path keys, the root key with its \
         shares, a namespace's shares and its seal, {} full restarts: {acknowledged} acknowledged, \
         0 lost, 0 wrong, {reads} correct reads of old values; writes stopped for at most {} ms, \
         reads delayed for at most {} ms",
        clusters * rounds,
        gap.as_millis(),
        unavailable.as_millis(),
    );
    Ok(Report::from(summary)
        .with_fault("leader killed during key rotation", FaultCounts::healed(kills)))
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

struct Scenario {
    cluster: Cluster,
    client: Client,
    /// A root client of each node.
    nodes: Vec<NodeClient>,
    wall_clocks: WallClocks,
    seal: Seal,
    /// The current unseal or recovery shares.
    shares: Vec<String>,
    /// The shares before the last rekey.
    old_shares: Vec<String>,
    /// The shares of the namespace [`SEALABLE`].
    namespace_shares: Vec<String>,
    seed: Seed,
    /// The node that was killed last.
    killed: usize,
    kills: u64,
    restarts: i64,
}

impl Scenario {
    async fn start(seal: Seal, seed: Seed) -> anyhow::Result<Self> {
        let cluster = Cluster::start(&["--nodes", "3", "--seal", seal.name]).await?;
        let (client, nodes) = (cluster.client().await?, cluster.http_all()?);
        let root = &nodes[0];
        let own_seal = json!({"seal": "seal \"shamir\" { shares = 3 threshold = 2 }"});
        let created = root.post(&format!("sys/namespaces/{SEALABLE}"), &own_seal).await?;
        let namespace_shares =
            created.check_ok("a namespace with a seal")?.strings("/data/key_shares")?;
        root.post(&format!("sys/namespaces/{TENANT}"), &json!({}))
            .await?
            .check_ok("a namespace")?;
        for namespace in [SEALABLE, TENANT] {
            let mount = format!("{namespace}/sys/mounts/secret");
            root.post(&mount, &json!({"type": "kv-v2"})).await?.check_ok(&mount)?;
        }
        for path in [
            OLD_SECRET.to_owned(),
            format!("{SEALABLE}/{OLD_SECRET}"),
            format!("{TENANT}/{OLD_SECRET}"),
        ] {
            root.post(&path, &json!({"data": old_value()})).await?.check_ok(&path)?;
        }
        Ok(Self {
            wall_clocks: WallClocks::build(&cluster).await?,
            shares: cluster.unseal_keys(),
            old_shares: Vec::new(),
            cluster,
            client,
            nodes,
            seal,
            namespace_shares,
            seed,
            killed: 0,
            kills: 0,
            restarts: 0,
        })
    }

    async fn round(&mut self, steps: &[Step]) -> anyhow::Result<Results> {
        let load = Load::start(&self.cluster, &self.nodes).await?;
        let outcome = self.run_steps(steps).await;
        let results = load.stop().await;
        outcome?;
        let results = results?;
        self.restart_all().await.context("the full restart")?;
        results.check(&self.cluster).await?;
        wait_equal(&self.client, self.nodes.len()).await?;
        Ok(results)
    }

    async fn run_steps(&mut self, steps: &[Step]) -> anyhow::Result<()> {
        for &step in steps {
            self.run(step).await.with_context(|| format!("{step:?}"))?;
        }
        Ok(())
    }

    /// Kills all nodes, and restarts them with their clocks past the retention of the old path key.
    /// Only the current shares may unseal them.
    async fn restart_all(&mut self) -> anyhow::Result<()> {
        self.restarts += 1;
        self.cluster.kill_all().await?;
        for node in 0..self.nodes.len() {
            self.wall_clocks.set(node, self.restarts * CLOCK_ADVANCE_S)?;
            self.wall_clocks.restart(&mut self.cluster, node)?;
        }
        if self.seal.name == "static" {
            wait_seal_status(&self.cluster, &self.client, false).await?;
            for node in &self.nodes {
                self.client.operator().seal(&node.info.api.address).await?;
            }
        }
        wait_seal_status(&self.cluster, &self.client, true).await?;
        for node in &self.nodes {
            let unsealed = shares::unseal(node, &self.old_shares).await?;
            ensure!(!unsealed, "replaced shares unseal node {}", node.info.id);
        }
        for node in &self.nodes {
            let unsealed = shares::unseal(node, &self.shares).await?;
            ensure!(unsealed, "the current shares do not unseal node {}", node.info.id);
        }
        wait_seal_status(&self.cluster, &self.client, false).await?;
        time::wait_until(REENCRYPTION_MAX, "path re-encryption", async || {
            let status = self.nodes[0].get("sys/rotate/names").await;
            status.is_ok_and(|status| status.field("/data/in_progress").is_ok_and(|on| on == false))
        })
        .await
    }
}

/// A namespace with its own seal.
const SEALABLE: &str = "sealable";
const CLUSTERS_ALL: u64 = 10;
const ROUNDS_ALL: u64 = 4;
/// An old path key is kept for ten minutes after a rotation.
const CLOCK_ADVANCE_S: i64 = 660;
const REENCRYPTION_MAX: Duration = Duration::from_secs(60);
/// Two elections in a row on a busy machine.
const OUTAGE_MAX: Duration = Duration::from_secs(6);
