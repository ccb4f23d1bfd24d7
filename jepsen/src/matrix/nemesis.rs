//! Faults, and the evidence that each had an effect.
//!
//! A fault touches only the cell's own processes and files: partitions use proxies, clock jumps a
//! preloaded library, and full disks the nodes' size limit.

mod links;
mod refusal;
mod regions;

use std::time::Duration;

use anyhow::Context;
use clap::ValueEnum;
use conclave_testkit::{Links, Signal};
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::history::{Event, FAULT_EFFECT, FAULT_START, FAULT_STOP, History, operations};
use super::testbed::{RECOVERY_MAX, Testbed, node_name, poll};
use crate::response::ResponseExt;
use crate::seed::Seed;
use crate::wall_clocks::WallClocks;
use crate::workloads::disk_full;
use crate::{cluster, time};
use refusal::Refused;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, ValueEnum, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Nemesis {
    /// SIGKILL the leader, all nodes, or a random minority
    Kill,
    /// SIGSTOP the leader or a random minority
    Pause,
    /// Separate a minority with the leader from the other nodes
    PartitionLeader,
    /// Block the traffic to, or from, the leader or a random minority
    PartitionOneWay,
    /// Split the cluster into halves that both reach one middle node
    PartitionBridge,
    /// Move wall clocks by an hour, then transfer leadership
    Clock,
    /// Remove running members, erase them and join them again
    Membership,
    /// Exhaust the size limit of the leader, all nodes, or a random minority
    DiskFull,
    /// Replace the release given by --old with this build, one node at a time
    Upgrade,
    /// Cut off or kill the leader's region, in a cluster with a tiebreaker
    RegionLoss,
    /// Slow and interrupt the link between the voters' region and the replicas'
    SlowLink,
    /// Move the voters to the other region, and sometimes kill the leader meanwhile
    Switchover,
    /// Lose the voters' region, promote the replicas, and bring the old region back
    Promotion,
    /// Cut one direction of one link, while every node must serve
    BrokenLink,
    /// Close a live leader's peer port; in turn also hold back what it sends, or pause it
    Refusal,
}

impl Nemesis {
    pub(super) fn is_regional(self) -> bool {
        matches!(self, Self::RegionLoss | Self::SlowLink | Self::Switchover | Self::Promotion)
    }
}

/// Injects one nemesis's faults into a cluster.
pub(super) struct Injector<'a> {
    nemesis: Nemesis,
    testbed: &'a mut Testbed,
    random: Seed,
    links: Option<Links>,
    clocks: Option<WallClocks>,
}

struct Fault {
    round: usize,
    leader: usize,
    targets: Vec<usize>,
    others: Vec<usize>,
}

impl<'a> Injector<'a> {
    /// Restarts all nodes, behind proxies or with adjustable clocks if the nemesis needs them.
    pub(super) async fn install(
        nemesis: Nemesis,
        testbed: &'a mut Testbed,
        random: Seed,
    ) -> anyhow::Result<Self> {
        let (cluster, mut nodes) = (&mut testbed.cluster, 0..testbed.nodes.len());
        let (mut links, mut clocks) = (None, None);
        match nemesis {
            Nemesis::PartitionLeader
            | Nemesis::PartitionOneWay
            | Nemesis::PartitionBridge
            | Nemesis::BrokenLink
            | Nemesis::Refusal => {
                links = Some(crate::links::interpose(cluster, &testbed.admin).await?);
            }
            Nemesis::Clock => {
                let clocks = clocks.insert(WallClocks::build(cluster).await?);
                cluster.kill_all().await?;
                for node in nodes {
                    clocks.set(node, 0)?;
                    clocks.restart(cluster, node)?;
                }
            }
            _ if nemesis.is_regional() => {
                links = Some(Box::pin(regions::install(nemesis, testbed)).await?);
            }
            _ => {
                cluster.kill_all().await?;
                nodes.try_for_each(|node| cluster.restart(node))?;
            }
        }
        testbed.wait_healthy().await?;
        // A node of an older release is upgraded by its next restart.
        testbed.cluster.set_program(&cluster::conclaved());
        Ok(Self { nemesis, testbed, random, links, clocks })
    }

