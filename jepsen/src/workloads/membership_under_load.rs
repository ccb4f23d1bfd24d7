//! Membership changes while clients write and nodes are killed.

use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use conclave_sdk::{Client, Error};
use serde_json::json;

use super::Effort;
use super::writers::Writers;
use crate::cluster::Cluster;
use crate::http::Raw;
use crate::members::{Ids, wait_equal, wait_rejoined, wait_voters};
use crate::report::{Report, Row};
use crate::seed::Seed;
use crate::time;

/// Grows and shrinks a cluster, replaces and wipes nodes, joins three at once, demotes and promotes
/// a voter, and finally removes the leader.
pub(crate) async fn run(effort: Effort) -> anyhow::Result<Report> {
    let rounds = effort.count(1, ROUNDS_ALL);
    let mut steps = 0;
    let (mut acknowledged, mut gap, mut gap_in, mut ids) = (0, Duration::ZERO, "", 0);
    for number in 0..rounds {
        let round = Fire::start(effort.seed, number).await?.round().await?;
        steps += round.steps;
        acknowledged += round.acknowledged;
        if round.gap > gap {
            (gap, gap_in) = (round.gap, round.gap_in);
        }
        ids += round.ids;
    }
    ensure!(gap <= time::threshold(GAP_MAX), "writes stopped for {gap:?}, during: {gap_in}");
    let figures = format!(
        "{steps} membership changes under load and kills, {acknowledged} acknowledged, 0 lost, 0 \
         wrong, writes stopped for at most {} ms (during: {gap_in}); {ids} ids, none twice",
        gap.as_millis()
    );
    Ok(Report::from(figures).with_row("membership change under load and kills", Row::healed(steps)))
}

struct Round {
    steps: u64,
    acknowledged: usize,
    gap: Duration,
    /// The step in which the longest gap ended.
    gap_in: &'static str,
    ids: usize,
}

struct Fire {
    cluster: Cluster,
    client: Client,
    writers: Writers,
    ids: Ids,
    /// Each completed step, with its end time.
    steps: Vec<(Instant, &'static str)>,
    seed: Seed,
    number: u64,
}

impl Fire {
    async fn start(seed: u64, number: u64) -> anyhow::Result<Self> {
        let seed = Seed::new(seed, number);
        let cluster = Cluster::start(&["--nodes", "3", "--seal", "static"]).await?;
        let client = cluster.client().await?;
        let writers = Writers::on(&cluster, WRITERS, PAUSE).await?;
        Ok(Self { cluster, client, writers, ids: Ids::default(), steps: Vec::new(), seed, number })
    }

    async fn round(mut self) -> anyhow::Result<Round> {
        self.ids.look(&self.client).await?;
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
        let gap_in = steps.iter().find(|(end, _)| ended.is_some_and(|ended| ended <= *end));
        let gap_in = gap_in.map_or("the end", |(_, step)| step);
        cluster.stop().await?;
        Ok(Round { steps: steps.len() as u64, acknowledged, gap, gap_in, ids: ids.count() })
    }

    /// Records a completed step. Checks that a write succeeds and that no ID was reused.
    async fn done(&mut self, step: &'static str) -> anyhow::Result<()> {
        self.steps.push((time::now(), step));
        let kv = self.client.kv("secret");
        let put = kv.put("probe", json!({"step": step}), None);
        time::within(time::threshold(WRITE_MAX), &format!("a write after: {step}"), put).await??;
        self.ids.look(&self.client).await?;
        Ok(())
    }

    /// Kills node-2, or node-3 if node-2 leads. The current change must complete without it.
    async fn kill_follower(&mut self) -> anyhow::Result<usize> {
        let place = if self.cluster.leader(&self.client).await? == 1 { 2 } else { 1 };
        self.cluster.end(place).await?;
        Ok(place)
    }

    /// Restarts a node and lets it catch up, so that the next kill leaves a quorum.
    async fn revive(&mut self, place: usize) -> anyhow::Result<()> {
        let committed = self.cluster.committed(&self.client).await;
        self.cluster.restart(place)?;
        self.cluster.wait_caught_up(&self.client, place, committed).await
    }

