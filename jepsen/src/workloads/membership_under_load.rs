//! Membership changes while clients write and nodes are killed.

use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use conclave_sdk::{Client, Error};
use serde_json::json;

use super::Effort;
use super::writers::Writers;
use crate::cluster::{Cluster, is_leader};
use crate::members::{
    NodeIds, wait_equal, wait_not_serving, wait_quarantined, wait_rejoined, wait_voters,
};
use crate::report::{FaultCounts, Report};
use crate::seed::Seed;
use crate::time;

/// Grows and shrinks a cluster, replaces and wipes nodes, joins three at once, demotes and promotes
/// a voter, and finally removes the leader.
pub(crate) async fn run(effort: Effort) -> anyhow::Result<Report> {
    let rounds = effort.count(1, ROUNDS_ALL);
    let mut steps = 0;
    let (mut acknowledged, mut gap, mut gap_step, mut ids) = (0, Duration::ZERO, "", 0);
    for number in 0..rounds {
        let round = Scenario::start(effort.seed, number).await?.round().await?;
        steps += round.steps;
        acknowledged += round.acknowledged;
        if round.gap > gap {
            (gap, gap_step) = (round.gap, round.gap_step);
        }
        ids += round.ids;
    }
    ensure!(gap <= time::threshold(GAP_MAX), "writes stopped for {gap:?}, during: {gap_step}");
    let summary = format!(
        "{steps} membership changes under load and kills, {acknowledged} acknowledged, 0 lost, 0 \
         wrong, writes stopped for at most {} ms (during: {gap_step}); {ids} ids, none twice",
        gap.as_millis()
    );
    Ok(Report::from(summary)
        .with_fault("membership change under load and kills", FaultCounts::healed(steps)))
}

struct Round {
    steps: u64,
    acknowledged: usize,
    gap: Duration,
    /// The step in which the longest gap ended.
    gap_step: &'static str,
    ids: usize,
}

struct Scenario {
    cluster: Cluster,
    client: Client,
    writers: Writers,
    ids: NodeIds,
    /// Each completed step, with its end time.
    steps: Vec<(Instant, &'static str)>,
    seed: Seed,
    number: u64,
}

impl Scenario {
    async fn start(seed: u64, number: u64) -> anyhow::Result<Self> {
        let seed = Seed::new(seed, number);
        let cluster = Cluster::start(&["--nodes", "3", "--seal", "static"]).await?;
        let client = cluster.client().await?;
        let writers = Writers::on(&cluster, WRITERS, PAUSE).await?;
        Ok(Self {
            cluster,
            client,
            writers,
            ids: NodeIds::default(),
            steps: Vec::new(),
            seed,
            number,
        })
    }

    async fn round(mut self) -> anyhow::Result<Round> {
        self.ids.observe(&self.client).await?;
        self.grow().await?;
        self.replace().await?;
        self.shrink().await?;
        self.join_three().await?;
        self.wipe().await?;
        self.demote_and_promote().await?;
        let left = self.remove_leader().await?;
        let Self { cluster, client, writers, ids, steps, .. } = self;
        let history = writers.stop().await?;
        wait_equal(&client, left.len()).await?;
        history.check(&cluster, &left).await?;
        let (acknowledged, gap) = (history.acknowledged.len(), history.longest_gap());
        let ended = history.longest_gap_end();
        let gap_step = steps.iter().find(|(end, _)| ended.is_some_and(|ended| ended <= *end));
        let gap_step = gap_step.map_or("the end", |(_, step)| step);
        cluster.stop().await?;
        Ok(Round { steps: steps.len() as u64, acknowledged, gap, gap_step, ids: ids.count() })
    }

    /// Records a completed step. Checks that a write succeeds and that no ID was reused.
    async fn complete(&mut self, step: &'static str) -> anyhow::Result<()> {
        self.steps.push((time::now(), step));
        let kv = self.client.kv("secret");
        let put = kv.put("probe", json!({"step": step}), None);
        time::timeout(time::threshold(WRITE_MAX), &format!("a write after: {step}"), put).await??;
        self.ids.observe(&self.client).await?;
        Ok(())
    }

    /// Kills node-2, or node-3 if node-2 leads. The current change must complete without it.
    async fn kill_follower(&mut self) -> anyhow::Result<usize> {
        let node = if self.cluster.leader(&self.client).await? == 1 { 2 } else { 1 };
        self.cluster.kill(node).await?;
        Ok(node)
    }