    /// Upgrades all nodes in turn, outside of any history.
    pub(super) async fn upgrade_all(&mut self) -> anyhow::Result<()> {
        for node in 0..self.testbed.nodes.len() {
            self.testbed.cluster.signal(node, Signal::TERM)?;
            self.restart(node).await?;
            self.testbed.wait_healthy().await?;
        }
        Ok(())
    }

    /// Injects one fault, looks for its effect, ends it, and waits for the cluster to recover.
    pub(super) async fn round(&mut self, round: usize, history: &History) -> anyhow::Result<()> {
        let record = |f: &str, description: &str| {
            let value = json!({"description": description});
            history.record(Event { f: f.to_owned(), value, ..Event::default() });
        };
        let fault = self.choose(round, self.testbed.wait_healthy().await?);
        let (description, start) = (self.describe(&fault), history.now());
        record(FAULT_START, &description);
        self.inject(&fault).await.with_context(|| description.clone())?;
        let effect = async || self.effect(&fault, history, start).await;
        if let Ok(effect) = poll(EFFECT_MAX, "an effect", effect).await {
            record(FAULT_EFFECT, &effect);
        }
        time::sleep(FAULT_DURATION).await;
        if matches!(self.nemesis, Nemesis::BrokenLink | Nemesis::PartitionBridge) {
            self.check_availability(history).await.with_context(|| description.clone())?;
        }
        self.heal(&fault).await.with_context(|| format!("after {description}"))?;
        record(FAULT_STOP, &description);
        self.testbed.wait_healthy().await.with_context(|| format!("after {description}"))?;
        if self.nemesis == Nemesis::Upgrade {
            self.step_down().await;
        }
        Ok(())
    }

    fn choose(&mut self, round: usize, leader: usize) -> Fault {
        if self.nemesis.is_regional() {
            return self.choose_region(round, leader);
        } else if self.nemesis == Nemesis::BrokenLink {
            return self.choose_link(round, leader);
        }
        let count = self.testbed.nodes.len();
        let minority = count / 2;
        let (first, size) = match (self.nemesis, round % 3) {
            (Nemesis::Upgrade, _) => (Some(round % count), 1),
            (Nemesis::PartitionLeader | Nemesis::PartitionBridge, _) => (Some(leader), minority),
            (Nemesis::Kill | Nemesis::DiskFull | Nemesis::Clock, 1) => (None, count),
            (Nemesis::Refusal, _) | (_, 0 | 1) => (Some(leader), 1),
            _ => (None, minority),
        };
        let mut targets: Vec<_> = (0..count).collect();
        targets.sort_by_cached_key(|node| (Some(*node) != first, self.random.next()));
        let mut others = targets.split_off(size);
        if self.nemesis == Nemesis::PartitionBridge {
            // The middle node is on neither side.
            others.pop();
        }
        Fault { round, leader, targets, others }
    }

    fn describe(&self, fault: &Fault) -> String {
        let (targets, others) = (fault.names(&fault.targets), fault.names(&fault.others));
        match self.nemesis {
            Nemesis::Kill => format!("kill {targets}"),
            Nemesis::Pause => format!("pause {targets}"),
            Nemesis::PartitionOneWay if fault.is_inbound() => format!("block traffic to {targets}"),
            Nemesis::PartitionOneWay => format!("block traffic from {targets}"),
            Nemesis::PartitionLeader | Nemesis::PartitionBridge => {
                format!("separate {targets} from {others}")
            }
            Nemesis::BrokenLink => format!("cut the link from {targets} to {others}"),
            Nemesis::Refusal => {
                format!("refuse connections to {targets}, which {}", Refused::of(fault))
            }
            Nemesis::Clock => format!("move the clock of {targets}"),
            Nemesis::Membership => format!("remove {targets}"),
            Nemesis::DiskFull => format!("fill the disk of {targets}"),
            Nemesis::Upgrade => format!("restart {targets} with the current build"),
            Nemesis::RegionLoss => format!("lose the region of {targets}"),
            Nemesis::SlowLink => format!("slow and interrupt the link to {others}"),
            Nemesis::Switchover => format!("switch over from {targets} to {others}"),
            Nemesis::Promotion => format!("lose {targets} and promote {others}"),
        }
    }

