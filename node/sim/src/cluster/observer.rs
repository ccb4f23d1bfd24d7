//! Checks the nodes' invariants by comparing each node's state with all earlier observations.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use conclave_proto::v1;

use super::Cluster;
use crate::InjectedBug;
use crate::invariants::{ClusterTime, Memberships, READ_BACK, Replicas, Violation};
use crate::node::{Machine, Running};
use crate::world::lock;

/// The read batch size when comparing logs.
const COMPARE_BYTES_MAX: usize = 1 << 20;
/// A node learns the cluster time within this long after it starts.
const TIME_SYNC_MAX: Duration = Duration::from_secs(1);

/// Everything observed of the nodes so far.
#[derive(Default)]
pub(super) struct Observer {
    replicas: Replicas,
    memberships: Memberships,
    time: ClusterTime,
    /// The terms in which a node reported itself as the leader.
    led_terms: BTreeSet<u64>,
    nodes: BTreeMap<u64, NodeProgress>,
}

#[derive(Default, Clone, PartialEq)]
struct NodeProgress {
    /// The last entry that was compared with the peers'.
    compared: v1::LogId,
    purged: u64,
    applied: u64,
}

impl Cluster {
    /// Checks the invariants of every running node.
    pub(crate) fn observe(&self) {
        let mut observer = self.observer();
        for (machine, running) in self.serving() {
            if lock(&self.discarded).contains(&machine.number) {
                continue;
            }
            if let Err(violation) = self.observe_node(&mut observer, &machine, &running) {
                drop(observer);
                return self.world.report(violation);
            }
        }
    }

    fn observe_node(
        &self,
        observer: &mut Observer,
        machine: &Machine,
        running: &Running,
    ) -> Result<(), Violation> {
        let (status, id) = (running.raft.status(), running.node_id);
        if status.quarantined && !machine.may_fail() {
            return Err(Violation::new("no replica stands alone", format!("node {id}")));
        }
        if let Some(fatal) = status.fatal {
            if machine.may_fail() || running.may_fail() {
                return Ok(());
            }
            return Err(Violation::new(
                "consensus does not stop by itself",
                format!("{id}: {fatal}"),
            ));
        }
        let leader = if status.is_leader { Some(id) } else { status.leader_id };
        if let Some(leader) = leader
            && observer.replicas.check_leader(status.term, leader)?
        {
            self.world.event(format_args!("node {leader} leads term {}", status.term));
            self.world.count(|coverage| coverage.elections += 1);
        }
        if status.is_leader && observer.led_terms.insert(status.term) && running.core().is_none() {
            self.world.count(|coverage| coverage.caretakers += 1);
        }
        self.observe_state(observer, running)?;
        // The log and time checks would catch this bug first, but it is meant to test the state
        // hashes.
        if self.bug == Some(InjectedBug::ClockInApply) {
            return Ok(());
        }
        self.observe_time(observer, running)?;
        self.compare_log(observer, id, running)
    }

    fn observe_state(&self, observer: &mut Observer, running: &Running) -> Result<(), Violation> {
        let applied = running.state.applied();
        let Some(log_id) = applied.log_id else { return Ok(()) };
        let id = running.node_id;
        observer.replicas.applied(id, log_id, applied.state_hash)?;
        let progress = observer.nodes.entry(id).or_default();
        if progress.applied == log_id.index {
            return Ok(());
        }
        progress.applied = log_id.index;
        self.world.event(format_args!("node {id} has applied {}", log_id.index));
        if let Some(stored) = &applied.membership {
            observer.memberships.applied(stored)?;
        }
        Ok(())
    }

    fn observe_time(&self, observer: &mut Observer, running: &Running) -> Result<(), Violation> {
        let true_ms = self.world.clock.true_ms();
        let stamped_ms = i64::try_from(running.state.time_and_epoch().0).unwrap_or(i64::MAX);
        let now = self.world.clock.elapsed();
        let voters = observer.memberships.voters();
        let offset_ms = self.majority_offset(&voters);
        let is_behind = offset_ms.is_some_and(|offset_ms| observer.time.is_behind(offset_ms));
        observer.time.stamped((stamped_ms, true_ms), now, |since| {
            offset_ms.filter(|_| is_behind || self.majority_restarted(&voters, since))
        })
    }

