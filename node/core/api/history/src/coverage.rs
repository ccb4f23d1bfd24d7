//! Which times the history covers.
//!
//! A node opens a *run* when it unseals, and closes it when it seals or stops. A run that is never
//! closed has lost whatever it had not sent, so it becomes a gap.

use std::collections::BTreeMap;

use conclave_barrier::{Owner, Path, Transaction};
use conclave_kernel::internal::clock::SetBacks;
use conclave_kernel::tokens::periods::Period;
use conclave_kernel::wall_time::WallTime;
use conclave_kernel::{Error, Kernel, rows};
use conclave_routes::history;
use prost::Message;
use serde::Serialize;

use crate::record::{Batch, Idle};
use crate::{journal, origins};

/// The maximum number of stored gaps. Older gaps are merged to make room for new ones.
pub const GAPS_MAX: usize = 256;

/// The feature level from which every leader stores the periods of tokens, and the time of a
/// namespace's first batch token.
pub(crate) const PERIODS_LEVEL: u32 = 7;

/// The cluster's runs. Tags are never reused.
#[derive(Clone, PartialEq, Message)]
#[doc(hidden)]
pub struct Runs {
    /// The time of the first batch; 0 before it.
    #[prost(uint64, tag = "1")]
    pub since_ms: u64,
    #[prost(uint64, tag = "2")]
    pub epoch: u64,
    #[prost(btree_map = "string, message", tag = "3")]
    pub by_node: BTreeMap<String, Run>,
    /// Since when origins are known to be stored; 0 before that.
    #[prost(uint64, tag = "4")]
    pub origins_ms: u64,
    /// Since when the periods of tokens and each namespace's first batch token are known to be
    /// stored; 0 before that.
    #[prost(uint64, tag = "5")]
    pub periods_ms: u64,
}

/// The state of a run after its latest [`Batch`].
#[derive(Clone, Copy, PartialEq, Message)]
#[doc(hidden)]
pub struct Run {
    #[prost(fixed64, tag = "1")]
    pub id: u64,
    #[prost(uint64, tag = "2")]
    pub sequence: u64,
    #[prost(uint64, tag = "3")]
    pub complete_ms: u64,
    #[prost(bool, tag = "4")]
    pub is_closed: bool,
    /// When the leader accepted that batch; 0 if that is unknown.
    #[prost(uint64, tag = "5")]
    pub accepted_ms: u64,
}

impl Run {
    /// Counts the time in which the node had nothing to send after its latest batch as complete.
    fn extend(&mut self, idle: Idle, now_ms: u64) {
        if (idle.run, idle.sequence) == (self.id, self.sequence) && self.accepted_ms > 0 {
            let idle_until_ms = self.accepted_ms.saturating_add(idle.duration_ms).min(now_ms);
            self.complete_ms = self.complete_ms.max(idle_until_ms);
        }
    }
}

impl Runs {
    pub(crate) fn load(tx: &mut Transaction) -> Result<Self, Error> {
        Ok(rows::read(tx, &row("runs"))?.unwrap_or_default())
    }

    /// Stores `now_ms` as the time since which credentials' origins and tokens' periods are
    /// recorded, if the feature level allows them and no such time is stored yet.
    pub(crate) fn with_origins(
        mut self,
        kernel: &Kernel,
        tx: &mut Transaction,
        now_ms: u64,
    ) -> Result<Self, Error> {
        if self.origins_ms == 0 && origins::are_stored(kernel) {
            self.origins_ms = now_ms;
            rows::write(tx, &row("runs"), &self)?;
        }
        if self.periods_ms == 0 && kernel.operator.feature_level() >= PERIODS_LEVEL {
            self.periods_ms = now_ms;
            rows::write(tx, &row("runs"), &self)?;
        }
        Ok(self)
    }

