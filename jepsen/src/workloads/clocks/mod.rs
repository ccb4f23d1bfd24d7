//! One node's wall clock jumps by an hour. Expiry follows cluster time, so tokens and leases must
//! keep their TTL even if that node leads or restarts.

mod expiry;

use std::time::Duration;

use anyhow::{Context, ensure};
use conclave_sdk::Client;
use conclave_testkit::Signal;
use futures::future::try_join;
use serde_json::json;

use super::Effort;
use crate::cluster::{Cluster, LEASE_ENGINE};
use crate::http::NodeClient;
use crate::report::{FaultCounts, Report};
use crate::response::ResponseExt;
use crate::seed::Seed;
use crate::time;
use crate::wall_clocks::WallClocks;
use expiry::{Issued, Totals};

/// In each round, one clock jumps while credentials are valid.
pub(crate) async fn run(effort: Effort) -> anyhow::Result<Report> {
    let rounds = effort.count_or(1, Event::ALL.len() as u64, ROUNDS_ALL);
    let mut clocks = Clocks::start().await?;
    let (mut seed, mut totals) = (Seed::new(effort.seed, 1), Totals::default());
    for round in 0..rounds {
        let event = Event::ALL[usize::try_from(round)? % Event::ALL.len()];
        let seconds = *seed.pick(&[-HOUR_S, HOUR_S]);
        let node = seed.below(3);
        let outcome = clocks.round(event, node, seconds).await;
        totals.add(&outcome.with_context(|| format!("round {round}: {event:?}, {seconds} s"))?);
    }
    clocks.cluster.stop().await?;
    let summary = format!("{rounds} jumps of an hour; {totals}");
    Ok(Report::from(summary).with_fault("a clock jumps by an hour", FaultCounts::healed(rounds)))
}

/// What happens to the node whose clock jumps.
#[derive(Debug, Clone, Copy)]
enum Event {
    /// It is the leader and remains so.
    Leads,
    /// It becomes the leader after the jump.
    BecomesLeader,
    /// It is killed and restarted together with all other nodes.
    Restarts,
}

impl Event {
    const ALL: [Self; 3] = [Self::Leads, Self::BecomesLeader, Self::Restarts];
}

/// A cluster whose nodes' clocks can be set.
struct Clocks {
    cluster: Cluster,
    client: Client,
    nodes: Vec<NodeClient>,
    wall_clocks: WallClocks,
}

impl Clocks {
    async fn start() -> anyhow::Result<Self> {
        let cluster =
            Cluster::start_with_lease_engine(&["--nodes", "3", "--seal", "static"]).await?;
        let client = cluster.client().await?;
        let nodes = cluster.http_all()?;
        let mount = json!({"type": LEASE_ENGINE});
        nodes[0].post("sys/mounts/dynamic", &mount).await?.check_ok("mounting the test engine")?;
        let wall_clocks = WallClocks::build(&cluster).await?;
        let mut clocks = Self { cluster, client, nodes, wall_clocks };
        for node in 0..clocks.nodes.len() {
            clocks.wall_clocks.set(node, 0)?;
            clocks.cluster.kill(node).await?;
            clocks.wall_clocks.restart(&mut clocks.cluster, node)?;
            clocks.cluster.catch_up_all(&clocks.client).await?;
        }
        Ok(clocks)
    }

    /// Issues half of the credentials before the jump, and half after it.
    async fn round(&mut self, event: Event, node: usize, seconds: i64) -> anyhow::Result<Totals> {
        if let Event::Leads = event {
            self.make_leader(node).await?;
        }
        let nodes = self.nodes.clone();
        let before = Issued::issue_everywhere(&nodes).await?;
        let after = async {
            time::sleep(JUMP_AFTER).await;
            self.jump(event, node, seconds).await?;
            let after = Issued::issue_everywhere(&nodes).await?;
            expiry::watch(&nodes, &after).await
        };
        let (mut totals, after) = try_join(expiry::watch(&nodes, &before), after).await?;
        totals.add(&after);
        self.wall_clocks.set(node, 0)?;
        Ok(totals)
    }

    async fn jump(&mut self, event: Event, node: usize, seconds: i64) -> anyhow::Result<()> {
        self.wall_clocks.set(node, seconds)?;
        match event {
            Event::Leads => {}
            Event::BecomesLeader => self.make_leader(node).await?,
            Event::Restarts => {
                self.cluster.kill_all().await?;
                for node in 0..self.nodes.len() {
                    self.wall_clocks.restart(&mut self.cluster, node)?;
                }
                self.cluster.catch_up_all(&self.client).await?;
            }
        }
        let (own, other) = (self.server_time(node).await?, self.server_time((node + 1) % 3).await?);
        let error = own - other - seconds;
        ensure!(error.abs() < 60, "the node's clock did not jump: invalid run");
        Ok(())
    }

    /// A node's wall clock, in Unix seconds.
    async fn server_time(&self, node: usize) -> anyhow::Result<i64> {
        let health = self.nodes[node].anonymous().get("sys/health?standbyok=true").await?;
        health.field("/server_time_utc")?.as_i64().context("not a number of seconds")
    }

    /// Makes leaders step down until `node` leads.
    async fn make_leader(&self, node: usize) -> anyhow::Result<()> {
        for _ in 0..TRANSFERS_MAX {
            let leader = self.cluster.leader(&self.client).await?;
            if leader == node {
                return Ok(());
            }
            // The third node could win every transfer, so it is paused.
            let third = self.nodes.len() - leader - node;
            self.cluster.signal(third, Signal::STOP)?;
            // This fails if the leader is already stepping down.
            let _ = self.client.operator().step_down().await;
            self.cluster.signal(third, Signal::CONT)?;
            time::sleep(TRANSFER_PAUSE).await;
        }
        anyhow::bail!("node {node} did not become the leader")
    }
}

const ROUNDS_ALL: u64 = 60;
const HOUR_S: i64 = 3600;
/// Early in the TTL of the first credentials.
const JUMP_AFTER: Duration = Duration::from_secs(1);
const TRANSFER_PAUSE: Duration = Duration::from_millis(200);
const TRANSFERS_MAX: usize = 50;
