//! Faults of a cluster in two regions. Even nodes are in the east, and odd ones in the west.
//!
//! The cluster has one more node, without clients: the tiebreaker for `region-loss`, and otherwise
//! the node that makes the regions equal in size.

use std::time::Duration;

use conclave_testkit::{Links, Signal};
use serde_json::{Value, json};

use super::{Fault, Injector, Nemesis};
use crate::matrix::client::configure;
use crate::matrix::history::{Event, FAULT_EFFECT, FAULT_START, FAULT_STOP, History};
use crate::matrix::testbed::{RECOVERY_MAX, Testbed, node_name, poll};
use crate::time;

/// Restarts the nodes in their regions, behind delayed links.
pub(super) async fn install(nemesis: Nemesis, testbed: &mut Testbed) -> anyhow::Result<Links> {
    let (cluster, last) = (&mut testbed.cluster, testbed.nodes.len());
    // The tiebreaker knows the join secret, so that secret must not be enough to get the root key.
    let label =
        |node| json!({"peer_unseal": null, "storage": {"raft": {"region": region_of(node)}}});
    (0..last).try_for_each(|node| cluster.node(node).configure(&label(node)))?;
    let mut links = crate::links::interpose(cluster, &testbed.admin).await?;

    let has_tiebreaker = nemesis == Nemesis::RegionLoss;
    let tiebreaker = json!({
        "seal": null,
        "storage": {"raft": {"region": "third", "tiebreaker": true}},
    });
    cluster.prepare_member(&node_name(last))?;
    cluster.node(last).configure(&if has_tiebreaker { tiebreaker } else { label(last) })?;
    cluster.move_behind(&mut links, last)?;
    cluster.restart(last)?;
    set_delay(&links, last + 1, ONE_WAY);

    testbed.has_regions = true;
    testbed.wait_healthy().await?;
    if has_tiebreaker {
        // Both regions need the same number of voters.
        let surplus = json!({"server_id": node_name(last - 1)});
        configure(&testbed.nodes[0], "sys/storage/raft/demote", surplus).await?;
    } else {
        let east = json!({"region": region_of(0), "force": true});
        configure(&testbed.nodes[0], SWITCH, east).await?;
    }
    Ok(links)
}

fn region_of(node: usize) -> &'static str {
    ["east", "west"][node % 2]
}