    /// Grows from 3 to 5 nodes, and kills a follower during the first join.
    async fn grow(&mut self) -> anyhow::Result<()> {
        let fourth = self.cluster.add("n4")?;
        self.cluster.restart(fourth)?;
        let follower = (self.cluster.leader(&self.client).await? + 1) % 3;
        self.cluster.end(follower).await?;
        self.cluster.restart(follower)?;
        wait_voters(&self.client, &["node-1", "node-2", "node-3", "n4"]).await?;
        self.done("a fourth node").await?;
        let fifth = self.cluster.add("n5")?;
        self.cluster.restart(fifth)?;
        wait_voters(&self.client, &["node-1", "node-2", "node-3", "n4", "n5"]).await?;
        self.done("a fifth node").await
    }

    /// Replaces node-1, which may be the leader, with n6. Then node-1 restarts, is quarantined, and
    /// rejoins under a new ID. A follower is killed during each of the three steps.
    async fn replace(&mut self) -> anyhow::Result<()> {
        self.cluster.end(0).await?;
        self.ids.retire("node-1");
        self.remove("node-1").await?;
        let sixth = self.cluster.add("n6")?;
        self.cluster.restart(sixth)?;
        let killed = self.kill_follower().await?;
        wait_voters(&self.client, &["node-2", "node-3", "n4", "n5", "n6"]).await?;
        self.revive(killed).await?;
        self.done("a replaced node").await?;

        self.cluster.restart(0)?;
        let killed = self.kill_follower().await?;
        stays_out(&mut self.cluster, &self.client, 0).await?;
        self.revive(killed).await?;
        self.done("a removed node that returned").await?;
        let old = self.cluster.ready.nodes[0].id;
        self.cluster.rejoin(0).await?;
        let killed = self.kill_follower().await?;
        wait_rejoined(&mut self.cluster, &self.client, 0, old).await?;
        wait_voters(&self.client, &["node-1", "node-2", "node-3", "n4", "n5", "n6"]).await?;
        self.revive(killed).await?;
        self.done("a removed node that rejoined").await
    }

    /// Shrinks from 6 to 3 nodes, and kills the leader just before the second removal.
    async fn shrink(&mut self) -> anyhow::Result<()> {
        for (place, name) in [(3, "n4"), (4, "n5"), (5, "n6")] {
            self.ids.retire(name);
            if place == 4 {
                let leader = self.cluster.leader(&self.client).await?;
                self.cluster.end(leader).await?;
                self.remove(name).await?;
                self.cluster.restart(leader)?;
            } else {
                self.remove(name).await?;
            }
            // A node does not receive the entry that removes it. It finds out from its peers.
            wait_words(&self.cluster, place, &["conclaved rejoin"]).await?;
            serves_nothing(&self.cluster, place).await?;
            self.cluster.end(place).await?;
            self.done("a removed node").await?;
        }
        wait_voters(&self.client, &["node-1", "node-2", "node-3"]).await
    }

    /// Joins three nodes at once and kills the leader: in even rounds right after the first join,
    /// and in odd rounds at a random time.
    async fn join_three(&mut self) -> anyhow::Result<()> {
        let leader = self.cluster.leader(&self.client).await?;
        let mut places = Vec::new();
        for name in ["n7", "n8", "n9"] {
            let place = self.cluster.add(name)?;
            self.cluster.restart(place)?;
            places.push(place);
        }
        if self.number.is_multiple_of(2) {
            time::until(WORDS_MAX, "the first of three to join", async || {
                places.iter().any(|place| self.cluster.words(*place).contains(JOINED))
            })
            .await?;
        } else {
            let moment = self.seed.next() % JOINING_MS_MAX;
            time::pause(Duration::from_millis(moment)).await;
        }
        self.cluster.end(leader).await?;
        self.cluster.restart(leader)?;
        wait_voters(&self.client, &["node-1", "node-2", "node-3", "n7", "n8", "n9"]).await?;
        self.done("three joined at once").await
    }

    /// Erases n9, which joins again under its name while a follower is down.
    async fn wipe(&mut self) -> anyhow::Result<()> {
        let place = self.cluster.ready.nodes.len() - 1;
        let before = self.id_of("n9").await?;
        self.cluster.end(place).await?;
        self.ids.retire("n9");
        std::fs::remove_dir_all(self.cluster.ready.nodes[place].data())?;
        self.cluster.restart(place)?;
        let killed = self.kill_follower().await?;
        wait_rejoined(&mut self.cluster, &self.client, place, before).await?;
        wait_voters(&self.client, &["node-1", "node-2", "node-3", "n7", "n8", "n9"]).await?;
        self.revive(killed).await?;
        self.done("a wiped node").await
    }