    /// Restarts a node and lets it catch up, so that the next kill leaves a quorum.
    async fn restart(&mut self, node: usize) -> anyhow::Result<()> {
        let committed = self.cluster.committed(&self.client).await;
        self.cluster.restart(node)?;
        self.cluster.wait_applied(&self.client, node, committed).await
    }

    /// Grows from 3 to 5 nodes, and kills a follower during the first join.
    async fn grow(&mut self) -> anyhow::Result<()> {
        self.cluster.add("n4")?;
        let follower = (self.cluster.leader(&self.client).await? + 1) % 3;
        self.cluster.kill(follower).await?;
        self.cluster.restart(follower)?;
        wait_voters(&self.client, &["node-1", "node-2", "node-3", "n4"]).await?;
        self.complete("a fourth node").await?;
        self.cluster.add("n5")?;
        wait_voters(&self.client, &["node-1", "node-2", "node-3", "n4", "n5"]).await?;
        self.complete("a fifth node").await
    }

    /// Replaces node-1, which may be the leader, with n6. Then node-1 restarts, is quarantined, and
    /// rejoins under a new ID. A follower is killed during each of the three steps.
    async fn replace(&mut self) -> anyhow::Result<()> {
        self.cluster.kill(0).await?;
        self.ids.retire("node-1");
        self.remove("node-1").await?;
        self.cluster.add("n6")?;
        let killed = self.kill_follower().await?;
        wait_voters(&self.client, &["node-2", "node-3", "n4", "n5", "n6"]).await?;
        self.restart(killed).await?;
        self.complete("a replaced node").await?;

        self.cluster.restart(0)?;
        let killed = self.kill_follower().await?;
        wait_quarantined(&self.cluster, 0, "").await?;
        let status = self.cluster.status(&self.client, 0).await;
        ensure!(!status.as_ref().is_some_and(is_leader), "a removed node leads");
        self.restart(killed).await?;
        self.complete("a removed node that returned").await?;
        let old = self.cluster.node_ids[0];
        self.cluster.rejoin(0).await?;
        let killed = self.kill_follower().await?;
        wait_rejoined(&mut self.cluster, &self.client, 0, old).await?;
        wait_voters(&self.client, &["node-1", "node-2", "node-3", "n4", "n5", "n6"]).await?;
        self.restart(killed).await?;
        self.complete("a removed node that rejoined").await
    }

    /// Shrinks from 6 to 3 nodes, and kills the leader just before the second removal.
    async fn shrink(&mut self) -> anyhow::Result<()> {
        for (node, name) in [(3, "n4"), (4, "n5"), (5, "n6")] {
            self.ids.retire(name);
            if node == 4 {
                let leader = self.cluster.leader(&self.client).await?;
                self.cluster.kill(leader).await?;
                self.remove(name).await?;
                self.cluster.restart(leader)?;
            } else {
                self.remove(name).await?;
            }
            // A node does not receive the entry that removes it. It finds out from its peers.
            wait_quarantined(&self.cluster, node, "").await?;
            self.cluster.kill(node).await?;
            self.complete("a removed node").await?;
        }
        wait_voters(&self.client, &["node-1", "node-2", "node-3"]).await
    }

    /// Joins three nodes at once and kills the leader: in even rounds right after the first join,
    /// and in odd rounds at a random time.
    async fn join_three(&mut self) -> anyhow::Result<()> {
        let leader = self.cluster.leader(&self.client).await?;
        let mut nodes = Vec::new();
        for name in ["n7", "n8", "n9"] {
            nodes.push(self.cluster.add(name)?);
        }
        if self.number.is_multiple_of(2) {
            time::wait_until(JOIN_MAX, "the first of three to join", async || {
                nodes.iter().any(|node| self.cluster.log(*node).contains(JOINED))
            })
            .await?;
        } else {
            let delay_ms = self.seed.next() % JOINING_MS_MAX;
            time::sleep(Duration::from_millis(delay_ms)).await;
        }
        self.cluster.kill(leader).await?;
        self.cluster.restart(leader)?;
        wait_voters(&self.client, &["node-1", "node-2", "node-3", "n7", "n8", "n9"]).await?;
        self.complete("three joined at once").await
    }