    async fn inject(&mut self, fault: &Fault) -> anyhow::Result<()> {
        let cluster = &self.testbed.cluster;
        for (index, &node) in fault.targets.iter().enumerate() {
            match self.nemesis {
                Nemesis::Kill => cluster.signal(node, Signal::KILL)?,
                Nemesis::Pause => cluster.signal(node, Signal::STOP)?,
                Nemesis::Upgrade => cluster.signal(node, Signal::TERM)?,
                Nemesis::PartitionLeader
                | Nemesis::PartitionOneWay
                | Nemesis::PartitionBridge
                | Nemesis::BrokenLink => {
                    self.cut(fault, node);
                }
                Nemesis::Refusal => self.refuse(fault)?,
                Nemesis::Clock => self.clocks().set(node, JUMPS_S[(fault.round + index) % 2])?,
                Nemesis::Membership => self.remove(&node_name(node)).await?,
                Nemesis::DiskFull => disk_full::set_full(cluster, node, true)?,
                // These act on all targets at once.
                Nemesis::RegionLoss => return self.lose_region(fault).await,
                Nemesis::SlowLink => return self.flap(fault).await,
                Nemesis::Switchover => return Box::pin(self.switch_over(fault)).await,
                Nemesis::Promotion => return Box::pin(self.promote(fault)).await,
            }
        }
        if self.nemesis == Nemesis::Clock {
            time::sleep(FAULT_DURATION / 2).await;
            self.step_down().await;
        }
        Ok(())
    }

    /// Describes an effect of the fault that the cluster or its clients have shown since `start`.
    async fn effect(&self, fault: &Fault, history: &History, start: u64) -> Option<String> {
        let Testbed { admin, nodes, .. } = &*self.testbed;
        let target = node_name(fault.targets[0]);
        match self.nemesis {
            Nemesis::Clock => {
                let health = nodes[fault.targets[0]].get("sys/health").await.ok()?;
                let time = health.field("/server_time_utc").ok()?.as_i64()?;
                let skew = time - time::unix_seconds().cast_signed();
                (skew.abs() > JUMPS_S[0] / 2).then(|| format!("{target} is off by {skew:+} s"))
            }
            Nemesis::Membership => {
                let members = admin.operator().members().await.ok()?.len();
                (members < nodes.len()).then(|| format!("the cluster has {members} members"))
            }
            Nemesis::DiskFull => {
                let members = admin.operator().members().await.ok()?;
                let full = members.iter().any(|member| member.name == target && member.unfit);
                full.then(|| format!("{target} reports that it cannot lead"))
            }
            Nemesis::PartitionBridge | Nemesis::BrokenLink => self.relayed_link(fault).await,
            Nemesis::Refusal if Refused::of(fault) == Refused::Sending => {
                failed_request(history, start, &fault.others)
            }
            Nemesis::SlowLink => failed_request(history, start, &fault.others),
            Nemesis::Promotion => {
                let state = self.testbed.autopilot_state(fault.others[0]).await?;
                state["servers"][&target]
                    .is_null()
                    .then(|| format!("{target} is no longer a member"))
            }
            _ if fault.targets.contains(&fault.leader) && !fault.others.is_empty() => {
                let leader =
                    self.testbed.leader().await.filter(|new| fault.others.contains(new))?;
                Some(format!("{} became the leader", node_name(leader)))
            }
            _ => failed_request(history, start, &fault.targets),
        }
    }

