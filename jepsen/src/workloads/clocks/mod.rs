//! One node's wall clock jumps by an hour. Expiry follows cluster time, so tokens and leases must
//! keep their TTL even if that node leads or restarts.

mod expiry;

use std::time::Duration;

use anyhow::{Context, ensure};
use conclave_sdk::Client;
use futures::future::try_join;
use rustix::process::Signal;
use serde_json::json;

use super::Effort;
use crate::cluster::Cluster;
use crate::report::{Report, Row};
use crate::security::Door;
use crate::seed::Seed;
use crate::time;
use crate::wall_clocks::WallClocks;
use expiry::{Life, Seen};

/// In each round, one clock jumps while credentials are valid.
pub(crate) async fn run(effort: Effort) -> anyhow::Result<Report> {
    let rounds = effort.count_or(1, Event::ALL.len() as u64, ROUNDS_ALL);
    let mut clocks = Clocks::start().await?;
    let (mut seed, mut seen) = (Seed::new(effort.seed, 1), Seen::default());
    for round in 0..rounds {
        let event = Event::ALL[usize::try_from(round)? % Event::ALL.len()];
        let seconds = *seed.pick(&[-HOUR_S, HOUR_S]);
        let place = seed.below(3);
        let outcome = clocks.round(event, place, seconds).await;
        seen.add(&outcome.with_context(|| format!("round {round}: {event:?}, {seconds} s"))?);
    }
    clocks.cluster.stop().await?;
    let figures = format!("{rounds} jumps of an hour; {seen}");
    Ok(Report::from(figures).with_row("a clock jumps by an hour", Row::healed(rounds)))
}

/// What happens to the node whose clock jumps.
#[derive(Debug, Clone, Copy)]
enum Event {
    /// It is the leader and remains so.
    Leads,
    /// It becomes the leader after the jump.
    LeadsNext,
    /// It is killed and restarted together with all other nodes.
    StartsWithAll,
}

impl Event {
    const ALL: [Self; 3] = [Self::Leads, Self::LeadsNext, Self::StartsWithAll];
}

/// A cluster whose nodes' clocks can be set.
struct Clocks {
    cluster: Cluster,
    client: Client,
    doors: Vec<Door>,
    wall_clocks: WallClocks,
}

impl Clocks {
    async fn start() -> anyhow::Result<Self> {
        let cluster = Cluster::start_lenders(&["--nodes", "3", "--seal", "static"]).await?;
        let client = cluster.client().await?;
        let doors = Door::all(&cluster)?;
        let root = doors[0].caller(&cluster.ready.root_token);
        let mount = json!({"type": "lender"});
        root.post("sys/mounts/lend", &mount).await?.done("mounting the test engine")?;
        let wall_clocks = WallClocks::build(&cluster).await?;
        let mut clocks = Self { cluster, client, doors, wall_clocks };
        for place in 0..clocks.doors.len() {
            clocks.wall_clocks.set(place, 0)?;
            clocks.cluster.end(place).await?;
            clocks.wall_clocks.restart(&mut clocks.cluster, place)?;
            clocks.wait_served().await?;
        }
        Ok(clocks)
    }

    async fn wait_served(&self) -> anyhow::Result<()> {
        let index = self.cluster.committed(&self.client).await;
        for place in 0..self.doors.len() {
            self.cluster.wait_caught_up(&self.client, place, index).await?;
        }
        Ok(())
    }

    /// Issues half of the credentials before the jump, and half after it.
    async fn round(&mut self, event: Event, place: usize, seconds: i64) -> anyhow::Result<Seen> {
        if let Event::Leads = event {
            self.make_leader(place).await?;
        }
        let (doors, root) = (self.doors.clone(), self.cluster.ready.root_token.clone());
        let before = Life::begin_some(&doors, &root).await?;
        let behind = async {
            time::pause(JUMP_AFTER).await;
            self.jump(event, place, seconds).await?;
            let behind = Life::begin_some(&doors, &root).await?;
            expiry::watch(&doors, &root, &behind).await
        };
        let (mut seen, behind) = try_join(expiry::watch(&doors, &root, &before), behind).await?;
        seen.add(&behind);
        self.wall_clocks.set(place, 0)?;
        Ok(seen)
    }

    async fn jump(&mut self, event: Event, place: usize, seconds: i64) -> anyhow::Result<()> {
        self.wall_clocks.set(place, seconds)?;
        match event {
            Event::Leads => {}
            Event::LeadsNext => self.make_leader(place).await?,
            Event::StartsWithAll => {
                self.cluster.kill_all().await?;
                for place in 0..self.doors.len() {
                    self.wall_clocks.restart(&mut self.cluster, place)?;
                }
                self.wait_served().await?;
            }
        }
        let (own, other) = (self.time(place).await?, self.time((place + 1) % 3).await?);
        let apart = own - other - seconds;
        ensure!(apart.abs() < 60, "the node's clock did not jump: invalid run");
        Ok(())
    }

    /// A node's wall clock, in Unix seconds.
    async fn time(&self, place: usize) -> anyhow::Result<i64> {
        let health = self.doors[place].nobody().get("sys/health?standbyok=true").await?;
        health.at("/server_time_utc")?.as_i64().context("not a number of seconds")
    }

    /// Makes leaders step down until `node` leads.
    async fn make_leader(&self, place: usize) -> anyhow::Result<()> {
        for _ in 0..HAND_OVERS_MAX {
            let leader = self.cluster.leader(&self.client).await?;
            if leader == place {
                return Ok(());
            }
            // The third node could win every transfer, so it is paused.
            let third = self.doors.len() - leader - place;
            self.cluster.signal(third, Signal::STOP)?;
            // This fails if the leader is already stepping down.
            let _ = self.client.operator().step_down().await;
            self.cluster.signal(third, Signal::CONT)?;
            time::pause(HAND_OVER).await;
        }
        anyhow::bail!("node {place} did not become the leader")
    }
}

const ROUNDS_ALL: u64 = 60;
const HOUR_S: i64 = 3600;
/// Early in the TTL of the first credentials.
const JUMP_AFTER: Duration = Duration::from_secs(1);
const HAND_OVER: Duration = Duration::from_millis(200);
const HAND_OVERS_MAX: usize = 50;