impl Injector<'_> {
    /// Targets the leader's region.
    pub(super) fn choose_region(&self, round: usize, leader: usize) -> Fault {
        let count = self.testbed.cluster.size() - usize::from(self.nemesis == Nemesis::RegionLoss);
        let (targets, others) = (0..count).partition(|&node| region_of(node) == region_of(leader));
        Fault { round, leader, targets, others }
    }

    /// Cuts the region off. In every second round, its nodes also crash.
    pub(super) async fn lose_region(&mut self, fault: &Fault) -> anyhow::Result<()> {
        self.links().isolate(&fault.targets);
        if !fault.round.is_multiple_of(2) {
            for &node in &fault.targets {
                self.testbed.cluster.kill(node).await?;
            }
        }
        Ok(())
    }

    /// Slows the link between the regions, and interrupts it repeatedly.
    pub(super) async fn flap(&mut self, fault: &Fault) -> anyhow::Result<()> {
        set_delay(self.links(), self.testbed.cluster.size(), ONE_WAY_SLOW);
        for outage_ms in OUTAGES_MS {
            self.links().isolate(&fault.targets);
            time::sleep(Duration::from_millis(outage_ms)).await;
            self.links().heal();
            self.random_pause().await;
        }
        Ok(())
    }

    /// Starts a switchover. In every second round, the leader crashes during it.
    pub(super) async fn switch_over(&mut self, fault: &Fault) -> anyhow::Result<()> {
        let target = json!({"region": region_of(fault.others[0])});
        configure(&self.testbed.nodes[fault.targets[0]], SWITCH, target).await?;
        if !fault.round.is_multiple_of(2) {
            self.random_pause().await;
            self.testbed.cluster.signal(fault.leader, Signal::KILL)?;
            self.restart(fault.leader).await?;
        }
        Ok(())
    }

    /// Promotes the other region. The checkers allow no lost write, so the voters first lose each
    /// other, and the replicas receive what was committed.
    pub(super) async fn promote(&mut self, fault: &Fault) -> anyhow::Result<()> {
        pairs(&fault.targets, &fault.targets).for_each(|(from, to)| self.links().cut(from, to));
        // Otherwise a replica would relay between them.
        fault.targets.iter().for_each(|&node| self.links().block(node));
        time::sleep(IN_FLIGHT_MAX).await;
        self.testbed.cluster.catch_up(&self.testbed.admin, fault.others[0]).await?;
        self.lose_region(fault).await?;
        fault.targets.iter().for_each(|&node| self.links().unblock(node));
        self.submit_shares(fault).await
    }

    /// Promotes the other region while the voters keep their quorum. Returns the nodes of the old
    /// half and of the promoted one.
    pub(in crate::matrix) async fn split(
        &mut self,
        round: usize,
        history: &History,
    ) -> anyhow::Result<[Vec<usize>; 2]> {
        let fault = self.choose_region(round, self.testbed.wait_healthy().await?);
        self.testbed.cluster.catch_up(&self.testbed.admin, fault.others[0]).await?;
        record(history, FAULT_START, &self.describe(&fault));
        self.links().isolate(&fault.targets);
        self.submit_shares(&fault).await?;
        record(history, FAULT_EFFECT, "the cluster has two halves");
        Ok([fault.targets, fault.others])
    }

    /// Ends a [`Self::split`], and waits until the old half has joined the promoted one.
    pub(in crate::matrix) async fn reunite(
        &mut self,
        [old, promoted]: &[Vec<usize>; 2],
        history: &History,
    ) -> anyhow::Result<()> {
        self.links().heal();
        record(history, FAULT_STOP, "reconnect the halves");
        self.wait_rejoined(old, promoted[0]).await?;
        self.testbed.wait_healthy().await.map(drop)
    }

    async fn submit_shares(&self, fault: &Fault) -> anyhow::Result<()> {
        let survivor = self.testbed.nodes[fault.others[0]].anonymous();
        let (mut shares, mut last) = (self.testbed.cluster.unseal_keys(), Value::Null);
        let promoted = poll(RECOVERY_MAX, "the promotion", async || {
            shares.rotate_left(1);
            last = survivor.post(PROMOTE, &json!({"key": shares[0]})).await.ok()?.json();
            (last["complete"] == true).then_some(())
        });
        Box::pin(promoted).await.map_err(|error| error.context(last))
    }

    /// Ends any regional fault.
    pub(super) async fn restore_region(&mut self, fault: &Fault) -> anyhow::Result<()> {
        for &node in &fault.targets {
            if self.testbed.cluster.exit_status(node).is_some() {
                self.restart(node).await?;
            }
        }
        if self.nemesis == Nemesis::Promotion {
            // Old voters that met each other first would serve until they were fenced.
            for (old, new) in pairs(&fault.targets, &fault.others) {
                self.links().reconnect(old, new);
            }
            self.wait_rejoined(&fault.targets, fault.others[0]).await?;
        }
        set_delay(self.links(), self.testbed.cluster.size(), ONE_WAY);
        self.links().heal();
        Ok(())
    }

    async fn wait_rejoined(&self, old: &[usize], survivor: usize) -> anyhow::Result<()> {
        let rejoined = async || {
            let state = self.testbed.autopilot_state(survivor).await?;
            let is_member = |&node: &usize| state["servers"][node_name(node)].is_object();
            old.iter().all(is_member).then_some(())
        };
        Box::pin(poll(RECOVERY_MAX, "the old region to rejoin", rejoined)).await
    }

    async fn random_pause(&mut self) {
        time::sleep(Duration::from_millis(self.random.next() % PAUSE_MS_MAX)).await;
    }
}

fn record(history: &History, f: &str, description: &str) {
    let value = json!({"description": description});
    history.record(Event { f: f.to_owned(), value, ..Event::default() });
}

fn set_delay(links: &Links, count: usize, delay: Duration) {
    let nodes = Vec::from_iter(0..count);
    for (from, to) in pairs(&nodes, &nodes).filter(|&(from, to)| region_of(from) != region_of(to)) {
        links.delay(from, to, delay);
    }
}

fn pairs(senders: &[usize], receivers: &[usize]) -> impl Iterator<Item = (usize, usize)> {
    senders.iter().flat_map(move |&from| receivers.iter().map(move |&to| (from, to)))
}

const SWITCH: &str = "sys/storage/raft/region/switch";
const PROMOTE: &str = "sys/storage/raft/region/promote";
const ONE_WAY: Duration = Duration::from_millis(40);
const ONE_WAY_SLOW: Duration = Duration::from_millis(300);
const IN_FLIGHT_MAX: Duration = Duration::from_millis(500);
/// Both shorter and longer than an election timeout and a client's timeout.
const OUTAGES_MS: [u64; 4] = [200, 3000, 600, 1500];
const PAUSE_MS_MAX: u64 = 800;
