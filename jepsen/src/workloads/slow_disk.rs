//! Slow, hung and failing `fdatasync` calls.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, ensure};
use conclave_sdk::Client;
use serde_json::json;

use super::Effort;
use super::writers::Writers;
use crate::cluster::{Cluster, is_leader};
use crate::members::{wait_equal, wait_unfit};
use crate::report::{FaultCounts, Report};
use crate::{shim, time};

/// Injects each fault into one node at a time, under load.
pub(crate) async fn run(effort: Effort) -> anyhow::Result<Report> {
    let rounds = effort.count(1, ROUNDS_ALL);
    let (mut slow, mut hung, mut acknowledged) = (Duration::ZERO, Duration::ZERO, 0);
    for _ in 0..rounds {
        let round = round().await?;
        slow = slow.max(round.slow);
        hung = hung.max(round.hung);
        acknowledged += round.acknowledged;
    }
    let delay = delay_ms();
    let summary = format!(
        "{rounds} × {delay} ms per fsync on a follower (no leader change), on the leader (one \
         transfer, within {} ms), a hung fsync on the leader (new leader within {} ms), a failed \
         fsync on a follower and on the leader (the process exits, a restart loses nothing); \
         {acknowledged} acknowledged, 0 lost, 0 wrong",
        slow.as_millis(),
        hung.as_millis()
    );
    Ok(Report::from(summary)
        .with_fault(format!("{delay} ms per fsync on a follower"), FaultCounts::healed(rounds))
        .with_fault(format!("{delay} ms per fsync on the leader"), FaultCounts::healed(rounds))
        .with_fault("hung sync on the leader", FaultCounts::healed(rounds))
        .with_fault("failed sync", FaultCounts::healed(2 * rounds)))
}

struct Round {
    slow: Duration,
    hung: Duration,
    acknowledged: usize,
}

async fn round() -> anyhow::Result<Round> {
    let mut scenario = Scenario::start().await?;
    let writers = Writers::on(&scenario.cluster, WRITERS, PAUSE).await?;
    time::sleep(Duration::from_secs(1)).await;
    scenario.slow_follower().await?;
    let took = scenario.slow_leader().await?;
    let hung = scenario.hang_leader().await?;
    for of_leader in [false, true] {
        scenario.fail_sync(of_leader).await?;
    }
    let history = writers.stop().await?;
    let gap = history.longest_gap();
    ensure!(gap < time::threshold(GAP_MAX), "writes stopped for {gap:?}");
    history.check(&scenario.cluster, &[0, 1, 2]).await?;
    wait_equal(&scenario.client, 3).await?;
    scenario.cluster.stop().await?;
    Ok(Round { slow: took, hung, acknowledged: history.acknowledged.len() })
}

/// A cluster whose nodes run under the `slow_disk` shim.
struct Scenario {
    cluster: Cluster,
    client: Client,
    shim_program: PathBuf,
}

impl Scenario {
    async fn start() -> anyhow::Result<Self> {
        let cluster = Cluster::start(&["--nodes", "3", "--seal", "static"]).await?;
        let client = cluster.client().await?;
        let shim_program = compile(&cluster).await?;
        let mut scenario = Self { cluster, client, shim_program };
        for node in 0..3 {
            if !time::has_thresholds() {
                // A node discards a measurement of its disk if it gets no CPU for a heartbeat.
                scenario.cluster.node(node).configure(&json!({"raft": {
                    "heartbeat_ms": 300,
                    "election_timeout_ms_min": 800,
                    "election_timeout_ms_max": 1100,
                }}))?;
            }
            scenario.cluster.kill(node).await?;
            scenario.set(node, "ok")?;
            scenario.restart(node).await?;
        }
        Ok(scenario)
    }

    fn control(&self, node: usize) -> PathBuf {
        self.cluster.directory().join(format!("disk-{node}"))
    }

    /// Replaces a node's control file atomically, so that the shim never reads a partial command.
    fn set(&self, node: usize, command: &str) -> anyhow::Result<()> {
        let temporary = self.control(node).with_extension("new");
        std::fs::write(&temporary, command)?;
        std::fs::rename(temporary, self.control(node))?;
        Ok(())
    }

    async fn restart(&mut self, node: usize) -> anyhow::Result<()> {
        let control = self.control(node);
        self.cluster.restart_under(node, &[&self.shim_program, &control])?;
        self.cluster.catch_up(&self.client, node).await
    }

