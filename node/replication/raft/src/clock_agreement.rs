//! Establishes the cluster time on a leader that has received none since it started.
//!
//! The *cluster time* is the clock that the leader stamps into log entries. To establish it, the
//! leader polls the voters. If any of them knows the cluster time, the leader continues from it.
//! Otherwise the whole cluster has restarted, and the leader uses the median wall clock of a
//! majority of voters whose clocks agree.
//!
//! Without such a majority there is no cluster time. Reads and writes then fail until an operator
//! corrects the clocks. [`crate::clock_steps`] decides how the time gets from the log's last
//! timestamp to the agreed one.

use std::time::Duration;

use conclave_ports::Elapsed;
use conclave_ports::internal::CLOCK_SPREAD_MS_MAX;
use conclave_proto::v1;
use futures::future::join_all;
use openraft::AsyncRuntime;

use crate::Target;
use crate::node::Node;

/// The minimum interval between warnings about clocks that disagree.
const WARN_INTERVAL: Duration = Duration::from_secs(10);

/// Election timeouts to wait for all voters before falling back to wall clocks. A slow voter may be
/// the only one that knows the cluster time.
const WAIT_FOR_ALL_ELECTIONS: u32 = 2;

/// What the voters report about the time.
pub(crate) enum Agreed {
    /// A voter knows the cluster time, and this is its stamp.
    Known(u64),
    /// None does, and a majority of the wall clocks shows this time.
    WallClocks(u64),
}

/// Polls the voters for a leader that has no cluster time.
#[derive(Default)]
pub(crate) struct Agreement {
    warned_at: Option<Duration>,
    polling_since: Option<Duration>,
}

impl Agreement {
    /// Runs one poll. Returns `None` unless this node leads and the voters agree.
    pub(crate) async fn poll<R: AsyncRuntime>(&mut self, node: &Node<R>) -> Option<Agreed> {
        if !node.is_leader() {
            self.polling_since = None;
            return None;
        }
        let now = node.ports.clock.monotonic();
        let wait_for_all = node.config.election_timeout_max * WAIT_FOR_ALL_ELECTIONS;
        let waits = now < *self.polling_since.get_or_insert(now) + wait_for_all;
        let (readings, voters) = read_clocks(node).await;
        if waits && should_wait(&readings, voters) {
            return None;
        }
        let agreed = agree(&readings, voters / 2 + 1)
            .inspect_err(|disagreement| warn(node, disagreement, &mut self.warned_at))
            .ok()?;
        let is_known = readings.iter().any(|reading| reading.cluster_ms > 0);
        Some(if is_known { Agreed::Known(agreed) } else { Agreed::WallClocks(agreed) })
    }
}

/// The time on which a majority of the voters' wall clocks agrees, whatever the cluster time is.
pub(crate) async fn wall_ms<R: AsyncRuntime>(node: &Node<R>) -> Option<u64> {
    let (mut readings, voters) = read_clocks(node).await;
    readings.iter_mut().for_each(|reading| reading.cluster_ms = 0);
    agree(&readings, voters / 2 + 1).ok()
}

/// Returns the readings of the voters that respond, and the number of all voters.
async fn read_clocks<R: AsyncRuntime>(node: &Node<R>) -> (Vec<Reading>, usize) {
    let voters = node.voters();
    let own = Reading {
        node_id: node.config.node_id,
        wall_ms: node.ports.clock.wall_ms(),
        cluster_ms: 0,
        at: node.ports.clock.monotonic(),
    };
    let peers = node.peers().into_iter().filter(|target| voters.contains(&target.node_id));
    let responses =
        join_all(peers.map(|target| read_clock(node, target))).await.into_iter().flatten();
    let mut readings: Vec<Reading> = responses.collect();
    // The leader's own clock counts only while it is still a voter.
    readings.extend(voters.contains(&own.node_id).then_some(own));
    let now = node.ports.clock.monotonic();
    readings.iter_mut().for_each(|reading| reading.advance_to(now));
    (readings, voters.len())
}