    /// Erases n9, which joins again under its name while a follower is down.
    async fn wipe(&mut self) -> anyhow::Result<()> {
        let node = self.cluster.size() - 1;
        let before = self.id_of("n9").await?;
        self.cluster.kill(node).await?;
        self.ids.retire("n9");
        std::fs::remove_dir_all(self.cluster.data_directory(node))?;
        self.cluster.restart(node)?;
        let killed = self.kill_follower().await?;
        wait_rejoined(&mut self.cluster, &self.client, node, before).await?;
        wait_voters(&self.client, &["node-1", "node-2", "node-3", "n7", "n8", "n9"]).await?;
        self.restart(killed).await?;
        self.complete("a wiped node").await
    }

    /// Demotes a voter over HTTP, kills a follower, and promotes the learner with the CLI.
    async fn demote_and_promote(&mut self) -> anyhow::Result<()> {
        self.demote("n8").await?;
        wait_voters(&self.client, &["node-1", "node-2", "node-3", "n7", "n9"]).await?;
        self.complete("a demoted voter").await?;
        let follower = (self.cluster.leader(&self.client).await? + 1) % 3;
        self.cluster.kill(follower).await?;
        self.cluster.restart(follower)?;
        let leader = self.cluster.leader(&self.client).await?;
        self.cluster.cli(leader, &["operator", "members", "promote", "n8"]).await?;
        wait_voters(&self.client, &["node-1", "node-2", "node-3", "n7", "n8", "n9"]).await?;
        self.complete("a promoted learner").await
    }

    /// Removes the current leader, and returns the remaining nodes.
    async fn remove_leader(&mut self) -> anyhow::Result<Vec<usize>> {
        let leader = self.cluster.leader(&self.client).await?;
        let found = FINAL_MEMBERS.into_iter().find(|(node, _)| *node == leader);
        let (_, name) = found.context("the leader is not a member")?;
        let (nodes, names): (Vec<_>, Vec<_>) =
            FINAL_MEMBERS.into_iter().filter(|(node, _)| *node != leader).unzip();
        self.ids.retire(name);
        self.remove(name).await?;
        wait_not_serving(&self.cluster, leader).await?;
        wait_voters(&self.client, &names).await?;
        self.complete("a removed leader").await?;
        Ok(nodes)
    }

    async fn demote(&self, name: &str) -> anyhow::Result<()> {
        let leader = self.cluster.http(self.cluster.leader(&self.client).await?)?;
        let response = leader.post("sys/storage/raft/demote", &json!({"server_id": name})).await?;
        ensure!(response.is_success(), "demote: {response}");
        Ok(())
    }

    /// Removes a member. If the response is lost with the leader, the member list decides.
    async fn remove(&self, name: &str) -> anyhow::Result<()> {
        for _ in 0..REMOVALS_MAX {
            match self.client.operator().remove_member(name).await {
                Ok(()) => return Ok(()),
                Err(Error::OutcomeUnknown { .. }) if self.id_of(name).await? == 0 => return Ok(()),
                Err(Error::OutcomeUnknown { .. }) => {}
                // An earlier attempt completed after the last check of the members.
                Err(_) if self.id_of(name).await? == 0 => return Ok(()),
                Err(error) => return Err(error.into()),
            }
        }
        anyhow::bail!("whether {name} was removed stayed unknown {REMOVALS_MAX} times")
    }

    async fn id_of(&self, name: &str) -> anyhow::Result<u64> {
        let members = self.client.operator().members().await?;
        let found = members.into_iter().find(|member| member.name == name);
        Ok(found.map_or(0, |member| member.node_id))
    }
}

const ROUNDS_ALL: u64 = 5;
const REMOVALS_MAX: u32 = 4;
/// What a node logs once it is admitted.
const JOINED: &str = "this node has joined a cluster";
/// The approximate time from a node's start to its admission.
const JOINING_MS_MAX: u64 = 1_000;
const WRITERS: usize = 8;
const PAUSE: Duration = Duration::from_millis(10);
/// The indexes and names of the members before the last step.
const FINAL_MEMBERS: [(usize, &str); 6] =
    [(0, "node-1"), (1, "node-2"), (2, "node-3"), (6, "n7"), (7, "n8"), (8, "n9")];
const WRITE_MAX: Duration = Duration::from_secs(3);
const JOIN_MAX: Duration = Duration::from_secs(60);
/// Allows two elections, because consecutive steps may each kill the leader.
const GAP_MAX: Duration = Duration::from_secs(6);