    /// The successive leaders during this period.
    async fn leaders(&self, during: Duration) -> anyhow::Result<Vec<usize>> {
        let mut seen = Vec::new();
        let start = time::now();
        let during = if time::has_thresholds() { during } else { during / 6 };
        while start.elapsed() < during {
            let leader = self.cluster.leader(&self.client).await?;
            if seen.last() != Some(&leader) {
                seen.push(leader);
            }
            time::sleep(Duration::from_millis(50)).await;
        }
        Ok(seen)
    }

    async fn slow_follower(&self) -> anyhow::Result<()> {
        let leader = self.cluster.leader(&self.client).await?;
        self.set((leader + 1) % 3, &format!("delay {}", delay_ms()))?;
        let seen = self.leaders(WATCH).await?;
        ensure!(
            seen == [leader] || !time::has_thresholds(),
            "a slow follower moved the leadership: {seen:?}"
        );
        self.set((leader + 1) % 3, "ok")?;
        wait_unfit(&self.client, &[]).await
    }

    /// Slows the leader's disk, and returns the time until another node leads.
    async fn slow_leader(&self) -> anyhow::Result<Duration> {
        let leader = self.cluster.leader(&self.client).await?;
        self.set(leader, &format!("delay {}", delay_ms()))?;
        let took = self.wait_for_successor(leader, time::threshold(SLOW_TRANSFER_MAX)).await?;
        let after = self.cluster.leader(&self.client).await?;
        let seen = self.leaders(WATCH).await?;
        ensure!(
            seen == [after] || !time::has_thresholds(),
            "more than one transfer: {seen:?} after {leader}"
        );
        self.set(leader, "ok")?;
        // A leader with a hung disk can hand over only if another node is fit to lead.
        wait_unfit(&self.client, &[]).await?;
        Ok(took)
    }

    async fn hang_leader(&self) -> anyhow::Result<Duration> {
        let leader = self.cluster.leader(&self.client).await?;
        self.set(leader, "hang")?;
        let took = self.wait_for_successor(leader, time::threshold(HUNG_TRANSFER_MAX)).await?;
        time::sleep(Duration::from_secs(2)).await;
        self.set(leader, "ok")?;
        self.cluster.catch_up(&self.client, leader).await?;
        Ok(took)
    }

    async fn wait_for_successor(&self, old: usize, limit: Duration) -> anyhow::Result<Duration> {
        let start = time::now();
        time::wait_until(limit, "another leader", async || {
            for node in 0..self.cluster.size() {
                let status = self.cluster.status(&self.client, node).await;
                if status.as_ref().is_some_and(is_leader) && node != old {
                    return true;
                }
            }
            false
        })
        .await?;
        Ok(start.elapsed())
    }

    /// A node must exit and log the error. After a restart on a healthy disk, it must catch up.
    async fn fail_sync(&mut self, of_leader: bool) -> anyhow::Result<()> {
        let leader = self.cluster.leader(&self.client).await?;
        let node = if of_leader { leader } else { (leader + 1) % 3 };
        self.cluster.expect_exit(node);
        self.set(node, "fail")?;
        time::wait_until(EXIT_MAX, "the exit of a node whose fsync failed", async || {
            self.cluster.exit_status(node).is_some()
        })
        .await?;
        let log = self.cluster.log(node);
        ensure!(log.contains("os error 5"), "the exit message gives no reason: {log}");
        self.set(node, "ok")?;
        self.restart(node).await.with_context(|| self.cluster.log(node))
    }
}

/// The duration of a slow sync: two heartbeat intervals.
fn delay_ms() -> u64 {
    if time::has_thresholds() { 200 } else { 600 }
}

/// Compiles the shim.
async fn compile(cluster: &Cluster) -> anyhow::Result<PathBuf> {
    let source = include_str!("../../shim/slow_disk.c");
    shim::compile(cluster.directory(), "slow_disk", source, &[]).await
}

const ROUNDS_ALL: u64 = 10;
const WRITERS: usize = 4;
const PAUSE: Duration = Duration::from_millis(5);
const WATCH: Duration = Duration::from_secs(6);
const SLOW_TRANSFER_MAX: Duration = Duration::from_secs(15);
/// Twice the longest election timeout, plus the time to poll all nodes.
const HUNG_TRANSFER_MAX: Duration = Duration::from_millis(2 * 800 + 200);
const EXIT_MAX: Duration = Duration::from_secs(20);
const GAP_MAX: Duration = Duration::from_secs(6);