async fn read_clock<R: AsyncRuntime>(node: &Node<R>, target: Target) -> Option<Reading> {
    let request = v1::StatusRequest { from: node.config.node_id, ..Default::default() };
    let response = node.transport.status(&target, request);
    match node.ports.within(node.config.round_trip_max(), response).await {
        Ok(Ok(status)) => Some(Reading {
            node_id: target.node_id,
            wall_ms: status.wall_ms,
            cluster_ms: status.cluster_ms,
            at: node.ports.clock.monotonic(),
        }),
        Ok(Err(_)) | Err(Elapsed) => None,
    }
}

fn warn<R: AsyncRuntime>(
    node: &Node<R>,
    disagreement: &Disagreement,
    warned_at: &mut Option<Duration>,
) {
    let now = node.ports.clock.monotonic();
    if warned_at.is_some_and(|at| now < at + WARN_INTERVAL) {
        return;
    }
    *warned_at = Some(now);
    let clocks = disagreement.describe();
    tracing::warn!(
        clocks,
        needed = disagreement.needed,
        "writes are blocked because no majority of voters has clocks that agree; synchronize the \
         clocks or start the missing nodes"
    );
}

/// One voter's wall clock and cluster time.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Reading {
    node_id: u64,
    wall_ms: u64,
    /// The voter's cluster time, or 0 if it knows none.
    cluster_ms: u64,
    /// The local monotonic time at which the reading was taken.
    at: Duration,
}

impl Reading {
    /// Advances the reading to `now`, so that readings that arrived at different times compare.
    fn advance_to(&mut self, now: Duration) {
        let waited = now.saturating_sub(self.at).as_millis();
        let waited_ms = u64::try_from(waited).unwrap_or(u64::MAX);
        self.wall_ms = self.wall_ms.saturating_add(waited_ms);
        if self.cluster_ms > 0 {
            self.cluster_ms = self.cluster_ms.saturating_add(waited_ms);
        }
        self.at = now;
    }
}

/// Too few voters have wall clocks that agree.
#[derive(Debug, PartialEq, Eq)]
struct Disagreement {
    /// The node ID and wall clock, in milliseconds, of each voter that responded.
    clocks: Vec<(u64, u64)>,
    /// The number of clocks that must agree.
    needed: usize,
}

impl Disagreement {
    /// Lists each clock with its offset from the earliest one, for the log.
    fn describe(&self) -> String {
        let earliest = self.clocks.iter().map(|(_, wall_ms)| *wall_ms).min().unwrap_or(0);
        let each = self.clocks.iter().map(|(node_id, wall_ms)| {
            format!("node {node_id}: {wall_ms} (+{} ms)", wall_ms - earliest)
        });
        each.collect::<Vec<_>>().join(", ")
    }
}

/// Whether no reading has a cluster time, but a voter that has not responded might.
fn should_wait(readings: &[Reading], voters: usize) -> bool {
    readings.len() < voters && readings.iter().all(|reading| reading.cluster_ms == 0)
}

/// Chooses the initial cluster time: the latest one that any voter knows, or else the median of the
/// largest group of agreeing wall clocks, if that group is a quorum.
fn agree(readings: &[Reading], quorum: usize) -> Result<u64, Disagreement> {
    let known_ms = readings.iter().map(|reading| reading.cluster_ms).max().unwrap_or(0);
    if known_ms > 0 {
        return Ok(known_ms);
    }
    let mut clocks: Vec<(u64, u64)> =
        readings.iter().map(|reading| (reading.node_id, reading.wall_ms)).collect();
    clocks.sort_by_key(|(node_id, wall_ms)| (*wall_ms, *node_id));
    let agreeing = (0..clocks.len()).map(|first| {
        let latest_ms = clocks[first].1.saturating_add(CLOCK_SPREAD_MS_MAX);
        let group = &clocks[first..];
        &group[..group.partition_point(|(_, wall_ms)| *wall_ms <= latest_ms)]
    });
    // On a tie, choose the earliest group: the cluster time can jump forward later, but never back.
    let largest = agreeing.reduce(|best, next| if next.len() > best.len() { next } else { best });
    match largest {
        Some(group) if group.len() >= quorum => Ok(group[(group.len() - 1) / 2].1),
        Some(_) | None => Err(Disagreement { clocks, needed: quorum }),
    }
}

#[cfg(test)]
mod tests;
