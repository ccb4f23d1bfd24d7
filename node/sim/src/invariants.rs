//! The invariants that must hold under any fault. They are checked after each tick of virtual time
//! and each client response.
//!
//! For the nodes:
//!
//! - A term has at most one leader.
//! - Logs match, and state hashes are equal at equal indexes.
//! - A node ID is never reused.
//! - Cluster time advances like a clock.
//!
//! For the responses:
//!
//! - No acknowledged write is lost.
//! - A read is never older than a response that was received before the read started.
//! - Each version is acknowledged once.
//! - A rejected write is never visible.
//! - A lease lasts its TTL.
//!
//! The checks of responses rely on two monotonic orders. First, the revision rises with every log
//! entry. A response's revision is therefore at least that of every response received before its
//! request started, on any node and for any key. Second, a key's `(version, deleted)` only rises in
//! this workload: a write creates a higher version, a delete marks the newest one, and nothing is
//! undeleted.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use conclave_proto::v1::{Entry, LogId};
use conclave_store::state::StateHash;

/// The catch-all invariant for decryption failures, failed components and unexplained errors.
pub(crate) const NO_INTERNAL_FAILURE: &str = "every ciphertext decrypts and no component fails";
/// The invariant that a cluster serves requests again after its faults have ended.
pub(crate) const LIVENESS: &str = "the cluster recovers in bounded time";
/// The invariant that a disk without injected corruption can be read.
pub(crate) const READ_BACK: &str = "synced data is read back";

/// An invariant that did not hold.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Violation {
    /// The name of the invariant.
    pub invariant: &'static str,
    /// What was observed.
    pub detail: String,
}

impl Violation {
    pub(crate) fn new(invariant: &'static str, detail: impl Into<String>) -> Self {
        Self { invariant, detail: detail.into() }
    }
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.invariant, self.detail)
    }
}

type CheckResult = Result<(), Violation>;

fn ensure(
    condition: bool,
    invariant: &'static str,
    detail: impl FnOnce() -> String,
) -> CheckResult {
    if condition { Ok(()) } else { Err(Violation::new(invariant, detail())) }
}

const ONE_LEADER: &str = "one leader per term";
const LOG_MATCHING: &str = "log matching";
const EQUAL_STATE: &str = "set hash equal at equal index";
pub(crate) const NOTHING_LOST: &str = "no acknowledged write lost";
const NO_STALE_READ: &str = "no stale read";
const ONE_VERSION: &str = "each version is acknowledged once, each write makes one version";
const REJECTED_HAS_NO_EFFECT: &str = "a refused request was not executed";

/// The leaders, log entries and state hashes observed on all nodes so far.
#[derive(Default)]
pub(crate) struct Replicas {
    leaders: BTreeMap<u64, u64>,
    entries: BTreeMap<(u64, u64), KnownEntry>,
    applied: BTreeMap<u64, (u64, StateHash)>,
}

struct KnownEntry {
    /// The term of the previous entry, if it was observed.
    term_before: Option<u64>,
    entry: Entry,
}

impl Replicas {
    /// Checks a claim that `node` leads `term`. Returns true if the term is new.
    pub(crate) fn check_leader(&mut self, term: u64, node: u64) -> Result<bool, Violation> {
        let mut new = false;
        let known = *self.leaders.entry(term).or_insert_with(|| {
            new = true;
            node
        });
        ensure(known == node, ONE_LEADER, || format!("{known} and {node} lead term {term}"))?;
        Ok(new)
    }