    /// Demotes a voter over HTTP, kills a follower, and promotes the learner with the CLI.
    async fn demote_and_promote(&mut self) -> anyhow::Result<()> {
        self.demote("n8").await?;
        wait_voters(&self.client, &["node-1", "node-2", "node-3", "n7", "n9"]).await?;
        self.done("a demoted voter").await?;
        let follower = (self.cluster.leader(&self.client).await? + 1) % 3;
        self.cluster.end(follower).await?;
        self.cluster.restart(follower)?;
        let leader = self.cluster.leader(&self.client).await?;
        self.cluster.conclave(leader, &["operator", "members", "promote", "n8"]).await?;
        wait_voters(&self.client, &["node-1", "node-2", "node-3", "n7", "n8", "n9"]).await?;
        self.done("a promoted learner").await
    }

    /// Removes the current leader, and returns the remaining nodes.
    async fn remove_leader(&mut self) -> anyhow::Result<Vec<usize>> {
        let leader = self.cluster.leader(&self.client).await?;
        let found = AT_LAST.into_iter().find(|(place, _)| *place == leader);
        let (_, name) = found.context("the leader is not a member")?;
        let (places, names): (Vec<_>, Vec<_>) =
            AT_LAST.into_iter().filter(|(place, _)| *place != leader).unzip();
        self.ids.retire(name);
        self.remove(name).await?;
        serves_nothing(&self.cluster, leader).await?;
        wait_voters(&self.client, &names).await?;
        self.done("a removed leader").await?;
        Ok(places)
    }

    async fn demote(&self, name: &str) -> anyhow::Result<()> {
        let leader = &self.cluster.ready.nodes[self.cluster.leader(&self.client).await?];
        let ready = &self.cluster.ready;
        let raw = Raw::new(&ready.ca_file, &leader.api_addr, &ready.root_token)?;
        let body = json!({"server_id": name}).to_string();
        let answer = raw.send("POST", "/v1/sys/storage/raft/demote", body.as_bytes()).await?;
        ensure!(answer.status < 300, "demote: {} {}", answer.status, answer.body);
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

pub(crate) async fn stays_out(
    cluster: &mut Cluster,
    client: &Client,
    place: usize,
) -> anyhow::Result<()> {
    wait_words(cluster, place, &["conclaved rejoin"]).await?;
    serves_nothing(cluster, place).await?;
    let status = cluster.status(client, &cluster.ready.nodes[place]).await;
    ensure!(status.is_none_or(|s| s.leader_id == 0 || s.leader_id != s.node_id), "it leads");
    Ok(())
}

pub(crate) async fn wait_words(
    cluster: &Cluster,
    place: usize,
    wanted: &[&str],
) -> anyhow::Result<()> {
    let waited = time::until(WORDS_MAX, "a node's words", async || {
        let words = cluster.words(place);
        wanted.iter().all(|part| words.contains(part))
    })
    .await;
    waited.map_err(|_| anyhow::anyhow!("no {wanted:?} in {}", cluster.words(place)))
}

pub(crate) async fn serves_nothing(cluster: &Cluster, place: usize) -> anyhow::Result<()> {
    let node = &cluster.ready.nodes[place];
    let raw = Raw::new(&cluster.ready.ca_file, &node.api_addr, &cluster.ready.root_token)?;
    time::until(WORDS_MAX, "a node to stop serving", async || {
        let read = raw.send("GET", "/v1/secret/data/probe", b"").await;
        !read.is_ok_and(|answer| answer.status != 503)
    })
    .await?;
    let write = raw.send("POST", "/v1/secret/data/stray", b"{\"data\":{\"i\":0}}").await;
    if let Ok(answer) = write {
        ensure!(answer.status == 503, "an excluded node accepts a write: {}", answer.status);
    }
    Ok(())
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
const AT_LAST: [(usize, &str); 6] =
    [(0, "node-1"), (1, "node-2"), (2, "node-3"), (6, "n7"), (7, "n8"), (8, "n9")];
const WRITE_MAX: Duration = Duration::from_secs(3);
const WORDS_MAX: Duration = Duration::from_secs(60);
/// Allows two elections, because consecutive steps may each kill the leader.
const GAP_MAX: Duration = Duration::from_secs(6);
