//! Rollback detection: compares this node's disk with its *high-water mark*, the furthest durable
//! progress that a peer recorded for it.

use conclave_proto::v1;
use conclave_proto::v1::LogId;
use conclave_store::log::Log;
use conclave_store::snapshot::SnapshotStore;
use conclave_store::state::State;

/// Read access to all of a node's durable state.
#[derive(Clone, Copy)]
pub(crate) struct OnDisk<'a> {
    pub(crate) boot_counter: u64,
    pub(crate) log: &'a Log,
    pub(crate) state: &'a State,
    pub(crate) snapshots: &'a SnapshotStore,
}

impl OnDisk<'_> {
    /// Describes, for the operator, progress that a peer recorded but the disk lacks. `None` if
    /// nothing is missing.
    pub(crate) fn missing(&self, seen: &v1::Seen) -> Option<String> {
        if seen.boot_counter > self.boot_counter {
            return Some(format!("start {}", seen.boot_counter));
        }
        if seen.vote_term > self.vote_term() {
            return Some(format!("a vote in term {}", seen.vote_term));
        }
        let durable = seen.durable.filter(|id| !self.contains(id))?;
        Some(format!("entry {} of term {}", durable.index, durable.term))
    }

    pub(crate) fn vote_term(&self) -> u64 {
        self.log.vote().map_or(0, |vote| vote.term)
    }

    pub(crate) fn newest_snapshot(&self) -> Option<v1::SnapshotHeader> {
        // A corrupt snapshot counts as absent. The code that needs its contents reports the error.
        self.snapshots.latest().ok().flatten().map(|reader| reader.header().clone())
    }

    /// Whether a committed entry is in the state, the log or a snapshot. The state is checked
    /// first, because an entry that is purged concurrently has already been applied.
    fn contains(&self, id: &LogId) -> bool {
        let covers = |other: Option<LogId>| other.is_some_and(|other| other.index >= id.index);
        if covers(self.state.applied_id()) {
            return true;
        }
        let log = self.log.state();
        if covers(log.purged) {
            return true;
        }
        if covers(log.last) {
            // A read error does not prove a rollback. Raft reports it when it reads the entry.
            let Ok(stored) = self.log.read(id.index..id.index + 1, 1) else { return true };
            return stored.iter().any(|entry| {
                entry.id.is_some_and(|stored| stored.index == id.index && stored.term == id.term)
            });
        }
        // A snapshot received just before a crash is not installed until Raft starts.
        self.newest_snapshot().is_some_and(|header| covers(header.last_log_id))
    }
}

/// The operator's message for a rollback that peer `node_id` detected.
pub(crate) fn rollback_message(node_id: u64, missing: &str) -> String {
    format!(
        "node {node_id} saw {missing} of this node, which its data directory no longer holds: the \
         directory was rolled back. Run `conclaved rejoin --config FILE` to move it aside and \
         join again under the same name"
    )
}