    /// Checks an entry in `node`'s log. `term_before` is the term of the previous entry.
    pub(crate) fn check_entry(
        &mut self,
        node: u64,
        term_before: Option<u64>,
        entry: &Entry,
    ) -> CheckResult {
        let LogId { term, index, .. } = entry.id.unwrap_or_default();
        let known = self
            .entries
            .entry((index, term))
            .or_insert_with(|| KnownEntry { term_before, entry: entry.clone() });
        ensure(known.entry == *entry, LOG_MATCHING, || {
            format!("node {node} holds another entry {index} of term {term} than a peer")
        })?;
        match (known.term_before, term_before) {
            (Some(theirs), Some(ours)) => ensure(theirs == ours, LOG_MATCHING, || {
                format!(
                    "node {node}: entry {index} of term {term} follows terms {theirs} and {ours}"
                )
            }),
            (None, ours) => {
                known.term_before = ours;
                Ok(())
            }
            (Some(_), None) => Ok(()),
        }
    }

    /// Checks the state hash of `node`, which has applied the log up to `id`.
    pub(crate) fn applied(&mut self, node: u64, id: LogId, hash: StateHash) -> CheckResult {
        let (term, known) = *self.applied.entry(id.index).or_insert((id.term, hash));
        ensure(term == id.term, LOG_MATCHING, || {
            format!("entry {} was applied of term {term}, on node {node} of {}", id.index, id.term)
        })?;
        ensure(known == hash, EQUAL_STATE, || {
            format!("node {node} differs from a peer at entry {}", id.index)
        })
    }
}

/// A key's state as a client sees it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct KeyState {
    /// 0 if the key was never written.
    pub(crate) version: u64,
    pub(crate) deleted: bool,
}

/// What was known when a request started. Its response must not be older.
#[derive(Debug, Clone)]
pub(crate) struct LowerBound {
    revision: u64,
    key: String,
    state: KeyState,
    names: BTreeSet<String>,
}

impl LowerBound {
    /// The key's newest known version.
    pub(crate) fn version(&self) -> u64 {
        self.state.version
    }
}

/// The responses that clients have received so far.
#[derive(Default, Clone)]
pub(crate) struct History {
    revision: u64,
    states: BTreeMap<String, KeyState>,
    /// The write ID of each observed key and version.
    write_ids: BTreeMap<(String, u64), u64>,
    versions: BTreeMap<u64, (String, u64)>,
    acknowledged: BTreeSet<(String, u64)>,
    rejected: BTreeSet<u64>,
    /// The keys for which a delete was ever requested.
    deletes: BTreeSet<String>,
}

impl History {
    /// Returns the lower bound for a request about `key` that starts now.
    pub(crate) fn begin(&self, key: &str) -> LowerBound {
        let names = self.states.iter().filter(|(_, state)| state.version > 0);
        LowerBound {
            revision: self.revision,
            key: key.to_owned(),
            state: self.state(key),
            names: names.map(|(name, _)| name.clone()).collect(),
        }
    }

    /// Like [`Self::begin`], and records that `key` may be deleted from now on.
    pub(crate) fn begin_delete(&mut self, key: &str) -> LowerBound {
        self.deletes.insert(key.to_owned());
        self.begin(key)
    }

    /// The newest known state of a key.
    pub(crate) fn state(&self, key: &str) -> KeyState {
        self.states.get(key).copied().unwrap_or_default()
    }

    /// The key, version and write ID of each acknowledged write.
    pub(crate) fn acknowledged(&self) -> impl Iterator<Item = (&str, u64, u64)> {
        self.acknowledged.iter().map(|at| {
            (
                at.0.as_str(),
                at.1,
                *self.write_ids.get(at).expect("an acknowledged version has a write ID"),
            )
        })
    }

    /// Checks the revision of a response that is not a replay.
    pub(crate) fn check_revision(&mut self, bound: &LowerBound, revision: u64) -> CheckResult {
        ensure(revision >= bound.revision, NO_STALE_READ, || {
            format!(
                "a response about {} has revision {revision}, but {} was returned before it began",
                bound.key, bound.revision
            )
        })?;
        self.revision = self.revision.max(revision);
        Ok(())
    }