    /// Whether the cluster may have derived its time from wall clocks again after `since`.
    pub(crate) fn may_have_reset_time(&self, since: Duration) -> bool {
        let voters = self.observer().memberships.voters();
        let offset_ms = self.majority_offset(&voters);
        self.majority_restarted(&voters, since.saturating_sub(TIME_SYNC_MAX))
            || offset_ms.is_some_and(|offset_ms| self.observer().time.is_behind(offset_ms))
            || self.observer().time.has_stepped(since)
    }

    /// Whether a majority of the voters has been down or restarted at or after `since`.
    fn majority_restarted(&self, voters: &BTreeSet<u64>, since: Duration) -> bool {
        let restarted =
            |id: &&u64| self.machine_of(**id).is_none_or(|machine| machine.started_at() >= since);
        voters.iter().filter(restarted).count() > voters.len() / 2
    }

    /// The highest wall clock offset on which a majority can have agreed.
    fn majority_offset(&self, voters: &BTreeSet<u64>) -> Option<i64> {
        let machines = voters.iter().filter_map(|id| self.machine_of(*id));
        let mut offsets: Vec<i64> = machines.map(|it| it.highest_offset_ms()).collect();
        offsets.sort_unstable_by_key(|offset| std::cmp::Reverse(*offset));
        offsets.get(voters.len() / 2).copied()
    }

    fn machine_of(&self, node_id: u64) -> Option<&Arc<Machine>> {
        self.machines.iter().find(|machine| machine.node_id() == Some(node_id))
    }

    /// Checks log matching for the entries appended since the last check.
    fn compare_log(
        &self,
        observer: &mut Observer,
        id: u64,
        running: &Running,
    ) -> Result<(), Violation> {
        let state = running.log.state();
        let last = state.last.unwrap_or_default();
        let purged = state.purged.unwrap_or_default();
        let progress = observer.nodes.entry(id).or_default();
        if purged.index > progress.purged {
            progress.purged = purged.index;
            self.world.count(|coverage| coverage.purges += 1);
            self.world.event(format_args!("node {id} purged its log up to {}", purged.index));
        }
        if last == progress.compared {
            return Ok(());
        }
        let (from, mut before) = continue_from(progress.compared, last, purged, running)?;
        for entry in read(running, from, last.index)? {
            observer.replicas.check_entry(id, before, &entry)?;
            before = entry.id.map(|id| id.term);
        }
        observer.nodes.entry(id).or_default().compared = last;
        Ok(())
    }
}

/// The index of the first entry to compare, and the term of its predecessor. A truncated log is
/// compared again from its start.
fn continue_from(
    compared: v1::LogId,
    last: v1::LogId,
    purged: v1::LogId,
    running: &Running,
) -> Result<(u64, Option<u64>), Violation> {
    if compared.index > purged.index && compared.index <= last.index {
        let entries = read(running, compared.index, compared.index)?;
        if entries.first().and_then(|entry| entry.id) == Some(compared) {
            return Ok((compared.index + 1, Some(compared.term)));
        }
    }
    Ok((purged.index + 1, (purged.index > 0).then_some(purged.term)))
}

fn read(running: &Running, from: u64, last: u64) -> Result<Vec<v1::Entry>, Violation> {
    let mut entries = Vec::new();
    let mut next = from;
    while next <= last {
        let found = running
            .log
            .read(next..last + 1, COMPARE_BYTES_MAX)
            .map_err(|error| Violation::new(READ_BACK, format!("{}: {error}", running.node_id)))?;
        if found.is_empty() {
            break;
        }
        next += found.len() as u64;
        entries.extend(found);
    }
    Ok(entries)
}