    async fn heal(&mut self, fault: &Fault) -> anyhow::Result<()> {
        for &node in &fault.targets {
            let cluster = &mut self.testbed.cluster;
            match self.nemesis {
                Nemesis::Kill | Nemesis::Upgrade => self.restart(node).await?,
                Nemesis::Pause => cluster.signal(node, Signal::CONT)?,
                Nemesis::PartitionLeader
                | Nemesis::PartitionOneWay
                | Nemesis::PartitionBridge
                | Nemesis::BrokenLink => {
                    self.links().heal();
                }
                Nemesis::Refusal => {
                    cluster.signal(node, Signal::CONT)?;
                    self.links().heal();
                }
                Nemesis::Clock => self.clocks().set(node, 0)?,
                Nemesis::Membership => cluster.rejoin(node).await?,
                Nemesis::DiskFull => disk_full::set_full(cluster, node, false)?,
                Nemesis::RegionLoss
                | Nemesis::SlowLink
                | Nemesis::Switchover
                | Nemesis::Promotion => return self.restore_region(fault).await,
            }
        }
        Ok(())
    }

    fn cut(&self, fault: &Fault, node: usize) {
        if self.nemesis == Nemesis::BrokenLink {
            return self.links().cut(node, fault.others[0]);
        }
        let both_ways = self.nemesis != Nemesis::PartitionOneWay;
        for &other in &fault.others {
            if both_ways || fault.is_inbound() {
                self.links().cut(other, node);
            }
            if both_ways || !fault.is_inbound() {
                self.links().cut(node, other);
            }
        }
    }

    async fn remove(&self, name: &str) -> anyhow::Result<()> {
        let operator = self.testbed.admin.operator();
        let removed = poll(RECOVERY_MAX, "the removal", async || {
            // The response can be lost with the leader, so the member list decides.
            let _ = operator.remove_member(name).await;
            operator.members().await.ok()?.iter().all(|member| member.name != name).then_some(())
        });
        Box::pin(removed).await
    }

    async fn restart(&mut self, node: usize) -> anyhow::Result<()> {
        self.testbed.cluster.wait_for_exit(node).await?;
        self.testbed.cluster.restart(node)
    }

    /// Gives a node with another clock or version the chance to lead. The leader may refuse.
    async fn step_down(&self) {
        let _ = self.testbed.admin.operator().step_down().await;
    }

    fn links(&self) -> &Links {
        self.links.as_ref().expect("partition nemeses install proxies")
    }

    fn clocks(&self) -> &WallClocks {
        self.clocks.as_ref().expect("the clock nemesis installs clocks")
    }
}

impl Fault {
    /// The direction of a one-way partition.
    fn is_inbound(&self) -> bool {
        self.round.is_multiple_of(2)
    }

    fn names(&self, nodes: &[usize]) -> String {
        let role = |node| if node == self.leader { " (leader)" } else { "" };
        nodes.iter().map(|&node| node_name(node) + role(node)).collect::<Vec<_>>().join(", ")
    }
}

/// Describes a request that was sent to one of `nodes` after `start` and had no result.
fn failed_request(history: &History, start: u64, nodes: &[usize]) -> Option<String> {
    operations(&history.since(start)).find_map(|(_, end)| {
        let node = nodes.iter().find(|&node| end.node == Some(node + 1))?;
        Some(format!("a request to {} failed: {}", node_name(*node), end.error.as_ref()?))
    })
}

/// How long a fault continues after its effect was observed.
const FAULT_DURATION: Duration = Duration::from_secs(3);
const EFFECT_MAX: Duration = Duration::from_secs(20);
/// Longer than the TTL of the workloads' tokens and leases, which must not expire early.
const JUMPS_S: [i64; 2] = [3600, -3600];