    /// Checks an acknowledged write. `expected` is its check-and-set version.
    pub(crate) fn check_write(
        &mut self,
        bound: &LowerBound,
        write: u64,
        version: u64,
        expected: Option<u64>,
    ) -> CheckResult {
        let key = &bound.key;
        ensure(version > bound.state.version, NOTHING_LOST, || {
            format!("{key}: write {write} made version {version}, {:?} was known", bound.state)
        })?;
        if let Some(expected) = expected {
            ensure(version == expected + 1, ONE_VERSION, || {
                format!("{key}: write {write} expected {expected} and made {version}")
            })?;
        }
        ensure(self.acknowledged.insert((key.clone(), version)), ONE_VERSION, || {
            format!("{key}: version {version} was acknowledged twice, now to write {write}")
        })?;
        self.record_writer(key, version, write)?;
        self.raise(key, KeyState { version, deleted: false });
        Ok(())
    }

    /// Checks that a definitely rejected write was never observed.
    pub(crate) fn rejected(&mut self, write: u64) -> CheckResult {
        self.rejected.insert(write);
        ensure(!self.versions.contains_key(&write), REJECTED_HAS_NO_EFFECT, || {
            format!("write {write} was refused but is stored")
        })
    }

    /// Records an acknowledged delete. The version known at its start is deleted or superseded.
    pub(crate) fn deleted(&mut self, bound: &LowerBound) {
        let deleted = bound.state.version > 0;
        self.raise(&bound.key, KeyState { version: bound.state.version, deleted });
    }

    /// Checks a read. `write_id` identifies the write whose value it returned.
    pub(crate) fn read(
        &mut self,
        bound: &LowerBound,
        seen: KeyState,
        write_id: Option<u64>,
    ) -> CheckResult {
        let key = &bound.key;
        ensure(seen >= bound.state, NO_STALE_READ, || {
            format!("{key}: {seen:?} was read, {:?} was known before", bound.state)
        })?;
        ensure(!seen.deleted || self.deletes.contains(key), NOTHING_LOST, || {
            format!("{key}: version {} is deleted without a request", seen.version)
        })?;
        if let Some(write_id) = write_id {
            self.record_writer(key, seen.version, write_id)?;
        }
        self.raise(key, seen);
        Ok(())
    }

    /// Checks that a list contains every key that was known to exist.
    pub(crate) fn check_list(&self, bound: &LowerBound, names: &BTreeSet<String>) -> CheckResult {
        let missing = bound.names.difference(names).next();
        ensure(missing.is_none(), NOTHING_LOST, || format!("{missing:?} is not listed any more"))
    }

    /// Resets the history to `at_backup` after a restore. The current revision and the rejected
    /// writes still apply.
    pub(crate) fn restored(&mut self, at_backup: Self) {
        let rejected = std::mem::take(&mut self.rejected);
        *self = Self { revision: self.revision, rejected, ..at_backup };
    }

    fn record_writer(&mut self, key: &str, version: u64, write: u64) -> CheckResult {
        ensure(!self.rejected.contains(&write), REJECTED_HAS_NO_EFFECT, || {
            format!("{key}: version {version} is of write {write}, which was refused")
        })?;
        let at = (key.to_owned(), version);
        let write_id = *self.write_ids.entry(at.clone()).or_insert(write);
        ensure(write_id == write, NOTHING_LOST, || {
            format!("{key}: version {version} is of write {write_id} and of write {write}")
        })?;
        let recorded = self.versions.entry(write).or_insert_with(|| at.clone());
        ensure(*recorded == at, ONE_VERSION, || {
            format!("write {write} made {recorded:?} and {at:?}")
        })
    }

    fn raise(&mut self, key: &str, state: KeyState) {
        let known = self.states.entry(key.to_owned()).or_default();
        *known = state.max(*known);
    }
}

mod leases;
mod members;
mod time;

pub(crate) use leases::LeaseTiming;
pub(crate) use members::Memberships;
pub(crate) use time::ClusterTime;

#[cfg(test)]
mod tests;