    /// Records a batch in the node's run, which is its time from unsealing to sealing, and stores a
    /// gap if a restore or a crash preceded it. Returns false if the batch was committed before.
    pub(crate) fn accept(
        mut self,
        tx: &mut Transaction,
        node: &str,
        batch: &Batch,
        now_ms: u64,
    ) -> Result<bool, Error> {
        let known = self.by_node.get(node).copied().filter(|run| run.id == batch.run);
        if known.is_some_and(|run| batch.sequence <= run.sequence) {
            return Ok(false);
        }
        if self.since_ms == 0 {
            self.since_ms = now_ms;
        } else if self.epoch != tx.view().epoch() {
            let runs = std::mem::take(&mut self.by_node);
            let from_ms = runs.values().map(|run| run.complete_ms).min().unwrap_or(self.since_ms);
            Gap::new(Reason::Restore, "", from_ms, now_ms).store(tx)?;
        } else if known.is_none() {
            if let Some((run, idle)) = self.by_node.get_mut(node).zip(batch.previous) {
                run.extend(idle, now_ms);
            }
            self.end(tx, node, now_ms)?;
        }
        self.epoch = tx.view().epoch();
        let complete_ms = batch.complete_ms.max(known.map_or(self.since_ms, |run| run.complete_ms));
        let Batch { run: id, sequence, is_last: is_closed, .. } = *batch;
        let run = Run { id, sequence, complete_ms, is_closed, accepted_ms: now_ms };
        self.by_node.insert(node.to_owned(), run);
        rows::write(tx, &row("runs"), &self).map(|()| true)
    }

    /// Corrects the runs and gaps that are dated in the future after the time was set back.
    pub(crate) fn corrected(mut self, tx: &mut Transaction) -> Result<Self, Error> {
        let (set_backs, now_ms) = (SetBacks::load(tx.view().as_ref())?, tx.view().stamped_ms());
        if set_backs.steps.is_empty() {
            return Ok(self);
        }
        let correct = |times: Vec<&mut u64>| {
            let is_wrong = times.iter().any(|ms| set_backs.event(**ms, now_ms) != **ms);
            times.into_iter().for_each(|ms| *ms = set_backs.event(*ms, now_ms));
            is_wrong
        };
        let mut gaps: Gaps = rows::read(tx, &row("gaps"))?.unwrap_or_default();
        if correct(gaps.all.iter_mut().flat_map(|it| [&mut it.from_ms, &mut it.to_ms]).collect()) {
            rows::write(tx, &row("gaps"), &gaps)?;
        }
        let runs =
            self.by_node.values_mut().flat_map(|run| [&mut run.complete_ms, &mut run.accepted_ms]);
        if correct(
            runs.chain([&mut self.since_ms, &mut self.origins_ms, &mut self.periods_ms]).collect(),
        ) {
            rows::write(tx, &row("runs"), &self)?;
        }
        Ok(self)
    }

    /// Removes the runs of the nodes that are not in `members`. A run that was not closed becomes a
    /// gap, because its node may have had unsent records.
    pub(crate) fn retire(
        mut self,
        tx: &mut Transaction,
        members: &[String],
        now_ms: u64,
    ) -> Result<(), Error> {
        while let Some(node) = self.by_node.keys().find(|node| !members.contains(node)).cloned() {
            self.end(tx, &node, now_ms)?;
            rows::write(tx, &row("runs"), &self)?;
        }
        Ok(())
    }

    /// Returns the time ranges in which the history of the transaction's namespace may lack
    /// records. A running node that is not in `flushed` adds a gap, because it may have unsent
    /// records.
    pub(crate) fn gaps(
        &self,
        tx: &mut Transaction,
        flushed: &[String],
        now_ms: u64,
    ) -> Result<Vec<Gap>, Error> {
        let Gaps { mut all } = rows::read(tx, &row("gaps"))?.unwrap_or_default();
        all.retain(|gap| gap.namespace.is_empty() || gap.namespace == tx.namespace().0);
        for (node, run) in &self.by_node {
            if !run.is_closed && !flushed.contains(node) {
                all.push(Gap::new(Reason::Unreachable, node, run.complete_ms, now_ms));
            }
        }
        Ok(all)
    }

    fn end(&mut self, tx: &mut Transaction, node: &str, now_ms: u64) -> Result<(), Error> {
        match self.by_node.remove(node).filter(|run| !run.is_closed) {
            Some(run) => Gap::new(Reason::Crash, node, run.complete_ms, now_ms).store(tx),
            None => Ok(()),
        }
    }
}

#[derive(Clone, PartialEq, Message)]
#[doc(hidden)]
pub struct Gaps {
    #[prost(message, repeated, tag = "1")]
    pub all: Vec<Gap>,
}

/// A time range in which records may be missing.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Message)]
#[doc(hidden)]
pub struct Gap {
    #[prost(uint64, tag = "1")]
    pub from_ms: u64,
    #[prost(uint64, tag = "2")]
    pub to_ms: u64,
    #[prost(enumeration = "Reason", tag = "3")]
    pub reason: i32,
    #[prost(string, tag = "4")]
    pub node: String,
    /// The ID of the affected namespace; empty if all are affected.
    #[prost(bytes = "vec", tag = "5")]
    pub namespace: Vec<u8>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, prost::Enumeration)]
