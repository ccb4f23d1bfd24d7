//! Slow, hung and failing `fdatasync` calls.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, ensure};
use conclave_sdk::Client;

use super::Effort;
use super::writers::Writers;
use crate::cluster::Cluster;
use crate::members::{wait_equal, wait_unfit};
use crate::report::{Report, Row};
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
    let figures = format!(
        "{rounds} × 200 ms per fsync on a follower (no leader change), on the leader (one \
         transfer, within {} ms), a hung fsync on the leader (new leader within {} ms), a failed \
         fsync on a follower and on the leader (the process exits, a restart loses nothing); \
         {acknowledged} acknowledged, 0 lost, 0 wrong",
        slow.as_millis(),
        hung.as_millis()
    );
    Ok(Report::from(figures)
        .with_row("200 ms per fsync on a follower", Row::healed(rounds))
        .with_row("200 ms per fsync on the leader", Row::healed(rounds))
        .with_row("hung sync on the leader", Row::healed(rounds))
        .with_row("failed sync", Row::healed(2 * rounds)))
}

struct Round {
    slow: Duration,
    hung: Duration,
    acknowledged: usize,
}

async fn round() -> anyhow::Result<Round> {
    let mut slow = Slow::start().await?;
    let writers = Writers::on(&slow.cluster, WRITERS, PAUSE).await?;
    time::pause(Duration::from_secs(1)).await;
    slow.follower().await?;
    let took = slow.leader().await?;
    let hung = slow.hung().await?;
    for of_leader in [false, true] {
        slow.failed(of_leader).await?;
    }
    let history = writers.stop().await?;
    let gap = history.longest_gap();
    ensure!(gap < time::threshold(GAP_MAX), "writes stopped for {gap:?}");
    history.check(&slow.cluster, &[0, 1, 2]).await?;
    wait_equal(&slow.client, 3).await?;
    slow.cluster.stop().await?;
    Ok(Round { slow: took, hung, acknowledged: history.acknowledged.len() })
}

/// A cluster whose nodes run under the `slow_disk` shim.
struct Slow {
    cluster: Cluster,
    client: Client,
    launcher: PathBuf,
}

impl Slow {
    async fn start() -> anyhow::Result<Self> {
        let cluster = Cluster::start(&["--nodes", "3", "--seal", "static"]).await?;
        let client = cluster.client().await?;
        let launcher = compile(&cluster).await?;
        let mut slow = Self { cluster, client, launcher };
        for place in 0..3 {
            slow.cluster.end(place).await?;
            slow.set(place, "ok")?;
            slow.restart(place).await?;
        }
        Ok(slow)
    }

    fn control(&self, place: usize) -> PathBuf {
        self.cluster.directory.path().join(format!("disk-{place}"))
    }

    /// Replaces a node's control file atomically, so that the shim never reads a partial command.
    fn set(&self, place: usize, what: &str) -> anyhow::Result<()> {
        let fresh = self.control(place).with_extension("new");
        std::fs::write(&fresh, what)?;
        std::fs::rename(fresh, self.control(place))?;
        Ok(())
    }

    async fn restart(&mut self, place: usize) -> anyhow::Result<()> {
        let control = self.control(place);
        self.cluster.restart_through(place, &[&self.launcher, &control])?;
        let index = self.cluster.committed(&self.client).await;
        self.cluster.wait_caught_up(&self.client, place, index).await
    }

    /// The successive leaders during this period.
    async fn leaders(&self, during: Duration) -> anyhow::Result<Vec<usize>> {
        let mut seen = Vec::new();
        let begun = time::now();
        let during = if time::has_thresholds() { during } else { during / 6 };
        while begun.elapsed() < during {
            let leader = self.cluster.leader(&self.client).await?;
            if seen.last() != Some(&leader) {
                seen.push(leader);
            }
            time::pause(Duration::from_millis(50)).await;
        }
        Ok(seen)
    }

    async fn follower(&self) -> anyhow::Result<()> {
        let leader = self.cluster.leader(&self.client).await?;
        self.set((leader + 1) % 3, SLOW)?;
        let seen = self.leaders(WATCH).await?;
        ensure!(
            seen == [leader] || !time::has_thresholds(),
            "a slow follower moved the leadership: {seen:?}"
        );
        self.set((leader + 1) % 3, "ok")?;
        wait_unfit(&self.client, &[]).await
    }

    /// Slows the leader's disk, and returns the time until another node leads.
    async fn leader(&self) -> anyhow::Result<Duration> {
        let leader = self.cluster.leader(&self.client).await?;
        self.set(leader, SLOW)?;
        let took = self.until_another_leads(leader, time::threshold(SLOW_HAND_OVER_MAX)).await?;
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

    async fn hung(&self) -> anyhow::Result<Duration> {
        let leader = self.cluster.leader(&self.client).await?;
        self.set(leader, "hang")?;
        let took = self.until_another_leads(leader, time::threshold(HUNG_HAND_OVER_MAX)).await?;
        time::pause(Duration::from_secs(2)).await;
        self.set(leader, "ok")?;
        let index = self.cluster.committed(&self.client).await;
        self.cluster.wait_caught_up(&self.client, leader, index).await?;
        Ok(took)
    }

    async fn until_another_leads(&self, old: usize, limit: Duration) -> anyhow::Result<Duration> {
        let begun = time::now();
        time::until(limit, "another leader", async || {
            for (place, node) in self.cluster.ready.nodes.iter().enumerate() {
                let status = self.cluster.status(&self.client, node).await;
                let leads = status.is_some_and(|s| s.node_id != 0 && s.node_id == s.leader_id);
                if leads && place != old {
                    return true;
                }
            }
            false
        })
        .await?;
        Ok(begun.elapsed())
    }

    /// A node must exit and log the error. After a restart on a healthy disk, it must catch up.
    async fn failed(&mut self, of_leader: bool) -> anyhow::Result<()> {
        let leader = self.cluster.leader(&self.client).await?;
        let place = if of_leader { leader } else { (leader + 1) % 3 };
        self.set(place, "fail")?;
        time::until(ENDED_MAX, "the exit of a node whose fsync failed", async || {
            self.cluster.exited(place).is_some()
        })
        .await?;
        let words = self.cluster.words(place);
        ensure!(words.contains("os error 5"), "the exit message gives no reason: {words}");
        self.set(place, "ok")?;
        self.restart(place).await.with_context(|| self.cluster.words(place))
    }
}

/// Compiles the shim.
async fn compile(cluster: &Cluster) -> anyhow::Result<PathBuf> {
    let source = include_str!("../../shim/slow_disk.c");
    shim::compile(cluster.directory.path(), "slow_disk", source, &[]).await
}

const ROUNDS_ALL: u64 = 10;
const WRITERS: usize = 4;
const PAUSE: Duration = Duration::from_millis(5);
const SLOW: &str = "delay 200";
const WATCH: Duration = Duration::from_secs(6);
const SLOW_HAND_OVER_MAX: Duration = Duration::from_secs(15);
/// Twice the longest election timeout, plus the time to poll all nodes.
const HUNG_HAND_OVER_MAX: Duration = Duration::from_millis(2 * 800 + 200);
const ENDED_MAX: Duration = Duration::from_secs(20);
const GAP_MAX: Duration = Duration::from_secs(6);