#[repr(i32)]
#[doc(hidden)]
pub enum Reason {
    Crash = 0,
    Unreachable = 1,
    Overflow = 2,
    SizeLimit = 3,
    Restore = 4,
    Sealed = 5,
    Merged = 6,
    Disabled = 7,
}

impl From<Reason> for history::GapReason {
    fn from(reason: Reason) -> Self {
        match reason {
            Reason::Crash => Self::Crash,
            Reason::Unreachable => Self::Unreachable,
            Reason::Overflow => Self::Overflow,
            Reason::SizeLimit => Self::SizeLimit,
            Reason::Restore => Self::Restore,
            Reason::Sealed => Self::Sealed,
            Reason::Merged => Self::Merged,
            Reason::Disabled => Self::Disabled,
        }
    }
}

impl Gap {
    #[doc(hidden)]
    pub fn new(reason: Reason, node: &str, from_ms: u64, to_ms: u64) -> Self {
        Self { from_ms, to_ms, reason: reason as i32, node: node.to_owned(), namespace: Vec::new() }
    }

    #[doc(hidden)]
    pub fn only_in(self, namespace: &[u8]) -> Self {
        Self { namespace: namespace.to_vec(), ..self }
    }

    /// Returns whether a node may have lost its last records in it.
    pub(crate) fn is_of_node(&self) -> bool {
        matches!(self.reason(), Reason::Crash | Reason::Unreachable)
    }

    pub(crate) fn overlaps(&self, period: &Period) -> bool {
        *period.start() <= self.to_ms && self.from_ms <= *period.end()
    }

    pub(crate) fn store(self, tx: &mut Transaction) -> Result<(), Error> {
        let mut gaps: Gaps = rows::read(tx, &row("gaps"))?.unwrap_or_default();
        gaps.push(self);
        rows::write(tx, &row("gaps"), &gaps)
    }
}

impl Gaps {
    /// Adds a gap. At the limit, it first merges two old gaps. It prefers those of the new gap's
    /// namespace, so that one namespace's gaps do not spread to the others.
    pub fn push(&mut self, new: Gap) {
        if self.all.len() >= GAPS_MAX {
            let mut own = (0..self.all.len()).filter(|&at| self.all[at].namespace == new.namespace);
            let (first, second) = own.next().zip(own.next()).unwrap_or((0, 1));
            let (other, one) = (self.all.remove(second), &mut self.all[first]);
            let (from_ms, to_ms) = (one.from_ms.min(other.from_ms), one.to_ms.max(other.to_ms));
            let namespace = if one.namespace == other.namespace { other.namespace } else { vec![] };
            *one = Gap { namespace, ..Gap::new(Reason::Merged, "", from_ms, to_ms) };
        }
        self.all.push(new);
    }
}

fn row(name: &str) -> Path {
    Path { owner: Owner::Cluster, ..journal::path(&[name]) }
}

/// The time that a response covers, with its gaps.
#[derive(Debug, Clone, Serialize)]
#[serde(transparent)]
pub struct Window {
    pub(crate) view: history::Window,
}

impl Window {
    /// Creates the window for a query from `since_ms` (0 for any time), on a history that starts at
    /// `start_ms`.
    pub(crate) fn new(
        wall: WallTime,
        recording: bool,
        (start_ms, since_ms): (u64, u64),
        mut gaps: Vec<Gap>,
    ) -> Self {
        let from_ms = start_ms.max(since_ms);
        gaps.retain(|gap| gap.to_ms >= from_ms);
        gaps.sort();
        let view = |gap: Gap| history::Gap {
            from: wall.format(gap.from_ms.max(from_ms)),
            to: wall.format(gap.to_ms),
            reason: gap.reason().into(),
            node: gap.node,
        };
        let view = history::Window {
            recording,
            from: wall.format(from_ms),
            to: wall.format(wall.cluster_ms),
            complete: recording && gaps.is_empty() && (since_ms == 0 || since_ms >= start_ms),
            gaps: gaps.into_iter().map(view).collect(),
        };
        Self { view }
    }

    /// Returns whether the history is on, and covers the requested time without gaps.
    pub fn is_complete(&self) -> bool {
        self.view.complete
    }

    /// Merges another namespace's window into this one, which is then complete only if both were.
    pub(crate) fn include(&mut self, other: Self) {
        self.view.complete &= other.view.complete;
        for gap in other.view.gaps {
            if !self.view.gaps.contains(&gap) {
                self.view.gaps.push(gap);
            }
        }
    }
}
